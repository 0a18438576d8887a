//! Loads one state of a backup as a tree, for `restore` and `cli --backup`.
//!
//! The point in time is resolved to a timeline and a zxid. The newest intact snapshot up to that zxid is loaded, and
//! the log is replayed from there.
//!
//! Invariant: the result is the requested state or an error, never an older state.

use std::path::Path;

use codec::java_dir::{ImportedState, MemberEpochs};
use ids::Zxid;
use tree::tree::TreeOptions;

use crate::catalog::{Catalog, TimelineFiles, read_consistently};
use crate::damage::{DamagedFile, restore_command};
use crate::log_reader::end_of;
use crate::point_in_time::{FindError, PointInTime, locate};
use crate::replay::Replay;

/// Builds the tree at a point in time. `backups` is a backup directory, or one of its timelines.
///
/// # Errors
/// The backup does not cover that point, or a file that is needed for it is missing or damaged.
pub fn load(backups: &Path, point: PointInTime, options: TreeOptions) -> Result<ImportedState, FindError> {
    read_consistently(backups, |catalog| load_from(catalog, point, options))
}

fn load_from(catalog: &Catalog, point: PointInTime, options: TreeOptions) -> Result<ImportedState, FindError> {
    let (listing, upto) = locate(catalog, point)?;
    let mut warnings = Vec::new();
    let mut replay = newest_snapshot(listing, upto, options, &mut warnings)?;
    replay_to(&mut replay, catalog, listing, point, upto)?;

    warnings.extend(replay.warnings());
    if point == PointInTime::Newest && listing.record.is_none() {
        warnings.push(unrecorded_warning(listing));
    }
    if !matches!(point, PointInTime::Zxid(_))
        && let Some(warning) = unrelated_history_warning(catalog, listing)
    {
        warnings.push(warning);
    }
    if point == PointInTime::Newest
        && let Some(warning) = longer_timeline_warning(catalog, replay.reached)
    {
        warnings.push(warning);
    }

    replay.add_missing_sessions();
    let furthest = furthest_point(catalog);
    Ok(ImportedState {
        tree: replay.tree,
        snapshot: replay.snapshot,
        txns: replay.txns,
        digest_matches: (replay.compared > 0).then_some(true),
        warnings,
        epochs: MemberEpochs::settled(replay.reached.epoch()),
        continued_to: furthest.map(|end| end.zxid).max(replay.fuzzy_until),
        continued_at_ms: furthest.map(|end| end.current_at_ms),
    })
}

/// Replays the log of `listing` up to `upto`, and fails unless the result is the state that `point` names.
fn replay_to(
    replay: &mut Replay<'_>,
    catalog: &Catalog,
    listing: &TimelineFiles,
    point: PointInTime,
    upto: Zxid,
) -> Result<(), FindError> {
    let advanced = replay.advance(upto);
    let last = replay.reached;
    let advised = |damage: DamagedFile| damage.with_advice(&listing.dir, Some(last));
    let is_reached = advanced.map_err(advised)?;
    if !is_reached && last < upto.min(listing.last_snapshot()) {
        let problem = format!("its log ends with {last}, before the requested state");
        return Err(advised(DamagedFile::new(&listing.dir, problem)).into());
    }

    match point {
        // A zxid with counter 0 marks the start of an epoch, and has no transaction.
        PointInTime::Zxid(_) if last != upto && upto.counter() != 0 => {
            let command = restore_command(&listing.dir, last);
            Err(FindError::Uncovered(format!(
                "there was no transaction {upto}: the last one before it is {last}. To use that state: {command}"
            )))
        }
        // A successful replay up to a zxid proves that state.
        PointInTime::Zxid(_) => Ok(()),
        // Only the manifest shows whether the backup is complete.
        PointInTime::Newest | PointInTime::Time(_) => Ok(catalog.check_extent().map_err(advised)?),
    }
}

/// Returns a warning if an unrelated history precedes that of `listing`.
fn unrelated_history_warning(catalog: &Catalog, listing: &TimelineFiles) -> Option<String> {
    // Consider only the timelines from before this history began. If the operator restores the lost data, later
    // timelines belong to the earlier history again, and the warning ends.
    let mut timelines = catalog.timelines.iter();
    let unrelated = timelines.rfind(|earlier| earlier.name.as_str() < listing.history())?;
    Some(format!(
        "this state shares no node with the timeline {}. If the server had lost its data, restore that one instead: {}",
        unrelated.name,
        restore_command(&unrelated.dir, end_of(unrelated))
    ))
}

/// Returns a warning if a timeline ends after `newest`, which is the end of the newest one.
fn longer_timeline_warning(catalog: &Catalog, newest: Zxid) -> Option<String> {
    let ends = catalog.timelines.iter().map(|listing| (end_of(listing), listing));
    let (end, longest) = ends.max_by_key(|(end, _)| *end)?;
    if end <= newest {
        return None;
    }
    Some(format!(
        "the newest timeline ends with {newest}, but an older one reaches {end}. If the server had lost its data, \
         restore that one instead: {}",
        restore_command(&longest.dir, end)
    ))
}

/// Where a timeline ends. Ends are ordered by zxid first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimelineEnd {
    zxid: Zxid,
    /// The last time at which the timeline is known to have been current, in ms since 1970.
    current_at_ms: i64,
}

/// Returns the highest end in the whole backup directory, even if `catalog` lists only one of its timelines.
fn furthest_point(catalog: &Catalog) -> Option<TimelineEnd> {
    // If the directory cannot be listed, the timelines of `catalog` remain.
    let whole = Catalog::read_all(&catalog.dir).ok();
    let point = |listing: &TimelineFiles| {
        let complete_until_ms = listing.record.as_ref().and_then(|record| record.complete_until_ms);
        TimelineEnd {
            zxid: end_of(listing),
            current_at_ms: complete_until_ms.unwrap_or(listing.begun_ms),
        }
    };
    let all_timelines = whole.iter().flat_map(|whole| &whole.timelines);
    all_timelines.chain(&catalog.timelines).map(point).max()
}

/// Loads the newest snapshot up to `upto`. If it is damaged, an older one is used, provided that the log connects the
/// two.
fn newest_snapshot<'l>(
    listing: &'l TimelineFiles,
    upto: Zxid,
    options: TreeOptions,
    warnings: &mut Vec<String>,
) -> Result<Replay<'l>, DamagedFile> {
    let first = listing
        .first_snapshot()
        .map_err(|damage| damage.with_advice(&listing.dir, None))?;
    // The zxid and the error of the newest damaged snapshot. The log must reach that zxid from an older snapshot.
    let mut damaged: Option<(Zxid, DamagedFile)> = None;
    for snapshot in listing.snapshots.iter().rev().filter(|snapshot| snapshot.zxid <= upto) {
        let mut replay = match Replay::load(listing, snapshot, options) {
            Ok(replay) => replay,
            Err(damage) => {
                damaged.get_or_insert((snapshot.zxid, damage));
                continue;
            }
        };
        if let Some((zxid, damage)) = damaged {
            if !matches!(replay.advance(zxid), Ok(true)) {
                return Err(damage.with_advice(&listing.dir, Some(replay.reached)));
            }
            warnings.push(format!("{damage}. An earlier snapshot and the log were used instead"));
        }
        return Ok(replay);
    }
    let damage = match damaged {
        Some((_, damage)) => damage,
        None => DamagedFile::new(&first.path, "it is newer than the requested state"),
    };
    Err(damage.with_advice(&listing.dir, None))
}

/// Returns the warning for a timeline that the manifest does not list.
pub(super) fn unrecorded_warning(listing: &TimelineFiles) -> String {
    format!(
        "{} is not in a manifest, so files missing at its end cannot be detected. The next `ringkeeper backup` \
         records it",
        listing.dir.display()
    )
}
