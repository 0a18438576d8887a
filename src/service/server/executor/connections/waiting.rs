//! New connections that wait briefly because their address is at `maxClientCnxns`.
//!
//! A client that closes a connection and opens another never has both. The server may still accept the second before it
//! has read the end of the first, and would then refuse a client that keeps within the limit.
//!
//! Invariant: the connections of one address leave in the order of their arrival. The wait is counted in checks instead
//! of by a clock, so a long turn does not use it up.

use std::collections::VecDeque;
use std::time::Duration;

/// The pause between two checks of the waiting connections.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// The number of checks after which a connection stops waiting.
const CHECKS_MAX: u64 = 10;
/// The most connections that wait at one frontend. Each uses a file descriptor.
const WAITING_MAX: usize = 256;

/// The waiting connections of one frontend, oldest first.
pub(crate) struct WaitingConnections<C> {
    entries: VecDeque<Entry<C>>,
    /// The number of checks so far.
    checks: u64,
}

struct Entry<C> {
    connection: C,
    /// The number of the check that ends the wait.
    last_check: u64,
}

impl<C> WaitingConnections<C> {
    /// Creates an empty queue.
    pub(crate) fn new() -> WaitingConnections<C> {
        WaitingConnections {
            entries: VecDeque::new(),
            checks: 0,
        }
    }

    /// Returns whether no connection waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether one more connection may wait, if `maxCnxns` allows `unused` further connections.
    pub(crate) fn has_room(&self, unused: usize) -> bool {
        self.entries.len() < WAITING_MAX.min(unused)
    }

    /// Adds a connection for which there [is room](WaitingConnections::has_room).
    pub(crate) fn push(&mut self, connection: C) {
        let last_check = self.checks + CHECKS_MAX;
        self.entries.push_back(Entry { connection, last_check });
    }

    /// Counts one [`CHECK_INTERVAL`] of waiting.
    pub(crate) fn count_check(&mut self) {
        self.checks += 1;
    }

    /// Removes the oldest connection that has waited long enough, or whose address is no longer at its limit.
    pub(crate) fn pop(&mut self, is_at_limit: impl Fn(&C) -> bool) -> Option<C> {
        let is_due = |entry: &Entry<C>| entry.last_check <= self.checks || !is_at_limit(&entry.connection);
        let index = self.entries.iter().position(is_due)?;
        self.entries.remove(index).map(|entry| entry.connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_waiting_connections_is_bounded() {
        let mut waiting = WaitingConnections::new();
        assert!(!waiting.has_room(0));
        for connection in 0..WAITING_MAX {
            assert!(waiting.has_room(usize::MAX));
            waiting.push(connection);
        }
        assert!(!waiting.has_room(usize::MAX));
    }

    #[test]
    fn an_address_that_stays_at_its_limit_delays_no_other_and_stops_waiting() {
        let is_at_limit = |address: &&str| *address == "full";
        let mut waiting = WaitingConnections::new();
        waiting.push("full");
        waiting.push("other");
        assert_eq!(waiting.pop(is_at_limit), Some("other"));

        for _ in 0..CHECKS_MAX {
            assert_eq!(waiting.pop(is_at_limit), None);
            waiting.count_check();
        }
        assert_eq!(waiting.pop(is_at_limit), Some("full"));
    }
}
