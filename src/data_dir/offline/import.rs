//! Imports ZooKeeper's files, or a backup, as a server's data.
//!
//! A tree is built from ZooKeeper's files (`java_dir`). Its snapshot, identity and epochs are written to a temporary
//! directory, which is then renamed to the directory that the server uses.
//!
//! Invariant: before the rename, the server has no data and refuses to start. After it, the server has all the data. An
//! interrupted import is therefore restarted with the same command. ZooKeeper's files are only read.
//!
//! An imported member continues in its ensemble. A restored member (`ImportedState::went_on`) starts a new ensemble
//! with the members in its own configuration (`zab::restored`).

use std::path::Path;
use std::{fs, io};

use codec::java_dir::{ImportedState, UnreadableData};
use config::Config;
use ids::{Epoch, Zxid};
use process::error::RunError;
use storage::{Disk, OsDisk, Register, RegisterError, SnapshotError, SnapshotWriter, Snapshots};
use tree::tree::{Tree, TreeOptions};
use zab::origin::DataOrigin;
use zab::outbox::Epochs;
use zab::restored::EPOCH_GAP;

use super::epoch_clock;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::epochs::EpochRecord;
use crate::recovery::generation::tree_options;
use crate::recovery::identity::{Identity, IdentityFile};
use crate::recovery::repair::first_unused_zxid;
use crate::recovery::{copy, dir_check, lock};
use crate::snapshot::{SnapshotBody, metadata};

/// Imports the state that `read` returns as the data of the server with this configuration. Neither ZooKeeper nor
/// Ringkeeper may be running.
///
/// # Errors
/// If the server already has data, the files cannot be read, or a directory cannot be used.
pub async fn import(
    config: &Config,
    read: impl FnOnce(TreeOptions) -> Result<ImportedState, UnreadableData>,
) -> Result<ImportedState, RunError> {
    let disk = OsDisk::new();
    let paths = DataPaths::new(config);
    let _locks = lock(&paths, config)?;
    if !dir_check::check(&disk, config, &paths).await?.is_new {
        let text = format!(
            "{} already contains data: nothing was changed. Specify another dataDir, or move that directory away",
            paths.base.display()
        );
        return Err(RunError::DataDirectory(text.into()));
    }
    let state = prepare(config, read).await?;
    replace_dir(&disk, &paths.import_dir(), &paths.base)
        .await
        .map_err(|error| {
            RunError::DataDirectory(format!("cannot rename {}: {error}", paths.import_dir().display()).into())
        })?;
    if state.went_on.is_some() {
        epoch_clock::wait_for_next_epoch().await;
    }
    Ok(state)
}

/// Writes the state that `read` returns to a temporary directory next to the one that the server uses.
///
/// # Errors
/// If the files cannot be read, or the state cannot be written.
pub async fn prepare(
    config: &Config,
    read: impl FnOnce(TreeOptions) -> Result<ImportedState, UnreadableData>,
) -> Result<ImportedState, RunError> {
    let unfinished = begin(config)?;
    let options = TreeOptions {
        digest: true,
        ..tree_options(&config.ensemble)
    };
    let mut state = match read(options) {
        Ok(state) => state,
        Err(UnreadableData { path, problem }) => {
            fs::remove_dir_all(&unfinished.base).map_err(|error| cannot("remove", &unfinished, &error))?;
            return Err(RunError::Recovery(
                format!("{}: {problem}. Nothing was changed", path.display()).into(),
            ));
        }
    };
    write(
        &OsDisk::new(),
        &unfinished,
        config,
        &mut state.tree,
        state.epochs,
        state.went_on,
        state.went_on_at_ms,
    )
    .await?;
    Ok(state)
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

/// Writes a server's state to `paths`. `epochs`, `went_on` and `went_on_at_ms` are as in [`ImportedState`].
///
/// # Errors
/// If the state cannot be written.
pub async fn write(
    disk: &impl Disk,
    paths: &DataPaths,
    config: &Config,
    tree: &mut Tree,
    [accepted, current]: [Epoch; 2],
    went_on: Option<Zxid>,
    went_on_at_ms: Option<i64>,
) -> Result<(), RunError> {
    if went_on.is_some() || config.membership.is_none() {
        copy::clear_members(tree);
    } else if let Some(members) = copy::other_members(config, tree) {
        tracing::warn!(
            members,
            "the data lists members at other addresses; only those of the configuration are used"
        );
        copy::clear_members(tree);
    }
    write_snapshot(disk, paths, tree).await?;
    // Otherwise clients that have seen later zxids would be rejected until the server reaches those zxids again.
    let skip_to = went_on.map_or(Zxid::ZERO, first_unused_zxid);
    let after_earlier_restores = went_on.map_or(Zxid::ZERO, |went_on| {
        Zxid::new(epoch_clock::next_epoch(went_on.epoch().max(accepted), went_on_at_ms), 1)
    });
    let Some(membership) = &config.membership else {
        let skip_to = went_on.map_or(Zxid::ZERO, |_| skip_to.max(after_later_elections(tree.last_zxid())));
        return IdentityFile::open(disk, paths.identity())
            .await?
            .save(
                disk,
                Identity {
                    skip_to: skip_to.max(after_earlier_restores),
                    ..Identity::default()
                },
            )
            .await;
    };
    let epochs = match went_on {
        // The version of a later member list is a zxid, and must be above that of the configured one.
        Some(_) => restored_epochs(
            tree,
            accepted
                .max(skip_to.epoch())
                .max(Zxid::from_u64(membership.version).epoch()),
        ),
        // ZooKeeper stores no ensemble id: the next leader provides it.
        None => Epochs {
            accepted,
            current,
            origin: DataOrigin::Unknown,
        },
    };
    let refused = |error: RegisterError| RunError::DataDirectory(error.into());
    let (register, _) = Register::open(disk, &paths.register()).await.map_err(refused)?;
    register
        .save(&EpochRecord { epochs, generation: 0 }.encode())
        .await
        .map_err(refused)?;
    // The time of the restore must not be part of the epochs: a member that is restored late could not follow its leader.
    let identity = Identity {
        member: Some(membership.my_id),
        skip_to: after_earlier_restores,
        ..Identity::default()
    };
    IdentityFile::open(disk, paths.identity())
        .await?
        .save(disk, identity)
        .await
}

/// Returns a zxid above those of the elections that followed `last`. A state in epoch 0 is a standalone server's, which has none.
fn after_later_elections(last: Zxid) -> Zxid {
    match last.epoch().to_u32() {
        0 => Zxid::ZERO,
        epoch => Zxid::new(Epoch::new(epoch.saturating_add(EPOCH_GAP)), 1),
    }
}

/// Returns epochs whose ensemble id depends on the state alone, so that members restored one by one agree on it.
fn restored_epochs(tree: &Tree, used: Epoch) -> Epochs {
    let state = [tree.last_zxid().to_u64(), tree.digest(), tree.node_count() as u64].map(u64::to_le_bytes);
    Epochs::restored(tree.last_zxid(), crc32fast::hash(state.as_flattened()), used)
}

async fn write_snapshot(disk: &impl Disk, paths: &DataPaths, tree: &mut Tree) -> Result<(), RunError> {
    let refused = |error: SnapshotError| match error {
        SnapshotError::NoSpace { .. } => {
            RunError::DataDirectory(format!("{error}, and run the same command again").into())
        }
        error => RunError::DataDirectory(error.into()),
    };
    let dir = paths.snapshots();
    Snapshots::open(disk.clone(), &dir).await.map_err(refused)?;
    let (head, mut body) = SnapshotBody::begin(tree);
    let mut writer = SnapshotWriter::create(disk.clone(), &dir, head.zxid.to_u64())
        .await
        .map_err(refused)?;
    while let Some(bytes) = body.next_slice() {
        writer.write(bytes).await.map_err(refused)?;
    }
    writer.finish(&metadata(&head)).await.map(drop).map_err(refused)
}

/// Renames `from` to `to`, replacing a directory that contains only locks.
async fn replace_dir(disk: &OsDisk, from: &Path, to: &Path) -> io::Result<()> {
    disk.sync_dir(from).await?;
    fs::remove_dir_all(to)?;
    fs::rename(from, to)?;
    disk.sync_dir(to.parent().expect("it is below the data directory"))
        .await
}
