//! Checks that a member answers a request only while it takes part in a term in which it may do so.

use super::connection::Pending;
use crate::check::{Facts, ms};
use crate::faults::{Fault, PlannedFault};
use crate::network::{NodeId, only};
use crate::schedule::{MILLI, Micros};

/// The time in which all threads of a healthy member learn that it has lost its leader.
const NOTICE_TIME: Micros = 100 * MILLI;

/// Checks the reply of a member that is not read-only. Any reply tells the client that its session is alive, which
/// only a member with a leader can know.
///
/// # Errors
/// If the member has had no leader since before the request was sent.
pub fn check_has_leader(member: NodeId, pending: &Pending, facts: Facts<'_>) -> Result<(), String> {
    let Some(idle_since) = facts.roles.idle_since(member) else {
        return Ok(());
    };
    let is_prompt = facts.rules.plan.is_undisturbed(only(member), idle_since, facts.now);
    if is_prompt && pending.sent_at > idle_since + NOTICE_TIME {
        return Err(format!(
            "kept connections: n{member} answers, but has had no leader since {}",
            ms(idle_since)
        ));
    }
    Ok(())
}

/// Checks the reply of a member that is not read-only, to a session with this `timeout`.
///
/// # Errors
/// If the member's replica has been stalled for so long that its other threads must have closed the connection.
pub fn check_not_stalled(member: NodeId, timeout: Micros, pending: &Pending, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, .. } = facts;
    if rules.is_standalone {
        return Ok(());
    }

    let timing = &rules.timing;
    let limit = (timeout / 2).clamp(timing.suspect_after, timing.sync_limit);
    let since = pending.sent_at.saturating_sub(limit + 2 * timing.tick);
    let stall = Fault::Stall {
        node: member,
        role: "replica",
    };
    let lasts = |planned: &PlannedFault| planned.begin < since && now < planned.end && planned.fault == stall;
    let is_only_fault = || {
        rules
            .plan
            .is_undisturbed_but(|fault| *fault == stall, only(member), since, now)
    };
    if rules.plan.faults.iter().any(lasts) && is_only_fault() {
        return Err(format!(
            "eviction: n{member} answers, but its replica has been stalled since before {}",
            ms(since)
        ));
    }
    Ok(())
}
