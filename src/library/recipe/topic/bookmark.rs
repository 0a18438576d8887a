//! Remembers which message precedes a reader's position, so that the reader notices if its topic is replaced.
//!
//! An offset alone does not show that: after a restore, new messages get the offsets of the lost ones.
//!
//! A bookmark is not stored with a subscription. A restore takes the subscription back together with its topic.

use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::record::Stat;

/// The last message before the offset that a reader asks for next.
#[derive(Clone, Copy)]
pub(super) struct SeenMessage {
    pub offset: i64,
    czxid: i64,
    /// A server that was set up again repeats zxids, but not times.
    ctime: i64,
}

impl SeenMessage {
    /// Identifies the message at `offset` by the `stat` of its znode.
    pub(crate) fn new(offset: i64, stat: &Stat) -> SeenMessage {
        SeenMessage {
            offset,
            czxid: stat.czxid,
            ctime: stat.ctime,
        }
    }

    /// Returns whether `stat` belongs to the same message.
    pub(crate) fn matches(self, stat: &Stat) -> bool {
        stat.czxid == self.czxid && stat.ctime == self.ctime
    }
}

/// Where the last read of a topic's handle has ended.
#[derive(Default)]
pub(super) struct Bookmark {
    position: Mutex<Option<Position>>,
}

/// What the read needs that continues the last one.
#[derive(Clone, Copy)]
pub(super) struct Position {
    /// The offset of that read.
    pub next: i64,
    /// The message before it.
    pub seen: SeenMessage,
    /// The number of messages that it may request at once.
    pub count: usize,
}

impl Bookmark {
    /// Returns the position, if a read of `offset` continues the last read. Any other read is a new start.
    pub(crate) fn at(&self, offset: i64) -> Option<Position> {
        self.lock().filter(|position| position.next == offset)
    }

    /// Records that `seen` is the last message before the offset `next`.
    pub(crate) fn set(&self, next: i64, seen: SeenMessage) {
        *self.lock() = Some(Position { next, seen, count: 1 });
    }

    /// Lets the read that continues the last one request `count` messages, because the reader is behind.
    pub(crate) fn allow(&self, count: usize) {
        if let Some(position) = &mut *self.lock() {
            position.count = count;
        }
    }

    /// Makes the next read a new start, whatever its offset.
    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<Position>> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
