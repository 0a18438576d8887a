//! Finds when a znode or its descendants were deleted, by replaying the timelines of a backup.
//!
//! The tree is built because a transaction does not name the kind of znode that it deletes, and the end of a session
//! may not even name the paths.

mod tracker;

use std::path::{Path, PathBuf};

use ids::Zxid;
use tree::owner::OwnerRules;
use tree::tree::TreeOptions;

use crate::catalog::{Catalog, TimelineFiles};
use crate::damage::DamagedFile;
use crate::history::includes;
use crate::log_reader::snapshot_state;
use crate::point_in_time::FindError;
use crate::replay::Replay;
use crate::start::StartState;
use tracker::Tracker;
pub use tracker::{Cause, Deletion};

/// A timeline that was searched.
#[derive(Debug)]
pub struct SearchedTimeline {
    /// The timeline's directory.
    pub dir: PathBuf,
    /// Its first state.
    pub start: StartState,
    /// Its last state.
    pub last: Zxid,
    /// Whether the znode exists in the first state.
    pub has_path_at_start: bool,
    /// Whether the znode exists in the last state.
    pub has_path_at_end: bool,
}

/// Calls `on_deletion` with the directory of a timeline and each deletion at or below `path` in it, oldest first.
/// Returns the outcome for each timeline. Damage ends the search only in its own timeline.
///
/// # Errors
/// `backups` contains no backup, or it is unknown whether the backup is complete.
pub fn search(
    backups: &Path,
    path: &str,
    mut on_deletion: impl FnMut(&Path, Deletion),
) -> Result<Vec<Result<SearchedTimeline, DamagedFile>>, FindError> {
    let catalog = Catalog::read(backups)?;
    let mut outcomes = Vec::new();
    for (index, listing) in catalog.timelines.iter().enumerate() {
        let later = &catalog.timelines[index + 1..];
        if !later.iter().any(|other| includes(other, listing)) {
            outcomes.push(search_timeline(listing, path, |found| on_deletion(&listing.dir, found)));
        }
    }

    catalog.check_extent()?;
    if outcomes.is_empty() {
        return Err(FindError::NoBackup(catalog.dir));
    }
    Ok(outcomes)
}

fn search_timeline(
    listing: &TimelineFiles,
    path: &str,
    on_deletion: impl FnMut(Deletion),
) -> Result<SearchedTimeline, DamagedFile> {
    // `extended_types` allows TTL znodes, and has no effect if the backup contains none.
    let owners = OwnerRules {
        extended_types: true,
        ..OwnerRules::default()
    };
    let snapshot = listing.first_snapshot()?;
    let mut replay = Replay::load(listing, snapshot, TreeOptions { owners, digest: true })?;
    let has_path_at_start = replay.tree.get(path).is_some();

    let start = snapshot_state(listing, snapshot);
    let mut tracker = Tracker::new(path, start, on_deletion);
    let replayed = replay.advance_with(Zxid::MAX, |tree, txn| tracker.on_txn(tree, txn));
    tracker.finish();
    replayed?;

    Ok(SearchedTimeline {
        dir: listing.dir.clone(),
        start,
        last: replay.reached,
        has_path_at_start,
        has_path_at_end: replay.tree.get(path).is_some(),
    })
}
