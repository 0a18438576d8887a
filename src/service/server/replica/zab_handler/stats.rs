//! Ensemble status and metrics for operators.
//!
//! The leader tracks the state of each member for `mntr`, and logs every change. Each member also measures how often
//! and how long it is in an election, syncs with its leader, or is unavailable.
//!
//! This is for reporting only. The protocol makes no decisions from it.

use std::collections::{BTreeMap, VecDeque};

use ids::{Epoch, Millis, Sid};
use metrics::{Counter, Metrics, Sizes, Summary};
use status::roles::{EnsembleStatus, LearnerStatus, MemberState, Mode, TermCause, TermStart};
use zab::message::Packet;
use zab::outbox::{CloseReason, ServingState, ZabEvent};
use zab::sync::SyncMethod;

use super::event_log::log_close;
use crate::replica::member::Member;

/// The interval between checks for changes, in ms.
const CHECK_INTERVAL_MS: i64 = 100;

/// The minimum interval between warnings about too many concurrent syncs, in ms. A rejected observer retries several
/// times a second.
const SYNC_LIMIT_WARNING_INTERVAL_MS: i64 = 10_000;

/// After a handover, how long the new leader waits for the other members to join before it logs them as down or behind,
/// in ms.
const JOIN_GRACE_MS: i64 = 5_000;

/// The number of terms that are remembered for the web page.
const TERMS_MAX: usize = 64;

/// The last logged state of each member, and the monotonic start times of this member's current phases.
#[derive(Debug, Default)]
pub(crate) struct MemberStats {
    states: BTreeMap<Sid, MemberState>,
    /// The learners being synced, and whether each gets a snapshot.
    syncing: BTreeMap<Sid, bool>,
    checked_at: Millis,
    /// The start of the election or the handover in progress.
    electing_since: Option<Millis>,
    /// Since when no clients have been served.
    idle_since: Option<Millis>,
    /// When the leader started syncing this member with DIFF, TRUNC or SNAP.
    syncing_since: Option<Millis>,
    leading_since: Option<Millis>,
    /// The number of links closed because the peer was silent or made no progress.
    suspicions: u64,
    /// The number of learners that this leader dropped for lagging.
    left_behind: u64,
    /// When the warning about too many concurrent observer syncs may be logged again.
    next_sync_warning_at: Millis,
    terms: VecDeque<TermStart>,
    /// The epoch of the latest term.
    served_epoch: Option<Epoch>,
    /// Whether this member last left a leader in a handover, and has needed no election since.
    was_handed_over: bool,
}

impl MemberStats {
    /// Returns the ensemble status for `mntr`.
    pub(crate) fn status(&self, member: &Member, pending_syncs: usize, now: Millis) -> EnsembleStatus {
        EnsembleStatus {
            quorum_size: member.config().voters().len(),
            epoch: member.peer().epochs().current.to_u32(),
            leader: member.peer().leader(),
            priority: member.priority().to_i32(),
            suspicions: self.suspicions,
            left_behind: self.left_behind,
            pending_syncs,
            leads_for_ms: self.leading_since.map(|since| now.to_i64() - since.to_i64()),
            members: member.members(),
            leaderless_for_ms: self.idle_since.map(|since| now.to_i64() - since.to_i64()),
            terms: self.terms.iter().copied().collect(),
        }
    }

    /// Starts timing unavailability if the member has no leader.
    pub(crate) fn on_serving_state(&mut self, serving_state: ServingState, now: Millis) {
        if matches!(serving_state, ServingState::Idle | ServingState::HandingOver) {
            self.leading_since = None;
            // The time without a leader is attributed to a handover only if it began with one. A member that already
            // had no leader for another reason keeps that cause.
            let is_uninterrupted = self.idle_since.is_none() || self.was_handed_over;
            self.was_handed_over = serving_state == ServingState::HandingOver && is_uninterrupted;
            self.states.clear();
            self.idle_since.get_or_insert(now);
        }
        if serving_state == ServingState::HandingOver {
            self.electing_since.get_or_insert(now);
        }
    }

    /// Counts an event of the protocol, and starts or ends the timing of an election.
    pub(crate) fn on_event(&mut self, event: &ZabEvent, member: &Member, metrics: &mut Metrics) {
        let now = member.clock_read_at().monotonic;
        match event {
            ZabEvent::Looking { .. } => {
                metrics.count(Counter::Looking, 1);
                self.was_handed_over = false;
                self.electing_since.get_or_insert(now);
                self.idle_since.get_or_insert(now);
            }
            ZabEvent::Elected { .. } => self.end_election(member, metrics),
            ZabEvent::Healed => metrics.count(Counter::Heals, 1),
            ZabEvent::Syncing { learner, by, .. } => {
                let is_snap = *by == SyncMethod::Snap;
                self.syncing.insert(*learner, is_snap);
                let syncs = if is_snap {
                    Counter::SnapSyncs
                } else {
                    Counter::DiffSyncs
                };
                metrics.count(syncs, 1);
                self.record_in_flight(is_snap, metrics);
            }
            _ => {}
        }
    }

    /// Counts a received proposal, or starts the timing of a sync with the leader.
    pub(crate) fn on_packet(&mut self, packet: &Packet, metrics: &mut Metrics, now: Millis) {
        match packet {
            Packet::Diff { .. } | Packet::Trunc { .. } | Packet::Snap { .. } => self.syncing_since = Some(now),
            Packet::Proposal { .. } => metrics.count(Counter::LearnerProposals, 1),
            _ => {}
        }
    }

    /// Counts and logs a link that this member closes.
    pub(crate) fn on_close(&mut self, peer: Option<Sid>, reason: &CloseReason, now: Millis) {
        match reason {
            CloseReason::Behind { .. } => self.left_behind += 1,
            CloseReason::Silent { .. } | CloseReason::Stuck { .. } => self.suspicions += 1,
            CloseReason::TooManySyncs { .. } if now < self.next_sync_warning_at => return,
            CloseReason::TooManySyncs { .. } => self.next_sync_warning_at = now.plus(SYNC_LIMIT_WARNING_INTERVAL_MS),
            _ => {}
        }
        log_close(peer, reason);
    }

    /// Records the durations that end when the member starts serving clients.
    pub(crate) fn on_serving(&mut self, mode: Mode, member: &Member, metrics: &mut Metrics) {
        let now = member.clock_read_at().monotonic;
        let wall = member.clock_read_at().wall;
        self.record_term(member.peer().leader(), member.peer().epochs().current, now, wall);
        // A handover has no event that ends it.
        self.end_election(member, metrics);
        let idle_since = self.idle_since.take();
        let syncing_since = self.syncing_since.take();
        record_duration(metrics, Summary::Unavailable, idle_since, now);
        match mode {
            Mode::Leader => {
                self.leading_since = Some(now);
                metrics.proposals = Sizes::default();
                record_duration(metrics, Summary::LeaderUnavailable, idle_since, now);
            }
            Mode::Observer => record_duration(metrics, Summary::ObserverSync, syncing_since, now),
            _ => record_duration(metrics, Summary::FollowerSync, syncing_since, now),
        }
    }

    /// Logs the members whose state has changed since the last check.
    pub(crate) fn log_changes(&mut self, member: &Member, metrics: &mut Metrics, now: Millis) {
        if now < self.checked_at.plus(CHECK_INTERVAL_MS) {
            return;
        }
        self.checked_at = now;
        let members = member.members();
        if members.is_empty() {
            self.states.clear();
        }

        self.end_finished_syncs(&members, metrics);
        record_lag(&members, metrics);

        let are_joining =
            self.was_handed_over && self.leading_since.is_none_or(|since| now < since.plus(JOIN_GRACE_MS));
        for status in &members {
            let is_expected_soon =
                are_joining && status.state != MemberState::Up && !self.states.contains_key(&status.sid);
            if is_expected_soon {
                continue;
            }
            let previous = self.states.insert(status.sid, status.state);
            if previous != Some(status.state) {
                log_state(status);
            }
        }
    }

    /// Records the duration of the election or the handover in progress, if there is one.
    fn end_election(&mut self, member: &Member, metrics: &mut Metrics) {
        let since = self.electing_since.take();
        if !member.peer().is_observer() {
            record_duration(metrics, Summary::Election, since, member.clock_read_at().monotonic);
        }
    }

    /// Forgets the syncs of the learners that are now up to date or down.
    fn end_finished_syncs(&mut self, members: &[LearnerStatus], metrics: &mut Metrics) {
        let is_syncing = |status: &LearnerStatus| !status.is_serving && status.state != MemberState::Down;
        let is_running = |sid| members.iter().any(|status| status.sid == sid && is_syncing(status));
        let finished: Vec<_> = self.syncing.extract_if(.., |sid, _| !is_running(*sid)).collect();
        for (_, is_snap) in finished {
            self.record_in_flight(is_snap, metrics);
        }
    }

    /// Remembers the start of a term and its cause, for the web page.
    fn record_term(&mut self, leader: Option<Sid>, epoch: Epoch, now: Millis, wall: Millis) {
        let cause = match self.served_epoch.replace(epoch) {
            None => TermCause::Start,
            Some(served) if served == epoch => TermCause::Rejoin,
            Some(_) if self.was_handed_over => TermCause::Handover,
            Some(_) => TermCause::Election,
        };
        if self.terms.len() == TERMS_MAX {
            self.terms.pop_front();
        }

        let waited_ms = self.idle_since.map_or(0, |since| now.to_i64() - since.to_i64());
        self.terms.push_back(TermStart {
            at: wall,
            leader,
            waited_ms,
            cause,
        });
    }

    /// Samples the number of syncs in progress. Called whenever one starts or ends.
    fn record_in_flight(&self, is_snap: bool, metrics: &mut Metrics) {
        let count = self.syncing.values().filter(|other| **other == is_snap).count();
        let summary = if is_snap {
            Summary::SnapsInFlight
        } else {
            Summary::DiffsInFlight
        };
        metrics.record(summary, count as u64);
    }
}

/// Samples how far each connected learner is behind.
pub(crate) fn record_lag(members: &[LearnerStatus], metrics: &mut Metrics) {
    for learner in members.iter().filter(|member| member.state != MemberState::Down) {
        metrics.record_learner_lag(learner.sid, learner.lag_zxids, learner.lag_ms.max(0).unsigned_abs());
    }
}

fn log_state(status: &LearnerStatus) {
    let LearnerStatus {
        last,
        lag_zxids,
        lag_ms,
        seen_ms,
        ..
    } = *status;
    let member = status.sid.to_u64();
    match status.state {
        MemberState::Up => tracing::info!(member, %last, "a member is up"),
        MemberState::Lagging => tracing::warn!(member, %last, lag_zxids, lag_ms, seen_ms, "a member is behind"),
        MemberState::Down => tracing::warn!(member, "a member is down"),
    }
}

/// Records the time from `since` to `now`, if the phase was timed.
fn record_duration(metrics: &mut Metrics, summary: Summary, since: Option<Millis>, now: Millis) {
    if let Some(since) = since {
        let took_ms = now.to_i64() - since.to_i64();
        metrics.record(summary, took_ms.max(0).unsigned_abs());
    }
}

#[cfg(test)]
mod tests {
    use ServingState::{HandingOver, Idle};

    use super::*;

    #[test]
    fn only_a_handover_that_succeeds_is_reported_as_one() {
        let mut stats = MemberStats::default();
        let now = Millis::new(0);
        let mut cause = |states: &[ServingState], epoch| {
            for serving_state in states {
                stats.on_serving_state(*serving_state, now);
            }
            stats.record_term(None, Epoch::new(epoch), now, now);
            stats.idle_since = None;
            stats.terms.back().unwrap().cause
        };
        assert_eq!(cause(&[Idle], 1), TermCause::Start);
        assert_eq!(cause(&[HandingOver], 2), TermCause::Handover);
        assert_eq!(cause(&[HandingOver, Idle], 3), TermCause::Election);
        assert_eq!(cause(&[Idle, HandingOver], 5), TermCause::Election);

        for _ in 0..TERMS_MAX {
            assert_eq!(cause(&[Idle], 5), TermCause::Rejoin);
        }
        assert_eq!(stats.terms.len(), TERMS_MAX);
    }
}
