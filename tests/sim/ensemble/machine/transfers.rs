//! The record of a process's reads and writes on its sockets, with the times at which its threads made them.

use std::net::SocketAddr;

use super::sockets::SocketId;
use crate::schedule::Micros;

/// A call that has moved at least one byte.
pub struct Transfer {
    /// The socket.
    pub socket: SocketId,
    /// Its own address.
    pub local: SocketAddr,
    /// The address of the other end.
    pub peer: SocketAddr,
    /// The time of the call, on the machine's monotonic clock.
    pub at: Micros,
    /// The kind of call.
    pub direction: Direction,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// The kind of a [`Transfer`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// A read.
    Read,
    /// A write.
    Write,
    /// A write that continues an earlier one, for which the send buffer had no room.
    WriteRest,
}
