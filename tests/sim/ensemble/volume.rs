//! Reports the free space of a server's small volume, and frees what only an operator may delete.

use std::path::PathBuf;

use storage::mem::block_on;
use storage::{Disk as _, MemDisk};

use super::{Process, Report};
use crate::check::event::CheckEvent;
use crate::schedule::{Micros, SECOND};
use crate::world::Context;

/// The time that the operator needs to delete the files that a member has set aside.
const REACTION_TIME: Micros = SECOND;

/// Follows the volume of one server process.
#[derive(Default)]
pub struct VolumeTap {
    /// The free bytes at the last report.
    reported_bytes: Option<u64>,
    /// Since when the volume has held files that were set aside.
    set_aside_since: Option<Micros>,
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

fn files_set_aside(disk: &MemDisk) -> Vec<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| path.iter().any(|name| name == "damaged"));
    paths
}
