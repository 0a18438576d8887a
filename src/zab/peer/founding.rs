//! Rules for a quorum that includes empty members, which cannot know what the absent voters have.
//!
//! An empty member completes an election only after every other voter has answered, or after a grace period. A voter
//! with data thus has time to make it abstain (`newcomer`). The period starts when this member and the voters that have
//! answered are a quorum, so time spent alone is not counted. A refused connection does not shorten it: a member
//! refuses connections while it restarts and loads its data, and so does a proxy in front of it.
//!
//! A founder votes without waiting, but has forgotten its promises. A leader with data that needed a founder's vote
//! skips [`RECOVERY_EPOCH_GAP`] epochs, because the lost members may have used the next ones.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ids::{Epoch, Millis, Sid};
use probe::Probe;

use super::{Peer, PeerMode};
use crate::message::Hello;
use crate::origin::{DataOrigin, HeldData};
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::restored::RECOVERY_EPOCH_GAP;
use crate::vote::Notification;

/// The grace period in suspect timeouts, which is 3 s by default. At a round trip of 200 ms, that covers the two
/// connections of a knock and a dial back, with TLS and SASL. `init_ms` is its upper bound.
const GRACE_TIMEOUT_FACTOR: i64 = 6;

/// What a voter last reported about its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Answer {
    Empty,
    /// It has data, or runs ZooKeeper, which does not report that.
    MayHaveData,
}

/// What this member has heard from the other voters since it started.
#[derive(Debug, Default)]
pub(super) struct Founding {
    answers: BTreeMap<Sid, Answer>,
    /// Set when a quorum has answered.
    grace_ends: Option<Millis>,
    is_grace_over: bool,
    /// The last epoch in which this member has served.
    served_in: Epoch,
}

impl Founding {
    /// Returns whether `sid` last reported that it has no data.
    pub fn is_known_empty(&self, sid: Sid) -> bool {
        self.answers.get(&sid) == Some(&Answer::Empty)
    }

    /// Forgets which voters were empty, once in each `epoch` in which this member serves. A voter that gets data does not report that.
    pub fn on_serving(&mut self, epoch: Epoch) {
        if core::mem::replace(&mut self.served_in, epoch) != epoch {
            for answer in self.answers.values_mut() {
                *answer = Answer::MayHaveData;
            }
        }
    }
}

impl Peer {
    /// Records that a voter has answered.
    pub(super) fn note_answer(&mut self, from: Sid, notification: &Notification) {
        let is_empty = notification.is_ringkeeper && notification.holds == HeldData::Nothing;
        self.founding
            .answers
            .insert(from, if is_empty { Answer::Empty } else { Answer::MayHaveData });
        self.founding.answers.retain(|sid, _| self.electorate.is_voter(*sid));
    }

    /// Returns a voter that may still report data, if this member is empty and has to wait for it.
    pub(super) fn awaited_voter(&self) -> Option<Sid> {
        if !self.is_new() || self.abstains() || self.founding.is_grace_over {
            return None;
        }
        self.electorate
            .voters()
            .iter()
            .copied()
            .find(|sid| !self.has_answered(*sid))
    }

    /// Lets a running election end once this member no longer waits for voters.
    pub(super) fn update_grace(&mut self, now: Millis, out: &mut Outbox) {
        if !self.is_looking() || !self.election.awaits_voters() {
            return;
        }
        self.run_grace_timer(now, out);
        if self.awaited_voter().is_none() {
            let mut votes = Vec::new();
            self.election.set_awaits_voters(false);
            self.election.on_tick(now, &mut votes);
            self.run_election_actions(votes, now, out);
        }
    }

    /// Starts the grace period when a quorum has answered, and logs its end.
    fn run_grace_timer(&mut self, now: Millis, out: &mut Outbox) {
        let Some(member) = self.awaited_voter() else { return };
        if !self.electorate.is_quorum(|sid| self.has_answered(sid)) {
            return;
        }
        let grace_ms = self
            .limits
            .suspect_ms
            .saturating_mul(GRACE_TIMEOUT_FACTOR)
            .min(self.limits.init_ms);
        self.founding.is_grace_over = now >= *self.founding.grace_ends.get_or_insert(now.plus(grace_ms));
        if self.founding.is_grace_over && self.electorate.is_voter(self.me) {
            Probe::GracePeriodEnds.reach();
            out.push(Action::Tell(ZabEvent::StartsWithout { member }));
        }
    }

    fn has_answered(&self, sid: Sid) -> bool {
        sid == self.me || self.founding.answers.contains_key(&sid)
    }

    /// Makes a leader with data skip epochs if it needed the votes of empty members, and an empty voter connects.
    ///
    /// A founder that has promised an epoch below the gap is still treated as empty, because that promise may have been
    /// to another empty member. A designated leader never skips: it continues a term that had a quorum.
    pub(super) fn skip_lost_epochs(&mut self, hello: &Hello) {
        let accepted = hello.accepted_epoch.to_u32();
        let is_blank = accepted == 0 || (hello.origin == Some(DataOrigin::Founder) && accepted < RECOVERY_EPOCH_GAP);
        if !is_blank || !self.electorate.is_voter(hello.sid) || self.holds() == HeldData::Nothing {
            return;
        }
        // The votes decide, because the hellos of members that abstained may complete the quorum before a founder's.
        let needed_founders = self.election.outcome().is_some_and(|outcome| {
            let voted_with_data = |sid: Sid| outcome.supporters.contains(&sid) && !self.founding.is_known_empty(sid);
            !self.electorate.is_quorum(|sid| sid == self.me || voted_with_data(sid))
        });
        if let PeerMode::Leading(leader) = &mut self.mode
            && needed_founders
        {
            Probe::LeaderSkipsLostEpochs.reach();
            leader.begin_above(Epoch::new(
                self.epochs.current.to_u32().saturating_add(RECOVERY_EPOCH_GAP),
            ));
        }
    }
}
