//! Reads the data of a stopped ZooKeeper for `import`, and checks that it is complete.
//!
//! ZooKeeper starts with whatever files it finds, so a missing or foreign log silently loses acknowledged writes. An
//! import is refused if there is any evidence of that: no log, a gap, a log that ends before the snapshot or
//! contradicts it, or a wrong digest.
//!
//! A missing last log file cannot be detected, because nothing in ZooKeeper's files records where the log ends.

use std::io;
use std::path::{Path, PathBuf};

use ids::Zxid;
use tree::tree::{Tree, TreeOptions};

use super::replay::{Replay, open_log};
use super::{
    CURRENT_EPOCH, ImportedState, LOG, SNAPSHOT, UnreadableData, files, newest_snapshot, read_epochs, unreadable,
    version_dir,
};
use crate::java_file::{FileError, LogFile, RecordedDigest};
use crate::txn;

/// Where ZooKeeper's log is expected.
#[derive(Clone, Copy, Debug)]
pub struct LogDir<'p> {
    /// The directory that is read.
    pub path: &'p Path,
    /// Another directory in which no log was found. It is only named in the error for a missing log.
    pub also_searched: Option<&'p Path>,
    /// Whether ZooKeeper has created its `dataLogDir` but written nothing to it. A missing log is then acceptable,
    /// provided that no snapshot contains a transaction.
    pub is_unused: bool,
}

/// Which evidence of missing transactions does not make an import fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tolerance {
    /// None.
    Nothing,
    /// A log that is missing or ends before the snapshot, as on a member that has received its state from a leader.
    ShortLog,
    /// All, which is then listed in [`ImportedState::warnings`].
    Anything,
}

/// Reads everything in ZooKeeper's `data_dir`, with the log in `log`. [`ImportedState::snapshot`] is empty if only the
/// log was read.
///
/// # Errors
/// If a file is damaged, or the data is incomplete.
pub fn read_stopped(
    data_dir: &Path,
    log: LogDir<'_>,
    options: TreeOptions,
    tolerance: Tolerance,
) -> Result<ImportedState, UnreadableData> {
    let data_dir = version_dir(data_dir);
    let log_dir = version_dir(log.path);
    let snapshots = files(&data_dir, SNAPSHOT).map_err(|error| unreadable(&data_dir, error))?;
    let logs = files(&log_dir, LOG).map_err(|error| unreadable(&log_dir, error))?;

    let (loaded, warnings) = newest_snapshot(&snapshots, options, Zxid::MAX);
    let mut evidence = Vec::new();
    let (snapshot_path, mut replay) = match loaded {
        Some(snapshot) => {
            let replay = Replay::new(snapshot.tree, snapshot.recorded, Zxid::MAX, warnings);
            (snapshot.path, replay)
        }
        // ZooKeeper 3.4 writes its first snapshot only after tens of thousands of transactions.
        None if let Some(&(first_zxid, _)) = logs.first() => {
            if let Some(problem) = check_log_without_snapshot(&data_dir, Zxid::from_u64(first_zxid)) {
                evidence.push(problem);
            }
            let empty = Tree::new(random::bits(), options);
            (Path::new(""), Replay::new(empty, None, Zxid::MAX, warnings))
        }
        None => return Err(super::no_snapshot(&data_dir, &warnings)),
    };

    evidence.extend(replay_and_check(&mut replay, &snapshots, &logs, log, tolerance)?);

    let mut state = replay.finish(snapshot_path, read_epochs(&data_dir)?);
    if state.digest_matches == Some(false) {
        evidence.push("the result does not have the digest that ZooKeeper recorded".to_owned());
    }

    if tolerance != Tolerance::Anything
        && let Some(problem) = evidence.first()
    {
        return Err(incomplete_error(&log_dir, problem, &state.warnings));
    }
    state.warnings.append(&mut evidence);
    Ok(state)
}

/// Applies the `logs`, and returns all evidence that they do not continue the `snapshots` without a gap.
fn replay_and_check(
    replay: &mut Replay,
    snapshots: &[(u64, PathBuf)],
    logs: &[(u64, PathBuf)],
    log_dir: LogDir<'_>,
    tolerance: Tolerance,
) -> Result<Vec<String>, UnreadableData> {
    let mut evidence = Vec::new();
    let newest_write = newest_write(&replay.tree);
    if let Some(write) = newest_write
        && let Some(problem) = check_same_history(logs, write)
    {
        evidence.push(problem);
    }

    // ZooKeeper logs a transaction before it applies it. A complete log therefore reaches the highest zxid that appears
    // in any snapshot.
    let seen = highest_seen(snapshots, replay.recorded, newest_write);
    replay.apply_logs(logs)?;
    let missing_end = if logs.is_empty() {
        check_missing_log(log_dir, seen)
    } else {
        check_log_end(logs, replay.last_logged, seen)?
    };
    match missing_end {
        Some(_) if tolerance == Tolerance::ShortLog => {
            tracing::warn!(
                "the log does not reach the snapshot; that is normal after a leader's snapshot or an export"
            );
        }
        Some(problem) => evidence.push(problem),
        None => {}
    }

    evidence.append(&mut replay.evidence);
    Ok(evidence)
}

/// The zxid and the time of a transaction, which together identify it even across ensembles.
#[derive(Clone, Copy)]
struct TxnStamp {
    zxid: Zxid,
    time: i64,
}

/// Logs the `warnings`, and returns the error that refuses an import because of `problem`.
fn incomplete_error(log_dir: &Path, problem: &str, warnings: &[String]) -> UnreadableData {
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    let advice = "Acknowledged writes may be missing. Check that DIR is ZooKeeper's dataDir and that --log is its \
                  dataLogDir, or import another member's files. To import the data as it is, add --allow-incomplete";
    unreadable(log_dir, io::Error::other(format!("{problem}. {advice}")))
}

/// Returns the highest zxid in the names of the snapshots, and in the loaded one's digest and nodes.
fn highest_seen(
    snapshots: &[(u64, PathBuf)],
    recorded: Option<RecordedDigest>,
    newest_write: Option<TxnStamp>,
) -> Zxid {
    let mut seen: Vec<Zxid> = snapshots.iter().map(|(zxid, _)| Zxid::from_u64(*zxid)).collect();
    if let Some(recorded) = recorded {
        seen.push(recorded.zxid);
    }
    if let Some(write) = newest_write {
        seen.push(write.zxid);
    }

    // A zxid with counter 0 only marks the start of an epoch, and is in no log.
    seen.retain(|zxid| zxid.counter() > 0);
    seen.into_iter().max().unwrap_or(Zxid::ZERO)
}

/// Checks a log without a snapshot, which is complete only if it begins with the first transaction ever.
fn check_log_without_snapshot(data_dir: &Path, first: Zxid) -> Option<String> {
    let dir = data_dir.display();
    // A standalone server starts in epoch 0, and an ensemble in epoch 1.
    match (first.epoch().to_u32(), first.counter()) {
        (0, 1) => None,
        (1, 1) if data_dir.join(CURRENT_EPOCH).exists() => None,
        (1, 1) => Some(format!(
            "the log is from an ensemble, but {dir} has no snapshot and no {CURRENT_EPOCH}"
        )),
        _ => Some(format!(
            "{dir} has no readable snapshot, and the log begins only at zxid {first}"
        )),
    }
}

/// Returns the zxid and the time of the newest create or setData in a tree.
fn newest_write(tree: &Tree) -> Option<TxnStamp> {
    // The greatest pair of mzxid and mtime so far.
    let mut newest = (0, 0);

    // A depth-first walk: the unvisited children of each level, and the names that lead to the deepest one.
    let mut levels = vec![tree.get("/")?.children()];
    let mut path = vec![""];
    while let Some(level) = levels.last_mut() {
        let Some(name) = level.next() else {
            levels.pop();
            path.pop();
            continue;
        };

        // Skip /zookeeper. The servers change its nodes without transactions, so the log cannot confirm their zxids.
        if path.len() == 1 && name == "zookeeper" {
            continue;
        }

        path.push(name);
        let node = tree.get(&path.join("/"))?;
        let stat = node.stat();
        newest = newest.max((stat.mzxid, stat.mtime));
        levels.push(node.children());
    }

    let (mzxid, time) = newest;
    let zxid = Zxid::from_wire(mzxid);
    (mzxid > 0).then_some(TxnStamp { zxid, time })
}

/// Checks that the log and the snapshot come from the same server, without relying on digests. `write` is the
/// snapshot's newest write. The logged transaction with that zxid must have the same time.
fn check_same_history(logs: &[(u64, PathBuf)], write: TxnStamp) -> Option<String> {
    let zxid = write.zxid;
    let (_, path) = logs.iter().rfind(|(first, _)| *first <= zxid.to_u64())?;

    // Damage here does not matter if the snapshot covers it, and is reported by the replay otherwise.
    let Ok(Some(logged)) = last_txn_up_to(path, zxid) else {
        return None;
    };
    if logged.zxid != zxid || logged.time == write.time {
        return None;
    }

    let name = path.display();
    Some(format!(
        "{name} belongs to other data: its transaction {zxid} is not the snapshot's"
    ))
}

/// Returns the problem to report if no log was found. Returns `None` only for a ZooKeeper that has never processed a
/// transaction. `seen` is the highest zxid in the snapshots, or zero if they contain no transaction.
fn check_missing_log(log: LogDir<'_>, seen: Zxid) -> Option<String> {
    let or_elsewhere = match log.also_searched {
        Some(dir) => format!(" or in {}", dir.display()),
        None => String::new(),
    };
    let text = format!("there is no transaction log here{or_elsewhere}");
    match seen {
        Zxid::ZERO if log.is_unused => None,
        Zxid::ZERO => Some(text),
        _ => {
            let advice = snapshot_sync_advice(seen);
            Some(format!("{text}, and the snapshot ends at zxid {seen}. {advice}"))
        }
    }
}

/// Returns the advice for a log that ends before the snapshot, which has seen the zxid `seen`.
fn snapshot_sync_advice(seen: Zxid) -> String {
    format!(
        "First check that the volume with the log is mounted: without it, ZooKeeper too would start and lose writes. \
         The log is also short on a member that has received a snapshot from its leader and no write since. If \
         ZooKeeper's srvr command last reported zxid {seen}, the data is complete and --allow-incomplete is safe"
    )
}

/// Checks that the log reaches `seen`. `last` is the last zxid that the replay has read.
fn check_log_end(logs: &[(u64, PathBuf)], mut last: Zxid, seen: Zxid) -> Result<Option<String>, UnreadableData> {
    // If the replay has read no transaction, as when the newest file is empty, take the last zxid from the newest file
    // that has one.
    for (_, path) in logs.iter().rev() {
        if last > Zxid::ZERO {
            break;
        }
        let last_in_file = last_txn_up_to(path, Zxid::MAX).map_err(|problem| unreadable(path, problem))?;
        if let Some(txn) = last_in_file {
            last = txn.zxid;
        }
    }

    if last >= seen {
        return Ok(None);
    }
    let advice = snapshot_sync_advice(seen);
    let problem = format!("the log ends at zxid {last}, but a snapshot has seen {seen}. {advice}");
    Ok(Some(problem))
}

/// Returns the zxid and the time of a file's last transaction up to `upto`.
fn last_txn_up_to(path: &Path, upto: Zxid) -> Result<Option<TxnStamp>, FileError> {
    let mut log = match LogFile::open(open_log(path)?) {
        Err(FileError::Truncated) => return Ok(None),
        log => log?,
    };

    let mut last = None;
    while let Some(entry) = log.next_entry()? {
        let txn = txn::decode(entry, None)?;
        if txn.zxid > upto {
            break;
        }
        last = Some(TxnStamp {
            zxid: txn.zxid,
            time: txn.time,
        });
    }
    Ok(last)
}
