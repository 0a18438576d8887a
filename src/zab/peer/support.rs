//! Ends a term that cannot begin, because the elected leader and its voters no longer agree.
//!
//! A looking member joins a leader only if a quorum already follows it. An elected leader whose voters have restarted,
//! died or changed their votes therefore never gets a quorum. Until it is active, it tracks which voters still support
//! it. It resigns when they are no quorum and another voter is ready for a new election. Likewise, a learner stops
//! waiting for LEADERINFO when its leader reports that it does not lead, and leaves a leader that keeps it waiting when
//! it can elect another with the voters that are looking.
//!
//! Invariant: a leader never resigns here while its connected voters are a quorum, or while all voters that it has heard
//! from support it, however slow the term is. A supporter that has not connected stops counting when it is unreachable,
//! or when another voter is still looking after [`CONNECT_TIMEOUT_FACTOR`] suspect timeouts.
//!
//! Voters that left for a new round may have failed to reach this member's quorum port. It then yields (`yielding`).

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};
use probe::Probe;

use super::minority::Minority;
use super::yielding::Yielding;
use super::{Peer, PeerMode};
use crate::leader::Leader;
use crate::message::Hello;
use crate::outbox::{Action, Outbox, ZabEvent};
use crate::vote::{ABSTAINING, Notification, PeerState, Vote};

/// If a voter is still looking this many suspect timeouts after the election, only connected voters count as support.
/// The others may have failed without closing their connections.
pub(super) const CONNECT_TIMEOUT_FACTOR: i64 = 4;

/// What a voter last reported to an elected leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stance {
    /// It votes for this leader, or has connected to it.
    Supports,
    /// It has restarted, or votes for another member.
    Differs,
    /// It has started a later round.
    Left,
    /// It does not vote.
    Abstains,
}

/// The voters of this member's last election.
#[derive(Debug, Default)]
pub(super) struct Support {
    stances: BTreeMap<Sid, Stance>,
    connect_by: Millis,
    /// Whether a voter was still looking after `connect_by`.
    is_overdue: bool,
    /// As a learner: when each looking voter was first and last heard.
    looking: BTreeMap<Sid, (Millis, Millis)>,
    /// Unlike the other fields, these two outlast the term.
    pub yielding: Yielding,
    pub minority: Minority,
}

impl Support {
    /// Returns whether this member is no candidate, so that another can win.
    pub fn is_yielding(&self) -> bool {
        self.yielding.is_active() || self.minority.yields()
    }

    /// Records the end of this member's term as `leader`.
    pub fn on_term_ended(&mut self, leader: &Leader) {
        if !leader.is_active() {
            let is_left = self.stances.values().any(|stance| *stance == Stance::Left);
            let has_timed_out = self.is_overdue || leader.resigned().is_some();
            self.yielding
                .on_failed_term(leader.awaits_hellos() && (is_left || has_timed_out));
        }
    }
}

impl Peer {
    /// Starts tracking the voters of a new term. A designated leader assumes that all of them support it.
    pub(super) fn reset_support(&mut self, now: Millis) {
        let voters = self
            .election
            .outcome()
            .map_or(self.electorate.voters(), |outcome| &outcome.supporters);
        self.support = Support {
            stances: voters.iter().map(|sid| (*sid, Stance::Supports)).collect(),
            connect_by: now.plus(self.limits.suspect_ms.saturating_mul(CONNECT_TIMEOUT_FACTOR)),
            yielding: core::mem::take(&mut self.support.yielding),
            minority: core::mem::take(&mut self.support.minority),
            ..Support::default()
        };
    }

    /// Records that a learner has connected.
    pub(super) fn note_support(&mut self, hello: &Hello) {
        if self.electorate.is_voter(hello.sid) {
            self.support.stances.insert(hello.sid, Stance::Supports);
        }
    }

    /// Ends the term if a notification shows that it cannot begin.
    pub(super) fn note_stance(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Outbox) {
        let is_designated = self.election.outcome().is_none();
        match &self.mode {
            // That voter has missed the handover. It joins when it gets our reply, and the wait for it is short anyway.
            PeerMode::Leading(leader) if is_designated && leader.awaits_hellos() && notification.is_ringkeeper => {}
            PeerMode::Leading(leader) if !leader.is_active() && from != self.me && self.electorate.is_voter(from) => {
                let stance = self.stance_of(notification);
                self.support.stances.insert(from, stance);
                self.support.is_overdue |= stance != Stance::Supports && now >= self.support.connect_by;
                self.resign_if_abandoned(now, out);
            }
            // After LEADERINFO, the leader closes the link when its term ends.
            PeerMode::Learning(learner) if learner.leader() == from && learner.epoch().to_u32() == 0 => {
                let is_elsewhere = if is_designated {
                    // It has missed the handover, unless this is a vote from an earlier election that was sent again.
                    let own = Vote::new(from, self.history.last(), self.epochs.current);
                    notification.state == PeerState::Looking && notification.vote >= own
                } else {
                    notification.state != PeerState::Leading && !self.election.is_winning_vote(notification)
                };
                if is_elsewhere {
                    if is_designated && notification.vote.is_for(from) {
                        Probe::MemberYieldsToSuccessor.reach();
                        self.support.yielding.on_missed_handover();
                    }
                    self.election.on_premature_decision();
                    let reason = "the elected member does not lead";
                    self.abandon_term(ZabEvent::LeftLeader { leader: from, reason }, now, out);
                }
            }
            // The minimum wait keeps two pausing members from interrupting each other without end.
            PeerMode::Learning(learner)
                if notification.state == PeerState::Looking
                    && self.electorate.is_voter(from)
                    && self.fetch_backoff.has_waited(self.limits.suspect_ms, now) =>
            {
                let reason = "another voter is looking for a leader";
                self.abandon_term(
                    ZabEvent::LeftLeader {
                        leader: learner.leader(),
                        reason,
                    },
                    now,
                    out,
                );
            }
            PeerMode::Learning(learner) if learner.is_dialling() || learner.awaits_quorum() => {
                let leader = learner.leader();
                // If the two are a quorum, then the leader is only slow.
                if learner.is_dialling() || !self.electorate.is_quorum(|sid| sid == self.me || sid == leader) {
                    self.join_looking_voters(leader, from, notification, now, out);
                }
            }
            _ => {}
        }
    }

    /// Leaves an overdue `leader` if this member and the looking voters are a quorum. A leader that receives nothing
    /// cannot notice that its voters have left.
    fn join_looking_voters(
        &mut self,
        leader: Sid,
        from: Sid,
        notification: &Notification,
        now: Millis,
        out: &mut Outbox,
    ) {
        let is_looking = notification.state == PeerState::Looking && notification.vote.zxid != ABSTAINING;
        let looking = &mut self.support.looking;
        let suspect_ms = self.limits.suspect_ms;
        if !is_looking || !self.electorate.is_voter(from) {
            looking.remove(&from);
            return;
        }
        // A looking voter repeats its vote at doubling intervals. It sends nothing when it finds a leader.
        looking.retain(|_, (first, last)| now <= last.plus(2 * (last.to_i64() - first.to_i64())).plus(suspect_ms));
        looking.entry(from).or_insert((now, now)).1 = now;
        // Every voter looks briefly when it starts.
        let finds_none = |sid: Sid| {
            looking
                .get(&sid)
                .is_some_and(|(first, last)| *last >= first.plus(suspect_ms))
        };
        let can_elect = self.electorate.is_quorum(|sid| sid == self.me || finds_none(sid));
        if can_elect && now >= self.support.connect_by && !self.abstains() && !self.election.has_elected_zookeeper() {
            Probe::LearnerJoinsLookingVoters.reach();
            let reason = "joining it takes too long, and enough voters are looking for another leader";
            self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
        }
    }

    fn stance_of(&self, notification: &Notification) -> Stance {
        let follows = notification.state == PeerState::Following && notification.vote.is_for(self.me);
        match notification {
            _ if follows || self.election.is_winning_vote(notification) => Stance::Supports,
            // A voter that yields abstains when it leaves.
            Notification { round, .. } if *round > self.election.round() => Stance::Left,
            Notification { vote, .. } if vote.zxid == ABSTAINING => Stance::Abstains,
            _ => Stance::Differs,
        }
    }

    /// Resigns if this member is elected but not active, and can no longer get a quorum.
    pub(super) fn resign_if_abandoned(&mut self, now: Millis, out: &mut Outbox) {
        let Support {
            stances, is_overdue, ..
        } = &self.support;
        let is_waiting = matches!(&self.mode, PeerMode::Leading(leader) if !leader.is_active());
        // As long as no voter looks for a leader, a new election could not succeed either.
        if !is_waiting || stances.values().all(|stance| *stance == Stance::Supports) {
            return;
        }
        let is_connected = |sid: Sid| self.handlers().any(|(_, handler)| handler.sid == sid);
        let is_expected =
            |sid: Sid| stances.get(&sid) == Some(&Stance::Supports) && !is_overdue && self.election.is_reachable(sid);
        // Notifications use another connection, so one that a voter sent before its hello may arrive after it.
        let supports = |sid: Sid| is_connected(sid) || is_expected(sid);
        if self.electorate.is_quorum(|sid| sid == self.me || supports(sid)) {
            return;
        }
        Probe::ElectedLeaderLosesSupport.reach();
        self.abandon_term(
            ZabEvent::Resigns {
                reason: "too few voters still support this leader",
            },
            now,
            out,
        );
    }

    /// Ends the term, and logs `event` as the reason.
    pub(super) fn abandon_term(&mut self, event: ZabEvent, now: Millis, out: &mut Outbox) {
        out.push(Action::Tell(event));
        self.end_term(None, out);
        self.after_input(now, out);
    }
}
