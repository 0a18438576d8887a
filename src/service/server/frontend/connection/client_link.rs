//! The interface through which a frontend writes to a client's connection and closes it.
//!
//! Invariant: no method waits. Bytes that the client does not accept immediately are sent by a separate task.
//!
//! Receiving is not part of the interface: the reader passes received bytes to the frontend. Unit tests have their
//! own implementation.

use std::cell::RefMut;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use net::buffer::ReplyBuffer;
use net::conn::{Connection, Flushed};

/// The sending side of a client connection.
pub trait ClientLink {
    /// Returns the client's address.
    fn peer_addr(&self) -> SocketAddr;

    /// Returns whether the connection is encrypted with TLS.
    fn is_sealed(&self) -> bool;

    /// Returns the buffer of outgoing replies. The borrow must end before another method is called.
    fn outbox(&self) -> RefMut<'_, ReplyBuffer>;

    /// Returns the number of bytes not yet sent.
    fn pending_bytes(&self) -> usize;

    /// Returns the memory that output takes after it has left the outbox, mostly in the kernel.
    fn socket_bytes(&self) -> usize {
        0
    }

    /// Returns the memory of the requests that the reader has received ahead, and has not passed on yet.
    fn read_ahead_bytes(&self) -> usize {
        0
    }

    /// Brings [`socket_bytes`](Self::socket_bytes) up to date.
    fn measure_socket(&self) {}

    /// Does that only if much has been sent since the last time, and returns whether it has.
    fn measure_socket_if_due(&self) -> bool {
        false
    }

    /// Sends as much as the client accepts without waiting.
    ///
    /// # Errors
    /// If the connection is broken. The reader will also notice that.
    fn try_flush(&self) -> io::Result<Flushed>;

    /// Sends the remaining bytes in the background, including replies added meanwhile. Calls `on_end` when done, or
    /// after closing a broken connection.
    fn flush_rest(self: Rc<Self>, on_end: Box<dyn FnOnce()>);

    /// Closes the connection. Bytes already sent still arrive.
    fn close(&self);

    /// Closes the connection and discards unsent bytes.
    fn abandon(&self);

    /// Returns whether the connection was closed by this side.
    fn is_closed(&self) -> bool;

    /// Returns whether the client has closed the connection, even if it is not being read.
    fn has_peer_closed(&self) -> bool {
        false
    }

    /// Returns the network connection, so that its replies can be sent together with those of others.
    fn connection(&self) -> Option<&Connection> {
        None
    }
}

impl ClientLink for Connection {
    fn peer_addr(&self) -> SocketAddr {
        self.peer_addr()
    }

    fn is_sealed(&self) -> bool {
        self.is_tls()
    }

    fn outbox(&self) -> RefMut<'_, ReplyBuffer> {
        self.outbox()
    }

    fn pending_bytes(&self) -> usize {
        self.pending_bytes()
    }

    fn socket_bytes(&self) -> usize {
        self.socket_bytes()
    }

    fn read_ahead_bytes(&self) -> usize {
        self.read_ahead_bytes()
    }

    fn measure_socket(&self) {
        self.measure_socket();
    }

    fn measure_socket_if_due(&self) -> bool {
        self.measure_socket_if_due()
    }

    fn try_flush(&self) -> io::Result<Flushed> {
        self.try_flush()
    }

    fn flush_rest(self: Rc<Self>, on_end: Box<dyn FnOnce()>) {
        runtime::spawn(async move {
            if self.flush().await.is_err() {
                self.close();
            }
            on_end();
        })
        .detach();
    }

    fn close(&self) {
        self.close();
    }

    fn abandon(&self) {
        self.abandon();
    }

    fn is_closed(&self) -> bool {
        self.is_closed()
    }

    fn has_peer_closed(&self) -> bool {
        self.has_peer_closed()
    }

    fn connection(&self) -> Option<&Connection> {
        Some(self)
    }
}
