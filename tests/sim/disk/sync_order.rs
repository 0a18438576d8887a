//! Checks the order of a server's writes, syncs and renames against `storage/DESIGN.md`.
//!
//! A missing sync loses data only if the power fails before some later sync happens to cover it. These rules therefore
//! apply to the calls themselves. They cover the renames within one directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{FileKind, SimDisk};

/// The files besides the log whose failed sync ends a server: its registers, and the member list that it is storing.
const STATE_FILES: [&str; 3] = ["epochs", "identity", "committed-members.tmp"];

/// The changes to one disk that have not been synced.
#[derive(Default)]
pub(crate) struct SyncOrder {
    /// The files that the running process has written since it last synced them.
    unsynced_files: BTreeSet<PathBuf>,
    /// The names that a rename has created since their directory was last synced.
    unsynced_names: BTreeSet<PathBuf>,
    /// The snapshots and segments that have just got their final name, until a sync of their directory starts.
    published: BTreeSet<PathBuf>,
    /// Whether a sync of the log or of one of [`STATE_FILES`] has failed since the last
    /// [`SimDisk::take_has_failed_fatally`].
    has_failed_fatally: bool,
}

impl SimDisk {
    /// Returns whether a sync has failed after which the process must exit, and clears that flag.
    pub fn take_has_failed_fatally(&self) -> bool {
        std::mem::take(&mut self.order.borrow_mut().has_failed_fatally)
    }
}

impl SyncOrder {
    /// Records the start of a write.
    pub(crate) fn on_write(&mut self, path: &Path, kind: FileKind) {
        // A segment is renamed only when its contents are no longer needed.
        if kind != FileKind::Segment {
            self.unsynced_files.insert(path.to_owned());
        }
    }

    /// Checks a segment in which the log continues.
    ///
    /// # Panics
    /// If a power failure could undo its name.
    pub(crate) fn check_next_segment(&self, path: &Path) {
        assert!(
            !self.unsynced_names.contains(path),
            "durability: {} is written before its directory is synced",
            path.display()
        );
    }

    /// Records a successful sync of a file.
    pub(crate) fn on_synced(&mut self, path: &Path) {
        self.unsynced_files.remove(path);
    }

    /// Records a failed sync of a file.
    pub(crate) fn on_failed_sync(&mut self, path: &Path) {
        let is_state_file = STATE_FILES.iter().any(|name| path.ends_with(name));
        self.has_failed_fatally |= is_state_file || FileKind::of(path) == FileKind::Segment;
    }

    /// Records a successful rename.
    ///
    /// # Panics
    /// If the contents of the file are not durable, or a power failure could leave a segment with two names.
    pub(crate) fn on_renamed(&mut self, from: &Path, to: &Path) {
        if from.parent() != to.parent() {
            return;
        }

        let kind = FileKind::of(to);
        let had_unsynced_name = self.unsynced_names.remove(from);
        assert!(
            !self.unsynced_files.contains(from),
            "durability: {} is renamed before it is synced",
            from.display()
        );
        assert!(
            !had_unsynced_name || kind != FileKind::Segment,
            "durability: {} is reused before its directory is synced",
            from.display()
        );

        self.unsynced_names.insert(to.to_owned());
        if kind != FileKind::Other {
            self.published.insert(to.to_owned());
        }
    }

    /// Records that a sync of a directory starts.
    pub(crate) fn on_dir_sync_started(&mut self, dir: &Path) {
        self.published.retain(|path| path.parent() != Some(dir));
    }

    /// Records a successful sync of a directory.
    pub(crate) fn on_dir_synced(&mut self, dir: &Path) {
        self.unsynced_names.retain(|path| path.parent() != Some(dir));
    }

    /// Forgets the files of a process that has died. Recovery may rewrite a segment before it syncs the directory.
    pub(crate) fn on_process_death(&mut self) {
        self.unsynced_files.clear();
        self.unsynced_names
            .retain(|path| FileKind::of(path) != FileKind::Segment);
        self.published.clear();
    }

    /// Checks a process whose tasks all wait.
    ///
    /// # Panics
    /// If one has given a file its final name, and has not started to sync that name.
    pub(crate) fn check_published(&self) {
        if let Some(path) = self.published.first() {
            panic!("durability: the name {} is not synced", path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renamed(from: &str, to: &str) -> SyncOrder {
        let mut order = SyncOrder::default();
        order.on_renamed(from.as_ref(), to.as_ref());
        order
    }

    #[test]
    #[should_panic(expected = "renamed before it is synced")]
    fn a_file_is_synced_before_its_rename() {
        let mut order = SyncOrder::default();
        order.on_write("/log/new.1".as_ref(), FileKind::Other);
        order.on_renamed("/log/new.1".as_ref(), "/log/segment.1".as_ref());
    }

    #[test]
    #[should_panic(expected = "is not synced")]
    fn a_sync_of_another_directory_does_not_publish_a_snapshot() {
        let mut order = renamed("/snapshots/snapshot.1.tmp", "/snapshots/snapshot.1");
        order.on_dir_sync_started("/log".as_ref());
        order.check_published();
    }

    #[test]
    #[should_panic(expected = "written before its directory is synced")]
    fn the_name_of_a_segment_is_synced_before_its_first_write() {
        let order = renamed("/log/new.1", "/log/segment.1");
        order.check_next_segment("/log/segment.1".as_ref());
    }

    #[test]
    #[should_panic(expected = "reused before its directory is synced")]
    fn the_name_of_a_spare_is_synced_before_its_reuse() {
        let mut order = renamed("/log/segment.1", "/log/spare.1");
        order.on_renamed("/log/spare.1".as_ref(), "/log/segment.2".as_ref());
    }
}
