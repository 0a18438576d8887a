//! Reports the free space of a server's small volume, and provides the space that only an operator can.

use std::path::PathBuf;

use storage::mem::block_on;
use storage::{Disk as _, MemDisk};

use super::deployment::Deployment;
use super::{Process, Report};
use crate::check::event::CheckEvent;
use crate::schedule::{Micros, SECOND};
use crate::world::Context;

/// The time that the operator needs to notice that a member needs space.
const REACTION_TIME: Micros = SECOND;
/// What a snapshot may need in addition to its znodes.
const SNAPSHOT_OVERHEAD_BYTES: u64 = 32 << 10;

/// Follows the volume of one server process.
#[derive(Default)]
pub struct VolumeTap {
    /// The free bytes at the last report.
    reported_bytes: Option<u64>,
    /// Since when the volume has held files that were set aside.
    set_aside_since: Option<Micros>,
    /// Since when the member has waited for a leader's state with a volume that cannot hold it.
    stuck_since: Option<Micros>,
}

impl VolumeTap {
    /// Reports the free space if it is limited, and has changed. Space that cannot be measured counts as none.
    pub fn report_free_space(&mut self, context: &mut Context<'_, Process>) {
        let disk = context.disk().mem();
        let Some(capacity) = disk.capacity() else { return };
        let free_bytes = block_on(disk.allocatable("/".as_ref(), capacity)).unwrap_or(0);
        if self.reported_bytes.replace(free_bytes) != Some(free_bytes) {
            context.report(Report::Check(CheckEvent::FreeSpace(free_bytes)));
        }
    }

    /// Enlarges the volume of a damaged member that has less than `needed_bytes` free. Such a member removes none of
    /// its files before it has stored a leader's state.
    pub fn enlarge_for_healing(&mut self, needed_bytes: u64, context: &mut Context<'_, Process>) {
        let now = context.world_time();
        let disk = context.disk().mem().clone();
        let Some(capacity) = disk.capacity() else { return };
        if self.reported_bytes >= Some(needed_bytes) {
            self.stuck_since = None;
        } else if now >= *self.stuck_since.get_or_insert(now) + REACTION_TIME {
            context.note(|| "the operator enlarges the volume".to_owned());
            disk.set_capacity(Some(capacity + needed_bytes));
            self.stuck_since = None;
        }
    }

    /// Deletes the damaged generation that a member has set aside, as an operator must do on a small volume.
    pub fn delete_set_aside(&mut self, context: &mut Context<'_, Process>) {
        let now = context.world_time();
        let disk = context.disk().mem().clone();
        if disk.capacity().is_none() {
            return;
        }

        let files = files_set_aside(&disk);
        if files.is_empty() {
            self.set_aside_since = None;
        } else if now >= *self.set_aside_since.get_or_insert(now) + REACTION_TIME {
            context.note(|| "the operator deletes the files that were set aside".to_owned());
            for path in files {
                disk.remove_unrecorded(&path);
            }
        }
    }
}

/// Returns the space for the largest snapshot and a log segment. Ephemerals may exceed the data limit by a tenth.
pub fn healing_bytes(deployment: &Deployment) -> u64 {
    let snapshot_bytes = deployment.data_limit_bytes * 11 / 10 + SNAPSHOT_OVERHEAD_BYTES;
    snapshot_bytes + (u64::from(deployment.segment_kib) << 10)
}

fn files_set_aside(disk: &MemDisk) -> Vec<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| crate::files::is_set_aside(path));
    paths
}
