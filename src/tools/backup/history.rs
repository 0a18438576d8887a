//! Decides whether a new timeline continues the history of an earlier one, or comes from a server that lost its data.
//!
//! Zxids cannot decide this: a wiped server reuses them, and a restore skips some. But a znode keeps its creation zxid
//! and creation time through every restore, and no other history has the same pair. If any znode survives from an
//! earlier timeline, the oldest znode of the new timeline is such a survivor, so only that one is looked up. A
//! timeline that starts before the previous one is recognized by a transaction that both have.
//!
//! Invariant: if no earlier timeline has that znode, the new timeline starts a new history, unless the previous
//! timeline ended empty. A new history only keeps the earlier timelines from being pruned, and adds warnings. It never
//! causes a server to be rejected.

use std::path::Path;
use std::slice;

use codec::java_dir::open;
use codec::java_file::{FileError, read_snapshot};
use codec::snapshot::Item;
use ids::Zxid;
use tree::txn::TxnOp;

use crate::catalog::TimelineFiles;
use crate::log_reader::{LogReader, end_of, txn_at};
use crate::timeline::compression_suffix;

/// The zxid and time of the transaction that created a znode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Creation {
    zxid: i64,
    time: i64,
}

/// Returns the value of `TimelineRecord::history` for a timeline, and logs a warning if it starts a new history.
/// `earlier` is sorted oldest first.
pub(crate) fn classify(listing: &TimelineFiles, earlier: &[TimelineFiles]) -> String {
    let Some(previous) = earlier.last() else {
        return String::new();
    };
    if includes(listing, previous) {
        return previous.history().to_owned();
    }
    if let Some(parent) = find_parent(listing, earlier) {
        return parent.history().to_owned();
    }
    if is_empty(previous) {
        return previous.history().to_owned();
    }
    tracing::warn!(
        "the data in {} shares no node with the earlier backups: the server may have lost its data, or belong to \
         another ensemble. --keep does not remove the earlier backups. If the data was lost, restore it from {}",
        listing.dir.display(),
        previous.dir.display()
    );
    listing.name.clone()
}

/// Returns whether `listing` starts before `other` and has all of its states, as after `backup --since`.
pub(crate) fn includes(listing: &TimelineFiles, other: &TimelineFiles) -> bool {
    let (Some(first), Some(other_first)) = (listing.snapshots.first(), other.snapshots.first()) else {
        return false;
    };
    if first.zxid >= other_first.zxid {
        return false;
    }
    let end = end_of(other);
    if !other.logs.is_empty() {
        return have_same_txn(listing, other, end);
    }
    // `other` has no transaction to compare, for example because its member had just received the leader's snapshot.
    txn_at(listing, end).is_some() && find_parent(other, slice::from_ref(listing)).is_some()
}

/// Returns whether both timelines have the same transaction with this zxid, and therefore the same state after it.
pub(crate) fn have_same_txn(listing: &TimelineFiles, other: &TimelineFiles, zxid: Zxid) -> bool {
    txn_at(listing, zxid).is_some_and(|txn| txn_at(other, zxid) == Some(txn))
}

/// Returns the newest of the `earlier` timelines that contains the oldest znode of `listing`.
fn find_parent<'t>(listing: &TimelineFiles, earlier: &'t [TimelineFiles]) -> Option<&'t TimelineFiles> {
    let snapshot = listing.snapshots.first()?;
    let Ok(Some(oldest)) = oldest_node(&snapshot.path) else {
        return None;
    };
    earlier
        .iter()
        .rfind(|candidate| snapshot_contains(candidate, oldest) || log_contains(candidate, oldest))
}

/// Returns whether the timeline's first snapshot at or after the zxid of `wanted` has a znode with that creation. One
/// snapshot is enough, because a znode that outlived the timeline is in every snapshot after its creation.
fn snapshot_contains(listing: &TimelineFiles, wanted: Creation) -> bool {
    let mut snapshots = listing.snapshots.iter();
    let Some(snapshot) = snapshots.find(|snapshot| snapshot.zxid.to_wire() >= wanted.zxid) else {
        return false;
    };
    let mut is_found = false;
    // A damaged snapshot is evidence only as far as it can be read.
    _ = visit_nodes(&snapshot.path, |creation| is_found |= creation == wanted);
    is_found
}

/// Returns whether the timeline's log has a transaction with the zxid and time of `wanted`.
fn log_contains(listing: &TimelineFiles, wanted: Creation) -> bool {
    let Some(index) = listing.logs.iter().rposition(|log| log.zxid.to_wire() <= wanted.zxid) else {
        return false;
    };
    let mut reader = LogReader::at_file(listing, index);
    while let Ok(Some(txn)) = reader.next_txn() {
        let zxid = txn.zxid.to_wire();
        if zxid >= wanted.zxid {
            return zxid == wanted.zxid && txn.time == wanted.time;
        }
    }
    false
}

/// Returns whether a timeline is known to end without any persistent znode.
fn is_empty(listing: &TimelineFiles) -> bool {
    let mut reader = LogReader::after(listing, listing.last_snapshot());
    loop {
        match reader.next_txn() {
            Ok(Some(txn)) if matches!(txn.op, TxnOp::Create(_) | TxnOp::Multi(_)) => return false,
            Err(_) => return false,
            Ok(Some(_)) => {}
            Ok(None) => break,
        }
    }
    listing
        .snapshots
        .last()
        .is_some_and(|snapshot| matches!(oldest_node(&snapshot.path), Ok(None)))
}

/// Returns the earliest creation among the znodes that [`visit_nodes`] visits.
fn oldest_node(snapshot: &Path) -> Result<Option<Creation>, FileError> {
    let mut oldest: Option<Creation> = None;
    visit_nodes(snapshot, |creation| {
        if oldest.is_none_or(|known| creation < known) {
            oldest = Some(creation);
        }
    })?;
    Ok(oldest)
}

/// Visits the znodes of a snapshot, except ephemeral ones and those that every server starts with.
fn visit_nodes(snapshot: &Path, mut visit: impl FnMut(Creation)) -> Result<(), FileError> {
    let file = open(snapshot, &compression_suffix(snapshot))?;
    read_snapshot(file, |item| {
        // The znodes that every server starts with have czxid 0. An ephemeral znode has a positive owner, whereas
        // containers and TTL znodes have a negative one.
        if let Item::Node { stat, .. } = item
            && stat.czxid > 0
            && stat.ephemeral_owner <= 0
        {
            visit(Creation {
                zxid: stat.czxid,
                time: stat.ctime,
            });
        }
        Ok(())
    })?;
    Ok(())
}
