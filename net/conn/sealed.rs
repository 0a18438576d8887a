//! What stands between a connection and its socket once TLS is spoken.
//!
//! Flow       socket -> `inbox` -> opened -> the caller's buffer;  the connection's outbox -> sealed -> `outbox` -> socket.
//! Bound      one record or handshake message and what came with it on the way in, [`SEAL_MAX_BYTES`] on the way out.
//!            Neither keeps memory while nothing is under way.

use std::{
    cell::{RefCell, RefMut},
    io::{self, IoSlice},
};

use rustls::pki_types::CertificateDer;

use super::SLICES_MAX;
use crate::{
    buffer::{ReceiveBuffer, ReplyBuffer},
    tls::{Opened, Session},
};

/// Bytes that are sealed before the last ones have left.
const SEAL_MAX_BYTES: usize = 64 * 1024;

/// Opened at once, or the last record that goes beyond: then the caller's block need not grow for small requests.
const OPEN_MAX_BYTES: usize = 8 * 1024;

#[derive(Debug)]
pub(super) struct Sealed {
    session: RefCell<Session>,
    /// Received and not opened.
    pub(super) inbox: RefCell<ReceiveBuffer>,
    /// Sealed and not sent.
    outbox: RefCell<ReplyBuffer>,
    /// Opened and not taken: what came with the handshake, or is more than somebody wanted.
    pub(super) rest: RefCell<ReceiveBuffer>,
}

impl Sealed {
    /// After the handshake, with what was received behind it, sealed and `plain`.
    pub(super) fn new(session: Session, inbox: ReceiveBuffer, plain: &[u8]) -> Sealed {
        let pool = inbox.pool();
        let (outbox, mut rest) = (ReplyBuffer::new(pool), ReceiveBuffer::new(pool));
        rest.append(plain);
        let session = RefCell::new(session);
        Sealed { session, inbox: RefCell::new(inbox), outbox: RefCell::new(outbox), rest: RefCell::new(rest) }
    }

    pub(super) fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.session.borrow().peer_certificates().map(<[_]>::to_vec)
    }

    /// Adds what was received to `plain`: some bytes, or nothing until more is received (`None`), or the end (0).
    pub(super) fn open(&self, plain: &mut ReceiveBuffer) -> io::Result<Option<usize>> {
        let (mut inbox, mut outbox) = (self.inbox.borrow_mut(), self.outbox.borrow_mut());
        let mut session = self.session.borrow_mut();
        let mut count = 0;
        while count < OPEN_MAX_BYTES {
            let mut take = |bytes: &[u8]| {
                count += bytes.len();
                plain.append(bytes);
            };
            let (used, opened) = outbox.append(|outgoing| session.open(inbox.bytes_mut(), outgoing, &mut take));
            inbox.skip(used);
            match opened.map_err(io::Error::other)? {
                Opened::Bytes => {}
                Opened::Nothing if count == 0 => return Ok(None),
                Opened::End if count == 0 => return Ok(Some(0)),
                Opened::Nothing | Opened::End => break,
            }
        }
        Ok(Some(count))
    }

    /// What is to be sent, with as much of `plain` as may be on its way.
    pub(super) fn seal(&self, mut plain: RefMut<'_, ReplyBuffer>) -> io::Result<RefMut<'_, ReplyBuffer>> {
        let mut outbox = self.outbox.borrow_mut();
        if outbox.is_empty() && !plain.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let used = plain.slices(&mut slices, SEAL_MAX_BYTES);
            let (mut session, mut inbox) = (self.session.borrow_mut(), self.inbox.borrow_mut());
            let mut count = 0;
            for slice in &slices[..used] {
                outbox.append(|outgoing| session.seal(slice, inbox.bytes_mut(), outgoing)).map_err(io::Error::other)?;
                count += slice.len();
            }
            plain.advance(count);
        }
        Ok(outbox)
    }

    /// Tells the peer that nothing follows.
    pub(super) fn end(&self) {
        let (mut session, mut inbox) = (self.session.borrow_mut(), self.inbox.borrow_mut());
        // With keys that are used up it learns of the end from the socket.
        let _ = self.outbox.borrow_mut().append(|outgoing| session.seal_end(inbox.bytes_mut(), outgoing));
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.outbox.borrow().pending_bytes()
    }

    pub(super) fn clear(&self) {
        self.outbox.borrow_mut().clear();
    }
}
