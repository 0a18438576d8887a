//! Changes a member's mode: ends a term, settles, runs the election, and begins the next term.
//!
//! Invariant: an election runs only while the member is looking, and the member starts to look only when its disk is
//! idle and its whole log is durable. After every input, the election has the same configurations as the current term.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use ids::{Millis, Sid};
use probe::Probe;

use super::Peer;
use super::joining::Joining;
use super::mode::{PeerMode, Settling};
use super::support::Support;
use crate::config::EnsembleConfig;
use crate::election::ElectionAction;
use crate::leader::Leader;
use crate::learner::{Learner, LearnerInit};
use crate::message::Packet;
use crate::outbox::{Action, CloseReason, Outbox, ServingState, ZabEvent};
use crate::standing::Standing;

/// How long the members try to connect to a successor before they hold an election, as a multiple of `suspect_ms`.
const HANDOVER_TIMEOUT_FACTOR: i64 = 2;

/// Why a term ends while the state in memory is corrupt.
const MUST_RELOAD: &str = "this member must reload its state from disk";

/// How a term has ended.
struct TermEnd {
    /// The reason, for the log.
    event: ZabEvent,
    /// The member that leads next without an election.
    successor: Option<Sid>,
}

impl TermEnd {
    fn without_successor(event: ZabEvent) -> TermEnd {
        TermEnd { event, successor: None }
    }
}

/// The end of a term.
impl Peer {
    /// Records a requested disk operation, ends a finished term, and starts an election once settled.
    pub(super) fn after_input(&mut self, now: Millis, out: &mut Outbox) {
        self.local.note_disk_request(out);
        self.sync_electorate(now, out);

        if let Some(end) = self.poll_term(now, out) {
            out.push(Action::LogEvent(end.event));
            self.end_term(end.successor, out);
            self.delay_observer(now);
        }

        self.refresh_vote();
        self.settle(now, out);
        self.check_invariants();
    }

    /// Ends the term, and logs `event` as the reason.
    pub(super) fn abandon_term(&mut self, event: ZabEvent, now: Millis, out: &mut Outbox) {
        out.push(Action::LogEvent(event));
        self.end_term(None, out);
        self.after_input(now, out);
    }

    /// Gives this member a standing with which it does not count, and ends its term or withdraws its vote.
    pub(super) fn demote(&mut self, standing: Standing, reason: &'static str, now: Millis, out: &mut Outbox) {
        self.local.demote(standing);
        self.mode.forget_successor();
        match &self.mode {
            PeerMode::Leading { .. } => self.abandon_term(ZabEvent::Resigns { reason }, now, out),
            PeerMode::Learning { learner, .. } => {
                let leader = learner.leader();
                self.fetch_backoff.on_failure(leader, now);
                self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
            }
            PeerMode::Looking => self.start_election(now, out),
            PeerMode::Settling(_) => {}
        }
    }

    /// Resigns if this member is elected but not active, and can no longer get a quorum.
    pub(super) fn resign_if_abandoned(&mut self, now: Millis, out: &mut Outbox) {
        if let PeerMode::Leading { leader, support } = &self.mode
            && support.is_lost(leader, &self.member, &self.election)
        {
            Probe::ElectedLeaderLosesSupport.reach();
            self.election.on_premature_decision();
            let reason = "too few voters still support this leader";
            self.abandon_term(ZabEvent::Resigns { reason }, now, out);
        }
    }

    /// Ends the term if the leader has not sent a packet in time.
    pub(super) fn leave_unreached_leader(&mut self, now: Millis, out: &mut Outbox) {
        if self.mode.is_serving() {
            self.first_contact.reset();
        }
        if let PeerMode::Learning { learner, joining } = &self.mode
            && joining.is_contact_overdue(now)
        {
            Probe::LearnerLeavesUnreachedLeader.reach();
            let leader = learner.leader();
            self.first_contact.on_expired(leader);
            // No election is running, so this produces no actions.
            self.election.on_suspect(leader, now, &mut Vec::new());

            let reason = "the leader's quorum port does not answer; check its address in DNS, and any firewall";
            self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
        }
    }

    /// Closes the term's links, stops serving, and starts to settle.
    pub(super) fn end_term(&mut self, successor: Option<Sid>, out: &mut Outbox) {
        // One input can both activate the term and end it. Remove the action that would start serving, because the
        // caller would then try to propose in a term that has ended.
        out.retain(|action| !starts_serving(action));

        // Whether client requests that this member has forwarded may never be answered.
        let mut may_have_lost_requests = false;
        let settling = PeerMode::Settling(Settling::new(successor));
        match core::mem::replace(&mut self.mode, settling) {
            PeerMode::Leading { leader, support } => {
                self.promised_elsewhere = self.promised_elsewhere.max(leader.later_promise());
                if !leader.is_active() {
                    self.candidate.on_failed_term(support.failure_cause(&leader));
                }
                if self.fitness.on_term_ended() {
                    self.candidate.yield_in_next_election();
                }
                leader.close_learners(successor, out);
            }
            PeerMode::Learning { learner, .. } => {
                if learner.is_adopting() {
                    Probe::SnapshotNotAdopted.reach();
                    self.local.request_reload();
                }
                // The leader answers all forwarded requests only in a handover, which it announces with PAUSE.
                may_have_lost_requests = !learner.is_paused();
                out.push(Action::close(learner.link(), CloseReason::TermEnded));
            }
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }

        let keeps_clients = successor.is_some() && !may_have_lost_requests;
        let serving = if keeps_clients {
            ServingState::HandingOver
        } else {
            ServingState::Idle
        };
        out.push(Action::SetServing(serving));
    }

    /// Returns how the current term has ended, if it has.
    fn poll_term(&mut self, now: Millis, out: &mut Outbox) -> Option<TermEnd> {
        match self.mode {
            PeerMode::Leading { .. } => self.poll_leader(now, out),
            PeerMode::Learning { .. } => self.poll_learner(now),
            PeerMode::Settling(_) | PeerMode::Looking => None,
        }
    }

    /// Returns how this member's term as the leader has ended, if it has.
    fn poll_leader(&mut self, now: Millis, out: &mut Outbox) -> Option<TermEnd> {
        let leader = self.mode.leader_mut()?;
        if self.local.must_reload() {
            return Some(TermEnd::without_successor(ZabEvent::Resigns { reason: MUST_RELOAD }));
        }
        if leader.is_active() {
            self.handover_backoff.on_leading();
        }

        if let Some(successor) = leader.successor(self.local.history(), now, out) {
            return Some(TermEnd {
                event: ZabEvent::HandsOver { successor },
                successor: Some(successor),
            });
        }
        let reason = leader.resigned()?;
        Some(TermEnd::without_successor(ZabEvent::Resigns { reason }))
    }

    /// Returns how this member's term as a learner has ended, if it has, and records the effects on the next term.
    fn poll_learner(&mut self, now: Millis) -> Option<TermEnd> {
        let PeerMode::Learning { learner, .. } = &self.mode else {
            return None;
        };
        let leader = learner.leader();
        if self.local.must_reload() {
            if learner.failure().is_some_and(|exit| exit.wants_snapshot) {
                self.local.set_wants_snapshot(true);
            }
            let reason = MUST_RELOAD;
            return Some(TermEnd::without_successor(ZabEvent::LeftLeader { leader, reason }));
        }

        let exit = learner.failure()?;
        self.local.set_wants_snapshot(exit.wants_snapshot);
        if learner.is_adopting() {
            self.fetch_backoff.on_failure(leader, now);
        }
        if exit.is_suspect {
            let mut actions = Vec::new();
            self.election.on_suspect(leader, now, &mut actions);
            assert!(actions.is_empty(), "no election is running");
        }

        let reason = exit.reason;
        Some(TermEnd {
            event: ZabEvent::LeftLeader { leader, reason },
            successor: exit.successor.filter(|sid| learner.electorate().is_voter(*sid)),
        })
    }

    /// Starts an observer's delay before the election, after it lost its leader.
    fn delay_observer(&mut self, now: Millis) {
        if let PeerMode::Settling(settling) = &mut self.mode
            && self.member.is_observer()
            && settling.successor().is_none()
        {
            let delay_ms = self.observer_delay.draw(self.member.limits().observer_election_ms);
            settling.delay_until(now.plus(delay_ms));
        }
    }

    /// Takes the next step of a member that is settling: a reload, a handover or an election.
    fn settle(&mut self, now: Millis, out: &mut Outbox) {
        let PeerMode::Settling(settling) = &self.mode else {
            return;
        };
        if self.local.is_disk_busy() {
            return;
        }
        if self.local.must_reload() {
            return self.local.start_reload(out);
        }
        if !self.local.is_log_durable() || settling.is_delayed(now) {
            return;
        }

        let successor = settling.successor();
        self.mode = PeerMode::Looking;
        if let Some(successor) = successor {
            return self.accept_successor(successor, now, out);
        }

        let last = self.history().last();
        let epoch = self.epochs().current;
        out.push(Action::LogEvent(ZabEvent::Looking { last, epoch }));
        self.start_election(now, out);
    }

    fn check_invariants(&self) {
        self.local.check_invariants();
        if let Some(leader) = self.mode.leader()
            && leader.is_active()
        {
            assert!(leader.epoch() == self.epochs().current, "a leader leads in its epoch");
        }
    }
}

/// The election.
impl Peer {
    /// Starts an election with the history on disk.
    pub(super) fn start_election(&mut self, now: Millis, out: &mut Outbox) {
        let candidacy = self.candidate.enter(&self.member, &self.local, &mut self.election, now);
        let mut actions = Vec::new();
        self.election.start(candidacy, now, &mut actions);
        self.run_election_actions(actions, now, out);
    }

    /// Runs the election's timers.
    pub(super) fn tick_election(&mut self, now: Millis, out: &mut Outbox) {
        let mut actions = Vec::new();
        self.election.on_tick(now, &mut actions);
        self.run_election_actions(actions, now, out);
    }

    /// Passes the election's messages on to the caller, and begins a term if it has a result.
    pub(super) fn run_election_actions(&mut self, actions: Vec<ElectionAction>, now: Millis, out: &mut Outbox) {
        for action in actions {
            match action {
                ElectionAction::Send { to, notification } => {
                    let notification = Box::new(notification);
                    out.push(Action::Notify { to, notification });
                }
                ElectionAction::ConnectAll => out.push(Action::ConnectAll),
                ElectionAction::NewerConfig(config) => self.adopt_newer_config(config, now, out),
                ElectionAction::Elected { leader, .. } => self.on_elected(leader, now, out),
            }
        }
    }

    /// Lets a running election end once this member no longer waits for voters.
    pub(super) fn update_grace(&mut self, now: Millis, out: &mut Outbox) {
        if !self.is_looking() || !self.election.awaits_voters() {
            return;
        }
        self.candidate.run_grace_timer(&self.member, &self.local, now, out);
        if !self.candidate.awaits_voters(&self.member, &self.local) {
            self.election.set_awaits_voters(false);
            self.tick_election(now, out);
        }
    }

    /// Ends a yield once this member serves, or if the others have not elected a leader in time.
    pub(super) fn end_yield_if_due(&mut self, now: Millis, out: &mut Outbox) {
        match &self.mode {
            PeerMode::Leading { leader, .. } if leader.is_active() => self.candidate.on_leading(),
            PeerMode::Learning { learner, .. } if learner.is_serving() => {
                self.candidate.on_following(self.member.limits(), now);
            }
            _ => {}
        }
        let has_ended = self.candidate.end_yield_if_due(now);
        if has_ended && self.is_looking() {
            Probe::YieldEndsWithoutLeader.reach();
            self.start_election(now, out);
        }
    }

    /// Starts the election again if this member begins or ceases to yield in a minority.
    pub(super) fn update_minority(&mut self, now: Millis, out: &mut Outbox) {
        if self.mode.is_serving() {
            self.candidate.leave_minority();
        }
        if !self.is_looking() {
            return;
        }
        let has_changed = self
            .candidate
            .update_minority(&self.member, &self.local, &self.election, now);
        if has_changed {
            self.start_election(now, out);
        }
    }

    /// Updates what this member's notifications report. Once it serves, that includes the epoch in which the ensemble
    /// is running (ZOOKEEPER-1732).
    pub(super) fn refresh_vote(&mut self) {
        if let Some(epoch) = self.mode.serving_epoch() {
            self.election.refresh_epoch(epoch);
            self.election.on_serving();
            self.candidate.on_serving(epoch);
        }
        let local = &self.local;
        self.election
            .set_own_data(local.standing(), local.epochs(), local.holds());
    }

    /// Copies configuration changes from the current leader or learner.
    pub(super) fn sync_electorate(&mut self, now: Millis, out: &mut Outbox) {
        let term_electorate = match &self.mode {
            PeerMode::Leading { leader, .. } => leader.electorate(),
            PeerMode::Learning { learner, .. } => learner.electorate(),
            PeerMode::Settling(_) | PeerMode::Looking => return,
        };
        if term_electorate.versions() != self.electorate().versions() {
            *self.member.electorate_mut() = term_electorate.clone();
            self.publish_config(now, out);
        }
    }

    /// Reports a changed electorate to the election and to the caller.
    pub(super) fn publish_config(&mut self, now: Millis, out: &mut Outbox) {
        let committed = Arc::clone(self.electorate().committed());
        let proposed = self.electorate().proposed().cloned();
        let mut actions = Vec::new();
        self.election
            .on_config(Arc::clone(&committed), proposed.clone(), now, &mut actions);

        // Insert this action before all others, so that the caller applies the new configuration before an action of
        // the same input makes it serve clients.
        out.insert(0, Action::Members { committed, proposed });
        self.run_election_actions(actions, now, out);
    }

    /// Adopts a newer committed configuration that another member reported in an election.
    fn adopt_newer_config(&mut self, config: Arc<EnsembleConfig>, now: Millis, out: &mut Outbox) {
        let is_adopted = self.member.electorate_mut().adopt(config);
        if is_adopted {
            Probe::ElectionAdoptsNewerMemberList.reach();
            self.publish_config(now, out);
        }
    }
}

/// The beginning of a term.
impl Peer {
    fn on_elected(&mut self, leader: Sid, now: Millis, out: &mut Outbox) {
        out.push(Action::LogEvent(ZabEvent::Elected { leader }));
        let delay_ms = if self.is_observer() {
            self.observer_delay.draw(self.member.limits().observer_reconnect_ms)
        } else {
            0
        };
        self.begin_term(leader, delay_ms, now, out);
    }

    /// Accepts the `successor` named by the last leader without an election, as after a reconfiguration.
    fn accept_successor(&mut self, successor: Sid, now: Millis, out: &mut Outbox) {
        let mut actions = Vec::new();
        self.election.designate(successor, self.local.history().last());
        self.election.announce(&mut actions);
        self.run_election_actions(actions, now, out);

        if successor == self.me() {
            Probe::SuccessorTakesOver.reach();
            self.handover_backoff.on_named_successor(now);
        }
        let delay_ms = 0;
        self.begin_term(successor, delay_ms, now, out);

        let deadline = now.plus(self.member.limits().suspect_timeouts_ms(HANDOVER_TIMEOUT_FACTOR));
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.limit_deadline(deadline),
            PeerMode::Learning { learner, .. } => learner.limit_deadline(deadline),
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
    }

    /// Begins a term under `leader`. A learner waits for `delay_ms` before it connects.
    fn begin_term(&mut self, leader: Sid, delay_ms: i64, now: Millis, out: &mut Outbox) {
        assert!(self.is_looking(), "an election ends only while looking");
        self.candidate.on_elected(leader, self.member.limits(), now);
        self.foreign_data.on_elected(now);
        if let Standing::Replaced(successor) = self.standing() {
            return out.push(Action::KeepOldData { leader: successor });
        }
        if leader == self.me() {
            return self.begin_leading(now, out);
        }

        self.early_learners.close_all(out);
        if self.standing().is_seed() && self.foreign_data.is_unrelated(leader) {
            // Send no hello. It would report the high epoch of this restored member, and the leader's ensemble would
            // then skip to that epoch.
            return out.push(Action::KeepRestoredData { leader });
        }
        if self.local.is_unused() && self.foreign_data.is_unrelated(leader) && !self.local.is_disk_busy() {
            self.local.leave_ensemble();
        }
        self.begin_learning(leader, delay_ms, now, out);
    }

    /// Becomes the leader, and admits the learners that have connected early.
    fn begin_leading(&mut self, now: Millis, out: &mut Outbox) {
        let limits = *self.member.limits();
        let electorate = self.electorate().clone();
        let mut leader = Leader::new(self.me(), limits, electorate, self.epochs(), self.history(), now, out);
        leader.set_new_id(self.new_id);
        leader.begin_above(self.promised_elsewhere);
        self.mode = PeerMode::Leading {
            leader: Box::new(leader),
            support: Support::new(&self.member, &self.election, now),
        };
        // A leader that is a quorum by itself is already saving its epoch.
        self.local.note_disk_request(out);

        for (link, hello) in self.early_learners.take_hellos() {
            self.on_packet(link, Packet::Hello(hello), now, out);
        }
    }

    /// Becomes a learner of `leader`. It connects after `delay_ms`, or after the backoff for failed fetches.
    fn begin_learning(&mut self, leader: Sid, delay_ms: i64, now: Millis, out: &mut Outbox) {
        let pause_ms = self.fetch_backoff.begin_term(leader, now);
        if pause_ms > 0 {
            out.push(Action::LogEvent(ZabEvent::DelaysFetch { pause_ms }));
        }
        let connect_delay_ms = delay_ms.max(pause_ms);

        let limits = *self.member.limits();
        let contact_by = if self.election.has_elected_zookeeper() {
            None
        } else {
            let timeout_ms = self.first_contact.timeout_ms(&limits, leader);
            Some(now.plus(connect_delay_ms).plus(timeout_ms))
        };

        let link = self.new_link();
        let wants_snapshot = self.local.take_snapshot_request();
        let init = LearnerInit {
            me: self.me(),
            electorate: self.electorate().clone(),
            leader,
            link,
            wants_snapshot,
            first_counter: self.first_counter,
            standing: self.standing(),
            occasion: self.candidate.occasion(leader, &self.election),
            connect_delay_ms,
        };
        let mut learner = Learner::new(init, limits, now, out);
        if self.election.has_elected_ringkeeper() {
            learner.expect_ringkeeper();
        }
        self.mode = PeerMode::Learning {
            learner: Box::new(learner),
            joining: Joining::new(contact_by, &limits, now),
        };
    }
}

fn starts_serving(action: &Action) -> bool {
    matches!(
        action,
        Action::SetServing(ServingState::Leading { .. } | ServingState::Learning { .. })
    )
}
