//! Rules for a member whose state is damaged: it is unreadable, or differs from a quorum's.
//!
//! The member keeps its epochs, abstains from elections, and asks the leader for a snapshot. It is an ordinary member
//! again once it has adopted that snapshot.
//!
//! Invariant: neither the vote nor the promise of a damaged member is counted. Its leader therefore has the promises of
//! a quorum without it, and so has every transaction that was committed, also those that this member has lost.

use ids::Millis;

use super::{Peer, PeerMode};
use crate::outbox::{Outbox, ZabEvent};

impl Peer {
    /// Returns whether this member waits for a leader's state to replace its own.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// Returns whether the state in memory may be served without a leader.
    pub fn has_usable_state(&self) -> bool {
        !self.is_damaged && !self.must_reload
    }

    /// Records, before the first input, that the stored state is unreadable.
    pub fn start_damaged(&mut self) {
        self.is_damaged = true;
        self.election.set_holds(self.holds());
    }

    /// Records that the state in memory is corrupt. The next input ends the term, if there is one, and the state is
    /// reloaded before the following election.
    ///
    /// The member is not damaged: its disk has everything that it has acknowledged, so it keeps its vote.
    pub fn request_reload(&mut self) {
        self.must_reload = true;
        self.successor = None;
    }

    /// Called when this member's state has turned out to be wrong. Ends its term, or withdraws its vote.
    pub fn on_damage(&mut self, now: Millis, out: &mut Outbox) {
        self.is_damaged = true;
        self.successor = None;
        self.newcomer.restart_warning_timer();
        let reason = "this member's data is damaged";
        match &self.mode {
            PeerMode::Leading(_) => self.abandon_term(ZabEvent::Resigns { reason }, now, out),
            PeerMode::Learning(learner) => {
                let leader = learner.leader();
                self.fetch_backoff.on_failure(leader, now);
                self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
            }
            PeerMode::Looking => self.start_election(now, out),
            PeerMode::Settling => {}
        }
    }
}
