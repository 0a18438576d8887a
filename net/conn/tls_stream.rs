//! The TLS layer between a connection and its socket.
//!
//! Bytes from the socket go into `inbox` and are decrypted into the caller's buffer. Bytes from the connection's outbox
//! are encrypted into `outbox` and sent from there.
//!
//! The input side buffers one record or handshake message, plus the bytes that arrived with it. The output side buffers
//! [`ENCRYPT_MAX_BYTES`]. Neither holds memory while idle.

use std::{
    cell::{RefCell, RefMut},
    io::{self, IoSlice},
};

use rustls::pki_types::CertificateDer;

use super::SLICES_MAX;
use crate::{
    buffer::{ReceiveBuffer, ReplyBuffer},
    tls::{Decrypted, Session},
};

/// Maximum bytes encrypted at once. No more are encrypted until these have been sent.
const ENCRYPT_MAX_BYTES: usize = 64 * 1024;

/// Decryption stops after the record that reaches this size, so that the caller's block need not grow for small
/// requests.
const DECRYPT_MAX_BYTES: usize = 8 * 1024;

/// The TLS session of a connection, with its buffers.
#[derive(Debug)]
pub(super) struct TlsStream {
    session: RefCell<Session>,
    /// Ciphertext that is received but not yet decrypted.
    pub(super) inbox: RefCell<ReceiveBuffer>,
    /// Ciphertext that is not yet sent.
    outbox: RefCell<ReplyBuffer>,
    /// Plaintext that the caller has not taken yet: it arrived with the handshake or exceeded the requested length.
    pub(super) plaintext: RefCell<ReceiveBuffer>,
}

impl TlsStream {
    /// Creates the layer after the handshake. `inbox` and `plain` hold the ciphertext and plaintext that followed the
    /// handshake.
    pub(super) fn new(session: Session, inbox: ReceiveBuffer, plain: &[u8]) -> TlsStream {
        let pool = inbox.pool();
        let outbox = ReplyBuffer::new(pool);
        let mut plaintext = ReceiveBuffer::new(pool);
        plaintext.append(plain);
        TlsStream {
            session: RefCell::new(session),
            inbox: RefCell::new(inbox),
            outbox: RefCell::new(outbox),
            plaintext: RefCell::new(plaintext),
        }
    }

    /// Returns a copy of the peer's certificate chain, leaf first, if it has presented one.
    pub(super) fn peer_certificates(&self) -> Option<Vec<CertificateDer<'static>>> {
        self.session.borrow().peer_certificates().map(<[_]>::to_vec)
    }

    /// Decrypts received bytes into `plain`. Returns their count, `None` if more input is needed, or 0 at the end of
    /// the stream.
    pub(super) fn decrypt(&self, plain: &mut ReceiveBuffer) -> io::Result<Option<usize>> {
        let mut inbox = self.inbox.borrow_mut();
        let mut outbox = self.outbox.borrow_mut();
        let mut session = self.session.borrow_mut();

        let mut count = 0;
        while count < DECRYPT_MAX_BYTES {
            let mut on_plaintext = |bytes: &[u8]| {
                count += bytes.len();
                plain.append(bytes);
            };
            let (used, decrypted) =
                outbox.append(|outgoing| session.decrypt(inbox.bytes_mut(), outgoing, &mut on_plaintext));
            inbox.skip(used);
            match decrypted.map_err(io::Error::other)? {
                Decrypted::Bytes => {}
                Decrypted::Nothing if count == 0 => return Ok(None),
                Decrypted::End if count == 0 => return Ok(Some(0)),
                Decrypted::Nothing | Decrypted::End => break,
            }
        }
        Ok(Some(count))
    }

    /// Encrypts the next part of `plain` once the previous part has been sent. Returns the ciphertext to send.
    pub(super) fn encrypt(&self, mut plain: RefMut<'_, ReplyBuffer>) -> io::Result<RefMut<'_, ReplyBuffer>> {
        let mut outbox = self.outbox.borrow_mut();
        if outbox.is_empty() && !plain.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let used = plain.slices(&mut slices, ENCRYPT_MAX_BYTES);
            let mut session = self.session.borrow_mut();
            let mut inbox = self.inbox.borrow_mut();
            let mut count = 0;
            for slice in &slices[..used] {
                outbox
                    .append(|outgoing| session.encrypt(slice, inbox.bytes_mut(), outgoing))
                    .map_err(io::Error::other)?;
                count += slice.len();
            }
            plain.advance(count);
        }
        Ok(outbox)
    }

    /// Queues a `close_notify` alert for the peer.
    pub(super) fn queue_close_notify(&self) {
        let mut session = self.session.borrow_mut();
        let mut inbox = self.inbox.borrow_mut();
        let mut outbox = self.outbox.borrow_mut();
        // This fails if the keys are exhausted. The peer then sees the socket close instead.
        let _ = outbox.append(|outgoing| session.send_close_notify(inbox.bytes_mut(), outgoing));
    }

    /// Returns the length of the ciphertext that is not yet sent.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.outbox.borrow().pending_bytes()
    }

    /// Discards the ciphertext that is not yet sent.
    pub(super) fn clear(&self) {
        self.outbox.borrow_mut().clear();
    }
}
