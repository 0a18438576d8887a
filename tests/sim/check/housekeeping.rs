//! Checks what servers do by themselves: they delete containers and TTL znodes when these are due, write intact
//! snapshots, and repair damaged files.

use std::collections::BTreeMap;

use super::damage::Damages;
use super::event::Chore;
use super::roles::Role;
use super::rules::Rules;
use super::volumes::Volumes;
use super::{Facts, ms};
use crate::faults::damage::Damage;
use crate::faults::{Fault, PlannedFault};
use crate::files::OnDisk;
use crate::model::Zxid;
use crate::model::request::Mode;
use crate::model::state::Znode;
use crate::network::{NodeId, NodeSet, contains, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time that the leader may need to delete all znodes that one sweep finds, and to commit that.
const REAP_TIME: Micros = SECOND;
/// The time that a server may need to write a snapshot, or to remove files.
const FILE_TIME: Micros = SECOND;
/// The time after which a member has noticed that its log is idle.
const IDLE_TIME: Micros = 3 * SECOND;
/// The time that a server may need to finish the snapshot in progress and write the next one, in a run that slows down
/// sliced work.
const SLOW_SNAPSHOT_TIME: Micros = 5 * SECOND;
/// Converts the size of the tree into the number of transactions for which a snapshot may be postponed. A server
/// postpones a snapshot until its log has up to two thirds of the size of the tree. The log has reached that size after
/// one transaction per this many bytes of the tree.
const TREE_BYTES_PER_TRANSACTION: u64 = 64;
/// Counting the transactions after a snapshot is slow, so it happens only at zxids that are multiples of this.
const COUNT_INTERVAL: Zxid = 32;
/// The time in which the scrubber reads all files of a run and repairs one, apart from its pauses.
const SCRUB_TIME: Micros = 4 * SECOND;

/// The work that running servers have yet to do on their files.
#[derive(Debug, Default)]
pub struct Chores {
    /// Each piece of work, with the time since when it is due.
    due: BTreeMap<(NodeId, Chore), Micros>,
    /// For each server, the state of its files when its newest snapshot appeared.
    at_snapshot: BTreeMap<NodeId, OnDisk>,
    /// The largest size that the tree has had.
    tree_bytes_max: u64,
    /// The servers that have logged that they repaired their files, in a run that damages only one file. These servers
    /// must not find damage at a later start.
    healed: NodeSet,
    /// The running servers whose last snapshot has failed.
    awaiting_retry: NodeSet,
    /// The servers whose last process has ended before it repeated a failed snapshot.
    stopped_before_retry: NodeSet,
}

impl Chores {
    /// Records whether a server's files need some work.
    pub fn set(&mut self, member: NodeId, chore: Chore, is_needed: bool, now: Micros, rules: &Rules) {
        // A server retries failed work only after the next snapshot, or after a pause that is longer than a run. Work
        // therefore has no deadline on a disk that has failed, or if it needs a snapshot and the last one has failed.
        let awaits_retry = needs_space(chore) && contains(self.awaiting_retry, member);
        let may_have_to_wait = awaits_retry || contains(rules.plan.broken_disks(now), member);
        // If a damaged snapshot is set aside or deleted, its log stays until the next purge.
        let may_keep_log = chore == Chore::PurgeLog && rules.damages_files_of(member);
        if is_needed && !may_have_to_wait && !may_keep_log {
            self.due.entry((member, chore)).or_insert(now);
        } else {
            self.due.remove(&(member, chore));
        }
    }

    /// Records that a server could not write a snapshot.
    pub fn on_failed_snapshot(&mut self, member: NodeId) {
        self.awaiting_retry |= only(member);
        self.due
            .retain(|&(server, chore), _| server != member || !needs_space(chore));
    }

    /// Records a server's new snapshot, or the growth of its log.
    pub fn on_disk(&mut self, member: NodeId, disk: OnDisk, facts: Facts<'_>) {
        let Facts {
            now, rules, history, ..
        } = facts;
        let tree_bytes = history.committed_state().memory().bytes;
        self.tree_bytes_max = self.tree_bytes_max.max(tree_bytes);

        let counted_from = self.log_end_at_snapshot(member, disk);
        let txns_max = self.txns_after_snapshot_max(rules);
        let was_due = self.due.contains_key(&(member, Chore::Snapshot));
        let should_count = was_due || disk.durable.last.is_multiple_of(COUNT_INTERVAL);
        let has_long_log = || history.between(counted_from, disk.durable.last).nth(txns_max).is_some();
        let is_due = should_count && !rules.is_scripted && has_long_log();
        self.set(member, Chore::Snapshot, is_due, now, rules);

        // Only an idle member has a deadline, so each change of its files starts the time again.
        self.due.remove(&(member, Chore::RecordEnd));
        let is_outdated = disk.recorded_end.is_some_and(|end| end.reached < disk.durable.last);
        self.set(member, Chore::RecordEnd, is_outdated, now, rules);
    }

    /// Returns where the log of `member` ended when its newest snapshot appeared. A server counts the transactions that
    /// it logs after a snapshot has begun, and the tree of a learner that catches up can be far behind its log.
    fn log_end_at_snapshot(&mut self, member: NodeId, disk: OnDisk) -> Zxid {
        let recorded = self.at_snapshot.entry(member).or_insert(disk);
        let is_truncated = disk.durable.last < recorded.durable.last;
        // A leader's snapshot does not end the pause after the member's own has failed.
        let is_own = recorded.durable.epochs.generation == disk.durable.epochs.generation;
        if is_own && recorded.snapshot() < disk.snapshot() {
            self.awaiting_retry &= !only(member);
        }
        if recorded.snapshot() != disk.snapshot() || is_truncated {
            *recorded = disk;
        }
        recorded.durable.last.max(disk.snapshot())
    }

    /// Returns the most transactions that a log may gain after its newest snapshot has appeared.
    fn txns_after_snapshot_max(&self, rules: &Rules) -> usize {
        // An unset `snapCount` is `usize::MAX`, which would overflow below.
        let snap_count = rules.snap_count.min(u32::MAX as usize);
        let txns_for_tree = (self.tree_bytes_max / TREE_BYTES_PER_TRANSACTION) as usize;
        snap_count + txns_for_tree
    }

    /// Checks a server's claim that it has healed its files. The check applies only to runs that damage a single file.
    /// In other runs, the server may not have found all damage yet.
    ///
    /// # Errors
    /// If a restart still needs that file.
    pub fn on_healed(&mut self, member: NodeId, needs_repair: bool, rules: &Rules) -> Result<(), String> {
        let disk_fails = contains(rules.plan.failed_disks(Micros::MAX), member);
        if !damages_one_file(rules) || disk_fails {
            return Ok(());
        }

        self.healed |= only(member);
        if needs_repair {
            return Err(format!(
                "scrubbing: n{member} logs that it has healed, but a restart still needs a damaged file"
            ));
        }
        Ok(())
    }

    /// Returns whether a server has repaired the only damaged file of the run.
    pub fn has_healed(&self, member: NodeId) -> bool {
        contains(self.healed, member)
    }

    /// Records a truncation of a member's log. The truncation may remove the snapshot that repaired the member's files,
    /// so the member no longer counts as healed.
    pub fn on_truncation(&mut self, member: NodeId) {
        self.healed &= !only(member);
    }

    /// Checks a server that finds damage at its start.
    ///
    /// # Errors
    /// If the server has logged earlier that it repaired the only damaged file.
    pub fn on_damage(&self, member: NodeId) -> Result<(), String> {
        if self.has_healed(member) {
            return Err(format!(
                "scrubbing: n{member} finds damage at its start, although it has healed its files"
            ));
        }
        Ok(())
    }

    /// Checks that a member which finds damage at its start had no time to repair it before.
    ///
    /// # Errors
    /// If the member had served without faults for as long as a repair takes.
    pub fn check_scrubbed(&self, member: NodeId, volumes: &Volumes, facts: Facts<'_>) -> Result<(), String> {
        let Facts { rules, roles, .. } = facts;
        let Some(pause) = rules.timing.scrub_pause else {
            return Ok(());
        };
        if rules.is_scripted {
            return Ok(());
        }
        let Some(stopped_at) = roles.last_stop_of(member) else {
            return Ok(());
        };
        // After a failed snapshot, the next attempt comes later than the end of the run.
        if contains(self.stopped_before_retry | rules.plan.broken_disks(stopped_at), member) {
            return Ok(());
        }
        // The scrubber cannot tell that a snapshot is missing.
        if rules.plan.has(may_delete_snapshot) {
            return Ok(());
        }

        let from = stopped_at.saturating_sub(repair_time(pause));
        if volumes.affects_until(stopped_at, member, rules) >= Some(from) {
            return Ok(());
        }
        let is_recent_damage =
            |planned: &PlannedFault| matches!(planned.fault, Fault::Damage { .. }) && planned.begin >= from;
        let is_damaged_since = rules.plan.faults.iter().any(is_recent_damage);
        let was_serving = matches!(roles.at(member, from), Role::Serving { .. });
        // The fault that stopped the member does not excuse the missing repair, so the period ends just before that fault.
        let before_stop = stopped_at - 1;
        if was_serving && !is_damaged_since && rules.plan.is_undisturbed(rules.all_servers(), from, before_stop) {
            return Err(format!(
                "scrubbing: n{member} has not repaired its files from {} to {}",
                ms(from),
                ms(stopped_at)
            ));
        }
        Ok(())
    }

    /// Forgets the work of a server that has stopped.
    pub fn on_crash(&mut self, member: NodeId) {
        self.due.retain(|(server, _), _| *server != member);
        self.stopped_before_retry &= !only(member);
        self.stopped_before_retry |= self.awaiting_retry & only(member);
        self.awaiting_retry &= !only(member);
    }

    /// Returns whether a scrubber has work outstanding.
    pub fn awaits_scrubber(&self) -> bool {
        self.due
            .keys()
            .any(|(_, chore)| matches!(chore, Chore::Report | Chore::Repair))
    }

    /// Checks that no work is overdue.
    ///
    /// # Errors
    /// If a server has exceeded the time for a chore.
    pub fn check(&self, volumes: &Volumes, facts: Facts<'_>) -> Result<(), String> {
        let Some(healthy_since) = facts.healthy_since() else {
            return Ok(());
        };
        let Facts { now, rules, .. } = facts;
        let broken_disks = rules.plan.broken_disks(now);
        for (&(member, chore), since) in &self.due {
            if contains(broken_disks, member) {
                continue;
            }
            let full_until = volumes.affects_until(now, member, rules).filter(|_| needs_space(chore));
            let possible_since = healthy_since.max(*since).max(full_until.unwrap_or(0));
            if now > possible_since + time_allowed(chore, rules) {
                let check = match chore {
                    Chore::Report | Chore::Repair => "scrubbing",
                    Chore::Purge | Chore::PurgeLog | Chore::Snapshot | Chore::RecordEnd => "housekeeping",
                };
                return Err(format!(
                    "{check}: the files of n{member} have needed {chore:?} since {}",
                    ms(*since)
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a server gives only an intact snapshot its final name.
///
/// # Errors
/// If one is not intact, although nothing has damaged it.
pub fn check_snapshots(member: NodeId, disk: OnDisk, damages: &Damages, rules: &Rules) -> Result<(), String> {
    let Some(zxid) = disk.broken_snapshot else {
        return Ok(());
    };
    if rules.is_scripted || damages.has_hit_snapshot(member, zxid) {
        return Ok(());
    }
    Err(format!(
        "durability: n{member} has published the snapshot {zxid:#x}, which is not intact"
    ))
}

/// Checks that the leader may delete `znode` at the wall clock time `now_ms`.
///
/// # Errors
/// If it is not due.
pub fn check_due(znode: Option<&Znode>, now_ms: i64, rules: &Rules) -> Result<(), String> {
    let lifetime = znode.and_then(|znode| lifetime(znode, rules));
    let (Some(znode), Some(lifetime)) = (znode, lifetime) else {
        return Err(format!(
            "reaping: the leader deletes {znode:x?}, which is no empty container or TTL znode"
        ));
    };

    let age_ms = now_ms - znode.stat.mtime;
    let is_due = lifetime == 0 || age_ms > (lifetime / MILLI) as i64;
    if is_due || has_wrong_clocks(rules) {
        return Ok(());
    }
    Err(format!(
        "reaping: the leader deletes {znode:x?} after {age_ms} ms, before its time of {}",
        ms(lifetime)
    ))
}

/// Checks that no znode is overdue while the ensemble is healthy.
///
/// # Errors
/// If a znode still exists long after it became due.
pub fn check_reaped(facts: Facts<'_>) -> Result<(), String> {
    let Facts {
        now, rules, history, ..
    } = facts;
    let wait_max = rules.timing.reap_interval + REAP_TIME + rules.round_trips(1);
    let is_settled = facts.healthy_since().is_some_and(|since| now >= since + wait_max);
    if !is_settled || has_wrong_clocks(rules) {
        return Ok(());
    }

    for (path, znode) in history.committed_state().znodes() {
        let Some(lifetime) = lifetime(znode, rules) else {
            continue;
        };
        let last_change = znode.stat.mzxid.max(znode.stat.pzxid) as Zxid;
        let changed_at = history.entry(last_change).proposal.at;
        if now > changed_at + lifetime + wait_max {
            return Err(format!(
                "reaping: {path} has been due since {}, but still exists",
                ms(changed_at + lifetime)
            ));
        }
    }
    Ok(())
}

/// Returns whether a chore writes a snapshot.
fn needs_space(chore: Chore) -> bool {
    matches!(chore, Chore::Snapshot | Chore::Repair)
}

/// Returns the time within which a healthy server must finish a chore.
fn time_allowed(chore: Chore, rules: &Rules) -> Micros {
    match chore {
        Chore::Report | Chore::Repair => repair_time(rules.timing.scrub_pause.unwrap_or(0)),
        Chore::Snapshot if rules.has_slow_work => SLOW_SNAPSHOT_TIME,
        Chore::Purge | Chore::PurgeLog | Chore::Snapshot => FILE_TIME,
        Chore::RecordEnd => IDLE_TIME + FILE_TIME,
    }
}

/// Returns the time within which a scrubber with this pause finds damage and repairs it.
pub fn repair_time(scrub_pause: Micros) -> Micros {
    SCRUB_TIME + 2 * scrub_pause
}

/// Returns whether the whole run damages exactly one of the files that a scrubber reads.
fn damages_one_file(rules: &Rules) -> bool {
    let mut damages = Vec::new();
    for planned in &rules.plan.faults {
        if let Fault::Damage { damage, .. } = planned.fault
            && !matches!(damage, Damage::WrongSlot(_))
        {
            damages.push(damage);
        }
    }
    match damages[..] {
        [damage] => !matches!(damage, Damage::WrongSnapshots { .. }),
        _ => false,
    }
}

fn may_delete_snapshot(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Damage {
            damage: Damage::DeletedFile { .. },
            ..
        }
    )
}

/// Returns how long after its last write the leader may delete a znode. Returns `None` if it may never do so.
fn lifetime(znode: &Znode, rules: &Rules) -> Option<Micros> {
    if !znode.children.is_empty() {
        return None;
    }
    match znode.mode {
        Mode::Container if znode.created_children > 0 => Some(0),
        Mode::Container => rules.timing.unused_container,
        Mode::Ttl { ms } => Some(ms as Micros * MILLI),
        Mode::Persistent | Mode::Ephemeral => None,
    }
}

fn has_wrong_clocks(rules: &Rules) -> bool {
    rules
        .plan
        .has(|fault| matches!(fault, Fault::WallJump { .. } | Fault::Drift { .. }))
}
