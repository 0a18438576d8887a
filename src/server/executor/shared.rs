//! What all executors see: flags of the log, and the limits that count connections of the whole server.
//!
//! Invariant  flags say how things were a moment ago and only hold clients back; nothing is decided by them that could
//!            not be taken back. Counts are exact: they change under one lock, once per connection made or gone.
//! Absent     anything that a request touches beyond one relaxed load.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::metrics::{Counter, Metrics};

/// What the log does with the next write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Room {
    /// Takes it.
    Free,
    /// Will take it when a sync or the making of a segment is done: writes wait.
    Soon,
    /// The disk has no place for another segment: writes are refused.
    Out,
}

/// Facts of the whole server.
#[derive(Debug)]
pub struct Shared {
    log_is_behind: AtomicBool,
    log_room: AtomicU8,
    trace_mask: AtomicI64,
    /// Bytes that connections hold. Changes in steps, so that requests of ordinary size do not touch it.
    held_bytes: AtomicUsize,
    counts: Mutex<ConnectionCounts>,
    /// Handshakes of TLS under way.
    handshakes: AtomicUsize,
    /// Clients that were refused for what they have shown.
    failed_auths: AtomicU64,
    /// Connections without TLS since the start, from this host and from others.
    plain: [AtomicU64; 2],
    /// What has become of [`COPIES`].
    copies: [AtomicU64; COPIES.len()],
}

/// What the thread for operators counts.
const COPIES: [Counter; 4] =
    [Counter::SnapshotErrors, Counter::SnapshotsLimited, Counter::RestoreErrors, Counter::RestoresLimited];

/// A handshake, for as long as it lives.
#[derive(Debug)]
pub struct Underway<'s>(&'s AtomicUsize);

impl Drop for Underway<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct ConnectionCounts {
    per_address: HashMap<IpAddr, u32>,
    /// Connections of each serving core, those under way to it included.
    per_core: Vec<usize>,
    total: usize,
}

/// A limit that refuses a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Crowded {
    /// Connections from the same address.
    pub from_address: u32,
    /// Connections in all.
    pub total: usize,
}

/// Limits of connections; 0 for none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    /// From one address.
    pub per_address: u32,
    /// In all.
    pub total: usize,
}

impl Shared {
    /// For so many serving cores.
    pub fn new(serve_cores: usize, trace_mask: i64) -> Shared {
        Shared {
            log_is_behind: AtomicBool::new(false),
            log_room: AtomicU8::new(Room::Free as u8),
            trace_mask: AtomicI64::new(trace_mask),
            held_bytes: AtomicUsize::new(0),
            counts: Mutex::new(ConnectionCounts {
                per_address: HashMap::new(),
                per_core: vec![0; serve_cores],
                total: 0,
            }),
            handshakes: AtomicUsize::new(0),
            failed_auths: AtomicU64::new(0),
            plain: Default::default(),
            copies: Default::default(),
        }
    }

    /// Handshakes of TLS under way.
    pub fn handshakes(&self) -> usize {
        self.handshakes.load(Ordering::Relaxed)
    }

    /// One more, unless there are `max`.
    pub fn begin_handshake(&self, max: Option<u32>) -> Option<Underway<'_>> {
        let before = self.handshakes.fetch_add(1, Ordering::Relaxed);
        let begun = Underway(&self.handshakes);
        let is_full = max.is_some_and(|max| before >= max as usize);
        (!is_full).then_some(begun)
    }

    /// A client was refused for what it has shown.
    pub fn count_failed_auth(&self) {
        self.failed_auths.fetch_add(1, Ordering::Relaxed);
    }

    /// How many were.
    pub fn failed_auths(&self) -> u64 {
        self.failed_auths.load(Ordering::Relaxed)
    }

    /// Somebody has connected without TLS.
    pub fn count_plain(&self, from: IpAddr) {
        self.plain[usize::from(!from.is_loopback())].fetch_add(1, Ordering::Relaxed);
    }

    /// How many have from this host, and from others.
    pub fn plain_connections(&self) -> [u64; 2] {
        self.plain.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Counts one more of [`COPIES`].
    ///
    /// # Panics
    /// For another counter.
    pub fn count_copy(&self, counter: Counter) {
        let place = COPIES.iter().position(|known| *known == counter).expect("a constant of the caller's");
        self.copies[place].fetch_add(1, Ordering::Relaxed);
    }

    /// Metrics with those counts alone.
    pub fn copies(&self) -> Metrics {
        let mut metrics = Metrics::new();
        let counts = COPIES.iter().zip(&self.copies);
        counts.for_each(|(counter, count)| metrics.count(*counter, count.load(Ordering::Relaxed)));
        metrics
    }

    /// Whether so much waits for the disk that clients must not be read for now.
    pub fn log_is_behind(&self) -> bool {
        self.log_is_behind.load(Ordering::Relaxed)
    }

    /// Said by the replica.
    pub fn set_log_is_behind(&self, is_behind: bool) {
        self.log_is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// What the log did with writes when it last looked.
    pub fn log_room(&self) -> Room {
        match self.log_room.load(Ordering::Relaxed) {
            room if room == Room::Free as u8 => Room::Free,
            room if room == Room::Soon as u8 => Room::Soon,
            _ => Room::Out,
        }
    }

    /// Said by the log. Whether that is new.
    pub fn set_log_room(&self, room: Room) -> bool {
        let is_new = self.log_room() != room;
        if is_new {
            self.log_room.store(room as u8, Ordering::Relaxed);
        }
        is_new
    }

    /// Bytes that connections of all cores hold, but for each core's last step.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// A core's connections hold `after` in place of `before`.
    pub fn change_held(&self, before: usize, after: usize) {
        // Wraps for less, and back again: the sum of all parts is never negative.
        self.held_bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// ZooKeeper's trace mask, which traces nothing here but can be set and read.
    pub fn trace_mask(&self) -> i64 {
        self.trace_mask.load(Ordering::Relaxed)
    }

    /// Sets it.
    pub fn set_trace_mask(&self, mask: i64) {
        self.trace_mask.store(mask, Ordering::Relaxed);
    }

    /// Names the serving core with the fewest connections, and counts one more for it.
    pub fn assign(&self) -> u16 {
        let per_core = &mut self.counts().per_core;
        let fewest = (0..per_core.len()).min_by_key(|&core| per_core[core]).expect("somebody serves");
        per_core[fewest] += 1;
        u16::try_from(fewest).expect("a machine has fewer than 65536 CPUs")
    }

    /// A connection that was assigned to a core is gone, or was refused.
    pub fn unassign(&self, core: u16) {
        self.counts().per_core[usize::from(core)] -= 1;
    }

    /// Counts a connection from `address` in, unless a limit is reached.
    ///
    /// # Errors
    /// When it is.
    pub fn enter(&self, address: IpAddr, limits: ConnectionLimits) -> Result<(), Crowded> {
        let counts = &mut *self.counts();
        let from_address = counts.per_address.get(&address).copied().unwrap_or(0);
        if (limits.per_address > 0 && from_address >= limits.per_address)
            || (limits.total > 0 && counts.total >= limits.total)
        {
            return Err(Crowded { from_address, total: counts.total });
        }
        *counts.per_address.entry(address).or_insert(0) += 1;
        counts.total += 1;
        Ok(())
    }

    /// Counts a connection out.
    pub fn leave(&self, address: IpAddr) {
        let counts = &mut *self.counts();
        let from_address = counts.per_address.get_mut(&address).expect("who leaves has entered");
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
        let limits = ConnectionLimits { per_address: 2, total: 3 };
        assert_eq!(shared.enter(HOME, limits), Ok(()));
        assert_eq!(shared.enter(HOME, limits), Ok(()));
        assert_eq!(shared.enter(HOME, limits), Err(Crowded { from_address: 2, total: 2 }));
        assert_eq!(shared.enter(AWAY, limits), Ok(()));
        assert_eq!(shared.enter(AWAY, limits), Err(Crowded { from_address: 1, total: 3 }));
        shared.leave(HOME);
        assert_eq!(shared.enter(AWAY, limits), Ok(()));
    }

    #[test]
    fn zero_is_no_limit() {
        let shared = Shared::new(1, 0);
        let limits = ConnectionLimits { per_address: 0, total: 0 };
        assert!((0..1000).all(|_| shared.enter(HOME, limits).is_ok()));
    }

    #[test]
    fn the_core_with_the_fewest_connections_gets_the_next() {
        let shared = Shared::new(3, 0);
        let cores: Vec<u16> = (0..6).map(|_| shared.assign()).collect();
        assert_eq!(cores, [0, 1, 2, 0, 1, 2]);
        shared.unassign(1);
        assert_eq!(shared.assign(), 1);
    }
}
