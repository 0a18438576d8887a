//! Finds the state at which a backup of the past starts: a retained snapshot, or the empty tree.
//!
//! Invariant: the log has every transaction after the state that is returned.
//!
//! A snapshot does not record a time, so that is read from the log. Each such read scans up to one segment, and a server
//! that does not purge can have thousands of snapshots. They are therefore searched by bisection.

use std::path::PathBuf;
use std::rc::Rc;

use data_dir::member_store::MemberStore;
use ids::Zxid;
use output::cause::with_cause;
use runtime::clock::Now;
use runtime::request_channel::RequestChannel;
use shared::channels::{BackupStart, StartLimit, StartQuery};
use storage::{Disk, Log};

use super::scrub::retention::list;

/// A state that the log continues.
struct Candidate {
    zxid: Zxid,
    /// `None` for the empty tree.
    snapshot: Option<PathBuf>,
}

/// Serves requests for a starting state, one at a time.
pub(crate) async fn serve_starts<D: Disk>(
    disk: D,
    store: Rc<MemberStore<D>>,
    channel: RequestChannel<StartQuery, Result<BackupStart, String>>,
) where
    D::Map: Send,
{
    loop {
        let request = channel.next().await;
        let start = Box::pin(find_start(&disk, &store, request.body)).await;
        // The caller may have timed out.
        drop(request.reply.send(start));
    }
}

/// Returns the newest state within the query's limit, or else the oldest one.
async fn find_start<D: Disk>(disk: &D, store: &MemberStore<D>, query: StartQuery) -> Result<BackupStart, String>
where
    D::Map: Send,
{
    let dir = store.paths().snapshots();
    let snapshots = list(disk, &dir).await.map_err(|error| error.to_string())?;
    let log = store.log().log();
    let candidates = candidates(snapshots, Zxid::from_u64(log.oldest()), query.upto);

    // The candidates before `low` are within the limit, and those from `high` on are not.
    let mut low = 0;
    let mut high = candidates.len();
    while low < high {
        let middle = low.midpoint(high);
        let is_within_limit = match query.limit {
            StartLimit::Zxid(zxid) => candidates[middle].zxid <= zxid,
            StartLimit::TimeMs(time_ms) => time_of(disk, &log, &candidates[middle]).await? <= time_ms,
        };
        if is_within_limit {
            low = middle + 1;
        } else {
            high = middle;
        }
    }

    let Some(chosen) = candidates.get(low.saturating_sub(1)) else {
        return Err(format!("{} has no snapshot that the log continues", dir.display()));
    };
    Ok(BackupStart {
        zxid: chosen.zxid,
        time_ms: time_of(disk, &log, chosen).await?,
        snapshot: chosen.snapshot.clone(),
    })
}

/// Returns the committed states that the log continues, oldest first. `snapshots` is sorted newest first. The log has
/// the transactions after `oldest`, and they are committed up to `upto`.
fn candidates(snapshots: Vec<(u64, PathBuf)>, oldest: Zxid, upto: Zxid) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    let has_first_snapshot = snapshots.last().is_some_and(|(seq, _)| *seq == 0);
    if oldest == Zxid::ZERO && !has_first_snapshot {
        candidates.push(Candidate {
            zxid: Zxid::ZERO,
            snapshot: None,
        });
    }
    for (seq, path) in snapshots.into_iter().rev() {
        let zxid = Zxid::from_u64(seq);
        if (oldest..=upto).contains(&zxid) {
            candidates.push(Candidate {
                zxid,
                snapshot: Some(path),
            });
        }
    }
    candidates
}

/// Returns the earliest time at which a state is known to have been current, in ms since 1970.
async fn time_of<D: Disk>(disk: &D, log: &Log<D>, state: &Candidate) -> Result<i64, String>
where
    D::Map: Send,
{
    let unreadable = |error| format!("cannot read the log at {}: {}", state.zxid, with_cause(&error));
    let before = state.zxid.to_u64().saturating_sub(1).max(log.oldest());
    let mut cursor = log.read_after_async(before).await.map_err(unreadable)?;
    let records = cursor.next_records(1).await.map_err(unreadable)?;

    // This is the state's last transaction. If the log lacks that, as after an import, it is the next one.
    let logged_ms = match records.first() {
        Some((_, entry)) => codec::txn::decode(entry, None).map_err(|error| error.to_string())?.time,
        None => Now::read().wall.to_i64(),
    };
    let Some(path) = &state.snapshot else {
        return Ok(logged_ms);
    };
    let has_own_txn = records.first().is_some_and(|(seq, _)| *seq == state.zxid.to_u64());
    if has_own_txn {
        return Ok(logged_ms);
    }
    let created = disk.metadata_async(path).await.ok().and_then(|file| file.created);
    let created_ms = created.and_then(|created| i64::try_from(created.as_millis()).ok());
    Ok(logged_ms.min(created_ms.unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the zxid of each candidate, and whether it has a snapshot.
    fn found(seqs: &[u64], oldest: u64, upto: u64) -> Vec<(u64, bool)> {
        let snapshots = seqs.iter().map(|seq| (*seq, PathBuf::new())).collect();
        let candidates = candidates(snapshots, Zxid::from_u64(oldest), Zxid::from_u64(upto));
        let describe = |candidate: &Candidate| (candidate.zxid.to_u64(), candidate.snapshot.is_some());
        candidates.iter().map(describe).collect()
    }

    #[test]
    fn only_committed_states_that_the_log_continues_can_start_a_backup() {
        assert_eq!(found(&[9, 7, 5, 3], 5, 8), [(5, true), (7, true)]);
    }

    #[test]
    fn a_whole_log_starts_at_the_empty_tree_unless_a_snapshot_precedes_it() {
        assert_eq!(found(&[5], 0, 8), [(0, false), (5, true)]);
        assert_eq!(found(&[5, 0], 0, 8), [(0, true), (5, true)]);
    }
}
