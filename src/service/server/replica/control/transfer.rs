//! Moves leadership at an operator's request: checks or chooses the successor, and starts the handover.
//!
//! Invariant: a request is refused, and changes nothing, if leadership could only move through an election, if the
//! successor would hand over again to a voter with a higher priority, or unless the voters have just reached it.

use std::cmp::Reverse;

use ids::{Millis, Sid};
use proto::quorum::payload::Capabilities;
use proto::record::{ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER};
use status::roles::{LearnerStatus, MemberState};
use zab::leader::Priority;

use super::refusal::{Obstacle, Refusal, Unfit};
use super::{leader_id, wire_id};
use crate::monitor;
use crate::replica::member::Member;
use crate::replica::state::ReplicaState;

/// How long a request waits for the voters to reach the successor, in ms. A connection attempt on a link that drops
/// packets fails only after `cnxTimeout`, and the reply must arrive before [`super::REPLY_TIMEOUT_MS`].
const CONFIRMATION_TIMEOUT_MS: i64 = 2_000;

/// A request for a transfer that has no reply yet.
#[derive(Debug)]
pub(crate) struct PendingTransfer {
    envelope: ControlEnvelope,
    /// On the protocol's clock.
    deadline: Millis,
}

impl PendingTransfer {
    /// Starts to wait with the request for a transfer in `envelope`.
    pub(crate) fn new(envelope: ControlEnvelope, now: Millis) -> PendingTransfer {
        let deadline = now.plus(CONFIRMATION_TIMEOUT_MS);
        PendingTransfer { envelope, deadline }
    }

    /// Returns the envelope of the request.
    pub(crate) fn envelope(&self) -> &ControlEnvelope {
        &self.envelope
    }

    /// Returns the handover that the request would start, or `None` while `confirm` waits for a voter.
    pub(crate) fn decide(
        &self,
        member: &mut Member,
        state: &ReplicaState,
        confirm: impl FnOnce(&mut Member, Sid) -> Result<(), Sid>,
    ) -> Result<Option<ControlReply>, Refusal> {
        let ControlMessage::Request {
            request:
                ControlRequest::TransferLeader {
                    successor: wanted,
                    draining,
                    unchecked,
                    ..
                },
            ..
        } = &self.envelope.message
        else {
            unreachable!("only a request for a transfer waits here");
        };
        let plan = plan(member, state, *wanted, draining, unchecked)?;
        let Some(successor) = new_leader(&plan) else {
            return Ok(Some(plan));
        };

        match confirm(member, successor) {
            Ok(()) => Ok(Some(plan)),
            Err(_) if member.clock() < self.deadline => Ok(None),
            Err(voter) => Err(Refusal::UnfitSuccessor(vec![Unfit {
                member: wire_id(successor),
                obstacle: Obstacle::Unreachable { voter: wire_id(voter) },
            }])),
        }
    }

    /// Returns the member to which the leader must hand over after this `reply`. A dry run has none.
    pub(crate) fn successor_to_start(&self, reply: &ControlReply) -> Option<Sid> {
        match self.envelope.message {
            ControlMessage::Request {
                request: ControlRequest::TransferLeader { is_dry_run: false, .. },
                ..
            } => new_leader(reply),
            _ => None,
        }
    }
}

/// Starts the handover that [`PendingTransfer::decide`] has accepted.
pub(crate) fn start(member: &mut Member, successor: Sid) {
    tracing::info!(successor = successor.to_u64(), "transferring leadership on request");
    monitor::notify(|monitor| monitor.on_successor_chosen(successor));
    member.input(|peer, clock, out| peer.hand_over_to(successor, clock, out));
}

/// Returns the successor that a reply names, unless that member leads already.
fn new_leader(reply: &ControlReply) -> Option<Sid> {
    match *reply {
        ControlReply::TransferLeader { leader, successor, .. } if successor != leader => {
            Some(Sid::new(successor.cast_unsigned()))
        }
        _ => None,
    }
}

/// Returns the handover that a request would start, or why it is refused. `wanted` is the successor, or [`NO_MEMBER`]
/// for any. The client has found the members in `draining` to be draining, and could not query those in `unchecked`.
fn plan(
    member: &Member,
    state: &ReplicaState,
    wanted: i64,
    draining: &[i64],
    unchecked: &[i64],
) -> Result<ControlReply, Refusal> {
    let leader = leader_id(member)?;
    let epoch = member.peer().epochs().current.to_u32().into();
    if state.is_paused() {
        return Err(Refusal::HandoverInProgress);
    }

    if wanted == leader {
        return Ok(ControlReply::TransferLeader {
            leader,
            successor: leader,
            epoch,
            zookeeper_members: Vec::new(),
        });
    }

    if !state.leads() || member.peer().electorate().proposed().is_some() {
        return Err(Refusal::MembersChanging);
    }
    let successor = choose_successor(member, wanted, draining, unchecked)?;
    let takes_part = |sid| match member.learner_with_id(sid) {
        Some(handler) => handler.can_follow_successor(),
        None => sid == member.me() && member.peer().own_priority() != Priority::NO_SPACE,
    };
    if !member.config().verifier().is_quorum(takes_part) {
        return Err(Refusal::NoHandoverQuorum);
    }

    check_priority(member, successor, draining)?;
    let others = member.peer().handlers().filter(|(_, handler)| !handler.is_ringkeeper);
    let zookeeper_members = others.map(|(_, handler)| wire_id(handler.sid)).collect();
    Ok(ControlReply::TransferLeader {
        leader,
        successor,
        epoch,
        zookeeper_members,
    })
}

/// Returns `wanted` if that member can lead. If `wanted` is [`NO_MEMBER`], returns the best member that can lead.
fn choose_successor(member: &Member, wanted: i64, draining: &[i64], unchecked: &[i64]) -> Result<i64, Refusal> {
    let id = |status: &LearnerStatus| wire_id(status.sid);
    let mut candidates = member.members();
    candidates.retain(|status| !status.is_joining && (wanted == NO_MEMBER || id(status) == wanted));
    candidates.sort_by_key(|status| Reverse(member.learner_with_id(status.sid).map(|handler| handler.rank(None))));

    let mut unfit = Vec::new();
    for status in &candidates {
        let candidate = id(status);
        let obstacle = match obstacle(member, status, draining.contains(&candidate)) {
            Some(obstacle) => obstacle,
            None if unchecked.contains(&candidate) => Obstacle::Unchecked,
            None => return Ok(candidate),
        };
        unfit.push(Unfit {
            member: candidate,
            obstacle,
        });
    }

    if wanted == NO_MEMBER {
        return Err(Refusal::NoSuccessor(unfit));
    }
    if !unfit.is_empty() {
        return Err(Refusal::UnfitSuccessor(unfit));
    }
    let sids = member.config().members().keys();
    let members = sids.map(|sid| sid.to_u64().to_string()).collect();
    Err(Refusal::NoSuchMember { wanted, members })
}

/// Fails if `successor` would hand over again, because another voter has a higher priority.
fn check_priority(member: &Member, successor: i64, draining: &[i64]) -> Result<(), Refusal> {
    let learners = || member.peer().handlers().map(|(_, handler)| handler);
    let mut handlers = member.peer().handlers();
    let Some((link, chosen)) = handlers.find(|(_, handler)| wire_id(handler.sid) == successor) else {
        return Ok(());
    };

    let acts_on_priority = member.connections.supports(link, Capabilities::KNOWS_PRIORITY)
        && learners().all(|handler| handler.is_ringkeeper);
    // The client has just seen that the successor is not draining, so a reported `DRAINING` is outdated.
    if !acts_on_priority || chosen.priority == Priority::DRAINING {
        return Ok(());
    }

    let verifier = member.config().verifier();
    let can_lead = |sid: Sid| verifier.is_voter(sid) && verifier.weight(sid) > 0 && !draining.contains(&wire_id(sid));
    let reachable = learners().filter(|handler| handler.is_serving() && handler.unreached_by.is_none());
    let others = reachable.map(|handler| (handler.priority, handler.sid));
    let own = (member.reported_priority(), member.me());
    // The highest priority wins, and among equal priorities the highest id.
    let best = others.chain([own]).filter(|(_, sid)| can_lead(*sid)).max();

    match best {
        Some((priority, sid)) if priority > chosen.priority => Err(Refusal::Outranked {
            successor,
            priority: chosen.priority.to_i32(),
            better: wire_id(sid),
            better_priority: priority.to_i32(),
        }),
        _ => Ok(()),
    }
}

/// Returns why the learner that `status` describes cannot take over from the leader `member`, or `None` if it can.
fn obstacle(member: &Member, status: &LearnerStatus, is_draining: bool) -> Option<Obstacle> {
    if status.is_observer {
        return Some(Obstacle::Observer);
    }
    if member.config().verifier().weight(status.sid) == 0 {
        return Some(Obstacle::NoWeight);
    }

    let Some(handler) = member.learner_with_id(status.sid) else {
        return Some(Obstacle::Down);
    };

    match status.state {
        MemberState::Down => Some(Obstacle::Down),
        _ if handler.priority == Priority::NO_SPACE => Some(Obstacle::NoSpace),
        MemberState::Lagging => Some(Obstacle::Lagging { txns: status.lag_zxids }),
        MemberState::Up if !handler.can_follow_successor() => Some(Obstacle::RunsZooKeeper),
        MemberState::Up if is_draining => Some(Obstacle::Draining),
        MemberState::Up => {
            let voter = handler.unreached_by?;
            Some(Obstacle::Unreachable { voter: wire_id(voter) })
        }
    }
}
