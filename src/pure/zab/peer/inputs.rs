//! A member's inputs. Each is passed to the current mode, or to the parts of the state that it concerns.
//!
//! Invariant: an input that can request a disk operation other than an append, or can end a term, calls `after_input`.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

use super::Peer;
use super::joining::JoinCheck;
use super::mode::PeerMode;
use crate::config::EnsembleConfig;
use crate::election::{ElectionAction, is_from_unused_member};
use crate::leader::{Priority, ProgressSource, StepAside};
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox, ZabEvent};
use crate::restored::RECOVERY_EPOCH_GAP;
use crate::standing::{Damage, Relation, Standing};
use crate::sync::LogLookup;
use crate::vote::{Notification, PeerState};

/// The quorum port.
impl Peer {
    /// Handles a packet from the quorum port.
    pub fn on_packet(&mut self, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        if let Packet::Hello(hello) = &packet {
            self.note_hello(hello);
        }

        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.on_packet(self.local.history_mut(), link, packet, now, out),
            PeerMode::Learning { learner, joining } if learner.link() == link => {
                joining.on_contact();
                let epochs = self.local.epochs();
                learner.on_packet(self.local.history_mut(), epochs, packet, now, out);
            }
            PeerMode::Learning { learner, .. } if !learner.is_paused() => {
                out.push(Action::close(link, CloseReason::TermEnded));
            }
            // This member may be about to lead.
            PeerMode::Learning { .. } | PeerMode::Settling(_) | PeerMode::Looking => {
                self.early_learners.on_packet(link, packet, now, out);
            }
        }
        self.after_input(now, out);
    }

    /// Records that the silence on `link` is not the fault of the peer, for example because this member has stopped
    /// reading the link. The peer's timeout starts again.
    pub fn on_read_paused(&mut self, link: LinkId, now: Millis) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_read_paused(link, now);
        } else if let Some(learner) = self.mode.learner_on(link) {
            learner.on_read_paused(now);
        }
    }

    /// Records that bytes have arrived on `link`, which may not reach `on_packet` for a while. The peer has answered,
    /// even if they belong to its first packet.
    pub fn on_bytes_waiting(&mut self, link: LinkId, now: Millis) {
        if let PeerMode::Learning { learner, joining } = &mut self.mode
            && learner.link() == link
        {
            joining.on_contact();
        }
        self.on_read_paused(link, now);
    }

    /// Called when a requested connection to the leader is established.
    pub fn on_connected(&mut self, link: LinkId, now: Millis, out: &mut Outbox) {
        match self.mode.learner_on(link) {
            Some(learner) => learner.on_connected(self.local.epochs(), now, out),
            None => out.push(Action::close(link, CloseReason::TermEnded)),
        }
    }

    /// Called when a link closes or fails to connect.
    pub fn on_closed(&mut self, link: LinkId, now: Millis, out: &mut Outbox) {
        self.early_learners.on_closed(link);
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_closed(link, now);
        } else if let Some(learner) = self.mode.learner_on(link) {
            learner.on_closed(now);
        }

        self.resign_if_abandoned(now, out);
        self.after_input(now, out);
    }

    /// Called when a link's send queue has drained.
    pub fn on_drained(&mut self, link: LinkId, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_drained(self.local.history_mut(), link, out);
        }
    }

    /// Records that this leader's data is reaching the learner on `link`.
    pub fn on_progress(&mut self, link: LinkId, source: ProgressSource, now: Millis) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_progress(link, source, now);
        }
    }

    /// Records that new writes wait, because the local log is behind or has no room. Call it before each tick for as
    /// long as they do.
    pub fn on_writes_waiting(&mut self, now: Millis) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_writes_waiting(self.local.history(), now);
        }
    }

    /// Called when a snapshot of the state at `zxid` has been sent.
    pub fn on_snapshot_sent(&mut self, link: LinkId, zxid: Zxid, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_snapshot_sent(self.local.history_mut(), link, zxid, out);
        }
    }

    /// Called when the log on disk has been sent up to `upto`.
    pub fn on_history_sent(&mut self, link: LinkId, upto: Zxid, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_history_sent(self.local.history_mut(), link, upto, out);
        }
    }

    /// Records the priority that the learner on `link` has reported.
    pub fn on_priority(&mut self, link: LinkId, priority: Priority) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_priority(link, priority);
        }
    }

    /// Records that the learner on `link` has other transactions with the same zxids. Call this before its ACKEPOCH.
    pub fn on_forked(&mut self, link: LinkId) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_forked(link);
        }
    }

    /// Records which voter, if any, could not connect to the quorum port of the learner on `link`.
    pub fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_probed(link, unreached_by);
        }
    }

    /// Counts a connecting voter as support for this leader. If that voter is empty and replaces a lost member, the
    /// leader also skips the epochs that the lost members may have used.
    fn note_hello(&mut self, hello: &Hello) {
        let PeerMode::Leading { leader, support } = &mut self.mode else {
            return;
        };
        if !self.member.electorate().is_voter(hello.sid) {
            return;
        }
        support.on_connected(hello.sid);

        let founding = self.candidate.founding();
        if founding.must_skip_epochs(hello, &self.member, &self.local, &self.election) {
            Probe::LeaderSkipsLostEpochs.reach();
            let current = self.local.epochs().current.to_u32();
            leader.begin_above(Epoch::new(current.saturating_add(RECOVERY_EPOCH_GAP)));
        }
    }
}

/// The disk, and the state in memory.
impl Peer {
    /// Called when the log is durable up to `upto`.
    pub fn on_durable(&mut self, upto: Zxid, now: Millis, out: &mut Outbox) {
        self.local.history_mut().on_durable(upto);
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.on_durable(self.local.history_mut(), now, out),
            PeerMode::Learning { learner, .. } => {
                let epochs = self.local.epochs();
                learner.on_durable(self.local.history_mut(), epochs, out);
            }
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when the epochs are on disk.
    ///
    /// # Panics
    /// If no save was requested.
    pub fn on_saved(&mut self, now: Millis, out: &mut Outbox) {
        let previous = self.local.epochs();
        self.local.on_saved(out);
        match &mut self.mode {
            PeerMode::Leading { leader, .. } => leader.on_saved(self.local.history_mut(), now, out),
            PeerMode::Learning { learner, .. } => learner.on_saved(self.local.history(), previous, now, out),
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when truncation has finished. `kept` is the log's new end, or `None` if truncation failed.
    pub fn on_truncated(&mut self, kept: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.local.on_truncated();
        if let PeerMode::Learning { learner, .. } = &mut self.mode {
            learner.on_truncated(self.local.history_mut(), kept, now, out);
        } else if let Some(kept) = kept {
            // The term that requested the truncation has ended.
            self.local.history_mut().truncate(kept);
            self.member.electorate_mut().truncate(kept);
            self.publish_config(now, out);
        }
        self.after_input(now, out);
    }

    /// Called when a snapshot has been loaded up to `last`, or with `None` if loading failed.
    pub fn on_snapshot(&mut self, last: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.local.on_snapshot();
        if let PeerMode::Learning { learner, .. } = &mut self.mode {
            learner.on_snapshot(self.local.history_mut(), last, now, out);
        }
        self.after_input(now, out);
    }

    /// Called when the state has been reloaded from disk, where the log ends at `last`.
    pub fn on_reloaded(&mut self, last: Zxid, now: Millis, out: &mut Outbox) {
        self.local.on_reloaded(last);
        self.after_input(now, out);
    }

    /// Sets the last configuration found in the state that was reloaded from disk.
    pub fn on_config_reloaded(&mut self, config: Option<Arc<EnsembleConfig>>, now: Millis, out: &mut Outbox) {
        self.member.electorate_mut().propose(config);
        self.publish_config(now, out);
    }

    /// Handles the result of a lookup in the log on disk.
    pub fn on_located(&mut self, link: LinkId, located: LogLookup, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_located(self.local.history_mut(), link, located, out);
        }
    }

    /// Records that the state in memory is corrupt. The next input ends the term, if there is one, and the state is
    /// reloaded before the following election.
    ///
    /// The member is not damaged: its disk has everything that it has acknowledged, so it keeps its vote.
    pub fn request_reload(&mut self) {
        self.local.request_reload();
        self.mode.forget_successor();
    }

    /// Called when this member's state has turned out to be damaged. Ends its term, or withdraws its vote.
    pub fn on_damage(&mut self, now: Millis, out: &mut Outbox) {
        let reason = "this member's data is damaged";
        self.demote(Standing::Damaged(Damage::Diverged), reason, now, out);
    }
}

/// Requests to the leader.
impl Peer {
    /// Appends the leader's next proposal. `flush` sends the proposals of a turn.
    ///
    /// # Panics
    /// If this member is not an active leader, or `zxid` is not a later zxid of its epoch.
    pub fn propose(&mut self, zxid: Zxid, entry: Bytes, now: Millis, out: &mut Outbox) {
        let leader = self.mode.leader_mut().expect("only a leader proposes");
        leader.propose(self.local.history_mut(), zxid, entry, now, out);
        // If the entry is a reconfiguration, publish the proposed configuration now. The next request of this turn must
        // already see it, so that a second reconfiguration is rejected.
        self.sync_electorate(now, out);
    }

    /// Sends pending proposals to the learners.
    pub fn flush(&mut self, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.flush(self.local.history(), out);
        }
    }

    /// Handles a learner's SYNC, which is answered once a quorum has confirmed that this member still leads, and all
    /// current proposals are committed.
    ///
    /// The leader obtains that confirmation in a *confirmation round*: it sends its followers a PING with the round's
    /// id, and waits until a quorum has echoed the id. This method only assigns the SYNC to a round. The next call of
    /// `flush` sends the PINGs. A SYNC needs no round if its follower commits early.
    pub fn on_sync(&mut self, link: LinkId, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.on_sync(self.local.history(), link, out);
        }
    }

    /// Handles a sync of this member's own client. Returns the id of the confirmation round that the sync must wait for
    /// (see `on_sync`), or `None` if this member is not an active leader. The next call of `flush` sends the round's
    /// PINGs.
    ///
    /// `Action::Confirmed` reports when the round is confirmed, which is before any later proposal is delivered. A
    /// round's id is valid only in the current term.
    pub fn on_own_sync(&mut self, out: &mut Outbox) -> Option<u64> {
        self.mode.leader_mut()?.on_own_sync(self.local.history(), out)
    }

    /// Starts a handover if this member leads. `leaves` is set if this member is about to stop.
    pub fn hand_over(&mut self, leaves: bool, now: Millis, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.hand_over(leaves, now, out);
            self.after_input(now, out);
        }
    }

    /// Starts a handover if this member leads, because it is about to stop.
    pub fn hand_over_and_leave(&mut self, now: Millis, out: &mut Outbox) {
        self.hand_over(true, now, out);
    }

    /// Starts a handover if this member leads. It remains available for the successor's quorum.
    pub fn hand_over_and_stay(&mut self, now: Millis, out: &mut Outbox) {
        self.hand_over(false, now, out);
    }

    /// Starts a handover to `successor`, if this member leads and `successor` can.
    pub fn hand_over_to(&mut self, successor: Sid, now: Millis, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.hand_over_to(successor, self.fitness.priority(), now, out);
            self.after_input(now, out);
        }
    }

    /// Starts a handover to the [`better_leader`](Peer::better_leader), if there is one, and returns it.
    pub fn hand_over_by_priority(&mut self, own: Priority, now: Millis, out: &mut Outbox) -> Option<Sid> {
        let successor = self.better_leader(own, now)?;
        let leader = self.mode.leader_mut()?;
        let has_started = leader.hand_over_to(successor, own, now, out);
        if !has_started {
            return None;
        }

        Probe::HandoverByPriority.reach();
        let first_wait_ms = self.member.limits().priority_wait_ms;
        self.handover_backoff.on_handover(successor, first_wait_ms, now);
        self.after_input(now, out);
        Some(successor)
    }

    /// Records the priority that this member reports, which shows whether it is fit to lead. Call this in every role.
    pub fn on_own_priority(&mut self, priority: Priority, now: Millis) {
        self.fitness.on_priority(priority, now);
    }

    /// Carries out what [`plan_step_aside`](Peer::plan_step_aside) has just returned. If an election follows, this
    /// member yields in it.
    pub fn step_aside(&mut self, plan: StepAside, now: Millis, out: &mut Outbox) {
        self.fitness.on_attempt(now);
        match plan {
            StepAside::HandOver(successor) => self.hand_over_to(successor, now, out),
            StepAside::Resign => {
                let reason = "this member is unfit to lead, and ZooKeeper members do not support a handover";
                self.abandon_term(ZabEvent::Resigns { reason }, now, out);
            }
        }
    }

    /// Resigns immediately. The learners notice when their connections close.
    pub fn resign(&mut self, now: Millis, out: &mut Outbox) {
        if self.mode.leader().is_some() {
            self.end_term(None, out);
            self.after_input(now, out);
        }
    }
}

/// Disks that take no more entries. These inputs affect only a leader.
impl Peer {
    /// Keeps the term from ending because of the disks that lack space. Call it before each tick for as long as the
    /// [quorum lacks space](Peer::quorum_lacks_space), and the requests that wait are few enough to keep.
    pub fn wait_for_space(&mut self, now: Millis) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.wait_for_space(self.fitness.priority(), now);
        }
    }

    /// Disconnects the learners that have fallen behind for lack of space, if the quorum has space.
    pub fn drop_full_learners(&mut self, now: Millis, out: &mut Outbox) {
        if let Some(leader) = self.mode.leader_mut() {
            leader.drop_full_learners(self.fitness.priority(), now, out);
        }
    }

    /// Records that the local log takes no entries, although its disk has space. Call it before each tick for as long as
    /// that holds.
    ///
    /// A leader resigns after `syncLimit`, if the others can replace it. Its log may be durable to its end, so no
    /// unfinished sync shows the fault, and it would win the election unless it yielded.
    pub fn on_log_blocked(&mut self, now: Millis, out: &mut Outbox) {
        let Some(leader) = self.mode.leader() else { return };
        let blocked_ms = self.fitness.on_log_blocked(now);
        if blocked_ms > self.member.limits().sync_ms && leader.is_replaceable(now) {
            self.fitness.on_attempt(now);
            let reason = "the local disk did not provide room for the log within syncLimit";
            self.abandon_term(ZabEvent::Resigns { reason }, now, out);
        }
    }

    /// Records that the local log is not [blocked](Peer::on_log_blocked).
    pub fn on_log_unblocked(&mut self) {
        self.fitness.on_log_unblocked();
    }
}

/// The election port.
impl Peer {
    /// Handles a notification from the election port.
    pub fn on_notification(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Outbox) {
        self.note_held_data(from, notification, now, out);
        self.candidate.note_heard(from, &self.member, now);

        // End the term first, so that the notification is counted in the next election.
        self.end_term_if_it_cannot_begin(from, notification, now, out);
        if let Some(leader) = self.mode.leader_mut()
            && notification.state == PeerState::Looking
        {
            leader.on_looking(from);
        }

        let mut actions = Vec::new();
        self.election.on_notification(from, notification, now, &mut actions);
        self.run_unless_resigned(actions, now, out);

        if self.is_looking() && self.member.electorate().is_voter(from) {
            self.candidate
                .note_progress(notification, &self.member, &self.local, &self.election, now);
        }
        self.update_minority(now, out);
        self.update_grace(now, out);
        self.after_input(now, out);
    }

    /// Handles the request of another server for a notification, which proves that it has reached this member.
    pub fn on_proof_request(&mut self, from: Sid, now: Millis, out: &mut Outbox) {
        let mut actions = Vec::new();
        self.election.on_proof_request(from, now, &mut actions);
        self.run_unless_resigned(actions, now, out);
    }

    /// Records whether the election port of `sid` is reachable.
    pub fn on_reachable(&mut self, sid: Sid, is_reachable: bool, now: Millis, out: &mut Outbox) {
        let mut actions = Vec::new();
        self.election.on_reachable(sid, is_reachable, now, &mut actions);
        self.run_election_actions(actions, now, out);

        self.resign_if_abandoned(now, out);
        self.after_input(now, out);
    }

    /// Runs the election's response to a message, unless this member has just resigned.
    fn run_unless_resigned(&mut self, actions: Vec<ElectionAction>, now: Millis, out: &mut Outbox) {
        // The election state of such a member still says that it leads until the next election starts, and a reply would
        // report this. If its disk stalls, that election is delayed, and the others would keep joining this member
        // instead of electing another leader.
        let has_just_resigned =
            matches!(self.mode, PeerMode::Settling(_)) && self.election.state() == PeerState::Leading;
        if !has_just_resigned {
            self.run_election_actions(actions, now, out);
        }
    }

    /// Handles another member's report about its data.
    fn note_held_data(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Outbox) {
        let relation = self.election.relation_to(notification);
        self.foreign_data.on_notification(from, relation, &self.member, out);
        let has_own_data = matches!(self.standing(), Standing::Intact | Standing::Copied);
        if relation == Relation::Successor && has_own_data && self.member.is_other_member(from) {
            Probe::MemberLearnsOfSuccessor.reach();
            let reason = "another member has been recovered without this one";
            self.demote(Standing::Replaced(from), reason, now, out);
        }
        let are_both_unused = self.local.is_unused() && is_from_unused_member(notification, self.me());
        if relation == Relation::Foreign && are_both_unused && self.is_looking() && self.member.is_other_voter(from) {
            self.local.leave_ensemble();
            self.refresh_vote();
            self.start_election(now, out);
        }

        let was_abstaining = self.candidate.abstains(&self.local);
        self.candidate
            .note_answer(from, notification, &self.member, &self.election);
        let abstains = self.candidate.abstains(&self.local);
        if abstains && !was_abstaining {
            Probe::EmptyMemberStartsAbstaining.reach();
            self.start_abstaining(now, out);
        } else if was_abstaining && !abstains && self.is_looking() {
            self.start_election(now, out);
        }
    }

    /// Withdraws the vote, candidacy or promise of this empty member.
    fn start_abstaining(&mut self, now: Millis, out: &mut Outbox) {
        match &mut self.mode {
            PeerMode::Looking => self.start_election(now, out),
            PeerMode::Leading { leader, .. } if !leader.is_active() => {
                let reason = "another member has data, and this one has none";
                out.push(Action::LogEvent(ZabEvent::Resigns { reason }));
                self.end_term(None, out);
            }
            PeerMode::Learning { learner, .. } => learner.on_data_elsewhere(),
            PeerMode::Leading { .. } | PeerMode::Settling(_) => {}
        }
    }

    /// Ends the term if a notification shows that it cannot begin.
    fn end_term_if_it_cannot_begin(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Outbox) {
        match &mut self.mode {
            PeerMode::Leading { leader, support } => {
                // A voter that has missed the handover is no reason for the successor to resign. The voter joins when
                // it receives this member's reply, and a successor waits only briefly for its quorum anyway.
                let has_missed_handover =
                    self.election.is_designated() && leader.awaits_hellos() && notification.is_ringkeeper;
                if has_missed_handover || leader.is_active() || !self.member.is_other_voter(from) {
                    return;
                }
                support.on_notification(from, notification, &self.member, &self.election, now);
                self.resign_if_abandoned(now, out);
            }
            PeerMode::Learning { learner, joining } => {
                let leader = learner.leader();
                let mut check = JoinCheck {
                    learner,
                    joining,
                    member: &self.member,
                    local: &self.local,
                    fetch_backoff: &self.fetch_backoff,
                    election: &mut self.election,
                    candidate: &mut self.candidate,
                };
                if let Some(reason) = check.on_notification(from, notification, now) {
                    self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
                }
            }
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }
    }
}

/// The clock.
impl Peer {
    /// Handles timers. Call this after each [`pause_ms`](Peer::pause_ms), and only after passing in all received
    /// packets. Otherwise a slow caller would make peers look silent.
    pub fn on_tick(&mut self, now: Millis, out: &mut Outbox) {
        self.tick_election(now, out);
        self.update_grace(now, out);
        self.end_yield_if_due(now, out);
        self.update_minority(now, out);
        self.leave_unreached_leader(now, out);

        match &mut self.mode {
            PeerMode::Leading { leader, .. } => {
                leader.on_tick(self.local.history(), now, out);
                self.foreign_data.search(leader, &self.member, now, out);
            }
            PeerMode::Learning { learner, .. } => learner.on_tick(now, out),
            PeerMode::Settling(_) | PeerMode::Looking => {}
        }

        self.local.history_mut().on_tick(now);
        self.early_learners.close_expired(now, out);
        self.after_input(now, out);
    }
}
