//! Recovery: builds a tree and an open log from the data directories.
//!
//! 1. Check that the directories, which the caller has locked, belong together (`dir_check`).
//! 2. Read the register with the epochs and the generation (`epochs`).
//! 3. Remove the leftovers of other generations.
//! 4. Load the newest readable snapshot (`load`) and replay the log after it (`replay`). A second thread reads ahead
//!    for both (`read_ahead`).
//! 5. Record what the next start must find (`identity`).
//!
//! Recovery runs on the log role's executor, because the files that it opens belong to that executor.
//!
//! Invariant: the result contains every transaction that was ever acknowledged. Only the generation named by the
//! register is read. The exception is a member that heals (`damage`), which starts with an empty state.

pub(crate) mod advice;
pub(crate) mod copy;
pub(crate) mod damage;
pub mod data_paths;
pub(crate) mod dir_check;
pub mod epochs;
mod foreign;
pub mod generation;
pub(crate) mod identity;
pub mod load;
pub mod read_ahead;
pub mod repair;
pub mod replay;

use std::error;

use config::{Config, LogStrategy};
use ids::{SessionId, Xid, Zxid};
use process::error::RunError;
use storage::{DirLock, Disk, OpenError, OsDisk, Strategy};
use tree::effects::Effects;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};
use zab::outbox::Epochs;

use crate::host::{Host, OsHost};
use crate::member_store::MemberStore;
use advice::DirAdvice;
use data_paths::DataPaths;
use dir_check::DirMismatch;
pub use foreign::refuse_foreign_data;
use generation::{RecoveryStats, StoreOptions};
use identity::{Identity, IdentityFile};

/// Locks the directories against other servers until the returned locks are dropped.
///
/// # Errors
/// If another server holds a lock, or a directory cannot be used.
pub fn lock(paths: &DataPaths, config: &Config) -> Result<Vec<DirLock>, RunError> {
    let mut locks = Vec::new();
    let mut bases = vec![&paths.base];
    if paths.log_base != paths.base {
        bases.push(&paths.log_base);
    }
    for (number, base) in bases.into_iter().enumerate() {
        // If both paths lead to the same directory, lock it only once.
        if number > 0 && !paths.has_separate_log_dir() {
            break;
        }
        if !config.local.storage.create_directories && !base.exists() {
            let missing = format!(
                "{} does not exist and is not created, because datadir.autocreate=false",
                base.display()
            );
            return Err(RunError::DataDirectory(missing.into()));
        }
        locks.push(DirLock::take(base).map_err(|error| RunError::DataDirectory(error.into()))?);
    }
    Ok(locks)
}

/// Checks whether a server with this configuration could start on its directories, without reading all the data.
/// Changes nothing, and may be called while a server runs.
///
/// # Errors
/// The error that startup would report.
pub async fn inspect(config: &Config) -> Result<(), RunError> {
    // The next start replaces both directories, which may be half renamed.
    if data_paths::is_restore_pending(config) {
        return Ok(());
    }
    let paths = DataPaths::new(config);
    refuse_foreign_data(config, &paths)?;
    let disk = OsDisk::new();
    let dir_check::DirCheck { paths, mismatch, .. } = dir_check::check(&disk, config, &paths).await?;
    match mismatch
        .filter(|mismatch| !(has_lost_segments(&disk, mismatch, &paths) && damage::can_heal(&disk, config, &paths)))
    {
        Some(mismatch) => Err(RunError::DataDirectory(
            DirAdvice { config, paths: &paths }.on(&mismatch).into(),
        )),
        None => Ok(()),
    }
}

/// Returns whether only the log's files are missing. Its directory would be missing too if its disk were not mounted.
fn has_lost_segments(disk: &impl Disk, mismatch: &DirMismatch, paths: &DataPaths) -> bool {
    *mismatch == DirMismatch::LogGone && disk.is_dir(&paths.log())
}

/// Examines the directories, and fails if they do not belong together.
pub(crate) async fn check_directories<D: Disk>(
    disk: &D,
    config: &Config,
    paths: &DataPaths,
) -> Result<dir_check::DirCheck<D>, RunError> {
    let checked = dir_check::check(disk, config, paths).await?;
    match &checked.mismatch {
        None => Ok(checked),
        Some(mismatch) => Err(RunError::DataDirectory(
            DirAdvice {
                config,
                paths: &checked.paths,
            }
            .on(mismatch)
            .into(),
        )),
    }
}

/// The state recovered from disk.
pub struct Recovery<D: Disk = OsDisk> {
    /// The tree, including every acknowledged transaction. It is empty if the store is damaged.
    pub tree: Tree,
    /// The saved epochs.
    pub epochs: Epochs,
    /// The store that owns the log and the epochs from now on.
    pub store: MemberStore<D>,
    /// How long recovery took, and how much it read.
    pub cost: RecoveryStats,
}

/// Recovers the state from disk. The log will be written with `strategy`.
///
/// # Errors
/// If the directories do not belong together, no tree can be built from them, or the epochs cannot be read.
pub async fn recover(config: &Config, paths: &DataPaths, strategy: Strategy) -> Result<Recovery, RunError> {
    recover_with::<OsHost>(config, paths, strategy, OnDamage::Fail).await
}

/// Like [`recover`], but a member that can fetch the state from its ensemble gets an empty one if its files are damaged.
/// It must not vote or serve until a leader has replaced that.
pub async fn recover_or_heal<H: Host>(
    config: &Config,
    paths: &DataPaths,
    strategy: Strategy,
) -> Result<Recovery<H::Disk>, RunError> {
    recover_with::<H>(config, paths, strategy, OnDamage::Heal).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    Fail,
    Heal,
}

async fn recover_with<H: Host>(
    config: &Config,
    paths: &DataPaths,
    strategy: Strategy,
    on_damage: OnDamage,
) -> Result<Recovery<H::Disk>, RunError> {
    let disk = H::disk();
    let dir_check::DirCheck {
        paths,
        mut identity_file,
        is_new,
        mismatch,
    } = dir_check::check(&disk, config, paths).await?;
    let advice = DirAdvice { config, paths: &paths };
    let refuse = |mismatch| Err(RunError::DataDirectory(advice.on(&mismatch).into()));
    let heals = on_damage == OnDamage::Heal && damage::can_heal(&disk, config, &paths);
    match mismatch {
        Some(mismatch) if heals && has_lost_segments(&disk, &mismatch, &paths) => {
            return start_empty::<H>(
                advice,
                identity_file,
                strategy,
                &format!("{} has no log segment", paths.log().display()),
            )
            .await;
        }
        Some(mismatch) => return refuse(mismatch),
        None => {}
    }
    if is_new {
        tracing::info!(dir = %config.local.data_dir.display(), "no data found: starting with an empty tree");
        identity_file.save(&disk, Identity::default()).await?;
    }
    let is_standalone = config.membership.is_none();
    if !is_standalone && let Some((ends, reached)) = dir_check::shortened_log(&disk, &paths, &identity_file).await {
        if !heals {
            return refuse(DirMismatch::OldLog { ends, reached });
        }
        let damage = format!(
            "the log in {} ends at zxid {ends}, but had reached {reached}",
            paths.log().display()
        );
        return start_empty::<H>(advice, identity_file, strategy, &damage).await;
    }
    // The log gets a handle of its own, so that it does not reject writes while the identity file waits for space.
    let (store, mut tree, cost) = match open::<H>(&H::disk(), advice, &mut identity_file, strategy).await {
        Ok(opened) => opened,
        Err(error) => match damage::describe(&error).filter(|_| heals) {
            Some(damage) => return start_empty::<H>(advice, identity_file, strategy, &damage).await,
            None => return Err(with_repair_advice(error, advice)),
        },
    };
    let known = identity_file.identity.clone().unwrap_or_default();
    if is_standalone {
        copy::clear_members(&mut tree);
    } else if let Some(members) = copy::members_to_dial(&disk, config, &tree) {
        return Err(RunError::DataDirectory(advice.on_other_members(&members).into()));
    }
    let ends = tree.last_zxid();
    let reached = known.reached_as_standalone();
    if is_standalone && ends < reached {
        return refuse(DirMismatch::OldLog { ends, reached });
    }
    if is_standalone && ends < known.skip_to {
        skip_to(&store, &mut tree, known.skip_to).await?;
    }
    record_identity(&disk, advice, &mut identity_file, tree.last_zxid()).await?;
    if !is_standalone {
        store.keep_identity(identity_file);
    }
    Ok(Recovery {
        tree,
        epochs: store.epochs(),
        store,
        cost,
    })
}

/// Records what the next start must find. The log ends at `last`.
async fn record_identity<D: Disk>(
    disk: &D,
    advice: DirAdvice<'_>,
    identity_file: &mut IdentityFile<D>,
    last: Zxid,
) -> Result<(), RunError> {
    let DirAdvice { config, paths } = advice;
    let member = config.membership.as_ref().map(|membership| membership.my_id);
    let skip_to = identity_file
        .identity
        .as_ref()
        .map(|known| known.skip_to)
        .filter(|skip_to| last < *skip_to);
    let identity = Identity {
        member,
        log: dir_check::log_id(disk, paths).await?,
        reached: if member.is_none() || disk.exists(&paths.register()) {
            last
        } else {
            Zxid::ZERO
        },
        skip_to: skip_to.unwrap_or_default(),
        other_dir: config.local.data_log_dir.clone(),
    };
    if paths.has_separate_log_dir() {
        let owner = Identity {
            reached: Zxid::ZERO,
            other_dir: config.local.data_dir.clone(),
            ..identity.clone()
        };
        IdentityFile::open(disk, paths.owner()).await?.save(disk, owner).await?;
    }
    identity_file.save(disk, identity).await?;
    copy::stamp(disk, paths).await;
    Ok(())
}

/// Loads the state and opens its log.
///
/// A log that ends before the newest snapshot has lost transactions. Only a standalone server's file copy starts from that
/// snapshot. A member would vote without writes that it has acknowledged, and could erase them from its ensemble.
pub(crate) async fn open<H: Host>(
    disk: &H::Disk,
    advice: DirAdvice<'_>,
    identity_file: &mut IdentityFile<H::Disk>,
    strategy: Strategy,
) -> Result<(MemberStore<H::Disk>, Tree, RecoveryStats), RunError> {
    let mut opened = open_unchanged::<H>(disk, advice, identity_file, strategy).await;
    if opened.as_ref().is_err_and(ends_before_snapshot) && copy::is_copied(disk, advice.paths) {
        let was_member = identity_file
            .identity
            .as_ref()
            .is_some_and(|identity| identity.member.is_some());
        if was_member || advice.config.membership.is_some() {
            return Err(RunError::Recovery(advice.on_short_member_copy().into()));
        }
        if repair::snapshot_of_copy(disk, advice, identity_file).await?.is_some() {
            repair::restart_log(disk, advice, identity_file).await?;
            tracing::warn!(
                dir = %advice.config.local.data_dir.display(),
                "the data is a file copy whose log ends before its newest snapshot: starting from that snapshot, without any \
                 later transactions of the original"
            );
            opened = open_unchanged::<H>(disk, advice, identity_file, strategy).await;
        }
    }
    opened
}

/// Opens the store of a damaged member.
async fn start_empty<H: Host>(
    advice: DirAdvice<'_>,
    identity_file: IdentityFile<H::Disk>,
    strategy: Strategy,
    damage: &str,
) -> Result<Recovery<H::Disk>, RunError> {
    tracing::error!(
        "this member's data is damaged: {damage}. It fetches the state from a leader that the other members elect, and does \
         not vote or serve until then"
    );
    let paths = advice.paths.with_generation(0);
    let options = store_options::<H>(advice.config, strategy);
    let (store, tree, cost) = MemberStore::open_damaged(H::disk(), paths, options).await?;
    store.keep_identity(identity_file);
    Ok(Recovery {
        tree,
        epochs: store.epochs(),
        store,
        cost,
    })
}

/// Loads the state and opens its log, without any repair.
pub(crate) async fn open_unchanged<H: Host>(
    disk: &H::Disk,
    advice: DirAdvice<'_>,
    identity_file: &IdentityFile<H::Disk>,
    strategy: Strategy,
) -> Result<(MemberStore<H::Disk>, Tree, RecoveryStats), RunError> {
    let mut options = store_options::<H>(advice.config, strategy);
    // There never was a log, or an operator has accepted that it is lost.
    options.log.may_create_after_snapshot = identity_file
        .identity
        .as_ref()
        .is_some_and(|identity| identity.log.is_none());
    MemberStore::open(disk.clone(), advice.paths.with_generation(0), options).await
}

fn store_options<H: Host>(config: &Config, strategy: Strategy) -> StoreOptions {
    let limits = H::limits();
    StoreOptions {
        threads: limits.load_threads,
        part_max_bytes: limits.log_part_bytes,
        short_log_bytes: limits.short_log_bytes,
        ..StoreOptions::new(config, strategy)
    }
}

pub(crate) fn ends_before_snapshot(error: &RunError) -> bool {
    matches!(error, RunError::Recovery(cause) if cause.downcast_ref().is_some_and(OpenError::ends_before_snapshot))
}

/// Skips the zxids up to `zxid` by logging a no-op transaction with that zxid.
pub(crate) async fn skip_to(store: &MemberStore<impl Disk>, tree: &mut Tree, zxid: Zxid) -> Result<(), RunError> {
    let fail = |error: Box<dyn error::Error + Send + Sync>| RunError::Recovery(error);
    let txn = Txn {
        session: SessionId::new(0),
        cxid: Xid::new(0),
        zxid,
        time: 0,
        op: TxnOp::Error(0),
        digest: None,
    };
    let mut entry = Vec::new();
    codec::txn::encode(&txn, &mut entry);
    // Bypass `ServerLog`, because this transaction must not be reported to the replica.
    let log = store.log().log();
    if !log.has_room_for(entry.len()) {
        log.prepare_next().await.map_err(|error| fail(error.into()))?;
    }
    log.append(zxid.to_u64(), &entry).map_err(|error| fail(error.into()))?;
    log.sync().await.map_err(|error| RunError::Fatal(error.to_string()))?;
    tree.apply(&txn, &mut Effects::without_changes());
    tracing::info!(%zxid, "after a restore or repair, zxids continue in an unused range");
    Ok(())
}

/// Adds the repair command to an error if the log can be repaired.
pub(crate) fn with_repair_advice(error: RunError, advice: DirAdvice<'_>) -> RunError {
    let RunError::Recovery(cause) = error else { return error };
    let is_repairable = matches!(
        cause.downcast_ref::<OpenError>(),
        Some(OpenError::Corrupt { .. } | OpenError::Missing { .. } | OpenError::Gap { .. })
    );
    match is_repairable {
        true => RunError::Recovery(format!("{cause}. {}", advice.on_damage()).into()),
        false => RunError::Recovery(cause),
    }
}

/// Converts the configured log strategy to the storage strategy.
pub fn strategy(configured: LogStrategy) -> Strategy {
    match configured {
        LogStrategy::Auto | LogStrategy::Buffered | LogStrategy::Blocking => Strategy::Buffered,
        LogStrategy::Direct => Strategy::Direct,
        LogStrategy::DirectDsync => Strategy::DirectDsync,
        LogStrategy::Mapped => Strategy::Mapped,
    }
}
