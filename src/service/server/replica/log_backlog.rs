//! Counts the bytes that wait for the log's next sync, and has their bounds.

/// While the other members commit without its log, a member buffers this multiple of `behind_bytes`. That is half a
/// segment, which the log may buffer anyway.
const LAG_FACTOR: u64 = 4;

/// The entries that were given to the log since startup.
pub(crate) struct LogBacklog {
    /// The total size of all of them, and of those that the log has synced.
    logged_bytes: u64,
    synced_bytes: u64,
    behind_bytes: u64,
    /// 0 on a standalone server, which commits nothing without its log.
    lag_max_bytes: u64,
}

impl LogBacklog {
    /// Creates the backlog of a standalone server, which is behind above `behind_bytes`.
    pub(crate) fn standalone(behind_bytes: u64) -> LogBacklog {
        LogBacklog {
            logged_bytes: 0,
            synced_bytes: 0,
            behind_bytes,
            lag_max_bytes: 0,
        }
    }

    /// Like [`standalone`](LogBacklog::standalone), for a member of an ensemble.
    pub(crate) fn of_member(behind_bytes: u64) -> LogBacklog {
        LogBacklog {
            lag_max_bytes: LAG_FACTOR * behind_bytes,
            ..LogBacklog::standalone(behind_bytes)
        }
    }

    /// Returns the total size of the entries.
    pub(crate) fn logged_bytes(&self) -> u64 {
        self.logged_bytes
    }

    /// Returns the size of the entries that are not synced yet.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.logged_bytes - self.synced_bytes
    }

    /// Whether so many bytes are unsynced that writes should wait, if they need this log.
    pub(crate) fn is_behind(&self) -> bool {
        self.unsynced_bytes() > self.behind_bytes
    }

    /// Whether a member may buffer further entries.
    pub(crate) fn may_grow(&self) -> bool {
        self.unsynced_bytes() < self.lag_max_bytes
    }

    /// Counts an entry that was given to the log.
    pub(crate) fn on_logged(&mut self, entry_len: usize) {
        self.logged_bytes += entry_len as u64;
    }

    /// Records the total size of the entries that the log has synced.
    pub(crate) fn on_synced(&mut self, synced_bytes: u64) {
        assert!(
            synced_bytes <= self.logged_bytes,
            "more bytes are durable than were written"
        );
        self.synced_bytes = synced_bytes;
    }
}
