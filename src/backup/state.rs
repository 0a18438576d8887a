//! Loads one state of a backup as a tree, for `restore` and `cli --backup`.
//!
//! The point in time is resolved to a timeline and a zxid. The newest intact snapshot up to that zxid is loaded, and
//! the log is replayed from there.
//!
//! Invariant: the result is the requested state or an error, never an older state.

use std::path::Path;

use codec::java_dir::ImportedState;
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
pub fn load(backups: &Path, moment: PointInTime, options: TreeOptions) -> Result<ImportedState, FindError> {
    read_consistently(backups, |catalog| load_from(catalog, moment, options))
}

fn load_from(catalog: &Catalog, moment: PointInTime, options: TreeOptions) -> Result<ImportedState, FindError> {
    let (listing, upto) = locate(catalog, moment)?;
    let mut warnings = Vec::new();
    let mut replay = newest_snapshot(listing, upto, options, &mut warnings)?;
    let advanced = replay.advance(upto);
    let advised = |broken: DamagedFile| broken.with_advice(&listing.dir, Some(replay.reached));
    if !advanced.map_err(advised)? && replay.reached < upto.min(listing.last_snapshot()) {
        let problem = format!("its log ends with {}, before the requested state", replay.reached);
        return Err(advised(DamagedFile::new(&listing.dir, problem)).into());
    }
    // A zxid with counter 0 marks the start of an epoch, and has no transaction.
    if matches!(moment, PointInTime::Zxid(_)) && replay.reached != upto && upto.counter() != 0 {
        let last = replay.reached;
        let command = restore_command(&listing.dir, replay.reached);
        let text =
            format!("there was no transaction {upto}: the last one before it is {last}. To use that state: {command}");
        return Err(FindError::Uncovered(text));
    }
    // A successful replay up to a zxid proves that state. For other targets, only the manifest shows whether the backup
    // is complete.
    if !matches!(moment, PointInTime::Zxid(_)) {
        catalog.check_extent().map_err(advised)?;
    }
    warnings.extend(replay.warnings());
    if moment == PointInTime::Newest && listing.record.is_none() {
        warnings.push(unrecorded(listing));
    }
    let further = catalog
        .timelines
        .iter()
        .map(|listing| (end_of(listing), listing))
        .max_by_key(|(end, _)| *end);
    // Consider only timelines from before this history began. Restoring the lost data returns to their history, which
    // ends the warning.
    let unrelated = catalog
        .timelines
        .iter()
        .rfind(|other| other.name.as_str() < listing.history());
    if let Some(other) = unrelated.filter(|_| !matches!(moment, PointInTime::Zxid(_))) {
        warnings.push(format!(
            "this state shares no node with the timeline {}. If the server had lost its data, restore that one instead: {}",
            other.name,
            restore_command(&other.dir, end_of(other))
        ));
    }
    if let Some((end, other)) = further.filter(|(end, _)| moment == PointInTime::Newest && *end > replay.reached) {
        warnings.push(format!(
            "the newest timeline ends with {}, but an older one reaches {end}. If the server had lost its data, restore that one \
             instead: {}",
            replay.reached,
            restore_command(&other.dir, end)
        ));
    }
    replay.add_missing_sessions();
    let Replay {
        tree,
        snapshot,
        reached,
        txns,
        compared,
        fuzzy_until,
        ..
    } = replay;
    let furthest = furthest_point(catalog);
    let went_on = furthest.map(|(end, _)| end).max(fuzzy_until);
    let went_on_at_ms = furthest.map(|(_, at_ms)| at_ms);
    let is_digest_right = (compared > 0).then_some(true);
    let epochs = [reached.epoch(); 2];
    Ok(ImportedState {
        tree,
        snapshot,
        txns,
        is_digest_right,
        warnings,
        epochs,
        went_on,
        went_on_at_ms,
    })
}

/// Returns the highest zxid in the whole backup directory, even if `catalog` lists only one of its timelines, and the last
/// time at which that timeline is known to have been current.
fn furthest_point(catalog: &Catalog) -> Option<(Zxid, i64)> {
    let whole = Catalog::read_all(&catalog.dir).ok();
    let point = |listing: &TimelineFiles| {
        let complete_until_ms = listing.record.as_ref().and_then(|record| record.complete_until_ms);
        (end_of(listing), complete_until_ms.unwrap_or(listing.begun_ms))
    };
    whole
        .iter()
        .chain([catalog])
        .flat_map(|catalog| &catalog.timelines)
        .map(point)
        .max()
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
        .map_err(|broken| broken.with_advice(&listing.dir, None))?;
    let mut damaged: Option<(Zxid, DamagedFile)> = None;
    for snapshot in listing.snapshots.iter().rev().filter(|snapshot| snapshot.zxid <= upto) {
        let mut replay = match Replay::load(listing, snapshot, options) {
            Ok(replay) => replay,
            Err(broken) => {
                damaged.get_or_insert((snapshot.zxid, broken));
                continue;
            }
        };
        if let Some((zxid, broken)) = damaged {
            if !matches!(replay.advance(zxid), Ok(true)) {
                return Err(broken.with_advice(&listing.dir, Some(replay.reached)));
            }
            warnings.push(format!("{broken}. An earlier snapshot and the log were used instead"));
        }
        return Ok(replay);
    }
    let broken = damaged.map_or_else(
        || DamagedFile::new(&first.path, "it is newer than the requested state"),
        |(_, broken)| broken,
    );
    Err(broken.with_advice(&listing.dir, None))
}

/// Returns the warning for a timeline that the manifest does not list.
pub(super) fn unrecorded(listing: &TimelineFiles) -> String {
    format!(
        "{} is not in a manifest, so files missing at its end cannot be detected. The next `ringkeeper backup` records it",
        listing.dir.display()
    )
}
