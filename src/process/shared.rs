//! State shared by all executors: the log's backpressure flags, and server-wide counters and connection limits.
//!
//! Invariant: the flags may be slightly stale. They are only used to hold clients back, never for an irreversible
//! decision. Connection counts are exact, because they change under one lock when a connection opens or closes.
//!
//! An ordinary request costs only relaxed loads here.

pub mod client_limits;
pub mod data_limit;
pub mod disk_space;
pub mod scrubbing;
pub mod shedding;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use metrics::{Counter, Metrics};

use client_limits::ClientLimits;
use data_limit::DataLimit;
use disk_space::DiskSpace;
use scrubbing::Scrubbing;
use shedding::Shedding;

/// Whether the log can take the next write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum LogRoom {
    /// The log has room.
    Free,
    /// The log will have room after a sync, or once a new segment is ready. Writes wait.
    Soon,
    /// The disk has no space for another segment. Writes are rejected.
    Out,
}

/// Flags and counters shared by all executors.
#[derive(Debug)]
pub struct Shared {
    log_is_behind: AtomicBool,
    log_room: AtomicU8,
    /// A proxy has connected since startup.
    has_proxy: AtomicBool,
    trace_mask: AtomicI64,
    /// The memory held by all connections, in bytes. Updated in coarse steps, so that ordinary requests do not touch
    /// it.
    held_bytes: AtomicUsize,
    counts: Mutex<ConnectionCounts>,
    /// The scrubber's metrics, requests and findings.
    pub scrubbing: Scrubbing,
    /// TLS handshakes in progress.
    handshakes: AtomicUsize,
    /// Failed client authentications.
    failed_auths: AtomicU64,
    /// Connections without TLS since startup: from loopback, and from other addresses.
    plain: [AtomicU64; 2],
    /// The values of [`ADMIN_COUNTERS`].
    admin_counters: [AtomicU64; ADMIN_COUNTERS.len()],
    /// Whether this member waits to replace its damaged state. Recovery sets it before the replica starts.
    is_damaged: AtomicBool,
    /// How often a member's replica has run its timers. The frontends see from it that the replica is stalled.
    pub replica_ticks: AtomicU64,
    /// The state of draining and rebalancing.
    pub shedding: Shedding,
    /// The limit on the size of the tree.
    pub data_limit: DataLimit,
    /// The limits on what clients keep in memory.
    pub client_limits: ClientLimits,
    /// What the log and the snapshots know about each other's need for space.
    pub disk_space: DiskSpace,
}

/// The counters that the admin thread increments.
const ADMIN_COUNTERS: [Counter; 4] = [
    Counter::SnapshotErrors,
    Counter::SnapshotsLimited,
    Counter::RestoreErrors,
    Counter::RestoresLimited,
];

/// Counts one TLS handshake as in progress until dropped.
#[derive(Debug)]
pub struct HandshakeGuard<'s>(&'s AtomicUsize);

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct ConnectionCounts {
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

impl Shared {
    /// Creates the state for a server with `frontend_count` frontends.
    pub fn new(frontend_count: usize, trace_mask: i64) -> Shared {
        Shared {
            log_is_behind: AtomicBool::new(false),
            log_room: AtomicU8::new(LogRoom::Free as u8),
            has_proxy: AtomicBool::new(false),
            trace_mask: AtomicI64::new(trace_mask),
            held_bytes: AtomicUsize::new(0),
            counts: Mutex::new(ConnectionCounts {
                per_address: HashMap::new(),
                per_frontend: vec![0; frontend_count],
                total: 0,
            }),
            scrubbing: Scrubbing::default(),
            handshakes: AtomicUsize::new(0),
            failed_auths: AtomicU64::new(0),
            plain: Default::default(),
            admin_counters: Default::default(),
            is_damaged: AtomicBool::new(false),
            replica_ticks: AtomicU64::new(0),
            shedding: Shedding::new(frontend_count),
            data_limit: DataLimit::default(),
            client_limits: ClientLimits::default(),
            disk_space: DiskSpace::default(),
        }
    }

    /// Returns whether this member waits to replace its damaged state.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Sets [`is_damaged`](Shared::is_damaged).
    pub fn set_damaged(&self, is_damaged: bool) {
        self.is_damaged.store(is_damaged, Ordering::Relaxed);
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

    /// Counts a failed client authentication.
    pub fn count_failed_auth(&self) {
        self.failed_auths.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of failed client authentications.
    pub fn failed_auths(&self) -> u64 {
        self.failed_auths.load(Ordering::Relaxed)
    }

    /// Counts a connection without TLS.
    pub fn count_plain(&self, from: IpAddr) {
        let [local, remote] = &self.plain;
        let count = if from.is_loopback() { local } else { remote };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of connections without TLS: from loopback, and from other addresses.
    pub fn plain_connections(&self) -> [u64; 2] {
        self.plain.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Increments one of [`ADMIN_COUNTERS`].
    ///
    /// # Panics
    /// If `counter` is not one of them.
    pub fn count_admin(&self, counter: Counter) {
        let place = ADMIN_COUNTERS
            .iter()
            .position(|known| *known == counter)
            .expect("the counter is one of the admin counters");
        self.admin_counters[place].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns metrics that contain only the counters of the admin thread and the scrubber.
    pub fn admin_metrics(&self) -> Metrics {
        let mut metrics = Metrics::new();
        let counts = ADMIN_COUNTERS.iter().zip(&self.admin_counters);
        for (counter, count) in counts {
            metrics.count(*counter, count.load(Ordering::Relaxed));
        }
        self.scrubbing.count_into(&mut metrics);
        metrics
    }

    /// Whether so much is waiting for the disk that clients must not be read for now.
    pub fn log_is_behind(&self) -> bool {
        self.log_is_behind.load(Ordering::Relaxed)
    }

    /// Sets [`log_is_behind`](Shared::log_is_behind). Called by the replica.
    pub fn set_log_is_behind(&self, is_behind: bool) {
        self.log_is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// Returns whether a proxy has connected since startup. The frontends keep recent results from then on.
    pub fn has_proxy(&self) -> bool {
        self.has_proxy.load(Ordering::Relaxed)
    }

    /// Records that a proxy has connected.
    pub fn set_has_proxy(&self) {
        self.has_proxy.store(true, Ordering::Relaxed);
    }

    /// Returns whether the log could take writes when it last checked.
    pub fn log_room(&self) -> LogRoom {
        match self.log_room.load(Ordering::Relaxed) {
            room if room == LogRoom::Free as u8 => LogRoom::Free,
            room if room == LogRoom::Soon as u8 => LogRoom::Soon,
            _ => LogRoom::Out,
        }
    }

    /// Publishes whether the log can take writes, and returns whether that has changed. Called by the log.
    pub fn set_log_room(&self, room: LogRoom) -> bool {
        let is_new = self.log_room() != room;
        if is_new {
            self.log_room.store(room as u8, Ordering::Relaxed);
        }
        is_new
    }

    /// Returns the bytes held by the connections of all frontends. Each frontend's share is accurate to one step.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Updates one frontend's share of the held bytes from `before` to `after`.
    pub fn change_held(&self, before: usize, after: usize) {
        // A decrease wraps around twice, which gives the right result because the total is never negative.
        self.held_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Returns ZooKeeper's trace mask. It can be set and read, but has no effect.
    pub fn trace_mask(&self) -> i64 {
        self.trace_mask.load(Ordering::Relaxed)
    }

    /// Sets the trace mask.
    pub fn set_trace_mask(&self, mask: i64) {
        self.trace_mask.store(mask, Ordering::Relaxed);
    }

    /// Assigns a new connection to the frontend that has the fewest, and returns that frontend.
    pub fn assign(&self) -> u16 {
        let per_frontend = &mut self.counts().per_frontend;
        let fewest = (0..per_frontend.len())
            .min_by_key(|&frontend| per_frontend[frontend])
            .expect("there is at least one frontend");
        per_frontend[fewest] += 1;
        u16::try_from(fewest).expect("a machine has fewer than 65536 CPUs")
    }

    /// Reverses [`assign`](Shared::assign) for a connection that was closed or rejected.
    pub fn unassign(&self, frontend: u16) {
        self.counts().per_frontend[usize::from(frontend)] -= 1;
    }

    /// Counts a new connection from `address`.
    ///
    /// # Errors
    /// A limit is reached. The connection is not counted.
    pub fn enter(&self, address: IpAddr, limits: ConnectionLimits) -> Result<(), LimitReached> {
        let counts = &mut *self.counts();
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

    /// Stops counting a connection from `address`.
    pub fn leave(&self, address: IpAddr) {
        let counts = &mut *self.counts();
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

    fn counts(&self) -> MutexGuard<'_, ConnectionCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const AWAY: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    #[test]
    fn limits_count_the_connections_of_all_cores() {
        let shared = Shared::new(2, 0);
        let limits = ConnectionLimits {
            per_address: 2,
            total: 3,
        };
        let refusal = |from_address, total| Err(LimitReached { from_address, total });

        assert_eq!(shared.enter(HOME, limits), Ok(()));
        assert_eq!(shared.enter(HOME, limits), Ok(()));
        assert_eq!(shared.enter(HOME, limits), refusal(2, 2), "the address is full");

        assert_eq!(shared.enter(AWAY, limits), Ok(()));
        assert_eq!(shared.enter(AWAY, limits), refusal(1, 3), "the server is full");

        shared.leave(HOME);
        assert_eq!(shared.enter(AWAY, limits), Ok(()));
    }

    #[test]
    fn zero_is_no_limit() {
        let shared = Shared::new(1, 0);
        let limits = ConnectionLimits {
            per_address: 0,
            total: 0,
        };
        assert!((0..1000).all(|_| shared.enter(HOME, limits).is_ok()));
    }

    #[test]
    fn the_core_with_the_fewest_connections_gets_the_next() {
        let shared = Shared::new(3, 0);
        let frontends: Vec<u16> = (0..6).map(|_| shared.assign()).collect();
        assert_eq!(frontends, [0, 1, 2, 0, 1, 2]);
        shared.unassign(1);
        assert_eq!(shared.assign(), 1);
    }
}
