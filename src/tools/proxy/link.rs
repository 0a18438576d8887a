//! A connection to a member, which accepts frames while it is still being established.
//!
//! Invariant: a link that is dropped sends nothing more. Its socket is reset, so that a request which the kernel still
//! holds cannot reach a member after the session has moved.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use net::buffer::{ReceiveBuffer, ReplyBuffer};
use net::conn::Connection;

/// A connection attempt.
pub(crate) type Dial = Pin<Box<dyn Future<Output = io::Result<Connection>>>>;

/// A connection to a member, or the lack of one.
#[derive(Default)]
pub(crate) struct Link {
    /// `None` before the first attempt, and after a failure.
    state: Option<State>,
}

enum State {
    Dialing {
        dial: Dial,
        /// The frames that wait for the connection.
        queued: Vec<u8>,
    },
    Open(Connection),
}

/// What has happened on a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// The connection is established. The frames that waited for it have not been sent yet.
    Connected,
    /// Bytes have arrived.
    Received,
}

/// Appends a frame that is given in parts, without its length prefix. The pieces of `rest` follow, and are not copied.
pub(crate) fn queue_frame(outbox: &mut ReplyBuffer, parts: &[&[u8]], rest: Vec<Vec<u8>>) {
    let mut frame = outbox.frame();
    for part in parts {
        frame.writer().raw(part);
    }
    for piece in rest {
        frame.shared_raw(&piece.into());
    }
    frame.finish();
}

impl Link {
    /// Creates a link that connects as it is polled.
    pub(crate) fn new(dial: Dial) -> Link {
        let dialing = State::Dialing {
            dial,
            queued: Vec::new(),
        };
        Link { state: Some(dialing) }
    }

    /// Queues a frame. Without a connection or an attempt, it is discarded.
    pub(crate) fn send(&mut self, parts: &[&[u8]]) {
        match &mut self.state {
            None => {}
            Some(State::Open(connection)) => queue_frame(&mut connection.outbox(), parts, Vec::new()),
            Some(State::Dialing { queued, .. }) => {
                let body = parts.concat();
                queued.extend((body.len() as u32).to_be_bytes());
                queued.extend(body);
            }
        }
    }

    /// Makes progress with connecting or receiving. After an error, which includes the end of the stream, the link has
    /// no connection.
    pub(crate) fn poll_event(
        &mut self,
        cx: &mut Context<'_>,
        inbox: &mut ReceiveBuffer,
    ) -> Poll<io::Result<LinkEvent>> {
        let result = match &mut self.state {
            None => return Poll::Pending,
            Some(State::Open(connection)) => match ready!(connection.poll_receive(cx, inbox)) {
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                received => received.map(|_| LinkEvent::Received),
            },
            Some(State::Dialing { dial, queued }) => match ready!(dial.as_mut().poll(cx)) {
                Ok(connection) => {
                    connection.outbox().raw(queued);
                    self.state = Some(State::Open(connection));
                    Ok(LinkEvent::Connected)
                }
                Err(error) => Err(error),
            },
        };

        if result.is_err() {
            *self = Link::default();
        }
        Poll::Ready(result)
    }

    /// Sends queued frames, and returns whether another call could send more. A broken connection is left to
    /// [`Link::poll_event`], which first returns what the member has sent.
    pub(crate) fn flush(&self, cx: &mut Context<'_>) -> bool {
        let Some(connection) = self.connection() else {
            return false;
        };
        let has_sent = matches!(connection.poll_send(cx), Poll::Ready(Ok(())));
        has_sent && connection.pending_bytes() > 0
    }

    /// Returns the number of bytes that the established connection has not sent yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.connection().map_or(0, Connection::pending_bytes)
    }

    /// Returns the established connection, for an orderly close.
    pub(crate) fn take(&mut self) -> Option<Connection> {
        if let Some(State::Open(connection)) = self.state.take() {
            Some(connection)
        } else {
            None
        }
    }

    /// Returns the connection, once it is established.
    pub(crate) fn connection(&self) -> Option<&Connection> {
        if let Some(State::Open(connection)) = &self.state {
            Some(connection)
        } else {
            None
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Some(connection) = self.connection() {
            connection.reset_on_drop();
        }
    }
}
