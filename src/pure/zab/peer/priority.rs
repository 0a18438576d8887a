//! Automatic handovers to a voter with a higher leader priority.
//!
//! Invariant: the time for which a voter must keep up before such a handover doubles with each handover to that voter,
//! and is remembered across terms. A preferred member that keeps failing therefore cannot cause constant elections.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};

/// The longest wait before an automatic handover.
const WAIT_MAX_MS: i64 = 600_000;
/// After this long without an automatic handover, the wait has its first value again.
const RESET_AFTER_MS: i64 = 3_600_000;
/// How long a member reports at most the default priority after it has failed to take over. The cause may be a stale
/// DNS answer, which usually expires sooner.
const WAIVED_MS: i64 = 60_000;

/// This member's recent automatic handovers.
#[derive(Debug, Default)]
pub(super) struct HandoverBackoff {
    /// The last handover to each successor.
    last: BTreeMap<Sid, PastHandover>,
    /// When this member was named as the successor, unless it has led since.
    named_at: Option<Millis>,
}

#[derive(Debug)]
struct PastHandover {
    at: Millis,
    /// The wait that preceded it.
    waited_ms: i64,
}

impl HandoverBackoff {
    /// Returns how long `successor` must keep up before a handover. Without a recent one, that is `first_ms`.
    pub(crate) fn wait_ms(&self, successor: Sid, first_ms: i64, now: Millis) -> i64 {
        match self.last.get(&successor) {
            Some(last) if now < last.at.plus(RESET_AFTER_MS) => last.waited_ms.saturating_mul(2).min(WAIT_MAX_MS),
            _ => first_ms,
        }
    }

    /// Records an automatic handover, which doubles the next wait for `successor`.
    pub(crate) fn on_handover(&mut self, successor: Sid, first_ms: i64, now: Millis) {
        let waited_ms = self.wait_ms(successor, first_ms, now);
        self.last.insert(successor, PastHandover { at: now, waited_ms });
    }

    /// Records that the last leader has named this member as its successor.
    pub(crate) fn on_named_successor(&mut self, now: Millis) {
        self.named_at = Some(now);
    }

    /// Records that this member is an active leader, so that any handover to it has succeeded.
    pub(crate) fn on_leading(&mut self) {
        self.named_at = None;
    }

    /// Returns whether this member was recently named as the successor, and has not led since.
    pub(crate) fn has_failed_to_take_over(&self, now: Millis) -> bool {
        self.named_at.is_some_and(|named_at| now < named_at.plus(WAIVED_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_ten_minutes_and_is_reset_after_an_hour() {
        let successor = Sid::new(1);
        let first_ms = 10_000;
        let almost_an_hour_ms = 3_599_999;
        let mut backoff = HandoverBackoff::default();
        let mut now = Millis::new(0);

        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(backoff.wait_ms(successor, first_ms, now), seconds * 1000);
            backoff.on_handover(successor, first_ms, now);
            now = now.plus(almost_an_hour_ms);
        }

        assert_eq!(backoff.wait_ms(successor, first_ms, now.plus(1)), first_ms);
    }
}
