//! What overlapping writes cost: the gaps between batches, and the copies of late writes.

use std::cell::Cell;

use storage::record::BATCH_HEADER_LEN;
use storage::{Written, WrittenBy};

/// Each byte of an entry allows this many bytes of gaps, so that they at most triple the log.
const GAP_BYTES_PER_ENTRY_BYTE: u64 = 2;

/// Counters of the batches that a window has written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OverlapTotals {
    /// The bytes that were left unused between them.
    pub padding_bytes: u64,
    /// The number of writes that were sent again.
    pub copies: u64,
    /// The number of those copies that have ended before their originals.
    pub winning_copies: u64,
}

impl OverlapTotals {
    /// Returns what was counted after the `earlier` totals.
    #[must_use]
    pub fn since(self, earlier: OverlapTotals) -> OverlapTotals {
        OverlapTotals {
            padding_bytes: self.padding_bytes - earlier.padding_bytes,
            copies: self.copies - earlier.copies,
            winning_copies: self.winning_copies - earlier.winning_copies,
        }
    }

    /// Returns these totals after `batch`.
    pub(super) fn with<T>(self, batch: &Written<T>) -> OverlapTotals {
        OverlapTotals {
            padding_bytes: self.padding_bytes + batch.gap_bytes,
            copies: self.copies + u64::from(batch.by != WrittenBy::OnlyWrite),
            winning_copies: self.winning_copies + u64::from(batch.by == WrittenBy::Copy),
        }
    }
}

/// Why a batch would start after a gap.
#[derive(Clone, Copy, Debug)]
pub enum GapNeed {
    /// It would otherwise wait for the previous batch.
    Overlap,
    /// It would otherwise wait for a late write that its copy has replaced, which can take far longer.
    Straggler,
}

/// The space that gaps may take in a log that is kept for hours. Entries earn it, and some is saved up for bursts.
pub(super) struct GapAllowance {
    burst_bytes: u64,
    /// The bytes of gaps that entries have not paid for. It is at most `burst_bytes`.
    owed_bytes: Cell<u64>,
}

impl GapAllowance {
    /// Creates an allowance that lets gaps run ahead of the entries by `burst_bytes`.
    pub(crate) fn new(burst_bytes: u64) -> GapAllowance {
        GapAllowance {
            burst_bytes,
            owed_bytes: Cell::new(0),
        }
    }

    /// Returns whether another gap is allowed. Half of the burst is reserved for stragglers.
    pub(crate) fn remains(&self, need: GapNeed) -> bool {
        let owed_max = match need {
            GapNeed::Overlap => self.burst_bytes / 2,
            GapNeed::Straggler => self.burst_bytes,
        };
        self.owed_bytes.get() < owed_max
    }

    /// Records a batch. One that follows a gap also pays for its header, which a denser log would not have.
    pub(crate) fn on_written(&self, entry_bytes: u64, gap_bytes: u64) {
        let header_bytes = if gap_bytes > 0 { BATCH_HEADER_LEN as u64 } else { 0 };
        let owed = self.owed_bytes.get() + gap_bytes + header_bytes;
        let owed = owed.saturating_sub(entry_bytes * GAP_BYTES_PER_ENTRY_BYTE);
        self.owed_bytes.set(owed.min(self.burst_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_gaps_at_most_triple_the_log() {
        const BURST: u64 = 1 << 20;
        const ENTRY: u64 = 200;
        const GAP: u64 = 3_800;
        let allowance = GapAllowance::new(BURST);
        // Earlier entries may have been purged, so they earn nothing.
        allowance.on_written(1 << 30, 0);

        let entries = 100_000;
        let mut gap_bytes = 0;
        for _ in 0..entries {
            let gap = if allowance.remains(GapNeed::Overlap) { GAP } else { 0 };
            allowance.on_written(ENTRY, gap);
            gap_bytes += gap;
        }
        let allowed = 2 * entries * ENTRY + BURST;
        assert!((allowed * 95 / 100..=allowed).contains(&gap_bytes), "{gap_bytes}");
        assert!(allowance.remains(GapNeed::Straggler));
    }
}
