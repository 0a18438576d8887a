//! The handshake with which TLS begins on a connection.
//!
//! Flow       received -> a thread beside the executor judges and signs -> its answer is sent -> until both sides are content.
//! Invariant  nobody on the executor waits for arithmetic, which takes up to a millisecond. Who knocks waits for those before him.
//! Bound      [`HELD_MAX_BYTES`] for a connection. The time is the caller's to bound.
//!
//! Rejected: the executor's own thread for what blocks. It has files to rename for the log, and lives on the executor's CPU.

use std::io;

use runtime::blocking::ThreadPool;

use super::{Connection, sealed::Sealed};
use crate::{
    buffer::ReceiveBuffer,
    tls::{HELD_MAX_BYTES, Opened, Session, record_len},
};

/// The handshakes of an executor. Their thread begins with the first.
#[derive(Debug)]
pub struct Handshakes(ThreadPool);

impl Default for Handshakes {
    fn default() -> Handshakes {
        Handshakes(ThreadPool::serial("handshakes"))
    }
}

/// What it gives back.
struct Stage {
    session: Session,
    /// What it has not understood yet.
    received: Vec<u8>,
    outgoing: Vec<u8>,
    /// What follows the handshake and has come with it.
    plain: Vec<u8>,
    result: Result<Opened, rustls::Error>,
}

impl Handshakes {
    /// Has everything sealed that is sent on `connection` from now on. Nothing else may use it meanwhile. `first` has what was
    /// received so far.
    ///
    /// # Errors
    /// When the other side does not speak TLS, or one does not accept the other. It is told, and the connection is to be closed.
    ///
    /// # Cancel safety
    /// Cancelled, the connection is to be closed.
    pub async fn secure(
        &self,
        connection: &Connection,
        mut session: Session,
        mut first: ReceiveBuffer,
    ) -> io::Result<()> {
        let mut received = Vec::new();
        let plain = loop {
            received.extend_from_slice(first.bytes());
            first.skip(first.bytes().len());
            let stage = self.0.run(move || advance(session, received)).await.map_err(io::Error::other)?;
            session = stage.session;
            received = stage.received;
            if !stage.outgoing.is_empty() {
                connection.outbox().raw(&stage.outgoing);
                connection.flush().await?;
            }
            if stage.result.map_err(io::Error::other)? == Opened::End {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !session.is_handshaking() {
                break stage.plain;
            }
            loop {
                if connection.receive(&mut first).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                let len = received.len() + first.bytes().len();
                if len > HELD_MAX_BYTES {
                    return Err(io::Error::other("the handshake does not end"));
                }
                if !received.is_empty() || record_len(first.bytes()).is_some() {
                    break;
                }
            }
        };
        first.append(&received);
        let sealed = Sealed::new(session, first, &plain);
        assert!(connection.sealed.set(Box::new(sealed)).is_ok(), "a connection has one handshake");
        Ok(())
    }
}

/// Feeds received bytes to the handshake. Runs on the pool's thread, because signatures take up to a millisecond.
fn advance(mut session: Session, mut received: Vec<u8>) -> Stage {
    let (mut outgoing, mut plain) = (Vec::new(), Vec::new());
    let (used, result) = session.open(&mut received, &mut outgoing, &mut |bytes| plain.extend_from_slice(bytes));
    received.drain(..used);
    Stage { session, received, outgoing, plain, result }
}
