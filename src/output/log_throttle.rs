//! Limits how often connection failures are logged, per address.
//!
//! [`LogThrottle::on_failed`] returns whether a failure should be logged. An address's first failure is logged
//! immediately, as is a failure with a new reason. The same failure is logged again only after an interval that doubles
//! up to [`PAUSE_MAX_MS`]. A successful connection resets the address.
//!
//! At most [`ADDRESSES_MAX`] addresses are tracked. Beyond that, all are forgotten and logged afresh.

use std::collections::BTreeMap;

use ids::Millis;

/// The first interval before the same failure of a member is logged again, in ms. It doubles each time.
const PAUSE_OF_MEMBERS_MS: i64 = 5_000;

/// The first interval for clients. It is longer, because a whole fleet may have the same problem.
const PAUSE_OF_CLIENTS_MS: i64 = 60_000;

/// The longest interval, in ms.
const PAUSE_MAX_MS: i64 = 600_000;

/// The maximum number of different reasons logged per address and interval. Needed because some reasons contain text
/// from the peer.
const REASONS_MAX: usize = 8;

/// The maximum number of tracked addresses. More than any ensemble has.
const ADDRESSES_MAX: usize = 1_000;

/// Decides which connection failures to log, with exponential backoff per address.
#[derive(Debug)]
pub struct LogThrottle {
    by_address: BTreeMap<Box<str>, AddressState>,
    pause_first_ms: i64,
}

#[derive(Debug)]
struct AddressState {
    /// The reasons logged in the current interval.
    reasons: Vec<Box<str>>,
    pause_ms: i64,
    again_at: Millis,
}

impl LogThrottle {
    /// Creates a throttle for failures of other members.
    pub fn of_members() -> LogThrottle {
        LogThrottle {
            by_address: BTreeMap::new(),
            pause_first_ms: PAUSE_OF_MEMBERS_MS,
        }
    }

    /// Creates a throttle for failures of clients.
    pub fn of_clients() -> LogThrottle {
        LogThrottle {
            by_address: BTreeMap::new(),
            pause_first_ms: PAUSE_OF_CLIENTS_MS,
        }
    }

    /// Records a failed connection, and returns whether it should be logged.
    pub fn on_failed(&mut self, address: &str, reason: &str, now: Millis) -> bool {
        let Some(trouble) = self.by_address.get_mut(address) else {
            let pause_ms = self.pause_first_ms;
            let trouble = AddressState {
                reasons: vec![reason.into()],
                pause_ms,
                again_at: now.plus(pause_ms),
            };
            if self.by_address.len() == ADDRESSES_MAX {
                self.by_address.clear();
            }
            self.by_address.insert(address.into(), trouble);
            return true;
        };
        if now >= trouble.again_at {
            trouble.reasons.clear();
            trouble.pause_ms = (trouble.pause_ms * 2).min(PAUSE_MAX_MS);
            trouble.again_at = now.plus(trouble.pause_ms);
        }
        let is_told = trouble.reasons.len() == REASONS_MAX || trouble.reasons.iter().any(|told| **told == *reason);
        if !is_told {
            trouble.reasons.push(reason.into());
        }
        !is_told
    }

    /// Records a successful connection, so that the address's next failure is logged immediately.
    pub fn on_reached(&mut self, address: &str) {
        self.by_address.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one failure per second, and returns the seconds at which it is logged.
    fn told(troubles: &mut LogThrottle, reason: &str, seconds: std::ops::Range<i64>) -> Vec<i64> {
        seconds
            .filter(|second| troubles.on_failed("b:3888", reason, Millis::new(second * 1000)))
            .collect()
    }

    #[test]
    fn a_failure_is_logged_at_once_and_then_with_backoff() {
        let mut troubles = LogThrottle::of_members();
        assert_eq!(told(&mut troubles, "refused", 0..100), [0, 5, 15, 35, 75]);
        assert_eq!(
            told(&mut troubles, "refused", 100..5000).last(),
            Some(&4835),
            "logging never stops entirely"
        );
    }

    #[test]
    fn a_new_reason_is_logged_once() {
        let mut troubles = LogThrottle::of_members();
        assert_eq!(told(&mut troubles, "refused", 0..8), [0, 5]);
        assert_eq!(told(&mut troubles, "timed out", 8..12), [8]);
        assert!(
            told(&mut troubles, "refused", 12..15).is_empty(),
            "alternating reasons do not flood the log"
        );
        // A peer cannot fill the log or the memory by varying the reason.
        let flood = (0..1000).filter(|nr| troubles.on_failed("b:3888", &nr.to_string(), Millis::new(15_000)));
        assert_eq!(flood.count(), REASONS_MAX);
        troubles.on_reached("b:3888");
        assert_eq!(told(&mut troubles, "refused", 15..16), [15]);
    }
}
