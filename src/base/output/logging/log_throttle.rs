//! Limits how often connection failures are logged, per address.
//!
//! [`LogThrottle::on_failed`] returns whether a failure should be logged. An address's first failure is logged
//! immediately, as is a failure with a new reason. The same failure is logged again only after an interval that doubles
//! up to `INTERVAL_MAX_MS`. A successful connection resets the address.
//!
//! At most `ADDRESSES_MAX` addresses are tracked. Beyond that, all are forgotten and logged afresh.

use std::collections::BTreeMap;

use ids::Millis;

/// The first interval before the same failure of a member is logged again, in ms. It doubles each time.
const MEMBER_INTERVAL_MS: i64 = 5_000;

/// The first interval for clients. It is longer, because a whole fleet may have the same problem.
const CLIENT_INTERVAL_MS: i64 = 60_000;

/// The longest interval, in ms.
const INTERVAL_MAX_MS: i64 = 600_000;

/// The maximum number of different reasons logged per address and interval. Needed because some reasons contain text
/// from the peer.
const REASONS_MAX: usize = 8;

/// The maximum number of tracked addresses. More than any ensemble has.
const ADDRESSES_MAX: usize = 1_000;

/// Decides which connection failures to log, with exponential backoff per address.
#[derive(Debug)]
pub struct LogThrottle {
    by_address: BTreeMap<Box<str>, AddressState>,
    first_interval_ms: i64,
}

#[derive(Debug)]
struct AddressState {
    /// The reasons logged in the current interval.
    reasons: Vec<Box<str>>,
    interval_ms: i64,
    interval_end: Millis,
}

impl LogThrottle {
    /// Creates a throttle for failures of other members.
    pub fn of_members() -> LogThrottle {
        LogThrottle {
            by_address: BTreeMap::new(),
            first_interval_ms: MEMBER_INTERVAL_MS,
        }
    }

    /// Creates a throttle for failures of clients.
    pub fn of_clients() -> LogThrottle {
        LogThrottle {
            by_address: BTreeMap::new(),
            first_interval_ms: CLIENT_INTERVAL_MS,
        }
    }

    /// Records a failed connection, and returns whether it should be logged.
    pub fn on_failed(&mut self, address: &str, reason: &str, now: Millis) -> bool {
        let Some(state) = self.by_address.get_mut(address) else {
            let interval_ms = self.first_interval_ms;
            let state = AddressState {
                reasons: vec![reason.into()],
                interval_ms,
                interval_end: now.plus(interval_ms),
            };
            if self.by_address.len() == ADDRESSES_MAX {
                self.by_address.clear();
            }
            self.by_address.insert(address.into(), state);
            return true;
        };

        if now >= state.interval_end {
            state.reasons.clear();
            state.interval_ms = (state.interval_ms * 2).min(INTERVAL_MAX_MS);
            state.interval_end = now.plus(state.interval_ms);
        }

        let is_full = state.reasons.len() == REASONS_MAX;
        if is_full || state.reasons.iter().any(|logged| **logged == *reason) {
            return false;
        }
        state.reasons.push(reason.into());
        true
    }

    /// Records a successful connection, so that the address's next failure is logged immediately.
    pub fn on_reached(&mut self, address: &str) {
        self.by_address.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "b:3888";

    /// Simulates one failure per second, and returns the seconds at which it is logged.
    fn logged_at(throttle: &mut LogThrottle, reason: &str, seconds: std::ops::Range<i64>) -> Vec<i64> {
        let mut logged = Vec::new();
        for second in seconds {
            if throttle.on_failed(ADDRESS, reason, Millis::new(second * 1000)) {
                logged.push(second);
            }
        }
        logged
    }

    #[test]
    fn a_failure_is_logged_at_once_and_then_with_backoff() {
        let mut throttle = LogThrottle::of_members();
        assert_eq!(logged_at(&mut throttle, "refused", 0..100), [0, 5, 15, 35, 75]);

        let later = logged_at(&mut throttle, "refused", 100..5000);
        assert_eq!(later.last(), Some(&4835), "logging never stops entirely");
    }

    #[test]
    fn a_new_reason_is_logged_once() {
        let mut throttle = LogThrottle::of_members();
        assert_eq!(logged_at(&mut throttle, "refused", 0..8), [0, 5]);
        assert_eq!(logged_at(&mut throttle, "timed out", 8..12), [8]);
        let repeated = logged_at(&mut throttle, "refused", 12..15);
        assert!(repeated.is_empty(), "alternating reasons do not flood the log");

        // A peer cannot fill the log or the memory by varying the reason.
        let mut flood = Vec::new();
        for number in 0..1000 {
            flood.extend(logged_at(&mut throttle, &number.to_string(), 15..16));
        }
        assert_eq!(flood.len(), REASONS_MAX);

        throttle.on_reached(ADDRESS);
        assert_eq!(logged_at(&mut throttle, "refused", 15..16), [15]);
    }
}
