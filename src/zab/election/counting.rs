//! Counts votes during an election.
//!
//! A better vote replaces ours. After each vote, the tally either decides the election or keeps it waiting.
//!
//! Invariant: `received` holds only votes of our round, and our own entry is our proposal. `decide_at` is set exactly
//! while this server is a voter and a quorum agrees with the proposal. It is reset for each new proposal.
//!
//! Java drops votes that are not better during its final wait; here they are counted. The wait starts when the quorum
//! forms, and incoming votes do not extend it, so it always ends.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ids::{Millis, Sid};

use super::{Election, ElectionAction, Outcome, PREMATURE_DECISIONS_MAX, RESULT_WAITERS_MAX, RunningElection};
use crate::origin::HeldData;
use crate::vote::{ABSTAINING, CountedVote, Notification, PeerState, Vote};

impl Election {
    /// Returns whether `new` is better than `old`. A vote for a server that may not lead is never adopted.
    ///
    /// A joiner starts with a vote for no server. It gives that up even for an older history, because it cannot lead itself.
    fn beats(&self, new: &Vote, old: &Vote) -> bool {
        new.leader().is_some_and(|leader| self.electorate.may_lead(leader)) && (new > old || old.leader().is_none())
    }

    /// Returns whether this server yields, and `vote` is for another server that lacks none of its history.
    pub(super) fn yields_to(&self, vote: &Vote) -> bool {
        let Some(own) = self.yields_with.map(|history| self.history_vote(history)) else {
            return false;
        };
        !vote.is_for(self.me) && (vote.epoch, vote.zxid) >= (own.epoch, own.zxid)
    }

    /// Counts a voter's notification while this server is looking.
    pub(super) fn count(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Vec<ElectionAction>) {
        if self.running.is_none() {
            self.early.insert(from, notification.clone());
            return;
        }
        // A joining member that does not yet know that it is a voter votes for no server. Still adopt its round,
        // because it would ignore votes from an older one.
        let is_newcomer = notification.vote.leader().is_none() && notification.state == PeerState::Looking;
        if !is_newcomer
            && !notification
                .vote
                .leader()
                .is_some_and(|leader| self.electorate.is_voter(leader))
        {
            return;
        }
        match notification.state {
            PeerState::Looking => self.count_looking(from, notification, out),
            PeerState::Following | PeerState::Leading => self.count_established(from, notification, out),
            PeerState::Observing => return,
        }
        self.decide_if_ready(now, out);
    }

    fn count_looking(&mut self, from: Sid, notification: &Notification, out: &mut Vec<ElectionAction>) {
        let wins_abstainer = self.is_for_survivor(&notification.vote) || self.yields_to(&notification.vote);
        let Some(running) = &mut self.running else { return };
        let initial = running.initial;
        if notification.vote.zxid == ABSTAINING {
            // It may have voted before it learned that another member has data.
            running.received.remove(&from);
            if notification.is_ringkeeper {
                self.unreachable.insert(from);
                if self.result_waiters.len() < RESULT_WAITERS_MAX {
                    self.result_waiters.insert(from);
                }
            }
            // An empty member will vote for a recovered survivor, and one that yields for any equal. Both ignore votes from
            // an older round.
            let may_yield = notification.holds != HeldData::Nothing && !self.foreign.contains(&from);
            if (self.holds.is_recovery_seed() || may_yield) && notification.round > self.round {
                self.round = notification.round;
                running.received.clear();
                self.adopt(initial, out);
            }
            return;
        }
        let is_for_foreigner = self.foreign.iter().any(|sid| notification.vote.is_for(*sid));
        if is_for_foreigner || self.foreign.contains(&from) {
            running.received.remove(&from);
            return;
        }
        if (initial.zxid == ABSTAINING && !wins_abstainer) || notification.round < self.round {
            return;
        }
        if notification.round > self.round {
            self.round = notification.round;
            running.received.clear();
            let is_better = self.beats(&notification.vote, &initial);
            self.adopt(if is_better { notification.vote } else { initial }, out);
        } else if self.beats(&notification.vote, &self.proposal) {
            self.adopt(notification.vote, out);
        }
        if let Some(running) = &mut self.running {
            running.received.insert(from, CountedVote::new(notification, 0));
        }
    }

    /// Counts the vote of a server that has a leader. Joins that leader if a quorum follows it and it reports that it
    /// leads.
    fn count_established(&mut self, from: Sid, notification: &Notification, out: &mut Vec<ElectionAction>) {
        let Some(running) = &mut self.running else { return };
        let theirs = CountedVote::new(notification, notification.version);
        let is_our_round = notification.round == self.round;
        if is_our_round {
            // Drop the version, as Java does. Within a round only the leader is compared, so it does not matter which
            // members have already adopted the new epoch.
            running.received.insert(from, CountedVote::new(notification, 0));
        }
        running.established.insert(from, theirs);
        let joins =
            (is_our_round && !self.awaits_voters && self.has_established_quorum(&theirs, |running| &running.received))
                || self.has_established_quorum(&theirs, |running| &running.established)
                || self.completes_quorum_of(from, notification);
        if joins {
            self.round = notification.round;
            self.decide(notification.vote, out);
        }
    }

    /// Returns whether a quorum of `votes` agrees with `theirs`, and the leader itself reports that it leads.
    fn has_established_quorum(
        &self,
        theirs: &CountedVote,
        votes: fn(&RunningElection) -> &BTreeMap<Sid, CountedVote>,
    ) -> bool {
        let (Some(running), Some(leader)) = (&self.running, theirs.vote.leader()) else {
            return false;
        };
        let votes = votes(running);
        let leads = if leader == self.me {
            theirs.round == self.round
        } else {
            votes.get(&leader).is_some_and(|vote| vote.state == PeerState::Leading)
        };
        leads
            && self
                .electorate
                .may_be_quorum(|sid| votes.get(&sid).is_some_and(|vote| vote.agrees(theirs)))
    }

    /// Returns our proposal as a counted vote.
    pub(super) fn own_vote(&self) -> CountedVote {
        let vote = self.proposal;
        let round = self.round;
        CountedVote {
            vote,
            round,
            state: PeerState::Looking,
            version: 0,
            is_ringkeeper: true,
        }
    }

    /// Switches to a new proposal, or to the same one in a new round, and sends it.
    fn adopt(&mut self, proposal: Vote, out: &mut Vec<ElectionAction>) {
        self.proposal = proposal;
        if let Some(running) = &mut self.running {
            running.decide_at = None;
        }
        self.propose(out);
    }

    /// Sends our proposal to every other voter, and counts our own vote.
    pub(super) fn propose(&mut self, out: &mut Vec<ElectionAction>) {
        for to in self.electorate.voters().iter().filter(|to| **to != self.me) {
            self.send(*to, self.proposal, self.round, out);
        }
        let mine = self.own_vote();
        let counts = self.electorate.is_voter(self.me) && self.proposal.leader().is_some();
        if let Some(running) = &mut self.running
            && counts
            && self.proposal.zxid != ABSTAINING
        {
            running.received.insert(self.me, mine);
        }
    }

    /// Elects our proposal once a quorum agrees and the final wait is over or unnecessary.
    ///
    /// Only voters decide this way. Looking servers send non-voters only their previous leader, so an observer would
    /// elect the leader that has just died.
    pub(super) fn decide_if_ready(&mut self, now: Millis, out: &mut Vec<ElectionAction>) {
        let mine = self.own_vote();
        let skips_wait = self.premature_decisions < PREMATURE_DECISIONS_MAX && self.is_unanimous();
        let settle_ms = self.settings.settle_ms;
        let Some(running) = self.running.as_mut().filter(|_| self.electorate.is_voter(self.me)) else {
            return;
        };
        if !self
            .electorate
            .is_quorum(|sid| running.received.get(&sid).is_some_and(|vote| vote.agrees(&mine)))
        {
            running.decide_at = None;
            return;
        }
        let decide_at = *running.decide_at.get_or_insert(now.plus(settle_ms));
        if !self.awaits_voters && (skips_wait || now >= decide_at) {
            self.decide(self.proposal, out);
        }
    }

    /// Returns whether the proposed leader is reachable, and every reachable voter runs Ringkeeper and supports our
    /// proposal.
    fn is_unanimous(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let mine = self.own_vote();
        let supports = |vote: &CountedVote| {
            let has_it = vote.state != PeerState::Looking && vote.round == mine.round;
            vote.agrees(&mine) || (has_it && vote.vote.leader == mine.vote.leader)
        };
        self.electorate
            .voters()
            .iter()
            .all(|sid| match running.received.get(sid) {
                Some(vote) if supports(vote) => vote.is_ringkeeper,
                _ => self.unreachable.contains(sid),
            })
            && !self.unreachable.iter().any(|sid| mine.vote.is_for(*sid))
    }

    /// Sends the result to the voters that may have seen no quorum, because they hear only the winner.
    fn notify_dependent_voters(&mut self) {
        let Some(running) = &self.running else { return };
        let is_dependent = |sid: Sid| sid != self.me && !self.electorate.is_quorum(|it| it == self.me || it == sid);
        let voters = running
            .received
            .iter()
            .filter(|(sid, vote)| vote.is_ringkeeper && is_dependent(**sid));
        self.result_waiters.extend(voters.map(|(sid, _)| *sid));
    }

    fn decide(&mut self, vote: Vote, out: &mut Vec<ElectionAction>) {
        let leader = vote.leader().expect("only votes for voters are counted");
        self.current = vote;
        self.current_round = self.round;
        self.state = self.state_under(leader);
        if leader == self.me {
            self.notify_dependent_voters();
        }
        self.outcome = self.running.take().map(|running| {
            let votes = || running.established.iter().chain(&running.received);
            let supporters = votes()
                .filter(|(_, counted)| counted.vote.is_for(leader))
                .map(|(sid, _)| *sid)
                .collect();
            let own = || votes().filter(|(sid, _)| **sid == leader).map(|(_, counted)| counted);
            let is_ringkeeper = own().any(|counted| counted.is_ringkeeper);
            Outcome {
                supporters,
                is_ringkeeper,
                is_zookeeper: own().any(|counted| !counted.is_ringkeeper),
            }
        });
        out.push(ElectionAction::Elected {
            leader,
            vote,
            round: self.round,
        });
        for asker in core::mem::take(&mut self.result_waiters) {
            self.send(asker, self.current, self.round, out);
        }
    }
}
