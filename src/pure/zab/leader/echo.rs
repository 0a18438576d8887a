//! One follower's part in the confirmation rounds (`rounds`).
//!
//! Invariant: a follower has at most one unanswered round. The ids that it is sent only grow.

use ids::{Millis, Zxid};

/// Marks the zxid field of a PING as a round's id. Heartbeats and unsolicited replies carry a real zxid, which is never
/// negative on the wire.
pub const ROUND_MARK: u64 = 1 << 63;

/// The rounds that a follower was sent and has echoed. Ids start at 1, so 0 means none.
#[derive(Debug, Default)]
pub(super) struct Echo {
    sent: u64,
    answered: u64,
    /// Since when a sync has waited for the answer. Each confirmed round resets it.
    awaited_since: Option<Millis>,
}

impl Echo {
    /// Returns the id of the last round that the follower has answered.
    pub(super) fn answered(&self) -> u64 {
        self.answered
    }

    /// Returns the zxid field of the PING for `round`, unless the follower has that round or still owes an answer.
    pub(super) fn request(&mut self, round: u64) -> Option<Zxid> {
        if self.answered != self.sent || self.sent >= round {
            return None;
        }
        self.sent = round;
        Some(self.sent_on_wire())
    }

    /// Handles the zxid field of the follower's PING. Returns whether it echoes the round that was sent.
    pub(super) fn on_pong(&mut self, echoed: Zxid) -> bool {
        let is_answer = echoed == self.sent_on_wire();
        if is_answer {
            self.answered = self.sent;
            self.reset_timer();
        }
        is_answer
    }

    /// Starts the timer for the answer, if one is owed.
    pub(super) fn start_timer(&mut self, now: Millis) {
        if self.answered < self.sent {
            self.awaited_since.get_or_insert(now);
        }
    }

    /// Stops the timer for the answer.
    pub(super) fn reset_timer(&mut self) {
        self.awaited_since = None;
    }

    /// Returns how long a sync has waited for the answer, if one does.
    pub(super) fn awaited_ms(&self, now: Millis) -> Option<i64> {
        self.awaited_since.map(|since| now.ms_since(since))
    }

    fn sent_on_wire(&self) -> Zxid {
        Zxid::from_u64(ROUND_MARK | self.sent)
    }
}
