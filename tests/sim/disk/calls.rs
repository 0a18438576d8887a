//! The disk calls at which a fault can be aimed.

use std::io;
use std::path::Path;

use storage::MemDisk;
use storage::mem::Call;

/// A kind of call, on one kind of file or on any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Calls {
    /// Writes to a file.
    Writes {
        /// The kind of the file.
        kind: FileKind,
        /// The number of writes that succeed first.
        skip: u8,
    },
    /// Syncs of a file of this kind.
    Syncs(FileKind),
    /// Syncs of the batch that is written together with a segment's header.
    FirstSyncs,
    /// Opening or creating a file.
    Opens,
    /// Allocating space for a file.
    Allocations,
    /// Renaming a file.
    Renames,
    /// Removing a file.
    Removals,
    /// Syncs of a directory.
    DirectorySyncs,
}

/// A change to the set of a server's files. Most disk operations append to the log, so a crash at a random one seldom
/// interrupts such a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileChange {
    /// The log continues in its next segment.
    NextSegment,
    /// A file gets its final name, or is set aside.
    Rename,
    /// A file is removed.
    Removal,
}

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileKind {
    /// A part of the log.
    Segment,
    /// A snapshot.
    Snapshot,
    /// Anything else, such as the epochs.
    Other,
}

impl Calls {
    /// The targets of random faults.
    pub const ALL: [Calls; 11] = [
        Calls::Writes {
            kind: FileKind::Snapshot,
            skip: 0,
        },
        Calls::Writes {
            kind: FileKind::Snapshot,
            skip: 1,
        },
        Calls::Writes {
            kind: FileKind::Snapshot,
            skip: 2,
        },
        Calls::Writes {
            kind: FileKind::Other,
            skip: 0,
        },
        Calls::Syncs(FileKind::Snapshot),
        Calls::Syncs(FileKind::Other),
        Calls::Opens,
        Calls::Allocations,
        Calls::Renames,
        Calls::Removals,
        Calls::DirectorySyncs,
    ];

    /// Handles a `call` that is about to take effect on `mem`, and makes it fail if it is the target. Returns the
    /// target for later calls, or `None` if this call fails.
    pub(super) fn on_call(self, call: Call, file: FileKind, mem: &MemDisk) -> Option<Calls> {
        let is_target = match self {
            Calls::Writes { kind, .. } => call == Call::Write && kind == file,
            Calls::Syncs(kind) => call == Call::Sync && kind == file,
            // The write of a header replaces this target with the next sync.
            Calls::FirstSyncs => false,
            Calls::Opens => call == Call::Open,
            Calls::Allocations => call == Call::Allocate,
            Calls::Renames => call == Call::Rename,
            Calls::Removals => call == Call::Remove,
            Calls::DirectorySyncs => call == Call::SyncDir,
        };
        if !is_target {
            return Some(self);
        }
        if let Calls::Writes { kind, skip: skip @ 1.. } = self {
            return Some(Calls::Writes { kind, skip: skip - 1 });
        }

        let successes_before = 0;
        let failures = 1;
        mem.fail(call, successes_before, failures, io::ErrorKind::Other);
        None
    }
}

impl FileKind {
    /// Returns the kind of the file at `path`.
    pub(super) fn of(path: &Path) -> FileKind {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match name.split('.').next() {
            Some("segment") => FileKind::Segment,
            Some("snapshot") => FileKind::Snapshot,
            _ => FileKind::Other,
        }
    }
}
