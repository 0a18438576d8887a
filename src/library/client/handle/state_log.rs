//! The recent states of a session, which each reader follows at its own position.
//!
//! Invariant: a reader that falls behind may miss states, but still learns that a session has expired.

use std::collections::VecDeque;

use crate::core::State;

/// The most states that are kept.
const STATES_MAX: usize = 1_000;

pub(super) struct StateLog {
    /// The states that are kept, oldest first. There is always at least one.
    states: VecDeque<State>,
    /// The position of the oldest state that is kept.
    first: u64,
    /// The position of the latest `Lost` that was dropped from `states`, if any. A reader that has not passed this
    /// position is given a `Lost` first, so that it does not miss the expiry.
    dropped_loss: Option<u64>,
}

impl StateLog {
    /// Creates a log whose only state, at position 0, is `initial`.
    pub(crate) fn new(initial: State) -> StateLog {
        StateLog {
            states: [initial].into(),
            first: 0,
            dropped_loss: None,
        }
    }

    /// Appends a state, and drops the oldest if the log is full.
    pub(crate) fn push(&mut self, state: State) {
        if self.states.len() == STATES_MAX {
            let dropped = self.states.pop_front();
            if dropped == Some(State::Lost) {
                self.dropped_loss = Some(self.first);
            }
            self.first += 1;
        }
        self.states.push_back(state);
    }

    /// Returns the position of the current state.
    pub(crate) fn current(&self) -> u64 {
        self.first + self.states.len() as u64 - 1
    }

    /// Returns the state for a reader at `position`, and the reader's next position.
    pub(crate) fn read(&self, position: u64) -> Option<(State, u64)> {
        if self.dropped_loss.is_some_and(|loss| position <= loss) {
            return Some((State::Lost, self.first));
        }
        let position = position.max(self.first);
        let index = usize::try_from(position - self.first).ok()?;
        let state = *self.states.get(index)?;
        Some((state, position + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_falls_behind_still_sees_the_expiry() {
        let mut log = StateLog::new(State::Suspended);
        log.push(State::Lost);
        for _ in 0..=STATES_MAX {
            log.push(State::Suspended);
        }
        assert_eq!(log.states.len(), STATES_MAX);

        // Positions 0 to 2 were dropped, and the expiry was at position 1.
        let oldest_kept = 3;
        assert_eq!(log.read(1), Some((State::Lost, oldest_kept)));
        assert_eq!(log.read(2), Some((State::Suspended, oldest_kept + 1)));
        assert_eq!(log.read(log.current() + 1), None);
    }
}
