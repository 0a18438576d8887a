//! Reads a ZooKeeper data directory: lists its files, and builds the tree that they describe.
//!
//! It loads the newest readable snapshot, applies the logs that reach beyond it in order (`replay`), and returns an
//! [`ImportedState`].
//!
//! Invariant: the result is what ZooKeeper would serve from this directory, and no file is changed.

mod log_end;
mod replay;
mod stopped;

use std::fs;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use ids::{Epoch, Zxid};
use tree::loader::{SnapshotSource, TreeLoader};
use tree::tree::{Tree, TreeOptions};

use crate::java_file::{FileError, RecordedDigest, read_snapshot};
use crate::progress::ProgressReader;
use crate::snappy::Snappy;
use crate::snapshot::Item;
pub use log_end::{LogEnd, first_checksum, fuzz_log_end, has_entry_at, log_end};
use replay::Replay;
pub use stopped::{LogDir, Tolerance, read_stopped};

/// The subdirectory of dataDir and dataLogDir in which ZooKeeper keeps its files.
pub const VERSION_DIR: &str = "version-2";
/// The name prefix of snapshot files. A dot and a zxid in hex follow.
pub const SNAPSHOT: &str = "snapshot";
/// The name prefix of log files. A dot and a zxid in hex follow.
pub const LOG: &str = "log";
/// The file with a member's accepted epoch.
pub const ACCEPTED_EPOCH: &str = "acceptedEpoch";
/// The file with a member's current epoch.
pub const CURRENT_EPOCH: &str = "currentEpoch";
const BUFFER_BYTES: usize = 1 << 20;
/// The `ending` with which [`open`] reads a file as it is.
const UNCOMPRESSED: &str = "";

/// The state read from ZooKeeper's files.
pub struct ImportedState {
    /// The tree, including every logged transaction.
    pub tree: Tree,
    /// The snapshot that it was built from.
    pub snapshot: PathBuf,
    /// The number of transactions replayed from logs.
    pub txns: u64,
    /// Whether the tree's digest matches the one that ZooKeeper recorded. `None` if it recorded none.
    pub digest_matches: Option<bool>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// The member's epochs.
    pub epochs: MemberEpochs,
    /// The highest zxid that the original server is known to have reached, if it continued to run after this state.
    /// `None` if no later state is known, as in an import from a stopped server.
    pub continued_to: Option<Zxid>,
    /// When the original server was last known to be in the epoch of `continued_to`, in milliseconds since 1970.
    pub continued_at_ms: Option<i64>,
}

/// The epochs that a member stores in the files [`ACCEPTED_EPOCH`] and [`CURRENT_EPOCH`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberEpochs {
    /// The latest epoch that the member has promised to a leader.
    pub accepted: Epoch,
    /// The epoch of the last leader whose history the member has adopted.
    pub current: Epoch,
}

impl MemberEpochs {
    /// Returns the epochs of a member that has accepted no epoch after `current`.
    pub fn settled(current: Epoch) -> MemberEpochs {
        MemberEpochs {
            accepted: current,
            current,
        }
    }
}

/// Reads a single snapshot file with any name. `continued_to` is the highest zxid that its server is known to have
/// reached.
///
/// # Errors
/// If the snapshot is damaged.
pub fn read_snapshot_file(
    path: &Path,
    options: TreeOptions,
    continued_to: Zxid,
) -> Result<ImportedState, UnreadableData> {
    let zxid = zxid_of_contents(path).map_err(|problem| unreadable(path, problem))?;
    let (tree, recorded) = load(path, zxid, options).map_err(|problem| unreadable(path, problem))?;

    let replay = Replay::new(tree, recorded, zxid, Vec::new());
    let mut state = replay.finish(path, MemberEpochs::settled(zxid.epoch()));
    state.continued_to = Some(continued_to.max(zxid));
    Ok(state)
}

/// Returns the zxid of an uncompressed snapshot: the zxid of its digest, or else the highest zxid in any node's stat.
fn zxid_of_contents(path: &Path) -> Result<Zxid, FileError> {
    let mut newest = 0;
    let recorded = read_snapshot(open(path, UNCOMPRESSED)?, |item| {
        if let Item::Node { stat, .. } = item {
            newest = newest.max(stat.czxid).max(stat.mzxid).max(stat.pzxid);
        }
        Ok(())
    })?;

    match recorded {
        Some(recorded) => Ok(recorded.zxid),
        None => Ok(Zxid::from_wire(newest)),
    }
}

/// Why ZooKeeper's files cannot be loaded.
#[derive(Debug)]
pub struct UnreadableData {
    /// The file or directory.
    pub path: PathBuf,
    /// Why it cannot be read.
    pub problem: FileError,
}

/// Returns the directory that holds the files: `dir/version-2` if it exists, otherwise `dir`.
pub fn version_dir(dir: &Path) -> PathBuf {
    let below = dir.join(VERSION_DIR);
    if below.is_dir() { below } else { dir.to_owned() }
}

/// Lists the files of one kind with their zxids, oldest first.
///
/// # Errors
/// If the directory cannot be read.
pub fn files(dir: &Path, kind: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(zxid) = zxid_in_name(&name, kind) {
            files.push((zxid, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}

/// Parses a file name of the form `kind.zxid`, which may end with `.gz` or `.snappy`.
fn zxid_in_name(name: &str, kind: &str) -> Option<u64> {
    let mut parts = name.split('.');
    if parts.next() != Some(kind) {
        return None;
    }

    let zxid = u64::from_str_radix(parts.next()?, 16).ok()?;
    let has_known_ending = matches!(parts.next(), None | Some("gz" | "snappy"));
    has_known_ending.then_some(zxid)
}

/// Returns whether the directory contains ZooKeeper snapshots or logs.
pub fn has_files(dir: &Path) -> bool {
    let dir = version_dir(dir);
    let has_kind = |kind| files(&dir, kind).is_ok_and(|files| !files.is_empty());
    has_kind(SNAPSHOT) || has_kind(LOG)
}

/// Reads ZooKeeper's data in `data_dir` and its log in `log_dir`, up to the transaction `upto`.
///
/// # Errors
/// If ZooKeeper could not start from these files.
pub fn read(
    data_dir: &Path,
    log_dir: &Path,
    options: TreeOptions,
    upto: Zxid,
) -> Result<ImportedState, UnreadableData> {
    let data_dir = version_dir(data_dir);
    let log_dir = version_dir(log_dir);
    let list = |dir: &Path, kind| files(dir, kind).map_err(|error| unreadable(dir, error));

    let snapshots = list(&data_dir, SNAPSHOT)?;
    let (snapshot, warnings) = newest_snapshot(&snapshots, options, upto);
    let Some(snapshot) = snapshot else {
        return Err(no_snapshot(&data_dir, &warnings));
    };
    let epochs = read_epochs(&data_dir)?;

    let logs = list(&log_dir, LOG)?;
    let mut replay = Replay::new(snapshot.tree, snapshot.recorded, upto, warnings);
    replay.apply_logs(&logs)?;
    Ok(replay.finish(snapshot.path, epochs))
}

/// A snapshot that has been read.
struct LoadedSnapshot<'f> {
    path: &'f Path,
    tree: Tree,
    /// The digest that ZooKeeper stored in the file.
    recorded: Option<RecordedDigest>,
}

/// Loads the newest readable snapshot up to `upto`. Also returns a warning for each damaged one that is newer.
fn newest_snapshot(
    snapshots: &[(u64, PathBuf)],
    options: TreeOptions,
    upto: Zxid,
) -> (Option<LoadedSnapshot<'_>>, Vec<String>) {
    let mut warnings = Vec::new();
    for (zxid, path) in snapshots.iter().rev() {
        let zxid = Zxid::from_u64(*zxid);
        if zxid > upto {
            continue;
        }

        let (tree, recorded) = match load(path, zxid, options) {
            Ok(loaded) => loaded,
            Err(problem) => {
                warnings.push(format!("{}: {problem}; this snapshot is skipped", path.display()));
                continue;
            }
        };

        // A snapshot is fuzzy: it was taken while the tree changed, so it may hold transactions after its own zxid. The
        // zxid of its digest is the last of those. If that is after `upto`, an older snapshot must be used.
        let reaches_too_far = recorded.is_some_and(|recorded| recorded.zxid > upto);
        if !reaches_too_far {
            return (Some(LoadedSnapshot { path, tree, recorded }), warnings);
        }
    }
    (None, warnings)
}

/// Logs why the snapshots were skipped, and returns the error for a directory without a readable one.
fn no_snapshot(data_dir: &Path, warnings: &[String]) -> UnreadableData {
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let error = io::Error::other("found no readable snapshot. Check that this is the right directory");
    unreadable(data_dir, error)
}

/// Reads the accepted and the current epoch.
fn read_epochs(data_dir: &Path) -> Result<MemberEpochs, UnreadableData> {
    Ok(MemberEpochs {
        accepted: read_epoch(&data_dir.join(ACCEPTED_EPOCH))?,
        current: read_epoch(&data_dir.join(CURRENT_EPOCH))?,
    })
}

fn unreadable(path: &Path, problem: impl Into<FileError>) -> UnreadableData {
    UnreadableData {
        path: path.to_owned(),
        problem: problem.into(),
    }
}

/// Reads an epoch file. A missing file means epoch 0. Any other problem is an error, because a promised epoch must not
/// be lost.
fn read_epoch(path: &Path) -> Result<Epoch, UnreadableData> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Epoch::new(0)),
        text => text.map_err(|error| unreadable(path, error))?,
    };
    let Ok(number) = text.trim().parse() else {
        let error = io::Error::other(format!("{text:?} is not a valid epoch"));
        return Err(unreadable(path, error));
    };
    Ok(Epoch::new(number))
}

/// Opens a snapshot, and decompresses it if `ending` is `.gz` or `.snappy`.
///
/// # Errors
/// If the file cannot be opened.
pub fn open(path: &Path, ending: &str) -> io::Result<Box<dyn Read>> {
    let file = BufReader::with_capacity(BUFFER_BYTES, ProgressReader::open(path)?);
    Ok(match ending {
        ".gz" => Box::new(MultiGzDecoder::new(file)),
        ".snappy" => Box::new(Snappy::new(file)?),
        _ => Box::new(file),
    })
}

/// Builds a tree from a snapshot, and returns it with the digest that ZooKeeper recorded.
///
/// # Errors
/// If the snapshot is damaged.
pub fn load(path: &Path, zxid: Zxid, options: TreeOptions) -> Result<(Tree, Option<RecordedDigest>), FileError> {
    // ZooKeeper's snapshots do not state their number of nodes in advance.
    let expected_nodes = 0;
    let mut loader = TreeLoader::with_source(SnapshotSource::Leader, random::bits(), options, expected_nodes);
    let name = path.to_string_lossy();
    let ending = [".gz", ".snappy"]
        .into_iter()
        .find(|ending| name.ends_with(ending))
        .unwrap_or(UNCOMPRESSED);

    let recorded = read_snapshot(open(path, ending)?, |item| load_item(&mut loader, item))?;

    // Ignore a digest whose zxid is older than the snapshot's. It describes an earlier state, so it cannot verify this
    // tree.
    let recorded = recorded.filter(|recorded| recorded.zxid >= zxid);
    Ok((loader.finish(zxid), recorded))
}

fn load_item(loader: &mut TreeLoader, item: Item<'_>) -> Result<(), FileError> {
    match item {
        Item::Session { id, timeout_ms } => loader.session(id, timeout_ms),
        Item::Acl { key, list } => loader.acl(key, &list),
        Item::Node {
            path,
            data,
            acl_key,
            stat,
        } => loader.node(&path, data, acl_key, stat).map_err(FileError::Tree)?,
        Item::End => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_epoch_file_is_an_error_and_a_missing_one_is_zero() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(ACCEPTED_EPOCH);
        assert_eq!(read_epoch(&path).unwrap(), Epoch::new(0), "the file does not exist");

        fs::write(&path, "7").unwrap();
        assert_eq!(read_epoch(&path).unwrap(), Epoch::new(7));
        for damaged in ["", "7x", "-1"] {
            fs::write(&path, damaged).unwrap();
            assert!(read_epoch(&path).is_err(), "{damaged:?}");
        }
    }
}
