//! Imports ZooKeeper's files, or a backup, as a server's data.
//!
//! A tree is built from ZooKeeper's files (`java_dir`). Its snapshot, identity and epochs are written to a temporary
//! directory, which is then renamed to the directory that the server uses.
//!
//! Invariant: before the rename, the server has no data and refuses to start. After it, the server has all the data. An
//! interrupted import is therefore restarted with the same command. ZooKeeper's files are only read.
//!
//! An imported member continues in its ensemble. A restored member (`ImportedState::continued_to`) starts a new ensemble
//! with the members in its own configuration (`zab::restored`).

use std::path::Path;
use std::{fs, io};

use codec::java_dir::{ImportedState, MemberEpochs, UnreadableData};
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
    let unfinished = paths.import_dir();
    if let Err(error) = replace_dir(&disk, &unfinished, &paths.base).await {
        let text = format!("cannot rename {}: {error}", unfinished.display());
        return Err(RunError::DataDirectory(text.into()));
    }

    if state.continued_to.is_some() {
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
        state.continued_to,
        state.continued_at_ms,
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

/// Writes a server's state to `paths`. `epochs`, `continued_to` and `continued_at_ms` are as in [`ImportedState`].
///
/// # Errors
/// If the state cannot be written.
pub async fn write(
    disk: &impl Disk,
    paths: &DataPaths,
    config: &Config,
    tree: &mut Tree,
    MemberEpochs { accepted, current }: MemberEpochs,
    continued_to: Option<Zxid>,
    continued_at_ms: Option<i64>,
) -> Result<(), RunError> {
    if continued_to.is_some() || config.membership.is_none() {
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
    let skip_to = continued_to.map_or(Zxid::ZERO, first_unused_zxid);
    let after_earlier_restores = match continued_to {
        Some(continued_to) => {
            let reached = continued_to.epoch().max(accepted);
            Zxid::new(epoch_clock::next_epoch(reached, continued_at_ms), 1)
        }
        None => Zxid::ZERO,
    };

    let mut identity = Identity {
        skip_to: after_earlier_restores,
        ..Identity::default()
    };
    if let Some(membership) = &config.membership {
        identity.member = Some(membership.my_id);
        // The time of the restore must not be part of the epochs: a member that is restored late could not follow its
        // leader.
        let epochs = if continued_to.is_some() {
            // The version of a later member list is a zxid, and must be above that of the configured one.
            let list_epoch = Zxid::from_u64(membership.version).epoch();
            restored_epochs(tree, accepted.max(skip_to.epoch()).max(list_epoch))
        } else {
            // ZooKeeper stores no ensemble id: the next leader provides it.
            Epochs {
                accepted,
                current,
                origin: DataOrigin::Unknown,
            }
        };
        write_epochs(disk, paths, epochs).await?;
    } else if continued_to.is_some() {
        let unused = skip_to.max(after_later_elections(tree.last_zxid()));
        identity.skip_to = identity.skip_to.max(unused);
    }

    let mut identity_file = IdentityFile::open(disk, paths.identity()).await?;
    identity_file.save(disk, identity).await
}

async fn write_epochs(disk: &impl Disk, paths: &DataPaths, epochs: Epochs) -> Result<(), RunError> {
    let refused = |error: RegisterError| RunError::DataDirectory(error.into());
    let (register, _) = Register::open(disk, &paths.register()).await.map_err(refused)?;
    let record = EpochRecord { epochs, generation: 0 };
    register.save(&record.encode()).await.map_err(refused)
}

/// Returns a zxid above those of the elections that followed `last`. A state in epoch 0 is a standalone server's, which
/// has none.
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
    writer.finish(&metadata(&head)).await.map_err(refused)?;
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
