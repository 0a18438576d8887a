//! Counts the connections on the member ports, and limits the incoming ones.
//!
//! Invariant: a connection is counted for exactly as long as its [`Slot`] exists.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use super::messages::SocketId;

/// Keeps a connection counted.
pub type Slot = Rc<()>;

#[derive(Default)]
pub struct Counts {
    next_accepted: Cell<u64>,
    /// Incoming connections, including those in their handshake.
    incoming: Slot,
    established: Slot,
    has_logged_limit: Cell<bool>,
}

impl Counts {
    /// Counts an incoming connection, unless there are `limit` already.
    pub fn admit(&self, from: SocketAddr, limit: usize) -> Option<Slot> {
        let connections = Rc::strong_count(&self.incoming) - 1;
        let is_full = connections >= limit;
        if !self.has_logged_limit.replace(is_full) && is_full {
            tracing::warn!(%from, connections, "too many incoming connections on the member ports: closing new ones");
        }
        (!is_full).then(|| Rc::clone(&self.incoming))
    }

    pub fn establish(&self) -> Slot {
        Rc::clone(&self.established)
    }

    pub fn established(&self) -> usize {
        Rc::strong_count(&self.established) - 1
    }

    /// Returns the id for the next incoming connection.
    pub fn next_id(&self) -> SocketId {
        SocketId::accepted(self.next_accepted.replace(self.next_accepted.get() + 1))
    }

    pub fn start_ids_at(&self, first: u64) {
        assert_eq!(
            self.next_accepted.replace(first),
            0,
            "no connection has been accepted yet"
        );
    }
}
