//! The files in which a member records its member lists, so that it can detect an edit of its configuration.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use config::Membership;
use storage::Disk;
use zab::config::EnsembleConfig;

use crate::recovery::data_paths::DataPaths;

/// A file that holds one record.
#[derive(Clone, Copy)]
pub(super) enum RecordFile {
    /// Has the last list without a version, which an operator wrote.
    Unversioned,
    /// Has the last list with a version that the member has saved or started with.
    Saved,
    /// Has the last list with a version that the member has started with, or will start with because it has rewritten
    /// its configuration. The configuration still has that list if a later one could not be saved there. Releases up to
    /// 0.3.0 do not update this file.
    Started,
}

impl RecordFile {
    /// Returns the files that can have a list with `version`, beginning with the one that is updated most often.
    pub(super) fn all_for(version: u64) -> &'static [RecordFile] {
        match version {
            0 => &[RecordFile::Unversioned],
            _ => &[RecordFile::Saved, RecordFile::Started],
        }
    }

    /// Returns the file for a list with `version` that a running member saves.
    pub(super) fn latest_for(version: u64) -> RecordFile {
        RecordFile::all_for(version)[0]
    }

    /// Returns the path of the file.
    pub(super) fn path(self, paths: &DataPaths) -> PathBuf {
        let extension = match self {
            RecordFile::Unversioned => "",
            RecordFile::Saved => "saved",
            RecordFile::Started => "started",
        };
        paths.member_list().with_extension(extension)
    }
}

/// A recorded list. The file has `replaced_version` in hexadecimal on its first line, and then the list.
pub(super) struct Record {
    pub list: EnsembleConfig,
    /// The version of the list in the data that `list` replaced, or 0 if it replaced none.
    pub replaced_version: u64,
}

impl Record {
    /// Reads the record that has the configured list's version. An unreadable record counts as missing, so that no edit
    /// is assumed without evidence.
    pub(super) fn read(disk: &impl Disk, membership: &Membership, paths: &DataPaths) -> Option<Record> {
        RecordFile::all_for(membership.version).iter().find_map(|file| {
            let record = Record::from_read(disk.read_text(&file.path(paths))).ok().flatten()?;
            (record.list.version() == membership.version).then_some(record)
        })
    }

    /// Parses the result of reading the file. Returns `None` if the file is missing or damaged.
    pub(super) fn from_read(read: io::Result<Vec<u8>>) -> io::Result<Option<Record>> {
        match read {
            Ok(bytes) => Ok(Record::parse(&bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Record> {
        let (version, list) = str::from_utf8(bytes).ok()?.split_once('\n')?;
        Some(Record {
            list: EnsembleConfig::parse(list).ok()?,
            replaced_version: u64::from_str_radix(version, 16).ok()?,
        })
    }

    /// Returns whether `other` has the same members, and has replaced the same list.
    pub(super) fn is_same(&self, other: &Record) -> bool {
        self.list.is_same_membership(&other.list) && self.replaced_version == other.replaced_version
    }

    /// Replaces `file`, atomically and durably.
    pub(super) async fn write(&self, disk: &impl Disk, paths: &DataPaths, file: RecordFile) -> io::Result<()> {
        let temporary = paths.member_list().with_extension("tmp");
        let text = format!("{:x}\n{}\n", self.replaced_version, self.list.to_text());
        disk.write_text(&temporary, &text).await?;
        disk.rename(&temporary, &file.path(paths)).await?;
        disk.sync_dir(&paths.base).await
    }
}
