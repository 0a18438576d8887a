//! Checks that leadership leaves a member that cannot write, and moves only to a member that the voters can reach.

use super::{Facts, ms};
use crate::faults::{Fault, PlannedFault};
use crate::network::{NodeId, contains, only, set_of};
use crate::schedule::{MILLI, Micros, SECOND};

/// How long a leader may refuse writes for lack of space, apart from the network's latency.
const FULL_LEADER_MAX: Micros = 2 * SECOND;
/// How long ago the voters may have begun to confirm that they reach a successor, apart from the network's latency. A
/// probe takes 200 ms, and its result is valid for 500 ms.
const CONFIRMATION_AGE_MAX: Micros = 900 * MILLI;
/// The time after which a leader trusts its view of a member that has joined it, or has had a fault.
const SETTLING_TIME: Micros = 2 * SECOND;

/// Checks that no leader keeps refusing writes while the other voters have space, and are a healthy quorum.
///
/// # Errors
/// If one does.
pub fn check_full_leader(facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let Some(leader) = roles.leader_of(roles.newest_epoch()) else {
        return Ok(());
    };
    let since = now.saturating_sub(FULL_LEADER_MAX + rules.round_trips(3));
    let is_full = roles.shortages().ongoing_since(leader).is_some_and(|at| at <= since);
    let epoch = Some(roles.newest_epoch());
    let all_serve = (0..rules.servers).all(|member| roles.steady_epoch(member, since, now) == epoch);
    if !is_full || !all_serve || rules.is_dynamic || rules.is_overloaded {
        return Ok(());
    }

    let servers = rules.all_servers();
    let with_space = servers & !roles.shortages().during(since, now);
    let is_full_disk = |fault: &Fault| matches!(fault, Fault::FullDisk { .. });
    let settling_from = since.saturating_sub(SETTLING_TIME);
    let is_healthy = rules.plan.is_undisturbed_but(is_full_disk, servers, settling_from, now);
    if is_healthy && rules.members.has_quorum(with_space) {
        return Err(format!(
            "succession: n{leader} has lacked space since {}, but leads although a quorum has space",
            ms(since)
        ));
    }
    Ok(())
}

/// Checks a handover to `successor` that could have waited, because it is for a transfer or for a priority.
///
/// # Errors
/// If a voter that serves is cut off from the successor, so that it would have no leader.
pub fn check_successor(leader: NodeId, successor: NodeId, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let confirmed_from = now.saturating_sub(CONFIRMATION_AGE_MAX + rules.round_trips(3));
    let since = confirmed_from.saturating_sub(SETTLING_TIME);
    let epoch = roles.current(leader).epoch();
    // A fault of the leader or of any of its links can delay the confirmation.
    let is_healthy = |member: NodeId| {
        let is_steady = roles.steady_epoch(member, since, now) == epoch;
        is_steady && rules.plan.is_undisturbed(set_of([leader, member]), since, now)
    };
    if rules.is_dynamic || !(0..rules.servers).all(is_healthy) {
        return Ok(());
    }

    let other_voters = rules.members.voters & !only(successor);
    let cuts_off_voter = |planned: &PlannedFault| {
        let (Fault::Partition { one, other } | Fault::OneWay { from: one, to: other }) = planned.fault else {
            return false;
        };
        let separates = |near, far| contains(near, successor) && far & other_voters != 0;
        let has_lasted = planned.begin <= confirmed_from && now < planned.end;
        has_lasted && (separates(one, other) || separates(other, one))
    };
    if rules.plan.faults.iter().any(cuts_off_voter) {
        return Err(format!(
            "succession: n{leader} hands over to n{successor}, which a voter cannot reach"
        ));
    }
    Ok(())
}
