//! Imports ZooKeeper's files, or a backup, as a server's data.
//!
//! A tree is built from ZooKeeper's files (`java_dir`). Its snapshot, identity and epochs are written to a temporary
//! directory, which is then renamed to the directory that the server uses.
//!
//! Invariant: before the rename, the server has no data and refuses to start. After it, the server has all the data. An
//! interrupted import is therefore restarted with the same command. ZooKeeper's files are only read.
//!
//! An imported member continues in its ensemble. A restored member (`ImportedState::continued_to`) starts a new
//! ensemble with the members in its own configuration (`zab::restored`).

use std::path::Path;
use std::{fs, io};

use codec::java_dir::{CURRENT_EPOCH, ImportedState, MemberEpochs, UnreadableData, has_files, version_dir};
use config::{Config, Membership};
use ids::{Epoch, Sid, Zxid};
use process::error::RunError;
use storage::{Disk, OsDisk, SnapshotError, SnapshotWriter, Snapshots};
use tree::tree::{Tree, TreeOptions};
use zab::origin::DataOrigin;
use zab::outbox::Epochs;
use zab::restored::EPOCH_GAP;

use super::epoch_clock;
use super::owner::as_caller;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::generation::tree_options;
use crate::recovery::identity::{Identity, IdentityFile};
use crate::recovery::import_source::ImportSource;
use crate::recovery::repair::first_unused_zxid;
use crate::recovery::zookeeper_files::{ZooKeeperFiles, write_record};
use crate::recovery::{copy, dir_check, epochs, lock};
use crate::snapshot::{SnapshotBody, metadata};

/// A state that is to become a server's data.
pub struct ImportInput {
    /// The state.
    pub state: ImportedState,
    /// The directories in which ZooKeeper must not continue that state, if there are any.
    pub source: Option<ImportSource>,
}

impl From<ImportedState> for ImportInput {
    fn from(state: ImportedState) -> ImportInput {
        ImportInput { state, source: None }
    }
}

/// What is known about the history of a state that becomes a server's data.
#[derive(Clone, Copy)]
pub(super) struct History {
    /// The epochs of the server that had the state.
    pub(super) epochs: MemberEpochs,
    /// Set for a restore, which starts a new ensemble. `None` for an import, which continues in the old one.
    pub(super) restored_from: Option<Original>,
}

/// The server or ensemble that a restored state comes from, which may have continued after that state.
#[derive(Clone, Copy)]
pub(super) struct Original {
    /// The highest zxid that the original is known to have used.
    pub(super) last_zxid: Zxid,
    /// When the original was last known to be in the epoch of `last_zxid`, in milliseconds since 1970.
    pub(super) seen_at_ms: Option<i64>,
}

/// Imports the state that `read` returns as the data of the server with this configuration. Neither ZooKeeper nor
/// Ringkeeper may be running.
///
/// # Errors
/// If the server already has data, the files cannot be read, or a directory cannot be used.
pub async fn import<I: Into<ImportInput>>(
    config: &Config,
    read: impl FnOnce(TreeOptions) -> Result<I, UnreadableData>,
) -> Result<ImportedState, RunError> {
    let disk = OsDisk::new();
    let paths = DataPaths::new(config);
    let _locks = lock(&paths, config)?;
    if !dir_check::check(&disk, config, &paths).await?.is_new {
        let text = format!(
            "{} already contains data: nothing was changed. Specify another dataDir, or move that directory away, \
             also if its server was empty",
            paths.base.display()
        );
        return Err(RunError::DataDirectory(text.into()));
    }

    let state = prepare(config, read).await?;
    let unfinished = paths.import_dir();
    if let Err(error) = replace_dir(&disk, &unfinished, &paths.base).await {
        let text = format!("cannot rename {}: {error}", unfinished.display());
        return Err(RunError::DataDirectory(text.into()));
    }
    Ok(state)
}

/// Writes the state that `read` returns to a temporary directory next to the one that the server uses.
///
/// # Errors
/// If the files cannot be read, or the state cannot be written.
pub async fn prepare<I: Into<ImportInput>>(
    config: &Config,
    read: impl FnOnce(TreeOptions) -> Result<I, UnreadableData>,
) -> Result<ImportedState, RunError> {
    let unfinished = begin(config)?;
    let options = TreeOptions {
        digest: true,
        ..tree_options(&config.ensemble)
    };
    // Observe ZooKeeper's files before they are read, so that the record never includes a write that the state lacks.
    let record = as_caller(|| ZooKeeperFiles::new(config).observe());
    let ImportInput { mut state, source } = match read(options) {
        Ok(input) => input.into(),
        Err(UnreadableData { path, problem }) => {
            fs::remove_dir_all(&unfinished.base).map_err(|error| cannot("remove", &unfinished, &error))?;
            return Err(RunError::Recovery(
                format!("{}: {problem}. Nothing was changed", path.display()).into(),
            ));
        }
    };
    let first_epoch = write(
        &OsDisk::new(),
        &unfinished,
        config,
        &mut state.tree,
        state.epochs,
        state.continued_to,
        state.continued_at_ms,
    )
    .await?;
    epoch_clock::wait_until(first_epoch).await;

    if let Some(source) = source {
        let saved = source.save(config, &unfinished.base, state.tree.last_zxid());
        saved.map_err(|error| cannot("record the source of the import in", &unfinished, &error))?;
    }

    // A later start must notice if ZooKeeper runs in these directories again.
    let is_import = state.continued_to.is_none();
    let shares_directories = has_files(&config.local.data_dir) || has_files(&config.local.data_log_dir);
    if is_import && shares_directories {
        let recorded = record.and_then(|record| write_record(&unfinished.base, &record));
        recorded.map_err(|error| cannot("record ZooKeeper's files in", &unfinished, &error))?;

        if let Some(member) = unconfigured_member(config) {
            write_member(&OsDisk::new(), &unfinished, member, state.epochs).await?;
        }
    }
    Ok(state)
}

/// Returns the id of the member whose ZooKeeper files are in the directories of a standalone server. Its `zoo.cfg` may
/// have lost its `server.N` lines.
fn unconfigured_member(config: &Config) -> Option<Sid> {
    let data_dir = &config.local.data_dir;
    // Only a member has this file.
    let has_epoch = version_dir(data_dir).join(CURRENT_EPOCH).exists();
    if config.membership.is_some() || !has_epoch {
        return None;
    }
    let text = fs::read_to_string(data_dir.join("myid")).ok()?;
    let id = text.split_whitespace().next()?;
    id.parse().ok().map(Sid::new)
}

/// Marks imported data as that of `member`, so that it cannot rejoin with the writes of a standalone run.
async fn write_member(disk: &impl Disk, paths: &DataPaths, member: Sid, epochs: MemberEpochs) -> Result<(), RunError> {
    epochs::write_first(disk, paths, imported_epochs(epochs)).await?;
    let mut identity_file = IdentityFile::open(disk, paths.identity()).await?;
    let identity = Identity {
        member: Some(member),
        ..identity_file.identity.clone().unwrap_or_default()
    };
    identity_file.save(disk, identity).await
}

/// Creates the empty temporary directory for a new state.
pub(super) fn begin(config: &Config) -> Result<DataPaths, RunError> {
    let unfinished = DataPaths::in_one(DataPaths::new(config).import_dir());
    // An interrupted import may have left one.
    if unfinished.base.exists() {
        fs::remove_dir_all(&unfinished.base).map_err(|error| cannot("remove", &unfinished, &error))?;
    }
    fs::create_dir_all(&unfinished.base).map_err(|error| cannot("create", &unfinished, &error))?;
    Ok(unfinished)
}

fn cannot(action: &str, paths: &DataPaths, error: &io::Error) -> RunError {
    RunError::DataDirectory(format!("cannot {action} {}: {error}", paths.base.display()).into())
}

/// Writes a server's state to `paths`. For a restore, `original_last_zxid` and `original_seen_at_ms` describe the
/// original, like `continued_to` and `continued_at_ms` in [`ImportedState`]. Returns the first epoch after a restore, or
/// epoch 0 for an import.
///
/// # Errors
/// If the state cannot be written.
pub async fn write(
    disk: &impl Disk,
    paths: &DataPaths,
    config: &Config,
    tree: &mut Tree,
    epochs: MemberEpochs,
    original_last_zxid: Option<Zxid>,
    original_seen_at_ms: Option<i64>,
) -> Result<Epoch, RunError> {
    let restored_from = original_last_zxid.map(|last_zxid| Original {
        last_zxid,
        seen_at_ms: original_seen_at_ms,
    });
    let history = History { epochs, restored_from };
    write_state(disk, paths, config, tree, history).await
}

/// Writes the snapshot, the epochs of a member, and the identity to `paths`. Returns what [`write`] does.
pub(super) async fn write_state(
    disk: &impl Disk,
    paths: &DataPaths,
    config: &Config,
    tree: &mut Tree,
    history: History,
) -> Result<Epoch, RunError> {
    if history.restored_from.is_some() || config.membership.is_none() {
        copy::clear_members(tree);
    } else if let Some(members) = copy::other_members(config, tree) {
        tracing::warn!(
            members,
            "the data lists members at other addresses; only those of the configuration are used"
        );
        copy::clear_members(tree);
    }
    write_snapshot(disk, paths, tree).await?;

    let identity = Identity {
        member: config.membership.as_ref().map(|membership| membership.my_id),
        reached: tree.last_zxid(),
        skip_to: first_new_zxid(config, tree, history),
        ..Identity::default()
    };
    let mut first_epoch = identity.skip_to.epoch();
    if let Some(membership) = &config.membership {
        let epochs = member_epochs(membership, tree, history);
        epochs::write_first(disk, paths, epochs).await?;
        if history.restored_from.is_some() {
            first_epoch = first_epoch.max(Epoch::new(epochs.accepted.to_u32().saturating_add(1)));
        }
    }

    let mut identity_file = IdentityFile::open(disk, paths.identity()).await?;
    identity_file.save(disk, identity).await?;
    Ok(first_epoch)
}

/// Returns the lowest zxid that a restored server may use, or zero for an import.
///
/// The result is above the zxids of the original and of earlier restores. A server rejects a client that has seen a
/// higher zxid than its own, so their clients would otherwise be rejected until this server reached those zxids.
fn first_new_zxid(config: &Config, tree: &Tree, history: History) -> Zxid {
    let Some(original) = history.restored_from else {
        return Zxid::ZERO;
    };
    let used_epoch = original.last_zxid.epoch().max(history.epochs.accepted);
    let after_earlier_restores = Zxid::new(epoch_clock::next_epoch(used_epoch), 1);
    if config.membership.is_some() {
        // A member need not skip the original's zxids here, because `member_epochs` gives it epochs above them.
        return after_earlier_restores;
    }

    let after_original = first_unused_zxid(original.last_zxid).max(after_later_elections(tree.last_zxid(), original));
    after_earlier_restores.max(after_original)
}

/// Returns the epochs with which a member starts. They must not depend on the time of a restore. Otherwise a member
/// that is restored late would have a higher epoch than its leader, and could not follow.
fn member_epochs(membership: &Membership, tree: &Tree, history: History) -> Epochs {
    let Some(original) = history.restored_from else {
        return imported_epochs(history.epochs);
    };

    let unused_epoch = first_unused_zxid(original.last_zxid).epoch();
    // A list's version is the zxid of its reconfiguration. Start above the epoch of the configured list's version, so
    // that a later reconfiguration gets a higher version than that list.
    let list_epoch = Zxid::from_u64(membership.version).epoch();
    let highest_epoch = history.epochs.accepted.max(unused_epoch).max(list_epoch);
    let epochs = restored_epochs(tree, highest_epoch);
    if epoch_clock::may_skip(tree.last_zxid().epoch(), original.seen_at_ms) {
        epochs
    } else {
        epochs.without_skip(highest_epoch)
    }
}

fn imported_epochs(epochs: MemberEpochs) -> Epochs {
    Epochs {
        accepted: epochs.accepted,
        current: epochs.current,
        // ZooKeeper stores no ensemble id: the next leader provides it.
        origin: DataOrigin::Unknown,
    }
}

/// Returns a zxid above the epochs that the original ensemble may have reached by elections after `last`. Returns zero
/// for a state in epoch 0, which comes from a standalone server, and if the clock has to provide that zxid.
fn after_later_elections(last: Zxid, original: Original) -> Zxid {
    let epoch = last.epoch();
    if epoch == Epoch::default() || !epoch_clock::may_skip(epoch, original.seen_at_ms) {
        return Zxid::ZERO;
    }
    Zxid::new(Epoch::new(epoch.to_u32().saturating_add(EPOCH_GAP)), 1)
}

/// Returns epochs whose ensemble id depends on the state alone, so that members restored one by one agree on it.
fn restored_epochs(tree: &Tree, used: Epoch) -> Epochs {
    let state = [tree.last_zxid().to_u64(), tree.digest(), tree.node_count() as u64].map(u64::to_le_bytes);
    Epochs::restored(tree.last_zxid(), crc32fast::hash(state.as_flattened()), used)
}

async fn write_snapshot(disk: &impl Disk, paths: &DataPaths, tree: &mut Tree) -> Result<(), RunError> {
    let to_run_error = |error: SnapshotError| match error {
        SnapshotError::NoSpace { .. } => {
            RunError::DataDirectory(format!("{error}, and run the same command again").into())
        }
        error => RunError::DataDirectory(error.into()),
    };
    let dir = paths.snapshots();
    Snapshots::open(disk.clone(), &dir).await.map_err(to_run_error)?;
    let (head, mut body) = SnapshotBody::begin(tree);
    let mut writer = SnapshotWriter::create(disk.clone(), &dir, head.zxid.to_u64())
        .await
        .map_err(to_run_error)?;

    while let Some(bytes) = body.next_slice() {
        writer.write(bytes).await.map_err(to_run_error)?;
    }
    writer.finish(&metadata(&head)).await.map_err(to_run_error)?;
    Ok(())
}

/// Renames `from` to `to`, replacing a directory that contains only locks.
async fn replace_dir(disk: &OsDisk, from: &Path, to: &Path) -> io::Result<()> {
    disk.sync_dir(from).await?;
    fs::remove_dir_all(to)?;
    fs::rename(from, to)?;
    let parent = to.parent().expect("it is below the data directory");
    disk.sync_dir(parent).await
}
