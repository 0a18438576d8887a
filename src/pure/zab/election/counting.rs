//! Counts votes during an election.
//!
//! A better vote replaces ours. After each vote, the tally either decides the election or keeps it waiting.
//!
//! Invariant: `received` holds only votes of our round, and our own entry is our proposal. `decide_at` is set exactly
//! while this server is a voter and a quorum agrees with the proposal. It is reset for each new proposal.
//!
//! Java drops votes that are not better during its final wait; here they are counted. The wait starts when the quorum
//! forms, and incoming votes do not extend it, so it always ends.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use ids::{Millis, Sid};

use super::joining::covers;
use super::{Election, ElectionAction, Outcome, PREMATURE_DECISIONS_MAX, RunningElection, Winner};
use crate::origin::HeldData;
use crate::vote::{CountedVote, Notification, PeerState, VERSION_WITHOUT_EPOCH, Vote};

impl Election {
    /// Returns whether `new` is better than `old`. A vote for a server that may not lead is never adopted.
    ///
    /// A server that votes only in the proposed configuration cannot lead, so its first vote names no leader. Any vote
    /// for a server that may lead beats that one, even with an older history.
    fn beats(&self, new: &Vote, old: &Vote) -> bool {
        let may_lead = new.leader().is_some_and(|leader| self.electorate.may_lead(leader));
        may_lead && (new > old || old.leader().is_none())
    }

    /// Returns whether this server yields, and `vote` is for another server that lacks none of its history.
    fn yields_to(&self, vote: &Vote) -> bool {
        !vote.is_for(self.me) && self.yielded_history().is_some_and(|own| covers(vote, &own))
    }

    fn yielded_history(&self) -> Option<Vote> {
        self.yields_with.map(|history| self.history_vote(history))
    }

    /// Counts a voter's notification while this server is looking.
    pub(super) fn count_vote(
        &mut self,
        from: Sid,
        notification: &Notification,
        now: Millis,
        out: &mut Vec<ElectionAction>,
    ) {
        if self.running.is_none() {
            self.early_notifications.insert(from, notification.clone());
            return;
        }

        let is_countable = match notification.vote.leader() {
            Some(leader) => self.electorate.is_voter(leader),
            // A joining member that does not yet know that it is a voter votes for no server. Its notification is still
            // processed so that this server adopts its round, because the member ignores votes from older rounds.
            None => notification.state == PeerState::Looking,
        };
        if !is_countable {
            return;
        }

        match notification.state {
            PeerState::Looking if notification.vote.is_abstention() => self.count_abstention(from, notification, out),
            PeerState::Looking => self.count_looking(from, notification, out),
            PeerState::Following | PeerState::Leading => self.count_established(from, notification, out),
            PeerState::Observing => return,
        }
        self.decide_if_ready(now, out);
    }

    /// Withdraws the vote of a looking server that abstains.
    fn count_abstention(&mut self, from: Sid, notification: &Notification, out: &mut Vec<ElectionAction>) {
        let Some(running) = &mut self.running else { return };
        let initial = running.initial;
        // The sender may have voted before it learned that another member has data.
        running.received.remove(&from);
        if notification.is_ringkeeper {
            // The election does not wait for the sender's vote, and sends it the result.
            self.unreachable.insert(from);
            self.add_result_waiter(from);
        }

        // The abstainer may still vote for this server. An empty member may do so if this server has the history of a
        // recovered survivor, and a member that yields does so if this server's history is not behind its own. The
        // abstainer ignores votes from older rounds, so this server joins the abstainer's round.
        let may_yield = notification.holds != HeldData::Nothing && !self.kinship.is_foreign(from);
        let may_vote_for_us = self.kinship.is_recovered() || may_yield;
        if may_vote_for_us && notification.round > self.round {
            self.join_round(notification.round, initial, out);
        }
    }

    /// Counts the vote of a looking server, and adopts it if it is better than ours.
    fn count_looking(&mut self, from: Sid, notification: &Notification, out: &mut Vec<ElectionAction>) {
        let vote = notification.vote;
        let Some(running) = &mut self.running else { return };
        let initial = running.initial;

        let is_for_foreigner = vote.leader().is_some_and(|leader| self.kinship.is_foreign(leader));
        if is_for_foreigner || self.kinship.is_foreign(from) {
            running.received.remove(&from);
            return;
        }
        // A server that abstains votes only for a recovered survivor, or for a candidate to which it yields.
        let may_adopt = !initial.is_abstention() || self.kinship.is_for_survivor(&vote) || self.yields_to(&vote);
        if !may_adopt || notification.round < self.round {
            return;
        }

        if notification.round > self.round {
            let proposal = if self.beats(&vote, &initial) { vote } else { initial };
            self.join_round(notification.round, proposal, out);
        } else if self.beats(&vote, &self.proposal) {
            self.adopt(vote, out);
        }
        if let Some(running) = &mut self.running {
            running
                .received
                .insert(from, CountedVote::without_version(notification));
        }
    }

    /// Moves to a later round, in which no vote has been received yet, and sends `proposal`.
    fn join_round(&mut self, round: i64, proposal: Vote, out: &mut Vec<ElectionAction>) {
        self.round = round;
        if let Some(running) = &mut self.running {
            running.received.clear();
        }
        self.adopt(proposal, out);
    }

    /// Counts the vote of a server that has a leader. Joins that leader if a quorum follows it and it reports that it
    /// leads.
    fn count_established(&mut self, from: Sid, notification: &Notification, out: &mut Vec<ElectionAction>) {
        let Some(running) = &mut self.running else { return };
        let theirs = CountedVote::new(notification);
        let is_our_round = notification.round == self.round;
        if is_our_round {
            // Drop the version, as Java does. Within a round only the leader is compared, so it does not matter which
            // members have already adopted the new epoch.
            running
                .received
                .insert(from, CountedVote::without_version(notification));
        }
        running.established.insert(from, theirs);

        // The tally of our round includes this server's own vote.
        let may_use_round = is_our_round && self.may_count_itself();
        let Some(running) = &self.running else { return };
        let has_won_our_round = may_use_round && self.has_established_quorum(&theirs, &running.received);
        let has_followers = self.has_established_quorum(&theirs, &running.established);
        if has_won_our_round || has_followers || self.completes_quorum_of(from, notification) {
            self.round = notification.round;
            self.decide(notification.vote, out);
        }
    }

    /// Returns whether `from` reports that it leads, and this server should count itself as part of its quorum.
    fn completes_quorum_of(&self, from: Sid, notification: &Notification) -> bool {
        let Some(running) = &self.running else { return false };
        let leads = notification.state == PeerState::Leading && notification.vote.is_for(from);
        if !leads || !self.may_count_itself() || !self.kinship.shares_data_with(from, notification, &self.config_text) {
            return false;
        }
        let yielded = self.yielded_history();
        running.may_join(notification, self.me, &self.own_vote(), yielded, &self.electorate)
    }

    /// Returns whether a quorum of `votes` agrees with `theirs`, and the leader itself reports that it leads.
    fn has_established_quorum(&self, theirs: &CountedVote, votes: &BTreeMap<Sid, CountedVote>) -> bool {
        let Some(leader) = theirs.vote.leader() else {
            return false;
        };
        let leads = if leader == self.me {
            // Votes for this server from another round belong to an earlier term, which it must not resume.
            theirs.round == self.round
        } else {
            votes.get(&leader).is_some_and(|vote| vote.state == PeerState::Leading)
        };
        let agrees = |sid: Sid| votes.get(&sid).is_some_and(|vote| vote.agrees(theirs));
        leads && self.electorate.may_be_quorum(agrees)
    }

    /// Returns our proposal as a counted vote.
    pub(super) fn own_vote(&self) -> CountedVote {
        CountedVote {
            vote: self.proposal,
            round: self.round,
            state: PeerState::Looking,
            version: VERSION_WITHOUT_EPOCH,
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
        let is_real_vote = self.proposal.leader().is_some() && !self.proposal.is_abstention();
        if let Some(running) = &mut self.running
            && is_real_vote
            && self.electorate.is_voter(self.me)
        {
            running.received.insert(self.me, mine);
        }
    }

    /// Elects our proposal once a quorum agrees and the final wait is over or unnecessary.
    ///
    /// Only voters decide this way. Looking servers send non-voters only their previous leader, so an observer would
    /// elect the leader that has just died.
    pub(super) fn decide_if_ready(&mut self, now: Millis, out: &mut Vec<ElectionAction>) {
        if !self.electorate.is_voter(self.me) {
            return;
        }
        let mine = self.own_vote();
        let Some(running) = &mut self.running else { return };
        let agrees = |sid: Sid| running.received.get(&sid).is_some_and(|vote| vote.agrees(&mine));
        if !self.electorate.is_quorum(agrees) {
            running.decide_at = None;
            return;
        }

        let decide_at = *running.decide_at.get_or_insert(now.plus(self.settings.final_wait_ms));
        let skips_wait = self.premature_decisions < PREMATURE_DECISIONS_MAX && self.is_unanimous();
        if self.may_count_itself() && (skips_wait || now >= decide_at) {
            self.decide(self.proposal, out);
        }
    }

    /// Returns whether this server's own vote may decide the election. A blank server first waits for an answer from
    /// every voter, and a copy for their votes.
    pub(super) fn may_count_itself(&self) -> bool {
        !self.awaits_voters && (!self.kinship.is_copy() || self.is_unopposed())
    }

    /// Returns whether every voter supports our proposal. One that abstains may have lost what a copy lacks.
    fn is_unopposed(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let mine = self.own_vote();
        let is_in_favour = |sid: &Sid| running.received.get(sid).is_some_and(|vote| supports(vote, &mine));
        self.electorate.voters().iter().all(is_in_favour)
    }

    /// Returns whether the proposed leader is reachable, and every reachable voter runs Ringkeeper and supports our
    /// proposal.
    fn is_unanimous(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let mine = self.own_vote();
        let needs_no_wait = |sid: &Sid| match running.received.get(sid) {
            Some(vote) if supports(vote, &mine) => vote.is_ringkeeper,
            _ => self.unreachable.contains(sid),
        };

        let is_leader_reachable = !self.unreachable.iter().any(|sid| mine.vote.is_for(*sid));
        is_leader_reachable && self.electorate.voters().iter().all(needs_no_wait)
    }

    /// Called on the winner. Arranges to send the result to each Ringkeeper voter that does not form a quorum with the
    /// winner alone. If such a voter hears only the winner, it never counts a quorum of votes, and would not learn the
    /// result by itself.
    fn add_dependent_voters_to_waiters(&mut self) {
        let Some(running) = &self.running else { return };
        for (&voter, vote) in &running.received {
            let is_quorum_with_winner = self.electorate.is_quorum(|sid| sid == self.me || sid == voter);
            if voter != self.me && vote.is_ringkeeper && !is_quorum_with_winner {
                self.result_waiters.insert(voter);
            }
        }
    }

    /// Ends the election with `vote` as the winner.
    fn decide(&mut self, vote: Vote, out: &mut Vec<ElectionAction>) {
        let leader = vote.leader().expect("only votes for voters are counted");
        let is_unopposed = self.proposal.is_for(leader) && self.is_unopposed();
        self.state = self.state_under(leader);
        if leader == self.me {
            self.add_dependent_voters_to_waiters();
        }
        self.winner = Winner {
            vote,
            round: self.round,
            outcome: self.running.take().map(|running| running.outcome(leader, is_unopposed)),
        };

        out.push(ElectionAction::Elected {
            leader,
            vote,
            round: self.round,
        });
        for waiter in core::mem::take(&mut self.result_waiters) {
            self.send(waiter, self.winner.vote, self.round, out);
        }
    }
}

impl RunningElection {
    /// Returns what the counted votes show about the winner, `leader`.
    fn outcome(&self, leader: Sid, is_unopposed: bool) -> Outcome {
        let mut outcome = Outcome {
            supporters: BTreeSet::new(),
            is_ringkeeper: false,
            is_zookeeper: false,
            is_unopposed,
        };
        for (&voter, counted) in self.established.iter().chain(&self.received) {
            if counted.vote.is_for(leader) {
                outcome.supporters.insert(voter);
            }
            if voter == leader {
                outcome.is_ringkeeper |= counted.is_ringkeeper;
                outcome.is_zookeeper |= !counted.is_ringkeeper;
            }
        }
        outcome
    }
}

/// Returns whether `vote` is the same as `mine`, or its sender has already decided for that leader in the same round.
fn supports(vote: &CountedVote, mine: &CountedVote) -> bool {
    let has_decided = vote.state != PeerState::Looking && vote.round == mine.round;
    vote.agrees(mine) || (has_decided && vote.vote.leader == mine.vote.leader)
}
