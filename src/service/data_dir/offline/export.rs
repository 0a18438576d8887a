//! Exports a server's data in ZooKeeper's file format, so that ZooKeeper can start from it.
//!
//! The tree is recovered as at startup, then written as a ZooKeeper snapshot together with the epoch files.
//!
//! An export has no log, and so looks like a ZooKeeper directory whose log was lost. To let `import` distinguish the
//! two, the export includes a *marker* file that lists the exported files with their lengths and modification times. If
//! ZooKeeper runs on the export, it writes a snapshot or an epoch file before it logs a transaction, and the marker
//! then no longer matches the files.
//!
//! Invariant: the snapshot gets its final name after it and the epoch files are durable.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use codec::java_dir::{
    self, ACCEPTED_EPOCH, CURRENT_EPOCH, ImportedState, LOG, SNAPSHOT, VERSION_DIR, files, has_files, version_dir,
};
use codec::java_file::{RecordedDigest, SnapshotFile};
use config::Config;
use ids::{Sid, Zxid};
use process::error::RunError;
use storage::{OsDisk, SnapshotError, Snapshots};
use tree::tree::{Tree, TreeOptions};
use user_file::durable::sync_dir;
use zab::outbox::Epochs;

use super::owner::as_caller;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::epochs::{self, EpochRecord};
use crate::recovery::generation::tree_options;
use crate::recovery::import_source::ImportSource;
use crate::recovery::read_ahead::LoadThreads;
use crate::recovery::zookeeper_files::EXPORT_MARKER;
use crate::recovery::{Recovery, check_directories, dir_check, load, lock, recover, strategy};
use crate::snapshot::SnapshotBody;

/// The znode that holds a quota on the whole tree.
const ROOT_LIMITS: &str = "/zookeeper/quota/zookeeper_limits";

/// The result of an export.
pub struct Exported {
    /// The snapshot file.
    pub snapshot: PathBuf,
    /// The last transaction in it.
    pub last: Zxid,
    /// The number of znodes in it.
    pub nodes: usize,
}

/// Writes the data of the server with this configuration to `dir`, for use as ZooKeeper's dataDir. The server must not
/// be running.
///
/// # Errors
/// If there is no data, `dir` already contains ZooKeeper files, or a directory cannot be used.
pub async fn export(config: &Config, dir: &Path) -> Result<Exported, RunError> {
    let refuse = |text: String| Err(RunError::DataDirectory(text.into()));
    let paths = DataPaths::new(config);
    if as_caller(|| has_files(dir)) {
        return refuse(format!(
            "{} already contains ZooKeeper files: nothing was changed. Specify an empty directory",
            dir.display()
        ));
    }

    if dir_check::check(&OsDisk::new(), config, &paths).await?.is_new {
        return refuse(format!("there is no data in {}", config.local.data_dir.display()));
    }
    let _locks = lock(&paths, config)?;
    let (mut tree, epochs) = load_state(config, &paths).await?;
    if tree.get(ROOT_LIMITS).is_some() {
        return refuse(format!(
            "ZooKeeper cannot start with a node {ROOT_LIMITS}: delete it while the server runs, and export again"
        ));
    }

    let epochs = epochs_for_zookeeper(epochs, tree.last_zxid());
    let member = config.membership.as_ref().map(|membership| (membership.my_id, epochs));
    let written = as_caller(|| {
        write_member_files(dir, member)?;
        write_snapshot(&mut tree, &dir.join(VERSION_DIR))
    });
    let snapshot = written
        .map_err(|error| RunError::DataDirectory(format!("cannot write to {}: {error}", dir.display()).into()))?;
    record_target(config, dir, tree.last_zxid());

    Ok(Exported {
        snapshot,
        last: tree.last_zxid(),
        nodes: tree.node_count(),
    })
}

/// Lets the next start notice writes that ZooKeeper makes in `dir`. An export also succeeds without that, because it may
/// be the way off a full disk.
fn record_target(config: &Config, dir: &Path, last: Zxid) {
    let target = as_caller(|| ImportSource::observe(config, dir, dir));
    if let Err(error) = target.and_then(|target| target.save_as_export(config, last)) {
        tracing::warn!("cannot record the export, so this server will not notice ZooKeeper's writes to it: {error}");
    }
}

/// Loads the data as a start would, but creates no log for an import that has never been started. There may be no room
/// for one. The directories must be locked.
async fn load_state(config: &Config, paths: &DataPaths) -> Result<(Tree, Epochs), RunError> {
    if let Some(state) = load_without_log(config, paths).await? {
        return Ok(state);
    }
    let Recovery { tree, epochs, .. } = recover(config, paths, strategy(config.local.storage.strategy)).await?;
    Ok((tree, epochs))
}

/// Returns `None` unless the data is a snapshot alone, to which a start would add nothing.
async fn load_without_log(config: &Config, paths: &DataPaths) -> Result<Option<(Tree, Epochs)>, RunError> {
    let disk = OsDisk::new();
    let checked = check_directories(&disk, config, paths).await?;
    let paths = &checked.paths;
    let Some(identity) = &checked.identity_file.identity else {
        return Ok(None);
    };
    let has_log = identity.log.is_some() || dir_check::log_id(&disk, paths).await?.is_some();
    if has_log || identity.skip_to > Zxid::ZERO {
        return Ok(None);
    }

    let failed = |error: SnapshotError| RunError::Recovery(error.into());
    let options = tree_options(&config.ensemble);
    let snapshots = Snapshots::open(disk.clone(), &paths.snapshots()).await;
    let loaded = snapshots
        .map_err(failed)?
        .load(|reader| load::load(reader, random::bits(), options, LoadThreads::Two, |_done, _total| ()))
        .map_err(failed)?;
    let Some(tree) = loaded.map(|loaded| loaded.state) else {
        return Ok(None);
    };
    let first_epochs = EpochRecord::first(tree.last_zxid(), tree.digest()).epochs;
    let epochs = epochs::peek(&disk, paths).unwrap_or(first_epochs);
    Ok((tree.last_zxid() >= identity.reached).then_some((tree, epochs)))
}

/// Reads an export, which is complete without a log. Returns `None` if `dir` is not an export, is damaged, or has been
/// used by ZooKeeper.
pub fn read_unchanged_export(dir: &Path, options: TreeOptions) -> Option<ImportedState> {
    let dir = version_dir(dir);
    let marker = dir.join(EXPORT_MARKER);
    let expected = marker_text(&dir).ok()?;
    // Check the type and the length first, so that a huge file or a pipe is never read.
    let has_expected_len = marker
        .metadata()
        .is_ok_and(|file| file.is_file() && file.len() == expected.len() as u64);
    if !has_expected_len || fs::read(&marker).ok()? != expected.as_bytes() {
        return None;
    }

    let state = java_dir::read(&dir, &dir, options, Zxid::MAX).ok()?;
    let has_digest_mismatch = state.digest_matches == Some(false);
    if has_digest_mismatch { None } else { Some(state) }
}

fn write_marker(dir: &Path) -> io::Result<()> {
    for path in zookeeper_files(dir)? {
        let file = File::open(path)?;
        // Round the time down, because tar preserves only whole seconds. A failure is harmless: the marker then records
        // the exact time.
        let modified_s = file.metadata()?.mtime().unsigned_abs();
        let _ = file.set_modified(UNIX_EPOCH + Duration::from_secs(modified_s));
        file.sync_all()?;
    }
    write_synced(&dir.join(EXPORT_MARKER), &marker_text(dir)?)
}

/// Returns a line with the name, length and modification time of each of ZooKeeper's files.
fn marker_text(dir: &Path) -> io::Result<String> {
    let mut text = String::new();
    for path in zookeeper_files(dir)? {
        let name = path.file_name().unwrap_or_default().display();
        let file = path.metadata()?;
        text += &format!("{name} {} {}.{:09}\n", file.len(), file.mtime(), file.mtime_nsec());
    }
    Ok(text)
}

/// Returns the snapshots, the logs and the epoch files in `dir`.
pub(super) fn zookeeper_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for kind in [SNAPSHOT, LOG] {
        paths.extend(files(dir, kind)?.into_iter().map(|(_, path)| path));
    }
    for name in [ACCEPTED_EPOCH, CURRENT_EPOCH] {
        let path = dir.join(name);
        if path.exists() {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Raises the epochs to that of the `last` transaction, as ZooKeeper requires. They are lower if a member stopped while
/// it joined a leader. Raising them is safe: a log with a transaction of an epoch has all history before that epoch.
fn epochs_for_zookeeper(epochs: Epochs, last: Zxid) -> Epochs {
    Epochs {
        accepted: epochs.accepted.max(last.epoch()),
        current: epochs.current.max(last.epoch()),
        ..epochs
    }
}

/// Writes a member's `myid` and epoch files. Without them, ZooKeeper would derive epochs from the snapshot that may be
/// lower than the promised ones.
fn write_member_files(dir: &Path, member: Option<(Sid, Epochs)>) -> io::Result<()> {
    let version_dir = dir.join(VERSION_DIR);
    fs::create_dir_all(&version_dir)?;
    if let Some((my_id, epochs)) = member {
        write_synced(&version_dir.join(ACCEPTED_EPOCH), &epochs.accepted.to_u32().to_string())?;
        write_synced(&version_dir.join(CURRENT_EPOCH), &epochs.current.to_u32().to_string())?;
        write_synced(&dir.join("myid"), &format!("{}\n", my_id.to_u64()))?;
    }
    sync_dir(&version_dir)?;
    sync_dir(dir)
}

/// Writes the snapshot and the marker to `dir`, and returns the path of the snapshot.
fn write_snapshot(tree: &mut Tree, dir: &Path) -> io::Result<PathBuf> {
    let path = dir.join(format!("{SNAPSHOT}.{:x}", tree.last_zxid().to_u64()));
    // The temporary name must not start with `snapshot.`, or ZooKeeper would load it.
    let unfinished = dir.join("exporting");
    let mut file = SnapshotFile::begin(BufWriter::new(create_private(&unfinished)?))?;

    let (head, mut body) = SnapshotBody::begin(tree);
    while let Some(bytes) = body.next_slice() {
        file.write(bytes)?;
    }
    let file = file.finish(RecordedDigest::of(head.zxid, head.digest))?;
    file.into_inner()?.sync_all()?;

    // A ZooKeeper that has started here serves an empty tree, and its next start would mix that with the export.
    if has_files(dir) {
        fs::remove_file(&unfinished)?;
        return Err(io::Error::other(
            "ZooKeeper has started there meanwhile. Stop it, and export to an empty directory",
        ));
    }
    fs::rename(&unfinished, &path)?;
    write_marker(dir)?;
    sync_dir(dir)?;
    Ok(path)
}

/// Creates a file that only its owner may read. One that an interrupted export has left may be more open.
fn create_private(path: &Path) -> io::Result<File> {
    if path.exists() {
        fs::remove_file(path)?;
    }
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use ids::Epoch;
    use zab::origin::DataOrigin;

    use super::*;

    /// Regression: ZooKeeper exited with "The current epoch is older than the last zxid".
    #[test]
    fn the_exported_epoch_is_not_older_than_the_last_transaction() {
        let epochs = |accepted, current| Epochs {
            accepted: Epoch::new(accepted),
            current: Epoch::new(current),
            origin: DataOrigin::Unknown,
        };
        let last = Zxid::new(Epoch::new(3), 7);

        assert_eq!(epochs_for_zookeeper(epochs(4, 2), last), epochs(4, 3));
        assert_eq!(epochs_for_zookeeper(epochs(5, 4), last), epochs(5, 4));
    }
}
