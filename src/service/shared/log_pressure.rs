//! Whether the log keeps up with the writes, and has room for more.
//!
//! A reader may see a slightly stale value. It is only used to hold back or reject requests that are not yet ordered.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// Whether the log can take the next write. The server's log computes it, and the replica adds its own reasons to
/// reject writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum LogRoom {
    /// The log has room.
    Free,
    /// The log will have room after a sync, or once a new segment is ready. Writes wait.
    Soon,
    /// The disk has no space for another segment, or the replica waits for the space of a quorum. Writes are rejected.
    Out,
    /// The replica gives the log no more writes, because the server is stopping.
    Closed,
}

impl LogRoom {
    const ALL: [LogRoom; 4] = [Self::Free, Self::Soon, Self::Out, Self::Closed];

    /// Whether a write is rejected, instead of being ordered now or later.
    pub fn rejects_writes(self) -> bool {
        matches!(self, LogRoom::Out | LogRoom::Closed)
    }
}

/// The backpressure from the log. At first, the log has room and is not behind.
#[derive(Debug)]
pub struct LogPressure {
    is_behind: AtomicBool,
    room: AtomicU8,
}

impl Default for LogPressure {
    fn default() -> LogPressure {
        LogPressure {
            is_behind: AtomicBool::new(false),
            room: AtomicU8::new(LogRoom::Free as u8),
        }
    }
}

impl LogPressure {
    /// Whether so much is waiting for the disk that clients must not be read for now.
    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Sets [`is_behind`](LogPressure::is_behind). Called by the replica.
    pub fn set_behind(&self, is_behind: bool) {
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// Returns whether the log could take writes when it last checked.
    pub fn room(&self) -> LogRoom {
        LogRoom::ALL[usize::from(self.room.load(Ordering::Relaxed))]
    }

    /// Publishes whether the log can take writes, and returns whether that has changed.
    ///
    /// Called by the log role. A learner that appends directly also calls it when it has used up the room. It is then
    /// on the log's executor, so only one thread writes the value.
    pub fn set_room(&self, room: LogRoom) -> bool {
        let is_new = self.room() != room;
        if is_new {
            self.room.store(room as u8, Ordering::Relaxed);
        }
        is_new
    }
}
