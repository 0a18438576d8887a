//! Moves leadership at an operator's request: checks or chooses the successor, and starts the handover.
//!
//! Invariant: a request that the handover could only complete through an election is refused, and changes nothing. So is
//! one that the priorities would undo.

use std::cmp::Reverse;

use ids::Sid;
use proto::quorum::payload::Capabilities;
use proto::record::{ControlReply, NO_MEMBER};
use runtime::clock::Now;
use status::roles::{LearnerStatus, MemberState};
use zab::leader::Priority;

use super::{leader_id, wire_id};
use crate::replica::member::Member;
use crate::replica::state::ReplicaState;

/// Returns the handover that a request would start, or why it is refused.
pub fn plan(
    member: &Member,
    state: &ReplicaState,
    wanted: i64,
    draining: &[i64],
    unchecked: &[i64],
) -> Result<ControlReply, String> {
    let leader = leader_id(member)?;
    let epoch = member.peer().epochs().current.to_u32().into();
    if state.is_paused() {
        return Err("a handover is in progress; try again".to_owned());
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
        return Err("the leader or the member list is changing; try again".to_owned());
    }
    let successor = choose_successor(member, wanted, draining, unchecked)?;
    if !member
        .config()
        .verifier()
        .is_quorum(|sid| sid == member.me() || follows_handover(member, sid))
    {
        return Err("too few Ringkeeper members are up: they must form a quorum for a handover".to_owned());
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

/// Returns `wanted` if it can lead. If none is wanted, prefers the highest priority, the least lag, and the highest id.
fn choose_successor(member: &Member, wanted: i64, draining: &[i64], unchecked: &[i64]) -> Result<i64, String> {
    let id = |status: &LearnerStatus| wire_id(status.sid);
    let mut candidates = member.members();
    candidates.retain(|status| !status.is_joining && (wanted == NO_MEMBER || id(status) == wanted));
    candidates.sort_by_key(|status| (Reverse(status.priority), status.lag_zxids, Reverse(status.sid)));
    let mut reasons = Vec::new();
    for status in &candidates {
        match obstacle(member, status, draining.contains(&id(status))) {
            Some(obstacle) => reasons.push(format!("member {} {obstacle}", id(status))),
            None if unchecked.contains(&id(status)) => {
                reasons.push(format!(
                    "member {} did not report whether it is draining; try again",
                    id(status)
                ));
            }
            None => return Ok(id(status)),
        }
    }
    reasons.sort();
    Err(match (wanted, reasons.join("; ")) {
        (NO_MEMBER, reasons) => format!("no other member can lead ({reasons})"),
        (_, reason) if !reason.is_empty() => reason,
        _ => {
            let ids: Vec<String> = member
                .config()
                .members()
                .keys()
                .map(|sid| sid.to_u64().to_string())
                .collect();
            format!("there is no member {wanted}; the members are {}", ids.join(", "))
        }
    })
}

/// Fails if `successor` would hand over again, because another voter has a higher priority.
fn check_priority(member: &Member, successor: i64, draining: &[i64]) -> Result<(), String> {
    let learners = || member.peer().handlers().map(|(_, handler)| handler);
    let Some((link, chosen)) = member
        .peer()
        .handlers()
        .find(|(_, handler)| wire_id(handler.sid) == successor)
    else {
        return Ok(());
    };
    let acts_on_priority = member.connections.supports(link, Capabilities::KNOWS_PRIORITY)
        && learners().all(|handler| handler.is_ringkeeper);
    // The client has just seen that the successor is not draining, so such a report is outdated.
    if !acts_on_priority || chosen.priority == Priority::DRAINING {
        return Ok(());
    }
    let verifier = member.config().verifier();
    let can_lead = |sid: Sid| verifier.is_voter(sid) && verifier.weight(sid) > 0 && !draining.contains(&wire_id(sid));
    let reached = learners().filter(|handler| handler.is_serving && handler.unreached_by.is_none());
    let serving = reached.map(|handler| (handler.priority, handler.sid));
    match serving
        .chain([(member.reported_priority(), member.me())])
        .filter(|(_, sid)| can_lead(*sid))
        .max()
    {
        Some((priority, sid)) if priority > chosen.priority => Err(format!(
            "member {successor} would hand over to member {id}, whose priority is higher ({} against {}); run \
             `ringkeeper drain` on member {id}, or change ringkeeper.leaderPriority and reload the configuration",
            priority.to_i32(),
            chosen.priority.to_i32(),
            id = wire_id(sid),
        )),
        _ => Ok(()),
    }
}

/// Returns why a member cannot take over.
fn obstacle(member: &Member, status: &LearnerStatus, is_draining: bool) -> Option<String> {
    let obstacle = match status.state {
        _ if status.is_observer => "is an observer, which cannot lead",
        _ if member.config().verifier().weight(status.sid) == 0 => "has weight 0, so it cannot lead",
        MemberState::Down => "is down",
        MemberState::Lagging => {
            return Some(format!(
                "is lagging by {} transactions, and must catch up first",
                status.lag_zxids
            ));
        }
        MemberState::Up if !follows_handover(member, status.sid) => "runs ZooKeeper, which does not support a handover",
        MemberState::Up if is_draining => "is draining, until `ringkeeper drain --undo` is run",
        MemberState::Up => {
            let (_, handler) = member
                .peer()
                .handlers()
                .find(|(_, handler)| handler.sid == status.sid)?;
            let voter = wire_id(handler.unreached_by?);
            return Some(format!(
                "cannot be reached by member {voter}; check its address in DNS, and any firewall"
            ));
        }
    };
    Some(obstacle.to_owned())
}

/// Whether a member can vote for the successor without an election.
fn follows_handover(member: &Member, sid: Sid) -> bool {
    let mut handlers = member.peer().handlers().map(|(_, handler)| handler);
    handlers.any(|handler| handler.sid == sid && handler.is_serving && handler.is_ringkeeper && !handler.is_observer)
}
