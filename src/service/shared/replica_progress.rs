//! Whether the replica makes progress, for the probes of the admin port and for `srvr`.
//!
//! A replica that hangs cannot report that, so the first frontend watches its ticks and publishes the result here.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// What the probes report about the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaHealth {
    /// It has run its timers recently.
    Running,
    /// It has not run for so long that the server is not ready.
    Stalled,
    /// It has not run for so long that the server should be restarted.
    Hung,
}

impl ReplicaHealth {
    const ALL: [ReplicaHealth; 3] = [Self::Running, Self::Stalled, Self::Hung];

    /// Returns the problem and the next step, if there is a problem. The container's health check searches for
    /// `executor hangs`.
    pub fn problem(self) -> Option<&'static str> {
        match self {
            ReplicaHealth::Running => None,
            ReplicaHealth::Stalled => Some("the replica executor is stalled; check the server's CPU and disk"),
            ReplicaHealth::Hung => Some("the replica executor hangs; check the server's disk, and restart the server"),
        }
    }
}

/// The health of the replica, and whether a long pause of it is expected.
#[derive(Debug, Default)]
pub struct ReplicaProgress {
    health: AtomicU8,
    is_loading: AtomicBool,
}

impl ReplicaProgress {
    /// Returns the result of the last check.
    pub fn health(&self) -> ReplicaHealth {
        ReplicaHealth::ALL[usize::from(self.health.load(Ordering::Relaxed))]
    }

    /// Publishes the result of a check.
    pub fn set_health(&self, health: ReplicaHealth) {
        self.health.store(health as u8, Ordering::Relaxed);
    }

    /// Returns whether a running member loads its state from disk again. That blocks the log's executor, with every
    /// role on it.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Relaxed)
    }

    /// Runs `load`, during which [`is_loading`](ReplicaProgress::is_loading) returns true.
    pub async fn while_loading<T>(&self, load: impl Future<Output = T>) -> T {
        self.is_loading.store(true, Ordering::Relaxed);
        let loaded = load.await;
        self.is_loading.store(false, Ordering::Relaxed);
        loaded
    }
}
