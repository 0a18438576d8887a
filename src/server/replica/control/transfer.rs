//! Moves leadership at an operator's request: checks or chooses the successor, and starts the handover.
//!
//! Invariant: a request is refused, and changes nothing, if leadership could only move through an election, or if the
//! successor would hand over again to a voter with a higher priority.

use std::cmp::Reverse;

use ids::Sid;
use proto::quorum::payload::Capabilities;
use proto::record::{ControlReply, NO_MEMBER};
use runtime::clock::Now;
use status::roles::{LearnerStatus, MemberState};
use zab::leader::Priority;

use super::refusal::{Obstacle, Refusal, Unfit};
use super::{leader_id, wire_id};
use crate::replica::member::Member;
use crate::replica::state::ReplicaState;

/// Returns the handover that a request would start, or why it is refused. `wanted` is the successor, or [`NO_MEMBER`]
/// for any. The client has found the members in `draining` to be draining, and could not query those in `unchecked`.
pub fn plan(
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
    let takes_part = |sid| sid == member.me() || follows_handover(member, sid);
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

/// Starts the handover that [`plan`] has accepted.
pub fn start(member: &mut Member, successor: i64, now: Now) {
    tracing::info!(successor, "transferring leadership on request");
    member.advance_clock(now);
    member.input(|peer, clock, out| peer.hand_over_to(&[Sid::new(successor.cast_unsigned())], clock, out));
}

/// Returns `wanted` if that member can lead. If `wanted` is [`NO_MEMBER`], chooses among the members that can lead: by
/// the highest priority, then the least lag, and then the highest id.
fn choose_successor(member: &Member, wanted: i64, draining: &[i64], unchecked: &[i64]) -> Result<i64, Refusal> {
    let id = |status: &LearnerStatus| wire_id(status.sid);
    let mut candidates = member.members();
    candidates.retain(|status| !status.is_joining && (wanted == NO_MEMBER || id(status) == wanted));
    candidates.sort_by_key(|status| (Reverse(status.priority), status.lag_zxids, Reverse(status.sid)));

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
    let reachable = learners().filter(|handler| handler.is_serving && handler.unreached_by.is_none());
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

    match status.state {
        MemberState::Down => Some(Obstacle::Down),
        MemberState::Lagging => Some(Obstacle::Lagging { txns: status.lag_zxids }),
        MemberState::Up if !follows_handover(member, status.sid) => Some(Obstacle::RunsZooKeeper),
        MemberState::Up if is_draining => Some(Obstacle::Draining),
        MemberState::Up => {
            let voter = member.learner_with_id(status.sid)?.unreached_by?;
            Some(Obstacle::Unreachable { voter: wire_id(voter) })
        }
    }
}

/// Whether a member can vote for the successor without an election.
fn follows_handover(member: &Member, sid: Sid) -> bool {
    let mut handlers = member.peer().handlers().map(|(_, handler)| handler);
    handlers.any(|handler| handler.sid == sid && handler.is_serving && handler.is_ringkeeper && !handler.is_observer)
}
