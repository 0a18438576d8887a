//! Identifier types shared by all crates. Each is a newtype with a private field, so that they cannot be mixed up.
#![no_std]
#![forbid(unsafe_code)]

use core::fmt;

/// A transaction's position in the commit order: the epoch in the high 32 bits and a counter in the low 32 bits.
///
/// Counter 0 is never a transaction. It marks the start of an epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Zxid(u64);

impl Zxid {
    /// Sorts before every transaction. The last zxid of an empty server.
    pub const ZERO: Zxid = Zxid(0);

    /// Sorts after every transaction.
    pub const MAX: Zxid = Zxid(u64::MAX);

    /// Creates a zxid from an epoch and a counter.
    pub const fn new(epoch: Epoch, counter: u32) -> Zxid {
        Zxid(((epoch.0 as u64) << 32) | counter as u64)
    }

    /// Converts from the signed 64-bit form used on the wire and on disk.
    pub const fn from_wire(raw: i64) -> Zxid {
        Zxid(raw as u64)
    }

    /// Returns the signed 64-bit form used on the wire and on disk.
    pub const fn to_wire(self) -> i64 {
        self.0 as i64
    }

    /// Converts from a log sequence number.
    pub const fn from_u64(raw: u64) -> Zxid {
        Zxid(raw)
    }

    /// Returns the zxid as a log sequence number.
    pub const fn to_u64(self) -> u64 {
        self.0
    }

    /// Returns the epoch (the high 32 bits).
    pub const fn epoch(self) -> Epoch {
        Epoch((self.0 >> 32) as u32)
    }

    /// Returns the counter within the epoch (the low 32 bits).
    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    /// Returns the next zxid of the same epoch, or `None` if the counter is exhausted.
    pub const fn next(self) -> Option<Zxid> {
        match self.counter().checked_add(1) {
            Some(counter) => Some(Zxid::new(self.epoch(), counter)),
            None => None,
        }
    }
}

impl fmt::Debug for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// A leader's term. An epoch has at most one leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Epoch(u32);

impl Epoch {
    /// Creates an epoch from its number.
    pub const fn new(raw: u32) -> Epoch {
        Epoch(raw)
    }

    /// Returns the epoch number.
    pub const fn to_u32(self) -> u32 {
        self.0
    }
}

/// A server's id within its ensemble (`myid`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Sid(u64);

impl Sid {
    /// Creates a server id from its number.
    pub const fn new(raw: u64) -> Sid {
        Sid(raw)
    }

    /// Returns the id as a number.
    pub const fn to_u64(self) -> u64 {
        self.0
    }
}

/// A client session's id. The top byte identifies the server that created it; 0 means no session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SessionId(i64);

impl SessionId {
    /// No session. Sent by a client that has none yet, and used for the server's own requests.
    pub const NONE: SessionId = SessionId(0);

    /// Creates a session id from its wire value.
    pub const fn new(raw: i64) -> SessionId {
        SessionId(raw)
    }

    /// Returns the wire value.
    pub const fn to_i64(self) -> i64 {
        self.0
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The number that a client assigns to a request. The reply echoes it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Xid(i32);

impl Xid {
    /// The xid of a watch notification.
    pub const NOTIFICATION: Xid = Xid(-1);
    /// The xid of a ping reply.
    pub const PING: Xid = Xid(-2);
    /// The xid that clients use for an auth packet.
    pub const AUTH: Xid = Xid(-4);

    /// Creates an xid from its wire value.
    pub const fn new(raw: i32) -> Xid {
        Xid(raw)
    }

    /// Returns the wire value.
    pub const fn to_i32(self) -> i32 {
        self.0
    }
}

/// A time in milliseconds. The caller chooses the clock: wall clock (since 1970) or monotonic (since its origin).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Millis(i64);

impl Millis {
    /// Creates a time from a number of milliseconds.
    pub const fn new(raw: i64) -> Millis {
        Millis(raw)
    }

    /// Returns the number of milliseconds.
    pub const fn to_i64(self) -> i64 {
        self.0
    }

    /// Adds `ms` milliseconds, saturating on overflow.
    pub const fn plus(self, ms: i64) -> Millis {
        Millis(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds from `earlier` to this time. The result is negative if `earlier` is later.
    #[inline]
    pub const fn ms_since(self, earlier: Millis) -> i64 {
        self.0 - earlier.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxid_order_is_epoch_then_counter() {
        let late_in_one = Zxid::new(Epoch::new(1), u32::MAX);
        let early_in_two = Zxid::new(Epoch::new(2), 1);
        assert!(late_in_one < early_in_two);
        assert_eq!(
            late_in_one.next(),
            None,
            "an exhausted counter must not overflow into the next epoch"
        );
        assert_eq!(Zxid::from_wire(early_in_two.to_wire()), early_in_two);
    }
}
