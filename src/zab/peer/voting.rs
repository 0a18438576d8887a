//! Starts elections, executes their actions, and begins a term with the result.

use alloc::boxed::Box;
use alloc::vec::Vec;

use ids::{Millis, Sid};
use probe::Probe;

use super::{Peer, PeerMode};
use crate::election::ElectionAction;
use crate::leader::Leader;
use crate::learner::{Learner, LearnerInit};
use crate::outbox::{Action, Outbox, ZabEvent};

impl Peer {
    /// Starts an election with the history on disk.
    pub(super) fn start_election(&mut self, now: Millis, out: &mut Outbox) {
        self.prepare_yield(now);
        self.election.set_awaits_voters(self.awaited_voter().is_some());
        let mut votes = Vec::new();
        self.election.start(self.candidacy(), now, &mut votes);
        self.run_election_actions(votes, now, out);
    }

    pub(super) fn run_election_actions(&mut self, votes: Vec<ElectionAction>, now: Millis, out: &mut Outbox) {
        for action in votes {
            match action {
                ElectionAction::Send { to, notification } => {
                    out.push(Action::Notify {
                        to,
                        notification: Box::new(notification),
                    });
                }
                ElectionAction::ConnectAll => out.push(Action::ConnectAll),
                ElectionAction::NewerConfig(config) => self.on_newer_config(config, now, out),
                ElectionAction::Elected { leader, .. } => {
                    out.push(Action::Tell(ZabEvent::Elected { leader }));
                    let rest_ms = self.connect_delay_ms();
                    self.on_elected(leader, rest_ms, now, out);
                }
            }
        }
    }

    /// Accepts the `successor` named by the last leader without an election, as after a reconfiguration.
    pub(super) fn on_successor(&mut self, successor: Sid, now: Millis, out: &mut Outbox) {
        let mut votes = Vec::new();
        self.election.designate(successor, self.history.last());
        self.election.announce(&mut votes);
        self.run_election_actions(votes, now, out);
        if successor == self.me {
            Probe::SuccessorTakesOver.reach();
            self.handover_backoff.named_at = Some(now);
        }
        self.on_elected(successor, 0, now, out);
        let until = now.plus(self.limits.suspect_ms.saturating_mul(2));
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.limit_deadline(until),
            PeerMode::Learning(learner) => learner.limit_deadline(until),
            PeerMode::Settling | PeerMode::Looking => {}
        }
    }

    fn on_elected(&mut self, leader: Sid, rest_ms: i64, now: Millis, out: &mut Outbox) {
        assert!(
            matches!(self.mode, PeerMode::Looking),
            "an election ends only while looking"
        );
        self.reset_support(now);
        self.support.yielding.on_elected(leader, &self.limits, now);
        if leader == self.me {
            let electorate = self.electorate.clone();
            let mut leader = Leader::new(self.me, self.limits, electorate, self.epochs, &self.history, now, out);
            leader.set_new_id(self.newcomer.new_id);
            leader.begin_above(self.promised_elsewhere);
            self.mode = PeerMode::Leading(Box::new(leader));
            self.note_saves(out);
            for (link, (packets, _)) in core::mem::take(&mut self.early) {
                for packet in packets {
                    self.on_packet(link, packet, now, out);
                }
            }
            return;
        }
        self.close_early(out);
        if self.is_unrelated(leader) {
            // Do not send a hello, which would make that ensemble skip as many epochs as the restore did.
            return out.push(Action::KeepRestoredData { leader });
        }
        let pause_ms = self.fetch_backoff.begin_term(leader, now);
        if pause_ms > 0 {
            out.push(Action::Tell(ZabEvent::DelaysFetch { pause_ms }));
        }
        let parts = LearnerInit {
            me: self.me,
            electorate: self.electorate.clone(),
            leader,
            link: self.new_link(),
            wants_all: core::mem::take(&mut self.wants_snapshot) || self.is_damaged,
            first_counter: self.first_counter,
            is_new: self.is_new(),
            abstains: self.abstains(),
            rest_ms: rest_ms.max(pause_ms),
        };
        if !self.election.has_elected_zookeeper() {
            self.first_contact.start(&self.limits, leader, now.plus(parts.rest_ms));
        }
        let mut learner = Learner::new(parts, self.limits, now, out);
        if self.election.outcome().is_some_and(|outcome| outcome.is_ringkeeper) {
            // This call also records that the leader runs Ringkeeper, and is made only for that: the learner then expects
            // pings even before LEADERINFO. The maximum time leaves its deadline unchanged.
            learner.limit_deadline(Millis::new(i64::MAX));
        }
        self.mode = PeerMode::Learning(Box::new(learner));
    }
}
