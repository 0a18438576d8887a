//! The current limits on connections, watches, sessions and ephemerals, and the usage that several executors add up.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Mutex, PoisonError};

use config::auto_limits::Limits;

/// The limits, which follow the settings and the available memory. There are none until they are
/// [set](ClientLimits::set).
#[derive(Debug)]
pub struct ClientLimits {
    limits: Mutex<Option<Limits>>,
    /// Copies of the limits on sessions and ephemerals, so that a request can read them without the lock.
    sessions_max: AtomicU64,
    ephemerals_max: AtomicU64,
    /// The total memory that the watches of all frontends use. Each frontend updates its share in coarse steps, so the
    /// total is approximate.
    watch_bytes: AtomicU64,
    /// The number of local sessions at the last tick.
    local_sessions: AtomicUsize,
}

impl Default for ClientLimits {
    fn default() -> ClientLimits {
        ClientLimits {
            limits: Mutex::default(),
            sessions_max: AtomicU64::new(u64::MAX),
            ephemerals_max: AtomicU64::new(u64::MAX),
            watch_bytes: AtomicU64::default(),
            local_sessions: AtomicUsize::default(),
        }
    }
}

impl ClientLimits {
    /// Replaces the limits.
    pub fn set(&self, limits: Limits) {
        *self.limits.lock().unwrap_or_else(PoisonError::into_inner) = Some(limits);
        self.sessions_max.store(limits.sessions, Relaxed);
        self.ephemerals_max.store(limits.ephemerals, Relaxed);
    }

    /// Returns the limits. It takes a lock.
    pub fn get(&self) -> Option<Limits> {
        *self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `ringkeeper.maxSessions`, or `u64::MAX`.
    pub fn sessions_max(&self) -> u64 {
        self.sessions_max.load(Relaxed)
    }

    /// Returns `ringkeeper.maxEphemeralsPerSession`, or `u64::MAX`.
    #[inline]
    pub fn ephemerals_max(&self) -> u64 {
        self.ephemerals_max.load(Relaxed)
    }

    /// Updates one frontend's share of the memory of watches from `before` to `after`, and returns the total.
    pub fn change_watch_bytes(&self, before: u64, after: u64) -> u64 {
        // If the share shrinks, the subtraction wraps around, and so does the addition to the total. The two cancel
        // out, because the true total is never negative.
        let change = after.wrapping_sub(before);
        self.watch_bytes.fetch_add(change, Relaxed).wrapping_add(change)
    }

    /// Returns the number of local sessions at the last tick.
    pub fn local_sessions(&self) -> usize {
        self.local_sessions.load(Relaxed)
    }

    /// Publishes the number of local sessions. Called once per tick.
    pub fn set_local_sessions(&self, count: usize) {
        self.local_sessions.store(count, Relaxed);
    }
}
