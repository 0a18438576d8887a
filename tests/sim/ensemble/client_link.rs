//! A client's connection as the serving core sees it, over a stream of the world.
//!
//! Flow       outbox -> as much as the stream's window has room for -> the process's words;  the rest when the client has
//!            taken that.
//! Invariant  no more than a window is under way, so that clients which do not read are felt as over TCP.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;

use net::buffer::{Pool, ReplyBuffer};
use net::conn::Flushed;
use server::serve::connection::client_link::ClientLink;
use server::task::notify::Notify;

use super::Process;
use crate::stream::{StreamId, WINDOW};
use crate::world::Context;

/// Slices of the outbox that are taken at once.
const SLICES: usize = 4;

/// What the process is to say on its clients' streams, in order.
pub type Words = Rc<RefCell<Vec<Word>>>;

/// One of them.
pub enum Word {
    /// These bytes.
    Send(StreamId, Vec<u8>),
    /// No more.
    Close(StreamId),
}

/// See the head of the file.
pub struct StreamLink {
    stream: StreamId,
    peer: SocketAddr,
    outbox: RefCell<ReplyBuffer>,
    words: Words,
    /// Bytes that the client has not taken from the stream.
    under_way: Cell<usize>,
    /// Rung when everything is sent; `None` while nobody waits for that.
    resume: RefCell<Option<Rc<Notify>>>,
    /// The stream is over.
    is_broken: Cell<bool>,
    is_closed: Cell<bool>,
}

impl StreamLink {
    /// Of a client that has just connected.
    pub fn new(stream: StreamId, peer: SocketAddr, pool: &Rc<Pool>, words: &Words) -> StreamLink {
        StreamLink {
            stream,
            peer,
            outbox: RefCell::new(ReplyBuffer::new(pool)),
            words: Rc::clone(words),
            under_way: Cell::new(0),
            resume: RefCell::default(),
            is_broken: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }

    /// The beginning of a turn: looks how much the client has taken, and goes on sending to one that has taken all of it.
    pub fn look(&self, context: &Context<'_, Process>) {
        self.under_way.set(context.unsent_len(self.stream));
        if self.resume.borrow().is_none() {
            return;
        }
        if self.is_over() {
            self.close();
        } else if self.under_way.get() == 0 {
            self.send();
        }
        if (self.is_over() || self.pending_bytes() == 0)
            && let Some(resume) = self.resume.take()
        {
            resume.ring();
        }
    }

    /// The world says that the stream is over.
    pub fn breaks(&self) {
        self.is_broken.set(true);
    }

    /// Whether nothing more can be received.
    pub fn is_over(&self) -> bool {
        self.is_broken.get() || self.is_closed.get()
    }

    /// Sends as much as the stream has room for.
    fn send(&self) {
        let outbox = &mut *self.outbox.borrow_mut();
        let mut bytes = Vec::new();
        while !outbox.is_empty() && self.under_way.get() + bytes.len() < WINDOW {
            let room = WINDOW - self.under_way.get() - bytes.len();
            let mut slices = [IoSlice::new(&[]); SLICES];
            let used = outbox.slices(&mut slices, room);
            let before = bytes.len();
            slices[..used].iter().for_each(|slice| bytes.extend_from_slice(slice));
            outbox.advance(bytes.len() - before);
        }
        if !bytes.is_empty() {
            self.under_way.set(self.under_way.get() + bytes.len());
            self.words.borrow_mut().push(Word::Send(self.stream, bytes));
        }
    }
}

impl ClientLink for StreamLink {
    fn is_sealed(&self) -> bool {
        false
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    fn outbox(&self) -> RefMut<'_, ReplyBuffer> {
        self.outbox.borrow_mut()
    }

    fn pending_bytes(&self) -> usize {
        self.outbox.borrow().pending_bytes()
    }

    fn try_flush(&self) -> io::Result<Flushed> {
        if self.resume.borrow().is_some() {
            return Ok(Flushed::Underway);
        }
        if self.pending_bytes() == 0 {
            return Ok(Flushed::All);
        }
        if self.is_over() {
            return Err(ErrorKind::BrokenPipe.into());
        }
        self.send();
        Ok(if self.pending_bytes() == 0 { Flushed::All } else { Flushed::Remainder })
    }

    fn flush_rest(self: Rc<Self>, resume: Rc<Notify>) {
        *self.resume.borrow_mut() = Some(resume);
    }

    fn close(&self) {
        if !self.is_closed.replace(true) {
            self.words.borrow_mut().push(Word::Close(self.stream));
        }
    }

    fn abandon(&self) {
        self.close();
        let pending = self.pending_bytes();
        self.outbox.borrow_mut().advance(pending);
    }

    fn is_closed(&self) -> bool {
        self.is_closed.get()
    }
}
