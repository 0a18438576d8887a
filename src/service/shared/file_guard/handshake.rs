//! The handshake with which the file guard, on the log's executor, gets a snapshot from the replica's executor.
//!
//! ```text
//! file guard                                  replica
//! finds a loss, and stops syncing the log
//! `begin_waiting`, and requests a snapshot    `begin_snapshot`: writes at full speed, and does not wait for the log
//!                                             `end_snapshot`
//! finds nothing missing: `end_waiting`
//! before the exit: `end_last_check`           exits, once `exit_status` allows it
//! ```
//!
//! Invariant: each flag is written by only one executor, and publishes no other data, so relaxed ordering is enough.
//! The request for a snapshot travels through a channel, which makes the earlier `begin_waiting` visible and wakes the
//! writer. All other readers poll, so a stale value only delays them.

use std::sync::atomic::{AtomicBool, Ordering};

/// How far the file guard and the snapshot writer are with the replacement of lost files.
#[derive(Debug, Default)]
pub struct SnapshotHandshake {
    /// Written by the file guard.
    is_awaited: AtomicBool,
    /// Written by the file guard.
    is_last_check_done: AtomicBool,
    /// Written by the replica.
    is_writing: AtomicBool,
}

/// Whether the file guard of a stopping server still needs the replica's executor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitStatus {
    /// The guard has not finished its last check, and may still request a snapshot.
    Checking,
    /// A snapshot that a restart needs is being written. An exit would lose data.
    Saving,
    /// The guard will request no more snapshots.
    Done,
}

// The file guard's side.
impl SnapshotHandshake {
    /// Publishes that a restart would lack data until the next snapshot is written.
    pub fn begin_waiting(&self) {
        self.is_awaited.store(true, Ordering::Relaxed);
    }

    /// Publishes that a restart needs no further snapshot.
    pub fn end_waiting(&self) {
        self.is_awaited.store(false, Ordering::Relaxed);
    }

    /// Publishes that the guard of a stopping server has made its last check.
    pub fn end_last_check(&self) {
        self.is_last_check_done.store(true, Ordering::Relaxed);
    }

    /// Returns whether the replica is writing a snapshot, for whatever reason.
    pub fn is_writing_snapshot(&self) -> bool {
        self.is_writing.load(Ordering::Relaxed)
    }
}

// The replica's side.
impl SnapshotHandshake {
    /// Publishes that the replica has begun to write a snapshot.
    pub fn begin_snapshot(&self) {
        self.is_writing.store(true, Ordering::Relaxed);
    }

    /// Publishes that the snapshot is complete, has failed, or was abandoned.
    pub fn end_snapshot(&self) {
        self.is_writing.store(false, Ordering::Relaxed);
    }

    /// Returns whether a restart would lack data until the next snapshot is written. That snapshot must not wait for
    /// the log, which is not synced meanwhile.
    pub fn awaits_snapshot(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    /// Returns whether the file guard of a stopping server still needs the replica's executor.
    pub fn exit_status(&self) -> ExitStatus {
        if self.is_last_check_done.load(Ordering::Relaxed) {
            ExitStatus::Done
        } else if self.awaits_snapshot() && self.is_writing_snapshot() {
            ExitStatus::Saving
        } else {
            ExitStatus::Checking
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_awaited_snapshot_delays_the_exit_until_the_last_check() {
        let handshake = SnapshotHandshake::default();
        handshake.begin_snapshot();
        assert_eq!(handshake.exit_status(), ExitStatus::Checking);

        handshake.begin_waiting();
        assert_eq!(handshake.exit_status(), ExitStatus::Saving);

        handshake.end_snapshot();
        assert_eq!(handshake.exit_status(), ExitStatus::Checking);

        handshake.begin_snapshot();
        handshake.end_last_check();
        assert_eq!(handshake.exit_status(), ExitStatus::Done);
    }
}
