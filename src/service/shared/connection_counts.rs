//! The client connections of all frontends: their number, their TLS handshakes and their memory.
//!
//! Invariant: the numbers of connections are exact, because they change under one lock when a connection opens or
//! closes. The memory is updated in coarse steps, so that ordinary requests do not touch it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The totals over the client connections of all frontends.
#[derive(Debug)]
pub struct ConnectionCounts {
    open: Mutex<OpenConnections>,
    /// TLS handshakes in progress.
    handshakes: AtomicUsize,
    held_bytes: AtomicUsize,
}

#[derive(Debug)]
struct OpenConnections {
    per_address: HashMap<IpAddr, u32>,
    /// The number of connections per frontend, including those still being handed to it.
    per_frontend: Vec<usize>,
    total: usize,
}

/// The connection counts at the time a connection was rejected by a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitReached {
    /// Connections from the same address.
    pub from_address: u32,
    /// Connections in total.
    pub total: usize,
}

/// Connection limits. 0 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    /// The limit per client address.
    pub per_address: u32,
    /// The limit for the whole server.
    pub total: usize,
}

/// Counts one TLS handshake as in progress until dropped.
#[derive(Debug)]
pub struct HandshakeGuard<'s>(&'s AtomicUsize);

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectionCounts {
    /// Creates the counts of `frontend_count` frontends without connections.
    pub fn new(frontend_count: usize) -> ConnectionCounts {
        let open = OpenConnections {
            per_address: HashMap::new(),
            per_frontend: vec![0; frontend_count],
            total: 0,
        };
        ConnectionCounts {
            open: Mutex::new(open),
            handshakes: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
        }
    }

    /// Assigns a new connection to the frontend that has the fewest, and returns that frontend.
    pub fn assign(&self) -> u16 {
        let per_frontend = &mut self.open().per_frontend;
        let least_loaded = (0..per_frontend.len())
            .min_by_key(|&frontend| per_frontend[frontend])
            .expect("there is at least one frontend");
        per_frontend[least_loaded] += 1;
        u16::try_from(least_loaded).expect("a machine has fewer than 65536 CPUs")
    }

    /// Reverses [`assign`](ConnectionCounts::assign) for a connection that was closed or rejected.
    pub fn unassign(&self, frontend: u16) {
        self.open().per_frontend[usize::from(frontend)] -= 1;
    }

    /// Counts a new connection from `address`.
    ///
    /// # Errors
    /// A limit is reached. The connection is not counted.
    pub fn enter(&self, address: IpAddr, limits: ConnectionLimits) -> Result<(), LimitReached> {
        let counts = &mut *self.open();
        let from_address = counts.per_address.get(&address).copied().unwrap_or(0);
        let is_address_full = limits.per_address > 0 && from_address >= limits.per_address;
        let is_server_full = limits.total > 0 && counts.total >= limits.total;
        if is_address_full || is_server_full {
            return Err(LimitReached {
                from_address,
                total: counts.total,
            });
        }
        *counts.per_address.entry(address).or_insert(0) += 1;
        counts.total += 1;
        Ok(())
    }

    /// Returns the number of connections from `address`.
    pub fn count_from(&self, address: IpAddr) -> u32 {
        self.open().per_address.get(&address).copied().unwrap_or(0)
    }

    /// Returns the number of connections from all addresses.
    pub fn count(&self) -> usize {
        self.open().total
    }

    /// Stops counting a connection from `address`.
    pub fn leave(&self, address: IpAddr) {
        let counts = &mut *self.open();
        let from_address = counts
            .per_address
            .get_mut(&address)
            .expect("the connection was counted by enter");
        *from_address -= 1;
        if *from_address == 0 {
            counts.per_address.remove(&address);
        }
        counts.total -= 1;
    }

    /// Returns the number of TLS handshakes in progress.
    pub fn handshakes(&self) -> usize {
        self.handshakes.load(Ordering::Relaxed)
    }

    /// Counts a new TLS handshake. Returns `None` if `max` are already in progress.
    pub fn begin_handshake(&self, max: Option<u32>) -> Option<HandshakeGuard<'_>> {
        let before = self.handshakes.fetch_add(1, Ordering::Relaxed);
        // Dropping the guard takes the handshake off the count again.
        let guard = HandshakeGuard(&self.handshakes);
        let is_full = max.is_some_and(|max| before >= max as usize);
        if is_full { None } else { Some(guard) }
    }

    /// Returns the bytes held by the connections of all frontends. The total is approximate, because each frontend
    /// updates its share in coarse steps.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Updates one frontend's share of the held bytes from `before` to `after`.
    pub fn change_held(&self, before: usize, after: usize) {
        // If the share shrinks, the subtraction wraps around, and so does the addition to the total. The two cancel
        // out, because the true total is never negative.
        self.held_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    fn open(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT_A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const CLIENT_B: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    #[test]
    fn limits_count_the_connections_of_all_cores() {
        let counts = ConnectionCounts::new(2);
        let limits = ConnectionLimits {
            per_address: 2,
            total: 3,
        };
        let refusal = |from_address, total| Err(LimitReached { from_address, total });

        assert_eq!(counts.enter(CLIENT_A, limits), Ok(()));
        assert_eq!(counts.enter(CLIENT_A, limits), Ok(()));
        assert_eq!(counts.enter(CLIENT_A, limits), refusal(2, 2), "the address is full");

        assert_eq!(counts.enter(CLIENT_B, limits), Ok(()));
        assert_eq!(counts.enter(CLIENT_B, limits), refusal(1, 3), "the server is full");

        counts.leave(CLIENT_A);
        assert_eq!(counts.enter(CLIENT_B, limits), Ok(()));
    }

    #[test]
    fn zero_is_no_limit() {
        let counts = ConnectionCounts::new(1);
        let limits = ConnectionLimits {
            per_address: 0,
            total: 0,
        };
        assert!((0..1000).all(|_| counts.enter(CLIENT_A, limits).is_ok()));
    }

    #[test]
    fn the_core_with_the_fewest_connections_gets_the_next() {
        let counts = ConnectionCounts::new(3);
        let frontends: Vec<u16> = (0..6).map(|_| counts.assign()).collect();
        assert_eq!(frontends, [0, 1, 2, 0, 1, 2]);
        counts.unassign(1);
        assert_eq!(counts.assign(), 1);
    }
}
