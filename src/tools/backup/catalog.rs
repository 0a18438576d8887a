//! Lists the files of a backup: those in the manifest, whether or not they exist, and those on disk.
//!
//! Invariant: reading needs no lock. The manifest is read before the directories, and a running backup records a file
//! only after writing it, so every file that the manifest lists is found. The exception is pruning, which removes
//! files. [`read_consistently`] handles that by starting over.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead as _};
use std::path::{Path, PathBuf};

use codec::java_dir::VERSION_DIR;
use ids::Zxid;

use crate::damage::DamagedFile;
use crate::manifest::{self, LogRecord, Manifest, ManifestError, SnapshotRecord, TimelineRecord};
use crate::timeline::{buffered, logs, snapshots, verify_snapshot};

/// How many times a reader starts over because files were pruned while it was reading.
const RETRIES_MAX: usize = 3;

/// The contents of a backup directory.
pub(crate) struct Catalog {
    pub dir: PathBuf,
    /// The timelines, oldest first.
    pub timelines: Vec<TimelineFiles>,
    /// Why the manifest cannot be used, if it is missing or damaged. The files are then listed as if there had never
    /// been a manifest.
    pub manifest_problem: Option<String>,
}

/// The files of one timeline.
pub(crate) struct TimelineFiles {
    pub dir: PathBuf,
    pub name: String,
    /// When the timeline began, in ms since 1970.
    pub begun_ms: i64,
    /// The timeline's entry in the manifest, if it has one.
    pub record: Option<TimelineRecord>,
    /// Snapshots and logs are both sorted oldest first.
    pub snapshots: Vec<BackupFile<SnapshotRecord>>,
    pub logs: Vec<BackupFile<LogRecord>>,
}

/// A snapshot or log file, with its manifest record if it has one.
pub(crate) struct BackupFile<R> {
    /// The zxid in the file name: the last transaction of a snapshot, or the first of a log.
    pub zxid: Zxid,
    pub path: PathBuf,
    pub record: Option<R>,
}

impl Catalog {
    /// Lists a backup directory, or only one timeline if `path` is the directory of one.
    pub(crate) fn read(path: &Path) -> Result<Catalog, DamagedFile> {
        // Resolve `.` and symbolic links, because the timeline's name is needed.
        let is_unnamed = manifest::begun_ms(&file_name(path)).is_none() && path.join(VERSION_DIR).is_dir();
        let resolved = if is_unnamed { path.canonicalize().ok() } else { None };
        let path = resolved.as_deref().unwrap_or(path);
        if !is_timeline(path) {
            return Catalog::read_all(path);
        }

        let backup_dir = match path.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        let name = file_name(path);
        let mut catalog = Catalog::read_all(backup_dir)?;
        catalog.timelines.retain(|listing| listing.name == name);
        Ok(catalog)
    }

    /// Lists a backup directory.
    pub(crate) fn read_all(dir: &Path) -> Result<Catalog, DamagedFile> {
        let (manifest, mut manifest_problem) = match Manifest::read(dir) {
            Ok(manifest) => (manifest, None),
            Err(error) => (None, Some(tolerate_manifest_error(dir, error)?)),
        };

        let on_disk = timelines(dir).map_err(|error| unlisted_directory(dir, &error))?;
        let is_marked = || on_disk.iter().any(|known| known.dir.join(manifest::MARKER).exists());
        // A marker without a manifest means that the manifest was lost. Look for the manifest once more, because a
        // backup's first run may have written both files since the read above.
        if manifest.is_none() && is_marked() && !dir.join(manifest::FILE).exists() {
            manifest_problem = Some("the manifest is missing".to_owned());
        }

        let mut records: BTreeMap<_, _> = on_disk.iter().map(|known| (file_name(&known.dir), None)).collect();
        for (name, record) in manifest.unwrap_or_default().0 {
            records.insert(name, Some(record));
        }
        let mut timelines = Vec::new();
        for (name, record) in records {
            timelines.push(TimelineFiles::read(&dir.join(name), record)?);
        }
        Ok(Catalog {
            dir: dir.to_owned(),
            timelines,
            manifest_problem,
        })
    }

    /// Fails if the manifest is missing or damaged, because files missing at the end of the backup are then
    /// undetectable.
    pub(crate) fn check_manifest(&self) -> Result<(), DamagedFile> {
        let Some(problem) = &self.manifest_problem else {
            return Ok(());
        };
        let problem = format!("{problem}, so it is unknown whether the backup is complete");
        Err(DamagedFile::new(&self.dir.join(manifest::FILE), problem))
    }

    /// Fails unless the manifest reliably records where the backup ends.
    pub(crate) fn check_extent(&self) -> Result<(), DamagedFile> {
        self.check_manifest()?;
        let mut records = self.timelines.iter().filter_map(|listing| listing.record.as_ref());
        if records.any(|record| record.is_unconfirmed) {
            let problem = "the manifest was rebuilt and no backup has succeeded since, so it is unknown whether the \
                           backup is complete";
            return Err(DamagedFile::new(&self.dir.join(manifest::FILE), problem));
        }
        Ok(())
    }

    /// Returns a manifest with the records of all timelines that have one.
    pub(crate) fn manifest(&self) -> Manifest {
        let recorded = |listing: &TimelineFiles| Some((listing.name.clone(), listing.record.clone()?));
        Manifest(self.timelines.iter().filter_map(recorded).collect())
    }

    fn files(&self) -> BTreeSet<&PathBuf> {
        self.timelines.iter().flat_map(TimelineFiles::files).collect()
    }
}

/// Returns the error for a backup directory that cannot be listed.
fn unlisted_directory(dir: &Path, error: &io::Error) -> DamagedFile {
    let damage = DamagedFile::io(dir, error);
    match error.kind() {
        io::ErrorKind::NotFound => damage.with_note("Check the path, or copy the backup to this host"),
        _ => damage,
    }
}

/// Returns the description of a manifest error if the backup can be read without the manifest, and fails otherwise.
fn tolerate_manifest_error(dir: &Path, error: ManifestError) -> Result<String, DamagedFile> {
    match error {
        ManifestError::Damaged(_) => Ok(error.to_string()),
        // Tolerate a read error, such as a bad sector. A restore by zxid needs no manifest, and must still be possible.
        ManifestError::Io(error) if error.kind() != io::ErrorKind::PermissionDenied => {
            Ok(format!("the manifest cannot be read: {error}"))
        }
        ManifestError::Io(_) => {
            let advice = "Only the owner of a backup can read it, so run this as that user, or with sudo";
            Err(DamagedFile::new(&dir.join(manifest::FILE), error).with_note(advice))
        }
        ManifestError::Unsupported(_) => Err(DamagedFile::new(&dir.join(manifest::FILE), error)),
    }
}

/// Runs `read` on the catalog of `path`. Retries if it failed while a running backup was pruning files.
pub(crate) fn read_consistently<T, E: From<DamagedFile>>(
    path: &Path,
    read: impl Fn(&Catalog) -> Result<T, E>,
) -> Result<T, E> {
    let mut catalog = Catalog::read(path)?;
    for _ in 0..RETRIES_MAX {
        let error = match read(&catalog) {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        match Catalog::read(path) {
            Ok(next) if !catalog.files().is_subset(&next.files()) => catalog = next,
            _ => return Err(error),
        }
    }
    read(&catalog)
}

impl TimelineFiles {
    /// Lists the files of the timeline in `dir`: those on disk, and those that only `record` names.
    pub(crate) fn read(dir: &Path, record: Option<TimelineRecord>) -> Result<TimelineFiles, DamagedFile> {
        let name = file_name(dir);
        let files = dir.join(VERSION_DIR);
        let recorded = record.clone().unwrap_or_default();
        Ok(TimelineFiles {
            dir: dir.to_owned(),
            begun_ms: manifest::begun_ms(&name).unwrap_or_default(),
            name,
            record,
            snapshots: merge(&files, snapshots(&files), recorded.snapshots)?,
            logs: merge(&files, logs(&files), recorded.logs)?,
        })
    }

    /// Returns the timeline's first snapshot. Fails if the snapshot or the whole timeline is missing.
    pub(crate) fn first_snapshot(&self) -> Result<&BackupFile<SnapshotRecord>, DamagedFile> {
        let files = self.dir.join(VERSION_DIR);
        for dir in [&self.dir, &files] {
            fs::metadata(dir).map_err(|error| DamagedFile::io(dir, &error))?;
        }
        self.snapshots
            .first()
            .ok_or_else(|| DamagedFile::new(&files, "its snapshot is missing"))
    }

    /// Returns the newest zxid according to the manifest and the snapshot names. Unrecorded logs may contain later
    /// ones.
    pub(crate) fn recorded_end(&self) -> Zxid {
        let recorded = self
            .record
            .as_ref()
            .map_or(Zxid::ZERO, |record| Zxid::from_u64(record.last_zxid));
        recorded.max(self.last_snapshot())
    }

    /// Returns the name of the history that the timeline belongs to. See [`TimelineRecord::history`].
    pub(crate) fn history(&self) -> &str {
        self.record.as_ref().map_or("", |record| &record.history)
    }

    /// Returns the paths of the timeline's snapshots and logs.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let snapshots = self.snapshots.iter().map(|file| &file.path);
        let logs = self.logs.iter().map(|file| &file.path);
        snapshots.chain(logs)
    }

    /// Returns the zxid of the newest snapshot, or zero if there is none.
    pub(crate) fn last_snapshot(&self) -> Zxid {
        self.snapshots.last().map_or(Zxid::ZERO, |snapshot| snapshot.zxid)
    }
}

impl BackupFile<SnapshotRecord> {
    /// Compares the file with its record. An unrecorded snapshot is checked by its own checksums.
    pub(crate) fn check(&self) -> Result<(), DamagedFile> {
        let Some(record) = self.record else {
            return verify_snapshot(&self.path, &self.path).map_err(|error| DamagedFile::new(&self.path, error));
        };
        let measured = self.measure(record.taken_ms);
        let found = measured.map_err(|error| DamagedFile::io(&self.path, &error))?;
        if found.len != record.len {
            let problem = format!("it has {} bytes instead of {}", found.len, record.len);
            return Err(DamagedFile::new(&self.path, problem));
        }
        if found.crc32 != record.crc32 {
            return Err(DamagedFile::new(&self.path, "its checksum is wrong"));
        }
        Ok(())
    }

    /// Reads the file and computes a manifest record for it.
    pub(crate) fn measure(&self, taken_ms: i64) -> io::Result<SnapshotRecord> {
        let mut file = buffered(&self.path)?;
        let mut hasher = crc32fast::Hasher::new();
        let mut len = 0;
        loop {
            let chunk = file.fill_buf()?;
            if chunk.is_empty() {
                break;
            }
            hasher.update(chunk);
            let chunk_len = chunk.len();
            file.consume(chunk_len);
            len += chunk_len as u64;
        }
        Ok(SnapshotRecord {
            len,
            crc32: hasher.finalize(),
            taken_ms,
            renewed_ms: None,
        })
    }
}

/// Combines the files in `dir` with the manifest's records, sorted by zxid. A file may be in only one of them.
fn merge<R>(
    dir: &Path,
    on_disk: io::Result<Vec<(u64, PathBuf)>>,
    recorded: BTreeMap<String, R>,
) -> Result<Vec<BackupFile<R>>, DamagedFile> {
    let on_disk = match on_disk {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        on_disk => on_disk.map_err(|error| DamagedFile::io(dir, &error))?,
    };
    let mut all: BTreeMap<_, _> = on_disk.into_iter().map(|file| (file, None)).collect();
    for (name, record) in recorded {
        let zxid = manifest::zxid_of(&name).unwrap_or_default();
        all.insert((zxid, dir.join(name)), Some(record));
    }
    let files = all.into_iter().map(|((zxid, path), record)| BackupFile {
        zxid: Zxid::from_u64(zxid),
        path,
        record,
    });
    Ok(files.collect())
}

/// Returns the last component of `path`, or an empty string if it has none.
pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The directory and start time of a timeline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimelineDir {
    /// The timeline's directory, which is a ZooKeeper dataDir.
    pub dir: PathBuf,
    /// When the timeline began, in ms since 1970.
    pub begun_ms: i64,
}

/// Lists the timelines in a directory, oldest first.
///
/// # Errors
/// The directory cannot be read.
pub fn timelines(dir: &Path) -> io::Result<Vec<TimelineDir>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let dir = entry?.path();
        if let Some(begun_ms) = manifest::begun_ms(&file_name(&dir)) {
            found.push(TimelineDir { dir, begun_ms });
        }
    }
    found.sort_unstable_by_key(|known| known.begun_ms);
    Ok(found)
}

/// Returns whether `dir` is the directory of a timeline.
pub fn is_timeline(dir: &Path) -> bool {
    manifest::begun_ms(&file_name(dir)).is_some() && dir.join(VERSION_DIR).is_dir()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: `verify` failed when a running backup pruned a snapshot and removed its log just before that
    /// log was read.
    #[test]
    fn a_reader_starts_again_after_a_file_was_pruned() {
        let dir = tempfile::tempdir().unwrap();
        let files = dir.path().join("20261221T142233Z").join(VERSION_DIR);
        fs::create_dir_all(&files).unwrap();
        for name in ["log.1", "log.5", "snapshot.5"] {
            fs::write(files.join(name), "").unwrap();
        }
        let read = |catalog: &Catalog| {
            // Prune the first log after it was listed. In the second attempt, it is already gone.
            _ = fs::remove_file(files.join("log.1"));
            let path = &catalog.timelines[0].logs[0].path;
            fs::metadata(path)
                .map(|_| file_name(path))
                .map_err(|error| DamagedFile::io(path, &error))
        };
        assert_eq!(read_consistently(dir.path(), read).unwrap(), "log.5");
    }
}
