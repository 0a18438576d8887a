//! The counters of events since startup that are not part of one role's metrics.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Metrics};

/// The counters that the admin thread increments.
const ADMIN_COUNTERS: [Counter; 4] = [
    Counter::SnapshotErrors,
    Counter::SnapshotsLimited,
    Counter::RestoreErrors,
    Counter::RestoresLimited,
];

/// Server-wide counters, which are only reported.
#[derive(Debug, Default)]
pub struct Counters {
    failed_auths: AtomicU64,
    plain_local: AtomicU64,
    plain_remote: AtomicU64,
    /// The values of [`ADMIN_COUNTERS`].
    admin: [AtomicU64; ADMIN_COUNTERS.len()],
}

/// The numbers of connections without TLS since startup.
#[derive(Clone, Copy, Debug)]
pub struct PlainConnections {
    /// Those from loopback.
    pub local: u64,
    /// Those from other addresses.
    pub remote: u64,
}

impl Counters {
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
        let count = if from.is_loopback() {
            &self.plain_local
        } else {
            &self.plain_remote
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the numbers of connections without TLS.
    pub fn plain_connections(&self) -> PlainConnections {
        PlainConnections {
            local: self.plain_local.load(Ordering::Relaxed),
            remote: self.plain_remote.load(Ordering::Relaxed),
        }
    }

    /// Increments one of the admin thread's counters, which count its failed and rate-limited snapshots and restores.
    ///
    /// # Panics
    /// If `counter` is not one of them.
    pub fn count_admin(&self, counter: Counter) {
        let index = ADMIN_COUNTERS
            .iter()
            .position(|known| *known == counter)
            .expect("the counter is one of the admin counters");
        self.admin[index].fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the admin thread's counters to `metrics`.
    pub(crate) fn count_into(&self, metrics: &mut Metrics) {
        for (counter, count) in ADMIN_COUNTERS.iter().zip(&self.admin) {
            metrics.count(*counter, count.load(Ordering::Relaxed));
        }
    }
}
