//! Implements the frontend's `ClientLink` over a simulated stream.
//!
//! Bytes move from the outbox to the process's output queue as far as the stream's window allows. The rest follows once
//! the client has received them.
//!
//! Invariant: at most one window of data is in flight, so a client that does not read causes backpressure as it would
//! over TCP.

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

/// The number of outbox slices that are copied at a time.
const SLICES: usize = 4;

/// The queue of pending operations on the client streams, in order.
pub type StreamOps = Rc<RefCell<Vec<StreamOp>>>;

/// A pending operation on a client stream.
pub enum StreamOp {
    /// Sends bytes.
    Send(StreamId, Vec<u8>),
    /// Closes the stream.
    Close(StreamId),
}

/// The server's side of one client connection.
pub struct StreamLink {
    stream: StreamId,
    peer: SocketAddr,
    outbox: RefCell<ReplyBuffer>,
    ops: StreamOps,
    /// The number of bytes sent that the client has not received yet.
    in_flight: Cell<usize>,
    /// Notified when the outbox is empty. `None` if no flush is pending.
    resume: RefCell<Option<Rc<Notify>>>,
    /// The peer or the network has closed the stream.
    is_broken: Cell<bool>,
    is_closed: Cell<bool>,
}

impl StreamLink {
    /// Creates the link for a newly accepted connection.
    pub fn new(stream: StreamId, peer: SocketAddr, pool: &Rc<Pool>, words: &StreamOps) -> StreamLink {
        StreamLink {
            stream,
            peer,
            outbox: RefCell::new(ReplyBuffer::new(pool)),
            ops: Rc::clone(words),
            in_flight: Cell::new(0),
            resume: RefCell::default(),
            is_broken: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }

    /// Updates the number of bytes in flight at the start of a turn, and continues a pending flush if all have arrived.
    pub fn begin_turn(&self, context: &Context<'_, Process>) {
        self.in_flight.set(context.unsent_len(self.stream));
        if self.resume.borrow().is_none() {
            return;
        }
        if self.is_over() {
            self.close();
        } else if self.in_flight.get() == 0 {
            self.send();
        }
        if (self.is_over() || self.pending_bytes() == 0)
            && let Some(resume) = self.resume.take()
        {
            resume.notify();
        }
    }

    /// Records that the stream was closed by the peer or the network.
    pub fn mark_broken(&self) {
        self.is_broken.set(true);
    }

    /// Returns whether the connection is closed, by either side.
    pub fn is_over(&self) -> bool {
        self.is_broken.get() || self.is_closed.get()
    }

    /// Sends as much as the stream's window allows.
    fn send(&self) {
        let outbox = &mut *self.outbox.borrow_mut();
        let mut bytes = Vec::new();
        while !outbox.is_empty() && self.in_flight.get() + bytes.len() < WINDOW {
            let room = WINDOW - self.in_flight.get() - bytes.len();
            let mut slices = [IoSlice::new(&[]); SLICES];
            let used = outbox.slices(&mut slices, room);
            let before = bytes.len();
            slices[..used].iter().for_each(|slice| bytes.extend_from_slice(slice));
            outbox.advance(bytes.len() - before);
        }
        if !bytes.is_empty() {
            self.in_flight.set(self.in_flight.get() + bytes.len());
            self.ops.borrow_mut().push(StreamOp::Send(self.stream, bytes));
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
            self.ops.borrow_mut().push(StreamOp::Close(self.stream));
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
