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
    CURRENT_EPOCH, ImportedState, LOG, SNAPSHOT, UnreadableData, epochs, files, newest_state, unreadable, version_dir,
};
use crate::java_file::{FileError, LogFile};
use crate::txn;

/// Where ZooKeeper's log is expected.
#[derive(Clone, Copy, Debug)]
pub struct LogDir<'p> {
    /// The directory that is read.
    pub path: &'p Path,
    /// Another directory that was searched without success.
    pub also_searched: Option<&'p Path>,
    /// ZooKeeper has created its `dataLogDir` and written nothing to it.
    pub is_unused: bool,
}

/// Reads everything in ZooKeeper's `data_dir`, with the log in `log`.
///
/// With `allow_incomplete`, evidence of missing transactions is reported in [`ImportedState::warnings`] instead of as
/// an error. [`ImportedState::snapshot`] is empty if only the log was read.
///
/// # Errors
/// If a file is damaged, or the data is incomplete.
pub fn read_stopped(
    data_dir: &Path,
    log: LogDir<'_>,
    options: TreeOptions,
    allow_incomplete: bool,
) -> Result<ImportedState, UnreadableData> {
    let data_dir = version_dir(data_dir);
    let log_dir = version_dir(log.path);
    let snapshots = files(&data_dir, SNAPSHOT).map_err(|error| unreadable(&data_dir, error))?;
    let logs = files(&log_dir, LOG).map_err(|error| unreadable(&log_dir, error))?;
    let (state, warnings) = newest_state(&snapshots, options, Zxid::MAX);
    let (snapshot, mut replay) = match state {
        Some((path, tree, noted)) => (path, Replay::new(tree, noted, Zxid::MAX, warnings)),
        // ZooKeeper 3.4 writes its first snapshot only after tens of thousands of transactions.
        None if !logs.is_empty() => (
            Path::new(""),
            Replay::new(Tree::new(random::bits(), options), None, Zxid::MAX, warnings),
        ),
        None => return Err(super::no_snapshot(&data_dir, &warnings)),
    };
    let mut doubts = Vec::new();
    if snapshot.as_os_str().is_empty() {
        doubts.extend(without_snapshot(&data_dir, Zxid::from_u64(logs[0].0)));
    }
    let newest_write = newest_write(&replay.tree);
    doubts.extend(newest_write.and_then(|write| contradiction(&logs, write)));
    // The log is written before the tree changes, so it reaches everything that any snapshot has seen.
    let named = snapshots.iter().map(|(zxid, _)| Zxid::from_u64(*zxid));
    let seen = named
        .chain(replay.noted.map(|noted| noted.zxid))
        .chain(newest_write.map(|(zxid, _)| zxid));
    let seen = seen.filter(|zxid| zxid.counter() > 0).max().unwrap_or(Zxid::ZERO);
    replay.logs(&logs)?;
    doubts.extend(if logs.is_empty() {
        no_log(log, seen)
    } else {
        short_log(&logs, replay.last_logged, seen)?
    });
    doubts.append(&mut replay.doubts);
    let mut found = replay.finish(snapshot, epochs(&data_dir)?);
    if found.is_digest_right == Some(false) {
        doubts.push("the result does not have the digest that ZooKeeper recorded".to_owned());
    }
    if let (Some(doubt), false) = (doubts.first(), allow_incomplete) {
        for warning in found.warnings.iter() {
            tracing::warn!("{warning}");
        }
        let advice = "Acknowledged writes may be missing. Check that DIR is ZooKeeper's dataDir and that --log is its \
                      dataLogDir, or import another member's files. To import the data as it is, add --allow-incomplete";
        return Err(unreadable(&log_dir, io::Error::other(format!("{doubt}. {advice}"))));
    }
    found.warnings.append(&mut doubts);
    Ok(found)
}

/// A log without a snapshot is complete only if it begins with the first transaction ever.
fn without_snapshot(data_dir: &Path, first: Zxid) -> Option<String> {
    let dir = data_dir.display();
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
fn newest_write(tree: &Tree) -> Option<(Zxid, i64)> {
    let mut newest = (0, 0);
    let mut levels = vec![tree.get("/")?.children()];
    let mut path = vec![""];
    while let Some(level) = levels.last_mut() {
        let Some(name) = level.next() else {
            levels.pop();
            path.pop();
            continue;
        };
        // The servers change their own nodes without transactions.
        if path.len() == 1 && name == "zookeeper" {
            continue;
        }
        path.push(name);
        let node = tree.get(&path.join("/"))?;
        newest = newest.max((node.stat().mzxid, node.stat().mtime));
        levels.push(node.children());
    }
    (newest.0 > 0).then(|| (Zxid::from_wire(newest.0), newest.1))
}

/// Detects the log of another server, also without digests: its transaction with the same zxid has another time.
fn contradiction(logs: &[(u64, PathBuf)], (zxid, time): (Zxid, i64)) -> Option<String> {
    let (_, path) = logs.iter().rfind(|(first, _)| *first <= zxid.to_u64())?;
    // Damage here does not matter if the snapshot covers it, and is reported by the replay otherwise.
    let logged = last_up_to(path, zxid).ok()??;
    (logged.0 == zxid && logged.1 != time).then(|| {
        format!(
            "{} belongs to other data: its transaction {zxid} is not the snapshot's",
            path.display()
        )
    })
}

/// A missing log is expected only of a ZooKeeper that has never processed a transaction.
fn no_log(log: LogDir<'_>, seen: Zxid) -> Option<String> {
    let other = log
        .also_searched
        .map_or_else(String::new, |dir| format!(" or in {}", dir.display()));
    let text = format!("there is no transaction log here{other}");
    match seen {
        Zxid::ZERO if log.is_unused => None,
        Zxid::ZERO => Some(text),
        _ => Some(format!(
            "{text}, and the snapshot ends at zxid {seen}. {}",
            after_snapshot_sync(seen)
        )),
    }
}

fn after_snapshot_sync(seen: Zxid) -> String {
    format!(
        "This is normal for a member that has received a snapshot from its leader and no write since. If ZooKeeper's srvr command \
         last reported zxid {seen}, the data is complete and --allow-incomplete is safe; or start ZooKeeper, make one write, and \
         stop it again"
    )
}

/// Checks that the log reaches `seen`. `last` is the last zxid that the replay has read.
fn short_log(logs: &[(u64, PathBuf)], mut last: Zxid, seen: Zxid) -> Result<Option<String>, UnreadableData> {
    // The newest file may be empty.
    for (_, path) in logs.iter().rev() {
        if last > Zxid::ZERO {
            break;
        }
        last = last_up_to(path, Zxid::MAX)
            .map_err(|problem| unreadable(path, problem))?
            .map_or(last, |txn| txn.0);
    }
    Ok((last < seen).then(|| {
        format!(
            "the log ends at zxid {last}, but a snapshot has seen {seen}. {}",
            after_snapshot_sync(seen)
        )
    }))
}

/// Returns the zxid and the time of a file's last transaction up to `upto`.
fn last_up_to(path: &Path, upto: Zxid) -> Result<Option<(Zxid, i64)>, FileError> {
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
        last = Some((txn.zxid, txn.time));
    }
    Ok(last)
}
