//! Troubles: what the log says of others with whom no connection comes about, and how often.
//!
//! Flow       it has failed -> `on_failed` -> whether that is worth a line;  one has come to a connection -> `on_reached`.
//! Invariant  an address is told at once when it fails, and when it fails for another reason; the same again only after
//!            pauses that double, up to [`PAUSE_MAX_MS`].
//! Bound      [`ADDRESSES_MAX`] addresses: with more, all are forgotten, and told anew.

use std::collections::BTreeMap;

use ids::Millis;

/// Before the same is said of a member again, ms. Doubles every time.
const PAUSE_OF_MEMBERS_MS: i64 = 5_000;

/// The same for clients, of whom a whole fleet may have one trouble.
const PAUSE_OF_CLIENTS_MS: i64 = 60_000;

/// See [`PAUSE_OF_MEMBERS_MS`].
const PAUSE_MAX_MS: i64 = 600_000;

/// Reasons of one address that are told before a pause has passed: some have the other side's own words in them.
const REASONS_MAX: usize = 8;

/// More than an ensemble has.
const ADDRESSES_MAX: usize = 1_000;

/// See the head of the file.
#[derive(Debug)]
pub struct Troubles {
    by_address: BTreeMap<Box<str>, Trouble>,
    pause_first_ms: i64,
}

#[derive(Debug)]
struct Trouble {
    /// Told since the last pause began.
    reasons: Vec<Box<str>>,
    pause_ms: i64,
    again_at: Millis,
}

impl Troubles {
    /// Of other members.
    pub fn of_members() -> Troubles {
        Troubles { by_address: BTreeMap::new(), pause_first_ms: PAUSE_OF_MEMBERS_MS }
    }

    /// Of clients.
    pub fn of_clients() -> Troubles {
        Troubles { by_address: BTreeMap::new(), pause_first_ms: PAUSE_OF_CLIENTS_MS }
    }

    /// No connection has come about. Whether somebody should hear of it.
    pub fn on_failed(&mut self, address: &str, reason: &str, now: Millis) -> bool {
        let Some(trouble) = self.by_address.get_mut(address) else {
            let pause_ms = self.pause_first_ms;
            let trouble = Trouble { reasons: vec![reason.into()], pause_ms, again_at: now.plus(pause_ms) };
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

    /// An address has answered: the next failure is news.
    pub fn on_reached(&mut self, address: &str) {
        self.by_address.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a dial a second is worth a line, s.
    fn told(troubles: &mut Troubles, reason: &str, seconds: std::ops::Range<i64>) -> Vec<i64> {
        seconds.filter(|second| troubles.on_failed("b:3888", reason, Millis::new(second * 1000))).collect()
    }

    #[test]
    fn it_is_said_at_once_and_then_ever_rarer() {
        let mut troubles = Troubles::of_members();
        assert_eq!(told(&mut troubles, "refused", 0..100), [0, 5, 15, 35, 75]);
        assert_eq!(told(&mut troubles, "refused", 100..5000).last(), Some(&4835), "it does not fall silent");
    }

    #[test]
    fn another_reason_is_news_once() {
        let mut troubles = Troubles::of_members();
        assert_eq!(told(&mut troubles, "refused", 0..8), [0, 5]);
        assert_eq!(told(&mut troubles, "timed out", 8..12), [8]);
        assert!(told(&mut troubles, "refused", 12..15).is_empty(), "reasons that take turns are no flood");
        // Nobody fills the log, or the memory, by finding ever new ones.
        let flood = (0..1000).filter(|nr| troubles.on_failed("b:3888", &nr.to_string(), Millis::new(15_000)));
        assert_eq!(flood.count(), REASONS_MAX);
        troubles.on_reached("b:3888");
        assert_eq!(told(&mut troubles, "refused", 15..16), [15]);
    }
}
