//! Counts the received bytes of one connection, and decides when the link role is told that they were handled.
//!
//! A `Taken` for each packet would wake the link's executor although it has nothing to send, so small amounts add up
//! first.
//!
//! Invariant: fewer than [`REPORT_MIN_BYTES`] are held back. The link stops reading only at [`UNREAD_MAX_BYTES`], so it
//! never waits for them.

use std::mem;

use crate::link::messages::UNREAD_MAX_BYTES;

/// The fewest bytes in one report.
const REPORT_MIN_BYTES: usize = UNREAD_MAX_BYTES / 64;

/// The bytes that the link role counts as in flight.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    unhandled_bytes: usize,
    /// Handled, but not reported yet.
    handled_bytes: usize,
}

impl Receipts {
    /// Counts bytes that have arrived.
    pub(super) fn on_received(&mut self, len: usize) {
        self.unhandled_bytes += len;
    }

    /// Marks all bytes except the last `deferred_bytes` as handled. Returns how many were not marked before.
    pub(super) fn mark_handled_except(&mut self, deferred_bytes: usize) -> usize {
        let len = self.unhandled_bytes.saturating_sub(deferred_bytes);
        self.unhandled_bytes -= len;
        self.handled_bytes += len;
        len
    }

    /// Whether the link role has as many bytes in flight as it may.
    pub(super) fn is_window_full(&self) -> bool {
        self.unhandled_bytes + self.handled_bytes >= UNREAD_MAX_BYTES
    }

    /// Returns the number of bytes to report, if there are enough.
    pub(super) fn take_report(&mut self) -> Option<usize> {
        if self.handled_bytes < REPORT_MIN_BYTES {
            return None;
        }
        Some(mem::take(&mut self.handled_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACK_BYTES: usize = 20;

    #[test]
    fn small_packets_share_a_report_that_covers_all_of_them() {
        let mut receipts = Receipts::default();
        let mut in_flight = 0;
        let mut reports = 0;
        for _ in 0..UNREAD_MAX_BYTES / ACK_BYTES {
            receipts.on_received(ACK_BYTES);
            in_flight += ACK_BYTES;
            assert_eq!(receipts.mark_handled_except(0), ACK_BYTES);

            if let Some(len) = receipts.take_report() {
                assert_eq!(len, in_flight);
                in_flight = 0;
                reports += 1;
            }
            assert!(in_flight < REPORT_MIN_BYTES);
        }
        assert!(reports <= UNREAD_MAX_BYTES / REPORT_MIN_BYTES, "{reports} reports");
    }

    #[test]
    fn deferred_bytes_are_reported_only_after_they_are_handled() {
        let mut receipts = Receipts::default();
        receipts.on_received(UNREAD_MAX_BYTES);

        receipts.mark_handled_except(UNREAD_MAX_BYTES - ACK_BYTES);
        assert_eq!(receipts.take_report(), None);

        receipts.mark_handled_except(0);
        assert_eq!(receipts.take_report(), Some(UNREAD_MAX_BYTES));
    }
}
