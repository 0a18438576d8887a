//! Resolves a point in time (newest, a zxid or a timestamp) to a state in a backup.
//!
//! Invariant: a timestamp is resolved only if the backup covers it. Either a later transaction follows in the same
//! timeline, or the server confirmed at a later time that there were no further transactions.

use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ids::Zxid;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use time_format::dates::{TimeError, format_local, parse_time};

use crate::catalog::{Catalog, TimelineFiles, read_consistently};
use crate::damage::{DamagedFile, restore_command};
use crate::history::have_same_txn;
use crate::log_reader::{LogReader, end_of, snapshot_taken_ms};

/// Selects a state of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PointInTime {
    /// The newest state.
    #[default]
    Newest,
    /// The state after this transaction.
    Zxid(Zxid),
    /// The state at this time, in ms since 1970.
    Time(i64),
}

/// Why a text is not a [`PointInTime`]. Each variant holds the text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParsePointError {
    /// The text starts with `0x`, but no valid zxid follows.
    #[error("{0:?} is not a zxid")]
    Zxid(String),
    /// The text has none of the accepted forms.
    #[error(
        "{0:?} is not a zxid (0x50000001a), a time (2026-12-21T14:00 or 2026-12-21T13:00Z), an age (90m) or newest"
    )]
    Unrecognized(String),
    /// The text is a time that needs an offset.
    #[error("cannot use {0:?}: {1}")]
    Time(String, TimeError),
}

impl FromStr for PointInTime {
    type Err = ParsePointError;

    fn from_str(text: &str) -> Result<PointInTime, ParsePointError> {
        let text = text.trim();
        if text == "newest" {
            return Ok(PointInTime::Newest);
        }
        if let Some(zxid) = text.strip_prefix("0x") {
            let zxid = u64::from_str_radix(zxid, 16).map_err(|_| ParsePointError::Zxid(text.to_owned()))?;
            return Ok(PointInTime::Zxid(Zxid::from_u64(zxid)));
        }
        let time = match parse_time(text) {
            Ok(time) => time,
            Err(TimeError::Syntax) => {
                let time = text.parse().ok().and_then(time_ago);
                time.ok_or_else(|| ParsePointError::Unrecognized(text.to_owned()))?
            }
            Err(error) => return Err(ParsePointError::Time(text.to_owned(), error)),
        };
        Ok(PointInTime::Time(time.as_millisecond()))
    }
}

/// Returns the current time minus `age`, or `None` if `age` is negative or out of range. A day has 24 hours.
pub fn time_ago(age: Span) -> Option<Timestamp> {
    if age.is_negative() {
        return None;
    }
    let time = Timestamp::now().to_zoned(TimeZone::UTC).checked_sub(age).ok()?;
    Some(time.timestamp())
}

/// Formats a time in the local time zone.
pub fn format_time(time_ms: i64) -> String {
    format_local(time_ms, "%Y-%m-%d %H:%M:%S %Z")
}

/// Formats a time with milliseconds, in a form that parses as a [`PointInTime`].
pub fn format_time_exact(time_ms: i64) -> String {
    format_local(time_ms, "%Y-%m-%dT%H:%M:%S%.3f%:z")
}

/// The location of a state in a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateLocation {
    /// The directory of the timeline.
    pub dir: PathBuf,
    /// The last transaction included in the state.
    pub upto: Zxid,
    /// The last transaction of the whole backup.
    pub last: Zxid,
}

/// Why a backup cannot provide a state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// The directory cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The directory contains no backup.
    #[error("there is no backup in {}", .0.display())]
    NoBackup(PathBuf),
    /// The requested point is before the start of the backup.
    #[error("the requested point is before the start of the backup, which is {0}")]
    BeforeStart(String),
    /// The zxid is after the end of the backup.
    #[error("the backup ends with {0}: use that zxid, or newest")]
    AfterEnd(Zxid),
    /// The requested point is in a gap between two timelines, or after the time up to which the backup is known to be
    /// complete.
    #[error("{0}")]
    Uncovered(String),
    /// A file that is needed is missing or damaged.
    #[error(transparent)]
    Damaged(#[from] DamagedFile),
}

/// Finds a state in a backup directory. If several timelines contain a zxid, the newest timeline is used.
///
/// # Errors
/// See [`FindError`].
pub fn find(backups: &Path, point: PointInTime) -> Result<StateLocation, FindError> {
    read_consistently(backups, |catalog| {
        let (timeline, upto) = locate(catalog, point)?;
        let upto = upto.min(end_of(timeline));
        if !matches!(point, PointInTime::Zxid(_)) {
            catalog
                .check_extent()
                .map_err(|damage| damage.with_advice(&timeline.dir, Some(upto)))?;
        }
        let last = catalog.timelines.iter().map(end_of).max().unwrap_or(upto);
        Ok(StateLocation {
            dir: timeline.dir.clone(),
            upto,
            last,
        })
    })
}

/// Returns the timeline that contains a point in time, and the last transaction to apply. That is [`Zxid::MAX`] for the
/// newest state.
pub(super) fn locate(catalog: &Catalog, point: PointInTime) -> Result<(&TimelineFiles, Zxid), FindError> {
    let Some(newest) = catalog.timelines.last() else {
        catalog
            .check_manifest()
            .map_err(|damage| damage.with_advice(&catalog.dir, None))?;
        return Err(FindError::NoBackup(catalog.dir.clone()));
    };
    match point {
        PointInTime::Newest => Ok((newest, Zxid::MAX)),
        PointInTime::Zxid(zxid) => Ok((locate_zxid(&catalog.timelines, zxid)?, zxid)),
        PointInTime::Time(time) => locate_time(&catalog.timelines, time),
    }
}

/// Returns the timeline that contains `zxid`, or the newest of several.
fn locate_zxid(timelines: &[TimelineFiles], zxid: Zxid) -> Result<&TimelineFiles, FindError> {
    let spans_zxid = |timeline: &&TimelineFiles| first_zxid(timeline) <= zxid && zxid <= end_of(timeline);
    let newest_first: Vec<&TimelineFiles> = timelines.iter().rev().filter(spans_zxid).collect();
    match newest_first[..] {
        [] => Err(explain_missing_zxid(timelines, zxid)),
        [only] => Ok(only),
        [newest, ..] => Ok(choose_timeline(&newest_first, zxid).unwrap_or(newest)),
    }
}

/// Returns the error for a zxid that no timeline spans. It is before the backup, after it, or in a gap.
fn explain_missing_zxid(timelines: &[TimelineFiles], zxid: Zxid) -> FindError {
    // Of the timelines that end before the zxid, this one ends last.
    let closest = timelines
        .iter()
        .enumerate()
        .filter(|(_, timeline)| first_zxid(timeline) <= zxid)
        .max_by_key(|(_, timeline)| end_of(timeline));
    let Some((index, timeline)) = closest else {
        let start = timelines.iter().map(first_zxid).min().unwrap_or_default();
        return FindError::BeforeStart(start.to_string());
    };

    let is_newest = index + 1 == timelines.len();
    if is_newest {
        FindError::AfterEnd(end_of(timeline))
    } else {
        uncovered(timelines, index, &zxid.to_string())
    }
}

/// Returns the zxid of a timeline's oldest snapshot, or [`Zxid::MAX`] if it has none.
fn first_zxid(timeline: &TimelineFiles) -> Zxid {
    timeline.snapshots.first().map_or(Zxid::MAX, |snapshot| snapshot.zxid)
}

/// Returns the first of `timelines` that really contains the state `zxid`. Spanning the zxid is not enough: the
/// timeline of a restored server spans the zxids that the restore has discarded, but lacks their transactions.
fn choose_timeline<'t>(timelines: &[&'t TimelineFiles], zxid: Zxid) -> Option<&'t TimelineFiles> {
    let mut matching = timelines.iter().filter(|timeline| may_contain(timeline, zxid));
    let timeline = matching.next()?;
    // A wiped server reuses zxids, so another timeline may have a different state with the same zxid. Warn about that.
    if let Some(other) = matching.find(|other| zxid < other.recorded_end() && !have_same_txn(timeline, other, zxid)) {
        let used = timeline.dir.display();
        let other = other.dir.display();
        tracing::warn!(
            "using {zxid} from the timeline {used}. It also occurs in {other}: pass that directory to use it instead"
        );
    }
    Some(timeline)
}

/// Returns false if the timeline skips this zxid. Damage is left to the replay, which reports it.
fn may_contain(timeline: &TimelineFiles, zxid: Zxid) -> bool {
    if timeline.snapshots.iter().any(|snapshot| snapshot.zxid == zxid) {
        return true;
    }
    // A zxid with counter 0 marks the start of an epoch, and has no transaction.
    let matches = |next: Zxid| next == zxid || (zxid.counter() == 0 && next.epoch() == zxid.epoch());
    let previous = Zxid::from_u64(zxid.to_u64().saturating_sub(1));
    match LogReader::after(timeline, previous).next_txn() {
        Ok(txn) => txn.is_some_and(|txn| matches(txn.zxid)),
        Err(_) => true,
    }
}

/// Returns the timeline that covers `time`, and its last transaction at or before that time.
fn locate_time(timelines: &[TimelineFiles], time: i64) -> Result<(&TimelineFiles, Zxid), FindError> {
    let begun_count = timelines.partition_point(|timeline| timeline.begun_ms <= time);
    let current = begun_count.checked_sub(1);
    // The neighbors may cover the time too. A timeline's start is rounded to seconds and comes from another clock than
    // its transactions, and its first snapshot can be older than that start.
    let previous = begun_count.checked_sub(2);
    let next = Some(begun_count);
    let candidates = [current, previous, next];
    // `backup --since` begins a timeline with a much older snapshot.
    let reaching_back = (begun_count + 1..timelines.len()).filter(|&index| taken_ms(&timelines[index]) <= time);
    let mut first_damage = None;
    for index in candidates.into_iter().flatten().chain(reaching_back) {
        let Some(timeline) = timelines.get(index) else {
            continue;
        };
        match state_at(timeline, time) {
            Ok(Some(upto)) => return Ok((timeline, upto)),
            Ok(None) => {}
            Err(damage) => _ = first_damage.get_or_insert(damage),
        }
    }
    if let Some(damage) = first_damage {
        return Err(damage.into());
    }

    // No timeline covers the time: it is either in a gap, or before the first one.
    let has_started = |timeline: &TimelineFiles| {
        taken_ms(timeline) <= time || complete_until(timeline).is_some_and(|until| until < time)
    };
    let last_begun = timelines[..begun_count].iter().rposition(has_started);
    // A timeline from `backup --since` can end before it has begun.
    match last_begun.or_else(|| timelines.iter().position(has_started)) {
        Some(index) => Err(uncovered(timelines, index, &format_time_exact(time))),
        None => {
            let start = timelines.iter().map(taken_ms).min().unwrap_or_default();
            Err(FindError::BeforeStart(format_time_exact(start)))
        }
    }
}

/// Returns when a timeline's first snapshot was taken.
fn taken_ms(timeline: &TimelineFiles) -> i64 {
    let first = timeline.snapshots.first();
    first.map_or(timeline.begun_ms, |first| snapshot_taken_ms(timeline, first))
}

/// Returns the error for a point after the end of the timeline at `index`.
fn uncovered(timelines: &[TimelineFiles], index: usize, point: &str) -> FindError {
    let timeline = &timelines[index];
    let end = end_of(timeline);
    let place = match timelines.get(index + 1) {
        Some(next) => format!("in a gap of the backup, before the timeline {}", next.name),
        None => "after the end of the backup".to_owned(),
    };
    let until = complete_until(timeline)
        .map(|time| format!(", current at {}", format_time_exact(time)))
        .unwrap_or_default();
    FindError::Uncovered(format!(
        "{point} is {place}. The last state before it is {end}{until}. To use that state, name its zxid: \
         `@{end}` in `cli`, or {}",
        restore_command(&timeline.dir, end)
    ))
}

/// Returns the time until which the last state of a timeline is known to have been current.
fn complete_until(timeline: &TimelineFiles) -> Option<i64> {
    timeline.record.as_ref()?.complete_until_ms
}

/// Returns the last transaction at or before `time`, or `None` if the timeline does not prove that it is the last one.
fn state_at(timeline: &TimelineFiles, time: i64) -> Result<Option<Zxid>, DamagedFile> {
    let advised = |damage: DamagedFile, intact| damage.with_advice(&timeline.dir, intact);
    let first = timeline.first_snapshot().map_err(|damage| advised(damage, None))?;
    let starts_in_time =
        |&index: &usize| matches!(LogReader::at_file(timeline, index).next_txn(), Ok(Some(txn)) if txn.time <= time);
    let first_log = (0..timeline.logs.len()).rfind(starts_in_time).unwrap_or(0);

    let mut reader = LogReader::at_file(timeline, first_log);
    // `upto` is the latest state that is known to precede `time`, and `known_until` is the time of its transaction.
    let mut upto = (snapshot_taken_ms(timeline, first) <= time).then_some(first.zxid);
    let mut known_until = None;
    while let Some(txn) = reader.next_txn().map_err(|damage| advised(damage, upto))? {
        // Clocks can be set back. Stop at the first transaction after `time`, even if later ones have earlier
        // timestamps.
        if txn.time > time {
            return Ok(upto);
        }
        if txn.zxid >= first.zxid {
            upto = Some(txn.zxid);
            known_until = Some(txn.time);
        }
    }

    // No later transaction follows. `upto` is then valid only if it is the timeline's end, and was current at `time`.
    let covered_until = known_until.max(complete_until(timeline));
    let is_covered = covered_until.is_some_and(|until| time <= until);
    Ok(upto.filter(|upto| is_covered && *upto >= timeline.recorded_end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::BackupFile;
    use crate::manifest::{SnapshotRecord, TimelineRecord};

    #[test]
    fn a_point_in_time_parses_from_a_zxid_a_time_or_an_age() {
        const DECEMBER_21_13_00_UTC_MS: i64 = 1_797_858_000_000;
        const MINUTE_MS: i64 = 60_000;

        assert_eq!("newest".parse(), Ok(PointInTime::Newest));
        assert_eq!(
            "0x500000001".parse(),
            Ok(PointInTime::Zxid(Zxid::from_u64(0x5_0000_0001)))
        );
        assert_eq!(
            "2026-12-21T13:00Z".parse(),
            Ok(PointInTime::Time(DECEMBER_21_13_00_UTC_MS))
        );
        assert_eq!(
            "2026-12-21T14:00:00+01:00".parse(),
            Ok(PointInTime::Time(DECEMBER_21_13_00_UTC_MS))
        );

        let Ok(PointInTime::Time(time)) = "90m".parse() else {
            panic!("90m should parse as a time")
        };
        let age = Timestamp::now().as_millisecond() - time;
        assert_eq!(age / MINUTE_MS, 90, "{age}");
    }

    /// Regression test: `backup --since` can end before its timeline's name, and a time between the two was reported as
    /// before the start.
    #[test]
    fn a_time_after_a_fetched_history_is_after_the_end() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("version-2")).unwrap();
        let snapshot = BackupFile {
            zxid: Zxid::ZERO,
            path: folder.path().join("version-2/snapshot.0"),
            record: Some(SnapshotRecord {
                len: 0,
                crc32: 0,
                taken_ms: 10_000,
                renewed_ms: None,
            }),
        };
        let timelines = [TimelineFiles {
            dir: folder.path().to_owned(),
            name: String::new(),
            begun_ms: 60_000,
            record: Some(TimelineRecord {
                complete_until_ms: Some(50_000),
                ..TimelineRecord::default()
            }),
            snapshots: vec![snapshot],
            logs: Vec::new(),
        }];

        let error_at = |time| locate_time(&timelines, time).err().unwrap().to_string();
        assert!(error_at(5_000).contains("before the start of the backup"));
        assert!(error_at(55_000).contains("after the end of the backup"));
    }

    #[test]
    fn other_texts_are_not_points_in_time() {
        for text in ["", "0xg", "yesterday", "-5m", "12"] {
            assert!(text.parse::<PointInTime>().is_err(), "{text:?}");
        }
    }
}
