//! The state at which a timeline starts, and whether that is as far back as `backup --since` asks.

use std::cmp::Reverse;

use ids::Zxid;
use jiff::Timestamp;

/// The point from which a backup must have every state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Since {
    /// The state after this transaction.
    Zxid(Zxid),
    /// The state at this time, in ms since 1970.
    Time(i64),
}

/// The state in a snapshot, such as the first of a timeline, or one that a server offers for that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartState {
    /// The state's last transaction.
    pub zxid: Zxid,
    /// The earliest time at which the state is known to have been current, in ms since 1970.
    pub time_ms: i64,
}

impl StartState {
    /// Returns whether this is the state before the first transaction, so that there is no earlier one.
    pub fn is_beginning(self) -> bool {
        self.zxid == Zxid::ZERO
    }

    /// Returns whether a timeline that starts here has every state from `since` on.
    pub fn reaches(self, since: Since) -> bool {
        match since {
            Since::Zxid(zxid) => self.zxid <= zxid,
            Since::Time(time_ms) => self.time_ms <= time_ms || self.is_beginning(),
        }
    }

    /// Returns the state in a snapshot that a server has just taken.
    pub(crate) fn current(zxid: Zxid) -> StartState {
        StartState {
            zxid,
            time_ms: Timestamp::now().as_millisecond(),
        }
    }
}

/// The state that the server with this index offers.
pub(crate) struct Offer {
    pub index: usize,
    pub start: StartState,
}

/// Sorts the best offer first. Those that reach `since` keep their order, and the others follow, oldest first.
pub(crate) fn rank(offers: &mut [Offer], since: Since) {
    offers.sort_by_key(|offer| {
        let is_enough = offer.start.reaches(since);
        (Reverse(is_enough), (!is_enough).then_some(offer.start.zxid))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(zxid: u64, time_ms: i64) -> StartState {
        StartState {
            zxid: Zxid::from_u64(zxid),
            time_ms,
        }
    }

    #[test]
    fn the_first_server_that_reaches_far_enough_is_best_and_otherwise_the_one_that_reaches_furthest() {
        let starts = [state(9, 900), state(7, 700), state(4, 400), state(2, 200)];
        let ranked = |since| {
            let offer = |(index, start)| Offer { index, start };
            let mut offers: Vec<Offer> = starts.into_iter().enumerate().map(offer).collect();
            rank(&mut offers, since);
            offers.iter().map(|offer| offer.index).collect::<Vec<_>>()
        };
        assert_eq!(ranked(Since::Time(400)), [2, 3, 1, 0]);
        assert_eq!(ranked(Since::Time(100)), [3, 2, 1, 0]);
        assert_eq!(ranked(Since::Zxid(Zxid::from_u64(8))), [1, 2, 3, 0]);
    }

    #[test]
    fn the_empty_tree_reaches_any_time() {
        assert!(state(0, 500).reaches(Since::Time(100)));
        assert!(!state(1, 500).reaches(Since::Time(100)));
    }
}
