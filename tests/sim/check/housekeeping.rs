//! Checks what servers do by themselves: they delete containers and TTL znodes when these are due, and repair damaged files.

use super::roles::Role;
use super::rules::Rules;
use super::{Facts, ms};
use crate::faults::Fault;
use crate::faults::damage::Damage;
use crate::model::Zxid;
use crate::model::request::Mode;
use crate::model::state::Znode;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};

/// The time that the leader may need to delete all znodes that one sweep finds, and to commit that.
const REAP_TIME: Micros = SECOND;
/// The time in which the scrubber reads all files of a run and repairs one, apart from its pauses.
pub const SCRUB_TIME: Micros = 4 * SECOND;

/// Checks that the leader may delete `znode` at the wall clock time `now_ms`.
///
/// # Errors
/// If it is not due.
pub fn check_due(znode: Option<&Znode>, now_ms: i64, rules: &Rules) -> Result<(), String> {
    let Some((znode, lifetime)) = znode.and_then(|znode| Some((znode, lifetime(znode, rules)?))) else {
        return Err(format!("reaping: the leader deletes {znode:x?}, which is no empty container or TTL znode"));
    };
    let age_ms = now_ms - znode.stat.mtime;
    let is_due = lifetime == 0 || age_ms > (lifetime / MILLI) as i64;
    if is_due || has_wrong_clocks(rules) {
        return Ok(());
    }
    Err(format!("reaping: the leader deletes {znode:x?} after {age_ms} ms, before its time of {}", ms(lifetime)))
}

/// Checks that no znode is overdue while the ensemble is healthy.
///
/// # Errors
/// If one is.
pub fn check_reaped(facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, history, .. } = facts;
    let patience = rules.timing.reap_interval + REAP_TIME + 2 * rules.latency_max;
    if facts.healthy_since().is_none_or(|since| now < since + patience) || has_wrong_clocks(rules) {
        return Ok(());
    }
    for (path, znode) in history.entry(history.last()).state.znodes() {
        let Some(lifetime) = lifetime(znode, rules) else { continue };
        let changed_at = history.entry(znode.stat.mzxid.max(znode.stat.pzxid) as Zxid).proposal.at;
        if now > changed_at + lifetime + patience {
            return Err(format!("reaping: {path} has been due since {}, but still exists", ms(changed_at + lifetime)));
        }
    }
    Ok(())
}

/// Checks that a member which finds damage at its start had no time to repair it before.
///
/// # Errors
/// If it had.
pub fn check_scrubbed(member: NodeId, Facts { rules, roles, .. }: Facts<'_>) -> Result<(), String> {
    let Some(pause) = rules.timing.scrub_pause.filter(|_| !rules.is_scripted && !rules.may_fill_disk) else {
        return Ok(());
    };
    // The scrubber cannot tell that a file is missing.
    let is_unnoticed = |fault: &Fault| {
        matches!(fault, Fault::Damage { damage: Damage::DeletedFile(_) | Damage::DeletedRecentSegment, .. })
    };
    let Some(stopped_at) = roles.last_stop_of(member).filter(|_| !rules.plan.has(is_unnoticed)) else { return Ok(()) };
    let from = stopped_at.saturating_sub(SCRUB_TIME + 2 * pause);
    let is_damaged_since =
        rules.plan.faults.iter().any(|it| matches!(it.fault, Fault::Damage { .. }) && it.begin >= from);
    let was_serving = matches!(roles.at(member, from), Role::Serving { .. });
    if was_serving && !is_damaged_since && rules.plan.is_undisturbed(rules.all_servers(), from, stopped_at - 1) {
        return Err(format!("scrubbing: n{member} has not repaired its files from {} to {}", ms(from), ms(stopped_at)));
    }
    Ok(())
}

/// Returns how long after its last write the leader may delete a znode. Returns `None` if it may never do so.
fn lifetime(znode: &Znode, rules: &Rules) -> Option<Micros> {
    match znode.mode {
        _ if !znode.children.is_empty() => None,
        Mode::Container if znode.created_children > 0 => Some(0),
        Mode::Container => Some(rules.timing.unused_container),
        Mode::Ttl { ms } => Some(ms as Micros * MILLI),
        Mode::Persistent | Mode::Ephemeral => None,
    }
}

fn has_wrong_clocks(rules: &Rules) -> bool {
    rules.plan.has(|fault| matches!(fault, Fault::WallJump { .. } | Fault::Drift { .. }))
}
