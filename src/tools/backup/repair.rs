//! Prepares a backup to be continued: checks the files of its newest state, sets damaged ones aside, and records the
//! rest.
//!
//! Invariant: a damaged file is moved to `damaged/` unchanged, and the intact prefix of a damaged log is copied back.
//! The recorded end of the timeline does not change, so readers fail until the lost transactions are fetched again or a
//! new timeline begins.
//!
//! Older files are not checked, because that would make every run as slow as `verify`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use codec::java_dir::VERSION_DIR;
use user_file::durable;

use crate::catalog::{Catalog, TimelineFiles, file_name};
use crate::damage::{DamagedFile, invalid};
use crate::log_reader::{LogPosition, LogReader, end_of, missing, snapshot_taken_ms};
use crate::manifest::{self, DAMAGED, LogRecord, TimelineRecord};
use crate::timeline::{RECEIVING, Timeline, buffered, entries};
use crate::{history, private};

/// The end of a backup, from which the next round continues.
#[derive(Default)]
pub(crate) struct BackupEnd {
    /// The last timeline, if it can be continued.
    pub timeline: Option<Timeline>,
    /// The name of the last timeline, if it has no intact snapshot. That timeline is set aside only after a new one
    /// exists, because a restore would otherwise treat the previous timeline as the newest.
    pub unusable: Option<String>,
    /// Whether the last snapshot was damaged, so that a new one is needed.
    pub needs_snapshot: bool,
}

/// Opens a backup for writing. Any damage is added to `found`, even if a later step fails.
pub(crate) fn open(root: &Path, found: &mut Vec<DamagedFile>) -> io::Result<BackupEnd> {
    let mut catalog = Catalog::read_all(root).map_err(invalid)?;
    if let Err(damage) = catalog.check_manifest() {
        copy_manifest_aside(root, &damage.path)?;
        found.push(damage.with_note("A new manifest was written from the files that exist"));
    }

    // Repairing can give a timeline a record, so note first which ones have none.
    let unrecorded: Vec<bool> = catalog
        .timelines
        .iter()
        .map(|listing| listing.record.is_none())
        .collect();
    let backup_end = match catalog.timelines.last_mut() {
        Some(newest) => open_newest(root, newest, found)?,
        None => BackupEnd::default(),
    };

    update_records(&mut catalog.timelines, &unrecorded)?;
    write_manifest(root, &catalog)?;
    Ok(backup_end)
}

/// Brings each timeline's record up to date with its files. `unrecorded` is true at the index of each timeline that
/// gets its first record now. The history of those timelines is determined too.
fn update_records(timelines: &mut [TimelineFiles], unrecorded: &[bool]) -> io::Result<()> {
    for (index, &is_unrecorded) in unrecorded.iter().enumerate() {
        let mut record = extended_record(&timelines[index], None)?;
        if is_unrecorded {
            record.history = history::classify(&timelines[index], &timelines[..index]);
        }
        timelines[index].record = Some(record);
    }
    Ok(())
}

/// Writes the manifest of a repaired catalog, and marks its timelines as recorded.
fn write_manifest(root: &Path, catalog: &Catalog) -> io::Result<()> {
    let mut manifest = catalog.manifest();
    // Only the newest timeline can still fetch lost transactions again. Each older one therefore ends where its files
    // end.
    for record in manifest.0.values_mut().rev().skip(1) {
        record.end_at_last_file();
    }
    if let Some(newest) = manifest.0.values_mut().next_back() {
        newest.is_unconfirmed |= catalog.manifest_problem.is_some();
    }
    manifest.write(root)?;
    for listing in &catalog.timelines {
        mark_recorded(listing)?;
    }
    Ok(())
}

/// Copies a damaged manifest to `damaged/`. The file is copied instead of moved, because a crash after a move could
/// make the backup look as if it had never had a manifest.
fn copy_manifest_aside(root: &Path, path: &Path) -> io::Result<()> {
    if path.exists() {
        let copied = private::copy(path, &path_in_damaged_dir(root, path)?, u64::MAX);
        copied.map_err(|error| io::Error::other(format!("cannot set {} aside: {error}", path.display())))?;
    }
    Ok(())
}

/// Repairs the newest timeline, and opens it for writing if it can be continued.
fn open_newest(root: &Path, newest: &mut TimelineFiles, found: &mut Vec<DamagedFile>) -> io::Result<BackupEnd> {
    let snapshot_count = newest.snapshots.len();
    let mut backup_end = BackupEnd::default();
    let has_intact_snapshot = repair_snapshots(root, newest, found)?;
    if has_intact_snapshot {
        repair_log(root, newest, found)?;
        backup_end.needs_snapshot = newest.snapshots.len() < snapshot_count;
        let snapshot = newest.snapshots.last().expect("one is intact");
        let snapshot_ms = match snapshot.record {
            Some(record) => record.fetched_ms(),
            None => snapshot_taken_ms(newest, snapshot),
        };
        backup_end.timeline = Some(Timeline::open(&newest.dir, snapshot_ms)?);
        *newest = TimelineFiles::read(&newest.dir, newest.record.take()).map_err(invalid)?;
    } else if newest.dir.exists() {
        backup_end.unusable = Some(newest.name.clone());
    }
    Ok(backup_end)
}

/// Checks the files that a restore of the timeline's last state reads, without building the tree.
pub(crate) fn check_last_state(listing: &TimelineFiles) -> Result<(), DamagedFile> {
    let snapshot = listing.snapshots.last().unwrap_or(listing.first_snapshot()?);
    snapshot.check()?;
    LogReader::after(listing, snapshot.zxid).finish()
}

/// Sets aside the damaged snapshots after the newest intact one. Returns false, and moves nothing, if none is intact.
fn repair_snapshots(root: &Path, listing: &mut TimelineFiles, found: &mut Vec<DamagedFile>) -> io::Result<bool> {
    let mut damaged = Vec::new();
    let intact = newest_intact_snapshot(listing, &mut damaged);
    // Fail instead of setting aside a file that merely cannot be opened, because its contents may be intact.
    for damage in &damaged {
        check_access(&damage.path)?;
    }

    let Some(intact) = intact else {
        for damage in damaged {
            found.push(damage.with_note("The timeline cannot be continued"));
        }
        return Ok(false);
    };
    for damage in damaged {
        found.push(set_aside(root, listing, damage)?);
    }
    listing.snapshots.truncate(intact + 1);
    Ok(true)
}

/// Returns the index of the newest intact snapshot, and adds the damage of all later ones to `damaged`.
fn newest_intact_snapshot(listing: &TimelineFiles, damaged: &mut Vec<DamagedFile>) -> Option<usize> {
    if let Err(damage) = listing.first_snapshot() {
        damaged.push(damage);
        return None;
    }
    for (index, snapshot) in listing.snapshots.iter().enumerate().rev() {
        match snapshot.check() {
            Ok(()) => return Some(index),
            Err(damage) => damaged.push(damage),
        }
    }
    None
}

/// Reads the log after the last snapshot, and truncates it at the first damage.
fn repair_log(root: &Path, listing: &mut TimelineFiles, found: &mut Vec<DamagedFile>) -> io::Result<()> {
    let mut reader = LogReader::after(listing, listing.last_snapshot());
    let result = reader.finish();
    let LogPosition { index, intact_len } = reader.position();
    let is_torn = reader.is_torn;
    let first_lost = reader.last().to_u64().saturating_add(1);
    match result {
        Err(damage) if index < listing.logs.len() => {
            check_access(&listing.logs[index].path)?;
            // The end of an unrecorded timeline is unknown. Record the first lost transaction as its end, so that the
            // timeline does not look complete without the damaged part.
            listing.record.get_or_insert_with(|| TimelineRecord {
                last_zxid: first_lost,
                ..TimelineRecord::default()
            });
            found.push(truncate_log_at(root, listing, index, intact_len, damage)?);
        }
        // No file is damaged, but the log ends before the recorded zxid, because an earlier run has set the rest aside.
        // There is nothing more to repair.
        Err(_) => {}
        // Without a record, a torn write is indistinguishable from a truncated file. Keep a copy, because opening the
        // timeline removes the incomplete entry.
        Ok(()) if is_torn && listing.record.is_none() => {
            let path = &listing.logs.last().expect("a log was torn").path;
            let copy = path_in_damaged_dir(root, path)?;
            private::copy(path, &copy, u64::MAX)?;
            tracing::warn!(
                "{} ends with an incomplete transaction. A copy is kept as {}",
                path.display(),
                copy.display()
            );
        }
        Ok(()) => {}
    }
    Ok(())
}

/// Fails if `path` exists but cannot be opened.
fn check_access(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io::Error::other(DamagedFile::io(path, &error))),
        _ => Ok(()),
    }
}

/// Sets aside the log at `index` and all later ones, then replaces it with a copy of its first `intact_len` bytes.
fn truncate_log_at(
    root: &Path,
    listing: &mut TimelineFiles,
    index: usize,
    intact_len: u64,
    damage: DamagedFile,
) -> io::Result<DamagedFile> {
    let path = listing.logs[index].path.clone();
    let copy = listing.dir.join(VERSION_DIR).join(RECEIVING);
    if intact_len > 0 {
        private::copy(&path, &copy, intact_len)?;
    }
    for later in listing.logs.split_off(index + 1).iter().rev() {
        set_aside_and_unrecord(root, listing, &later.path)?;
    }
    let moved = set_aside(root, listing, DamagedFile::new(&path, &damage.problem))?;
    if intact_len > 0 {
        durable::rename(&copy, &path)?;
    }
    Ok(DamagedFile {
        path: damage.path,
        ..moved
    })
}

/// Sets aside the file named in `damage`. Returns the error with the file's new path appended.
fn set_aside(root: &Path, listing: &mut TimelineFiles, damage: DamagedFile) -> io::Result<DamagedFile> {
    match set_aside_and_unrecord(root, listing, &damage.path)? {
        Some(moved) => Ok(damage.with_note(&format!("The file {} was set aside", moved.display()))),
        None => Ok(damage),
    }
}

/// Sets aside a damaged file of a timeline whose later states are intact, along with the older files that are useless
/// without it.
pub(crate) fn give_up_file(root: &Path, listing: &mut TimelineFiles, name: &str) -> io::Result<Vec<PathBuf>> {
    let is_known = listing.files().any(|path| file_name(path) == name) || is_missing_log(listing, name);
    let Some(zxid) = manifest::zxid_of(name).filter(|_| is_known) else {
        let dir = listing.dir.display();
        return Err(io::Error::other(format!(
            "{dir} has no file {name:?}: run `ringkeeper verify` to list the damaged files"
        )));
    };
    let needed = "the last state of the timeline needs that file: run `ringkeeper backup`, or name the whole timeline";
    let files = dependent_files(listing, name, zxid).ok_or_else(|| io::Error::other(needed))?;
    if !is_last_state_intact_without(listing, &files)? {
        return Err(io::Error::other(needed));
    }

    let mut moved = Vec::new();
    for path in &files {
        if let Some(target) = set_aside_and_unrecord(root, listing, path)? {
            moved.push(target);
        }
    }
    Ok(moved)
}

/// Returns whether the timeline's last state can be restored without `files`.
fn is_last_state_intact_without(listing: &TimelineFiles, files: &[PathBuf]) -> io::Result<bool> {
    let mut remaining = TimelineFiles::read(&listing.dir, listing.record.clone()).map_err(invalid)?;
    remaining.snapshots.retain(|snapshot| !files.contains(&snapshot.path));
    remaining.logs.retain(|log| !files.contains(&log.path));
    let Some(base) = remaining.snapshots.iter().rfind(|snapshot| snapshot.check().is_ok()) else {
        return Ok(false);
    };
    let mut reader = LogReader::after(&remaining, base.zxid);
    Ok(reader.finish().is_ok() && reader.last() >= end_of(listing))
}

/// Returns whether readers report this log as missing although it is not listed, because it was lost before a manifest
/// existed.
fn is_missing_log(listing: &TimelineFiles, name: &str) -> bool {
    listing.snapshots.iter().any(|snapshot| {
        let mut reader = LogReader::after(listing, snapshot.zxid);
        // Only the position at which reading stops matters, not the reason.
        _ = reader.finish();
        let last = reader.last();
        last < listing.last_snapshot() && file_name(&missing(listing, last, last).path) == name
    })
}

/// Returns a file and the older files that are useless without it, or `None` if no snapshot follows them.
fn dependent_files(listing: &TimelineFiles, name: &str, zxid: u64) -> Option<Vec<PathBuf>> {
    let snapshots = &listing.snapshots;
    let snapshot_index = snapshots.iter().position(|snapshot| file_name(&snapshot.path) == name);
    // The lowest zxid of a snapshot with which the timeline can start instead.
    let base_min = match snapshot_index {
        // Only this snapshot is lost: the log still connects the snapshots before and after it.
        Some(index @ 1..) => return Some(vec![snapshots[index].path.clone()]),
        // The first snapshot is lost, so the timeline has to start with a later one.
        Some(0) => zxid.saturating_add(1),
        // A log is lost, so the timeline has to start where the next log continues.
        None => {
            let next_log = listing.logs.iter().find(|log| log.zxid.to_u64() > zxid)?;
            next_log.zxid.to_u64() - 1
        }
    };

    let base = snapshots
        .iter()
        .position(|snapshot| snapshot.zxid.to_u64() >= base_min)?;
    let first_log = LogReader::after(listing, snapshots[base].zxid).position().index;
    let older_snapshots = snapshots[..base].iter().map(|snapshot| snapshot.path.clone());
    let older_logs = listing.logs[..first_log].iter().map(|log| log.path.clone());
    Some(older_snapshots.chain(older_logs).collect())
}

/// Moves a file aside and removes it from the record.
fn set_aside_and_unrecord(root: &Path, listing: &mut TimelineFiles, path: &Path) -> io::Result<Option<PathBuf>> {
    if let Some(record) = &mut listing.record {
        record.snapshots.remove(&file_name(path));
        record.logs.remove(&file_name(path));
    }
    move_aside(root, path)
}

/// Moves a file or timeline to `damaged/`. Returns its new path, or `None` if it does not exist.
pub(crate) fn move_aside(root: &Path, path: &Path) -> io::Result<Option<PathBuf>> {
    if !path.try_exists()? {
        return Ok(None);
    }
    let target = path_in_damaged_dir(root, path)?;
    fs::rename(path, &target)?;
    durable::sync_parent(&target)?;
    durable::sync_parent(path)?;
    Ok(Some(target))
}

/// Returns an unused path in `damaged/`. A timeline keeps its name, so that intact states can still be restored from
/// it.
fn path_in_damaged_dir(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let dir = root.join(DAMAGED);
    private::create_dir(&dir)?;
    durable::sync_dir(root)?;

    let relative = path.strip_prefix(root).unwrap_or(path);
    let name = relative.to_string_lossy().replace(&format!("/{VERSION_DIR}/"), "-");
    let mut target = dir.join(&name);
    let mut number = 0;
    while target.exists() {
        number += 1;
        target = dir.join(format!("{name}~{number}"));
    }
    Ok(target)
}

/// Returns the timeline's record, updated with the files that are new or have grown. The record never shrinks, so that
/// damage stays detectable. `open` is the timeline if it is being written. It knows when its last snapshot was fetched,
/// and the length and last zxid of its last log.
pub(crate) fn extended_record(listing: &TimelineFiles, open: Option<&Timeline>) -> io::Result<TimelineRecord> {
    let mut record = listing.record.clone().unwrap_or_default();
    for snapshot in &listing.snapshots {
        let writer = open.filter(|timeline| timeline.snapshot() == snapshot.zxid);
        let fetched_ms = writer.map(Timeline::snapshot_ms);
        let mut measured = match snapshot.record {
            Some(known) => known,
            None => snapshot.measure(fetched_ms.unwrap_or_else(|| snapshot_taken_ms(listing, snapshot)))?,
        };
        if fetched_ms.is_some_and(|time| time != measured.fetched_ms()) {
            measured.renewed_ms = fetched_ms;
        }
        record.snapshots.insert(file_name(&snapshot.path), measured);
    }

    let open_log = open.and_then(Timeline::open_log);
    for log in &listing.logs {
        let len = fs::metadata(&log.path).map_or(0, |file| file.len());
        let measured = if let Some((path, known)) = open_log
            && path == log.path
        {
            known
        } else if log.record.is_none_or(|record| len > record.len) {
            let recorded = log.record.map_or(0, |record| record.last_zxid);
            let last_zxid = last_zxid(&log.path)?.max(recorded);
            LogRecord { len, last_zxid }
        } else {
            continue;
        };
        record.logs.insert(file_name(&log.path), measured);
    }
    record.last_zxid = record.last_zxid.max(record.last_in_files());
    Ok(record)
}

/// Returns the last readable zxid of a log. Readers still detect damage after it, because the recorded length includes
/// the damaged part.
fn last_zxid(path: &Path) -> io::Result<u64> {
    let mut last = 0;
    // Damage ends the reading, and leaves `last` at the entry before it.
    _ = entries(buffered(path)?, |entry| {
        last = entry.zxid.to_u64();
        Ok(())
    });
    Ok(last)
}

/// Creates the marker that shows that a timeline is in the manifest. If it had no marker, also restricts its files to
/// their owner.
pub(crate) fn mark_recorded(listing: &TimelineFiles) -> io::Result<()> {
    let marker = listing.dir.join(manifest::MARKER);
    if marker.exists() || !listing.dir.exists() {
        return Ok(());
    }
    let mut restricted = Ok(());
    for path in listing.files().chain([&listing.dir.join(VERSION_DIR), &listing.dir]) {
        restricted = restricted.and(private::restrict(path));
    }
    // This is no error, because some network file systems have no modes.
    if let Err(error) = restricted {
        tracing::warn!(
            "other users may be able to read {}: cannot change its mode: {error}. On a network share, restrict access \
             with the options of the mount",
            listing.dir.display()
        );
    }
    private::create_file(&marker)?;
    durable::sync_dir(&listing.dir)
}
