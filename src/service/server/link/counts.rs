//! Counts the connections on the member ports, and limits the incoming ones.
//!
//! Invariant: a connection is counted for exactly as long as its [`Slot`] exists.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use super::messages::SocketId;

/// A token that a connection holds while it is open. [`Counts`] holds one reference itself, so the number of
/// connections is the reference count minus one.
pub(crate) type Slot = Rc<()>;

/// The counters of one port or of a whole link. A count is the number of slots that have been handed out.
#[derive(Default)]
pub(crate) struct Counts {
    next_accepted: Cell<u64>,
    /// Incoming connections, including those in their handshake.
    incoming: Slot,
    established: Slot,
    has_logged_limit: Cell<bool>,
}

impl Counts {
    /// Counts an incoming connection, unless there are `limit` already.
    pub(crate) fn admit(&self, from: SocketAddr, limit: usize) -> Option<Slot> {
        let connections = Rc::strong_count(&self.incoming) - 1;
        let is_full = connections >= limit;
        let was_full = self.has_logged_limit.replace(is_full);
        if is_full && !was_full {
            tracing::warn!(%from, connections, "too many incoming connections on the member ports: closing new ones");
        }
        (!is_full).then(|| Rc::clone(&self.incoming))
    }

    /// Counts a connection that is handed to the replica.
    pub(crate) fn establish(&self) -> Slot {
        Rc::clone(&self.established)
    }

    /// Returns the number of connections that were handed to the replica and are not closed yet.
    pub(crate) fn established(&self) -> usize {
        Rc::strong_count(&self.established) - 1
    }

    /// Returns the id for the next incoming connection.
    pub(crate) fn next_id(&self) -> SocketId {
        let number = self.next_accepted.get();
        self.next_accepted.set(number + 1);
        SocketId::accepted(number)
    }

    /// Numbers the incoming connections from `first`, so that they differ from those of another link.
    pub(crate) fn start_ids_at(&self, first: u64) {
        assert_eq!(self.next_accepted.get(), 0, "no connection has been accepted yet");
        self.next_accepted.set(first);
    }
}
