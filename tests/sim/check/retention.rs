//! Checks that a running server keeps its newest snapshots, and the log that continues each of them. A restart falls
//! back to these if a newer snapshot is damaged.
//!
//! A server may give up more while its volume is full, and if its disk has failed or has damaged files.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::Facts;
use super::damage::Condition;
use super::roles::Role;
use super::volumes::Volumes;
use crate::files::OnDisk;
use crate::model::Zxid;
use crate::network::{NodeId, contains};

/// The snapshots and logs of all servers.
#[derive(Debug, Default)]
pub struct Retention {
    disks: BTreeMap<NodeId, OnDisk>,
    /// The parts of their logs that members were told to truncate. The snapshots in these parts may be removed.
    truncated: Vec<(NodeId, RangeInclusive<Zxid>)>,
}

impl Retention {
    /// Records that the leader has told a member to truncate everything after `last`.
    pub fn on_truncation(&mut self, member: NodeId, last: Zxid) {
        let log_end = self.disks.get(&member).map_or(0, |disk| disk.durable.last);
        self.truncated.push((member, last + 1..=log_end));
    }

    /// Records a change of a server's durable files.
    ///
    /// # Errors
    /// If it has removed a snapshot or a part of the log that it must keep.
    pub fn on_disk(
        &mut self,
        member: NodeId,
        disk: OnDisk,
        condition: Condition,
        volumes: &Volumes,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        let Some(before) = self.disks.insert(member, disk) else {
            return Ok(());
        };
        let is_same_generation = disk.durable.epochs.generation == before.durable.epochs.generation;
        if !is_same_generation || !must_retain(member, condition, volumes, facts) {
            return Ok(());
        }

        self.check_snapshots(member, before, disk)?;
        check_log(member, before, disk)
    }

    fn check_snapshots(&self, member: NodeId, before: OnDisk, disk: OnDisk) -> Result<(), String> {
        for snapshot in before.snapshots {
            let is_replaced = disk.snapshots.iter().all(|newer| *newer > snapshot);
            let is_truncated = self
                .truncated
                .iter()
                .any(|(node, part)| *node == member && part.contains(&snapshot));
            let may_be_removed = snapshot == 0 || is_replaced || is_truncated;
            if !may_be_removed && !disk.snapshots.contains(&snapshot) {
                return Err(format!(
                    "housekeeping: n{member} removes the snapshot {snapshot:#x}, and keeps only {:x?}",
                    disk.snapshots
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a purge leaves the whole log after the oldest retained snapshot.
fn check_log(member: NodeId, before: OnDisk, disk: OnDisk) -> Result<(), String> {
    let (Some(old_begin), Some(begin)) = (before.log_begin, disk.log_begin) else {
        return Ok(());
    };
    let oldest = disk.snapshots.into_iter().rfind(|snapshot| *snapshot != 0).unwrap_or(0);
    if begin > old_begin && begin > oldest {
        return Err(format!(
            "housekeeping: n{member} purges its log up to {begin:#x}, but its oldest snapshot is {oldest:#x}"
        ));
    }
    Ok(())
}

/// Returns whether `member` is running, and has no reason to remove more than usual.
fn must_retain(member: NodeId, condition: Condition, volumes: &Volumes, facts: Facts<'_>) -> bool {
    let Facts { now, rules, roles, .. } = facts;
    let has_failed = contains(rules.plan.broken_disks(now), member);
    let has_sound_disk = !volumes.is_full(now, member, rules) && !has_failed && condition == Condition::Intact;
    has_sound_disk && !rules.is_scripted && roles.current(member) != Role::Down
}
