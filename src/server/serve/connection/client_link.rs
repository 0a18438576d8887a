//! A client's connection, as a serving core sees it: where answers go, and how it ends.
//!
//! Invariant  no method waits. What the client does not take at once is sent by a task of the connection's own.
//! Absent     receiving: whoever reads the connection hands its bytes to the core. The simulator has another kind of these.

use std::cell::RefMut;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use net::buffer::ReplyBuffer;
use net::conn::Flushed;

use crate::task::notify::Notify;

/// See the head of the file.
pub trait ClientLink {
    /// The client's end.
    fn peer_addr(&self) -> SocketAddr;

    /// Whether it speaks TLS.
    fn is_sealed(&self) -> bool;

    /// Answers to be sent. No borrow of it may live when another method is called.
    fn outbox(&self) -> RefMut<'_, ReplyBuffer>;

    /// Bytes that the client has not taken yet.
    fn pending_bytes(&self) -> usize;

    /// Sends what the client takes at once.
    ///
    /// # Errors
    /// When the connection is broken. Whoever reads it learns that too.
    fn try_flush(&self) -> io::Result<Flushed>;

    /// Has the rest sent as the client takes it, with all that is answered meanwhile. Then, or when the connection is
    /// broken and closed for that, rings `resume`.
    fn flush_rest(self: Rc<Self>, resume: Rc<Notify>);

    /// Ends it. What has been sent still arrives.
    fn close(&self);

    /// Closes it and drops what the client has not taken.
    fn abandon(&self);

    /// Whether it was closed here.
    fn is_closed(&self) -> bool;
}
