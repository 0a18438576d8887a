//! Checks the two kinds of file from which a restart learns how far its log must reach: the snapshots, and the record in
//! the register `identity`.
//!
//! If either is ahead of the log, a crash makes an intact log look damaged. If the record falls back, a log that has
//! lost acknowledged transactions can pass for intact.
//!
//! Only the changes that a running server makes are checked, because recovery and the operator's commands may replace
//! these files.

use std::collections::{BTreeMap, BTreeSet};

use super::Facts;
use super::damage::Condition;
use super::roles::Role;
use crate::files::{OnDisk, RecordedEnd};
use crate::model::Zxid;
use crate::network::NodeId;

/// The files of all servers, as far as they describe the ends of the logs.
#[derive(Debug, Default)]
pub struct LogEnds {
    disks: BTreeMap<NodeId, OnDisk>,
    /// The zxids after which each member was told to truncate its log.
    truncations: BTreeSet<(NodeId, Zxid)>,
}

impl LogEnds {
    /// Records that the leader has told a member to truncate everything after `last`.
    pub fn on_truncation(&mut self, member: NodeId, last: Zxid) {
        self.truncations.insert((member, last));
    }

    /// Records a change of a server's durable files.
    ///
    /// # Errors
    /// If a new snapshot or the record is ahead of the log, or if the record has fallen back without a truncation.
    pub fn on_disk(
        &mut self,
        member: NodeId,
        disk: OnDisk,
        condition: Condition,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        let Some(before) = self.disks.insert(member, disk) else {
            return Ok(());
        };
        if facts.rules.is_scripted || facts.roles.current(member) == Role::Down {
            return Ok(());
        }

        if let (Some(old), Some(new)) = (before.recorded_end, disk.recorded_end) {
            self.check_lowered(member, old, new)?;
        }
        if condition == Condition::Damaged {
            return Ok(());
        }
        check_new_snapshot(member, before, disk)?;
        check_record(member, disk)
    }

    fn check_lowered(&self, member: NodeId, old: RecordedEnd, new: RecordedEnd) -> Result<(), String> {
        let is_same_log = (old.generation, old.salt) == (new.generation, new.salt);
        let is_truncation = self.truncations.contains(&(member, new.reached));
        if is_same_log && new.reached < old.reached && !is_truncation {
            return Err(format!(
                "durability: n{member} lowers the recorded end of its log from {:#x} to {:#x}",
                old.reached, new.reached
            ));
        }
        Ok(())
    }
}

/// Checks that the log has reached a snapshot that has just appeared. A leader's snapshot begins a new generation, and
/// is not checked.
fn check_new_snapshot(member: NodeId, before: OnDisk, disk: OnDisk) -> Result<(), String> {
    let is_same_generation = disk.durable.epochs.generation == before.durable.epochs.generation;
    let is_new = is_same_generation && disk.snapshot() > before.snapshot();
    match disk.log_end {
        Some(log_end) if is_new && log_end < disk.snapshot() => Err(format!(
            "durability: n{member} publishes the snapshot {:#x}, but its log ends at {log_end:#x}",
            disk.snapshot()
        )),
        _ => Ok(()),
    }
}

/// Checks that the durable history reaches the end that is recorded for its generation.
fn check_record(member: NodeId, disk: OnDisk) -> Result<(), String> {
    let Some(recorded) = disk.recorded_end else {
        return Ok(());
    };
    let last = disk.durable.last;
    if recorded.generation == disk.durable.epochs.generation && last < recorded.reached {
        return Err(format!(
            "durability: n{member} has recorded that its log reaches {:#x}, but its disk has {last:#x}",
            recorded.reached
        ));
    }
    Ok(())
}
