//! Ensemble status and metrics for operators.
//!
//! The leader tracks the state of each member for `mntr`, and logs every change. Each member also measures how often
//! and how long it is in an election, syncs with its leader, or is unavailable.
//!
//! This is for reporting only. The protocol makes no decisions from it.

use std::collections::BTreeMap;

use ids::{Millis, Sid, Zxid};
use metrics::{Counter, Sizes, Summary};
use runtime::clock::Now;
use status::roles::{EnsembleStatus, LearnerStatus, MemberState, Mode};
use zab::message::Packet;
use zab::outbox::{ServingState, ZabEvent};

use super::Member;
use crate::replica::Replica;

/// How long a member may be behind before it is reported as lagging, in ms.
const LAGGING_AFTER_MS: i64 = 500;

/// The interval between checks for changes, in ms.
const CHECK_INTERVAL_MS: i64 = 100;

/// The last logged state of each member, and the monotonic start times of this member's current phases.
#[derive(Debug, Default)]
pub struct MemberStats {
    states: BTreeMap<Sid, MemberState>,
    /// The learners being synced, and whether each gets a snapshot.
    syncing: BTreeMap<Sid, bool>,
    looked_ms: i64,
    elects_since: Option<Millis>,
    /// Since when no clients have been served.
    idles_since: Option<Millis>,
    /// When the leader started syncing this member with DIFF, TRUNC or SNAP.
    syncs_since: Option<Millis>,
    leads_since: Option<Millis>,
}

impl MemberStats {
    /// Starts timing unavailability if the member has no leader.
    pub(super) fn stand(&mut self, standing: ServingState, now: Millis) {
        if matches!(standing, ServingState::Idle | ServingState::HandingOver) {
            self.leads_since = None;
            self.idles_since.get_or_insert(now);
        }
    }
}

fn ms_between(since: Millis, now: Millis) -> u64 {
    (now.to_i64() - since.to_i64()).max(0).unsigned_abs()
}

impl Member {
    /// Returns the status of every other member. Empty unless this member is the leader.
    pub(super) fn members(&self) -> Vec<LearnerStatus> {
        if !matches!(self.standing, ServingState::Leading { .. }) {
            return Vec::new();
        }
        let history = self.peer.history();
        let clock = self.clock.to_i64();
        let handler_of = |sid| self.peer.handlers().map(|(_, handler)| handler).find(|handler| handler.sid == sid);
        let members = self.config.members();
        let listed = members.iter().filter(|(sid, _)| **sid != self.me).map(|(sid, spec)| (*sid, spec.is_observer));
        // Include learners that are not members yet, so that an operator can see their progress before a reconfig.
        let joiners = self.peer.handlers().map(|(_, handler)| (handler.sid, handler.is_observer));
        let status = listed.chain(joiners.filter(|(sid, _)| !members.contains_key(sid))).map(|(sid, is_observer)| {
            let Some(handler) = handler_of(sid) else { return LearnerStatus::down(sid, is_observer) };
            // An observer sends no ACKs, so use the last zxid sent to it.
            let last = if is_observer { handler.sent } else { handler.acked.max(handler.last.min(handler.sent)) };
            let lag_zxids = lag(last, history.last());
            let lag_ms = handler.behind_ms(self.clock);
            let is_behind = !handler.is_serving || handler.is_window_full() || lag_ms > LAGGING_AFTER_MS;
            LearnerStatus {
                sid,
                is_observer,
                is_joining: !members.contains_key(&sid),
                is_serving: handler.is_serving,
                state: if is_behind { MemberState::Lagging } else { MemberState::Up },
                last,
                lag_zxids,
                lag_ms,
                seen_ms: clock - handler.heard.to_i64(),
            }
        });
        status.collect()
    }
}

impl Replica {
    /// Returns the ensemble status for `mntr`, or `None` on a standalone server.
    pub(in super::super) fn ensemble_status(&self, now: Millis) -> Option<EnsembleStatus> {
        let member = self.member.as_ref()?;
        Some(EnsembleStatus {
            quorum_size: member.config.voters().len(),
            epoch: member.peer.epochs().current.to_u32(),
            leader: member.peer.leader(),
            suspicions: member.suspicions,
            left_behind: member.left_behind,
            pending_syncs: member.syncs.len(),
            leads_for_ms: member.stats.leads_since.map(|since| now.to_i64() - since.to_i64()),
            members: member.members(),
        })
    }

    /// Updates the metrics for a protocol event.
    pub(super) fn note_news(&mut self, event: &ZabEvent) {
        let Some(member) = self.member.as_mut() else { return };
        let (record, now) = (&mut member.stats, member.clock_read_at);
        match event {
            ZabEvent::Looking { .. } => {
                self.metrics.count(Counter::Looking, 1);
                record.elects_since.get_or_insert(now);
                record.idles_since.get_or_insert(now);
            }
            ZabEvent::Elected { .. } => {
                if let Some(since) = record.elects_since.take().filter(|_| !member.peer.is_observer()) {
                    self.metrics.record(Summary::Election, ms_between(since, now));
                }
            }
            ZabEvent::Healed => {
                self.shared.set_damaged(false);
                self.metrics.count(Counter::Heals, 1);
            }
            ZabEvent::Syncing { learner, by, .. } => {
                let is_snap = *by == "SNAP";
                record.syncing.insert(*learner, is_snap);
                self.metrics.count(if is_snap { Counter::SnapSyncs } else { Counter::DiffSyncs }, 1);
                self.note_in_flight(is_snap);
            }
            _ => {}
        }
    }

    /// Samples the number of syncs in progress. Called whenever one starts or ends.
    fn note_in_flight(&mut self, is_snap: bool) {
        let count = self.member_mut().stats.syncing.values().filter(|other| **other == is_snap).count();
        self.metrics.record(if is_snap { Summary::SnapsInFlight } else { Summary::DiffsInFlight }, count as u64);
    }

    /// Updates the metrics for a received packet.
    pub(super) fn note_packet(&mut self, packet: &Packet) {
        let Some(member) = self.member.as_mut() else { return };
        match packet {
            Packet::Diff { .. } | Packet::Trunc { .. } | Packet::Snap { .. } => {
                member.stats.syncs_since = Some(member.clock_read_at);
            }
            Packet::Proposal { .. } => self.metrics.count(Counter::LearnerProposals, 1),
            _ => {}
        }
    }

    /// Records the durations that end when the member starts serving clients.
    pub(super) fn note_serving(&mut self, mode: Mode) {
        let Some(member) = self.member.as_mut() else { return };
        let (record, now) = (&mut member.stats, member.clock_read_at);
        let idled = record.idles_since.take().map(|since| ms_between(since, now));
        let synced = record.syncs_since.take().map(|since| ms_between(since, now));
        record.leads_since = (mode == Mode::Leader).then_some(now);
        let (idle, sync) = match mode {
            Mode::Leader => {
                self.metrics.proposals = Sizes::default();
                (idled.map(|ms| (Summary::LeaderUnavailable, ms)), None)
            }
            Mode::Observer => (None, synced.map(|ms| (Summary::ObserverSync, ms))),
            _ => (None, synced.map(|ms| (Summary::FollowerSync, ms))),
        };
        let times = idled.map(|ms| (Summary::Unavailable, ms)).into_iter().chain(idle).chain(sync);
        times.for_each(|(summary, ms)| self.metrics.record(summary, ms));
    }

    /// Samples how far each connected learner is behind.
    pub(in super::super) fn note_lag(&mut self, members: &[LearnerStatus]) {
        for learner in members.iter().filter(|member| member.state != MemberState::Down) {
            self.metrics.record_learner_lag(learner.sid, learner.lag_zxids, learner.lag_ms.max(0).unsigned_abs());
        }
    }

    /// Logs the members whose state has changed since the last check.
    pub(super) fn log_member_changes(&mut self, now: Now) {
        let member = self.member_mut();
        let now_ms = now.monotonic.to_i64();
        if now_ms - member.stats.looked_ms < CHECK_INTERVAL_MS {
            return;
        }
        member.stats.looked_ms = now_ms;
        let status = member.members();
        if status.is_empty() {
            member.stats.states.clear();
        }
        let mut synced = Vec::new();
        member.stats.syncing.retain(|sid, is_snap| {
            let is_synced = status
                .iter()
                .all(|status| status.sid != *sid || status.is_serving || status.state == MemberState::Down);
            if is_synced {
                synced.push(*is_snap);
            }
            !is_synced
        });
        self.note_lag(&status);
        synced.into_iter().for_each(|is_snap| self.note_in_flight(is_snap));
        let member = self.member_mut();
        for status in status {
            let before = member.stats.states.insert(status.sid, status.state);
            if before == Some(status.state) {
                continue;
            }
            let LearnerStatus { sid, state, last, lag_zxids, lag_ms, seen_ms, .. } = status;
            let sid = sid.to_u64();
            match state {
                MemberState::Up => tracing::info!(member = sid, %last, "a member is up"),
                MemberState::Lagging => {
                    tracing::warn!(member = sid, %last, lag_zxids, lag_ms, seen_ms, "a member is behind");
                }
                MemberState::Down => tracing::warn!(member = sid, "a member is down"),
            }
        }
    }
}

/// Returns the number of transactions from `last` to `end`. Across epochs, only those of the later epoch are counted,
/// because the end of the earlier one is unknown.
fn lag(last: Zxid, end: Zxid) -> u64 {
    if last.epoch() == end.epoch() { end.to_u64().saturating_sub(last.to_u64()) } else { u64::from(end.counter()) }
}
