//! Limits the copies of late writes: to a small share of all writes, and to rare trials while they do not help.
//!
//! A copy does not help if the volume queues it behind the original, or has stalled as a whole.

use std::time::{Duration, Instant};

use crate::WrittenBy;

/// At most one copy is sent for this many writes.
pub(super) const WRITES_PER_COPY: u32 = 32;

/// Unused copies are saved up to this number. After as many useless copies in a row, there is a [`PAUSE`] after each.
const BURST: u32 = 8;
const PAUSE: Duration = Duration::from_secs(10);

/// The allowance for copies, of which one at a time is undecided.
#[derive(Debug, Default)]
pub(super) struct Resends {
    /// The number of writes that must still end to pay for the copies so far.
    owed_writes: u32,
    /// When the last copy was sent.
    sent_at: Option<Instant>,
    /// The copies that were late themselves since one has last won in time.
    useless: u32,
}

impl Resends {
    /// Returns when a write that is late from `late_at` on may get a copy, or `None` if there have been too many.
    pub(crate) fn earliest(&self, late_at: Instant) -> Option<Instant> {
        if self.owed_writes > (BURST - 1) * WRITES_PER_COPY {
            return None;
        }
        match self.sent_at {
            Some(sent_at) if self.useless >= BURST => Some(late_at.max(sent_at + PAUSE)),
            _ => Some(late_at),
        }
    }

    /// Records the start of a copy.
    pub(crate) fn on_sent(&mut self, now: Instant) {
        self.owed_writes += WRITES_PER_COPY;
        self.sent_at = Some(now);
    }

    /// Records that a batch is stored. A write is late after the time `late`.
    pub(crate) fn on_stored(&mut self, by: WrittenBy, late: Duration, now: Instant) {
        self.owed_writes = self.owed_writes.saturating_sub(1);
        let is_copy_late = self.sent_at.is_some_and(|sent_at| now > sent_at + late);
        match by {
            WrittenBy::Original | WrittenBy::Copy if is_copy_late => self.useless = self.useless.saturating_add(1),
            WrittenBy::Copy => self.useless = 0,
            // An original that ends soon after its copy has started shows nothing about that copy.
            WrittenBy::Original | WrittenBy::OnlyWrite => {}
        }
    }
}
