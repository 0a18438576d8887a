//! Decides whether a new timeline continues the history of an earlier one, or comes from a server that lost its data.
//!
//! Zxids cannot decide this: a wiped server reuses them, and a restore skips some. But a znode keeps its creation zxid
//! and creation time through every restore, and no other history has the same pair. If any znode survives from an
//! earlier timeline, the oldest znode of the new timeline is such a survivor, so only that one is looked up.
//!
//! Invariant: without such evidence, the timeline starts a new history. This only stops pruning and adds warnings. It
//! never causes a server to be rejected.

use std::path::Path;

use codec::java_dir::open;
use codec::java_file::{FileError, read_snapshot};
use codec::snapshot::Item;
use tree::txn::TxnOp;

use crate::catalog::TimelineFiles;
use crate::log_reader::LogReader;

/// The zxid and time of the transaction that created a znode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Creation {
    zxid: i64,
    time: i64,
}

/// Returns the value of `TimelineRecord::history` for a timeline, and logs a warning if it starts a new history.
/// `earlier` is sorted oldest first.
pub fn classify(listing: &TimelineFiles, earlier: &[TimelineFiles]) -> String {
    let Some(previous) = earlier.last() else {
        return String::new();
    };
    let oldest = listing
        .snapshots
        .first()
        .and_then(|snapshot| oldest_node(&snapshot.path).ok()?);
    let parent = oldest.and_then(|oldest| earlier.iter().rfind(|other| contains(other, oldest)));
    if let Some(parent) = parent.or_else(|| is_empty(previous).then_some(previous)) {
        return parent.history().to_owned();
    }
    tracing::warn!(
        "the data in {} shares no node with the earlier backups: the server may have lost its data, or belong to \
         another ensemble. --keep does not remove the earlier backups. If the data was lost, restore it from {}",
        listing.dir.display(),
        previous.dir.display()
    );
    listing.name.clone()
}

/// Returns whether a timeline contains the creation `wanted`, in a snapshot or in its log.
fn contains(listing: &TimelineFiles, wanted: Creation) -> bool {
    let in_snapshot = |path: &Path| {
        let mut is_found = false;
        _ = visit_nodes(path, |creation| is_found |= creation == wanted);
        is_found
    };
    let in_log = |index| {
        let mut reader = LogReader::at_file(listing, index);
        let mut txns = std::iter::from_fn(|| reader.next_txn().ok()?);
        let txn = txns.find(|txn| txn.zxid.to_wire() >= wanted.zxid);
        txn.is_some_and(|txn| {
            Creation {
                zxid: txn.zxid.to_wire(),
                time: txn.time,
            } == wanted
        })
    };
    // A znode that outlived the timeline is in the first snapshot after its creation.
    let snapshot = listing
        .snapshots
        .iter()
        .find(|snapshot| snapshot.zxid.to_wire() >= wanted.zxid);
    snapshot.is_some_and(|snapshot| in_snapshot(&snapshot.path))
        || listing
            .logs
            .iter()
            .rposition(|log| log.zxid.to_wire() <= wanted.zxid)
            .is_some_and(in_log)
}

/// Returns whether a timeline is known to end without any persistent znode.
fn is_empty(listing: &TimelineFiles) -> bool {
    let mut reader = LogReader::after(listing, listing.last_snapshot());
    loop {
        match reader.next_txn().map(|txn| txn.map(|txn| txn.op)) {
            Ok(Some(TxnOp::Create(_) | TxnOp::Multi(_))) | Err(_) => return false,
            Ok(Some(_)) => {}
            Ok(None) => break,
        }
    }
    listing
        .snapshots
        .last()
        .is_some_and(|snapshot| matches!(oldest_node(&snapshot.path), Ok(None)))
}

fn oldest_node(snapshot: &Path) -> Result<Option<Creation>, FileError> {
    let mut oldest: Option<Creation> = None;
    visit_nodes(snapshot, |creation| {
        oldest = Some(oldest.map_or(creation, |known| known.min(creation)))
    })?;
    Ok(oldest)
}

/// Visits the znodes of a snapshot, except ephemeral ones and those that every server starts with.
fn visit_nodes(snapshot: &Path, mut visit: impl FnMut(Creation)) -> Result<(), FileError> {
    let ending = snapshot
        .extension()
        .map(|ending| format!(".{}", ending.display()))
        .unwrap_or_default();
    read_snapshot(open(snapshot, &ending)?, |item| {
        // Containers and TTL nodes have a negative owner.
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
    })
    .map(drop)
}
