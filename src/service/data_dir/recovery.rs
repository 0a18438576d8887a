//! Recovery: builds a tree and an open log from the data directories.
//!
//! 1. Check that the directories, which the caller has locked, belong together (`dir_check`).
//! 2. Read the register with the epochs and the generation (`epochs`), and assess the server's standing (`findings`).
//! 3. Remove the leftovers of other generations.
//! 4. Load the newest readable snapshot (`load`) and replay the log after it (`replay`). A second thread reads ahead
//!    for both (`read_ahead`).
//! 5. Record what the next start must find (`identity`).
//!
//! Recovery runs on the log role's executor, because the files that it opens belong to that executor.
//!
//! Invariant: the result contains every transaction that was ever acknowledged. Only the generation named by the
//! register is read. The exception is a member whose standing is damaged. It starts with an empty state, and *heals* by
//! fetching the state from a leader.

pub(crate) mod advice;
pub(crate) mod continuity;
pub(crate) mod copy;
pub mod data_paths;
pub(crate) mod dir_check;
pub(crate) mod epochs;
pub(crate) mod findings;
pub(crate) mod foreign;
pub mod generation;
pub(crate) mod identity;
pub mod import_source;
pub mod load;
pub mod load_error;
pub mod read_ahead;
pub mod repair;
pub(crate) mod replay;
mod role;
pub(crate) mod short_copy;
pub(crate) mod stamp;
pub(crate) mod zookeeper_files;
pub mod zookeeper_watch;

use std::path::Path;

use config::{Config, LogStrategy};
use ids::{SessionId, Xid, Zxid};
use process::error::RunError;
use storage::segment::Format;
use storage::{DirLock, Disk, OsDisk, Strategy};
use tree::effects::Effects;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};
use zab::outbox::Epochs;
use zab::standing::{Damage, Refusal, Standing, assess};

use crate::host::{Host, OsHost};
use crate::member_store::MemberStore;
use advice::DirAdvice;
use data_paths::DataPaths;
use dir_check::DirCheck;
use findings::Findings;
pub use foreign::{guard_export, refuse_foreign_data, refuse_stale_data};
use generation::{RecoveryStats, StoreOptions};
use identity::{Identity, IdentityFile};
use load_error::LoadError;
pub use zookeeper_files::fuzz_zookeeper_files;

/// Locks the directories against other servers until the returned locks are dropped.
///
/// # Errors
/// If another server holds a lock, or a directory cannot be used.
pub fn lock(paths: &DataPaths, config: &Config) -> Result<Vec<DirLock>, RunError> {
    let mut locks = vec![lock_directory(&paths.base, config)?];
    // Compare the directories only now that the first one exists, because both paths may lead to it.
    if paths.has_separate_log_dir() {
        locks.push(lock_directory(&paths.log_base, config)?);
    }
    Ok(locks)
}

fn lock_directory(base: &Path, config: &Config) -> Result<DirLock, RunError> {
    if !config.local.storage.create_directories && !base.exists() {
        let text = format!(
            "{} does not exist and is not created, because datadir.autocreate=false",
            base.display()
        );
        return Err(RunError::DataDirectory(text.into()));
    }
    DirLock::take(base).map_err(|error| RunError::DataDirectory(error.into()))
}

/// Checks whether a server with this configuration could start on its directories, without reading all the data.
/// Changes nothing, and may be called while a server runs.
///
/// # Errors
/// The error that startup would report.
pub async fn inspect(config: &Config) -> Result<(), RunError> {
    // If a restore is pending, there is nothing to check: the next start replaces the contents of both directories, and
    // an interrupted start may already have renamed some of them.
    if data_paths::is_restore_pending(config) {
        return Ok(());
    }

    let paths = DataPaths::new(config);
    refuse_foreign_data(config, &paths)?;
    import_source::refuse_later_writes(config)?;
    let disk = OsDisk::new();
    let checked = dir_check::check(&disk, config, &paths).await?;
    let findings = Findings::gather(&disk, config, &checked).await?;
    let paths = &checked.paths;
    match assess(findings.evidence) {
        Ok(_standing) => Ok(()),
        Err(refusal) => Err(findings.refuse(refusal, DirAdvice { config, paths })),
    }
}

/// Examines the directories, and fails if they do not belong together.
pub(crate) async fn check_directories<D: Disk>(
    disk: &D,
    config: &Config,
    paths: &DataPaths,
) -> Result<DirCheck<D>, RunError> {
    let checked = dir_check::check(disk, config, paths).await?;
    if let Some(mismatch) = &checked.mismatch {
        let paths = &checked.paths;
        return Err(DirAdvice { config, paths }.refuse(mismatch));
    }
    Ok(checked)
}

/// How the log is written after recovery.
#[derive(Clone, Copy, Debug)]
pub struct WriteMode {
    /// How a batch reaches the disk.
    pub strategy: Strategy,
    /// The format of new segments.
    pub format: Format,
}

impl WriteMode {
    /// Returns the mode for a command that changes a stopped server's data. Its writes never overlap.
    pub(crate) fn dense(strategy: Strategy) -> WriteMode {
        WriteMode {
            strategy,
            format: Format::Dense,
        }
    }
}

/// A store, the tree that it has loaded, and what that has cost.
type Opened<D> = (MemberStore<D>, Tree, RecoveryStats);

/// The state recovered from disk.
pub struct Recovery<D: Disk = OsDisk> {
    /// The tree, including every acknowledged transaction. It is empty if the store is damaged.
    pub tree: Tree,
    /// The saved epochs.
    pub epochs: Epochs,
    /// How far the member's memory can be trusted.
    pub standing: Standing,
    /// The store that owns the log and the epochs from now on.
    pub store: MemberStore<D>,
    /// How long recovery took, and how much it read.
    pub cost: RecoveryStats,
}

impl<D: Disk> Recovery<D>
where
    D::Map: Send,
{
    fn new((store, tree, cost): Opened<D>, standing: Standing) -> Recovery<D> {
        Recovery {
            tree,
            epochs: store.epochs(),
            standing,
            store,
            cost,
        }
    }
}

/// Recovers the state from disk. The log will be written with `strategy`.
///
/// # Errors
/// If the directories do not belong together, no tree can be built from them, or the epochs cannot be read.
pub async fn recover(config: &Config, paths: &DataPaths, strategy: Strategy) -> Result<Recovery, RunError> {
    recover_with::<OsHost>(config, paths, WriteMode::dense(strategy), OnDamage::Fail).await
}

/// Like [`recover`], but if a member's files are damaged and its ensemble can provide the state, returns an empty state
/// instead of an error. The member must not vote or serve until it has adopted a leader's state.
pub async fn recover_or_heal<H: Host>(
    config: &Config,
    paths: &DataPaths,
    mode: WriteMode,
) -> Result<Recovery<H::Disk>, RunError> {
    recover_with::<H>(config, paths, mode, OnDamage::Heal).await
}

/// What recovery does about damaged files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    Fail,
    /// Start empty, if the ensemble can provide the state.
    Heal,
}

async fn recover_with<H: Host>(
    config: &Config,
    paths: &DataPaths,
    mode: WriteMode,
    on_damage: OnDamage,
) -> Result<Recovery<H::Disk>, RunError> {
    let disk = H::disk();
    let checked = dir_check::check(&disk, config, paths).await?;
    let mut findings = Findings::gather(&disk, config, &checked).await?;
    let mut identity_file = checked.identity_file;
    let paths = &checked.paths;
    let advice = DirAdvice { config, paths };
    if checked.is_new {
        tracing::info!(dir = %config.local.data_dir.display(), "no data found: starting with an empty tree");
        identity_file.save(&disk, Identity::default()).await?;
    }

    // Loading can find more damage, so the second round never loads.
    loop {
        let standing = match assess(findings.evidence) {
            Ok(Standing::Damaged(damage)) if on_damage == OnDamage::Heal => {
                return start_empty::<H>(advice, identity_file, mode, damage, &findings).await;
            }
            Ok(Standing::Damaged(damage)) => return Err(findings.refuse(Refusal::CannotHeal(damage), advice)),
            Ok(standing) => standing,
            Err(refusal) => return Err(findings.refuse(refusal, advice)),
        };

        // Give the log its own disk handle. A handle reports no free space while one of its writes is waiting for space.
        // With a shared handle, the log would therefore reject writes while a write of the identity file waits.
        match open::<H>(&H::disk(), advice, &mut identity_file, mode).await {
            Ok((store, mut tree, cost)) => {
                check_and_record::<H>(&disk, advice, identity_file, &store, &mut tree).await?;
                stamp::warn_if_copied(&disk, paths, tree.last_zxid());
                // A copy stays one until it has adopted a leader's history, however often it restarts.
                let standing = if standing == Standing::Copied {
                    standing
                } else {
                    stamp::write(&disk, paths).await;
                    // The data of a standalone server gets its epochs only now.
                    Standing::of(store.epochs())
                };
                return Ok(Recovery::new((store, tree, cost), standing));
            }
            Err(error) => findings.add_load_error(error)?,
        }
    }
}

/// Checks the loaded state against the identity and the configuration, and records what the next start must find.
async fn check_and_record<H: Host>(
    disk: &H::Disk,
    advice: DirAdvice<'_>,
    mut identity_file: IdentityFile<H::Disk>,
    store: &MemberStore<H::Disk>,
    tree: &mut Tree,
) -> Result<(), RunError> {
    if advice.config.membership.is_none() {
        copy::clear_members(tree);
        let first_unused = identity_file
            .identity
            .as_ref()
            .map_or(Zxid::ZERO, |known| known.skip_to);
        if tree.last_zxid() < first_unused {
            skip_to(store, tree, first_unused).await?;
        }
    } else if let Some(members) = copy::members_to_dial(disk, advice.config, tree) {
        return Err(RunError::DataDirectory(advice.on_other_members(&members).into()));
    }
    record_identity(disk, advice, &mut identity_file, tree.last_zxid()).await?;
    store.keep_identity(identity_file);
    Ok(())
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
    // `skip_to` is the lowest zxid that the server may use after a restore or repair. Once the log has reached that
    // zxid, the limit is no longer needed, and is reset to zero.
    let skip_to = match &identity_file.identity {
        Some(known) if last < known.skip_to => known.skip_to,
        _ => Zxid::ZERO,
    };
    let log = dir_check::log_id(disk, paths).await?;

    // A member records the end of its log only once its epochs file exists. `dir_check` relies on this: if a zxid is
    // recorded and that file is missing, it reports the epochs as lost.
    let records_end = member.is_none() || disk.exists(&paths.register());
    let identity = Identity {
        member,
        log,
        reached: if records_end { last } else { Zxid::ZERO },
        is_repaired: false,
        skip_to,
        other_dir: config.local.data_log_dir.clone(),
    };

    if paths.has_separate_log_dir() {
        let owner = Identity {
            reached: Zxid::ZERO,
            other_dir: config.local.data_dir.clone(),
            ..identity.clone()
        };
        let mut owner_file = IdentityFile::open(disk, paths.owner()).await?;
        owner_file.save(disk, owner).await?;
    }

    identity_file.save(disk, identity).await
}

/// Loads the state and opens its log.
///
/// A log that ends before the newest snapshot has lost transactions, and is normally an error. The exception is a file
/// copy of a standalone server, which starts from that snapshot. A member's copy must not do so: it would vote without
/// writes that it has acknowledged, and could erase them from its ensemble.
async fn open<H: Host>(
    disk: &H::Disk,
    advice: DirAdvice<'_>,
    identity_file: &mut IdentityFile<H::Disk>,
    mode: WriteMode,
) -> Result<Opened<H::Disk>, LoadError> {
    if advice.config.membership.is_none() {
        short_copy::accept(disk, advice.paths, identity_file).await?;
    }
    let opened = open_unchanged::<H>(disk, advice, identity_file, mode).await;
    let is_short_copy =
        opened.as_ref().is_err_and(LoadError::ends_before_snapshot) && stamp::is_copied(disk, advice.paths);
    if !is_short_copy || advice.config.membership.is_some() {
        return opened;
    }

    if repair::snapshot_of_copy(disk, advice, identity_file).await?.is_none() {
        return opened;
    }

    repair::restart_log(disk, advice, identity_file).await?;
    tracing::warn!(
        dir = %advice.config.local.data_dir.display(),
        "the data is a file copy whose log ends before its newest snapshot: starting from that snapshot, without any \
         later transactions of the original"
    );
    open_unchanged::<H>(disk, advice, identity_file, mode).await
}

/// Opens the store of a damaged member.
async fn start_empty<H: Host>(
    advice: DirAdvice<'_>,
    mut identity_file: IdentityFile<H::Disk>,
    mode: WriteMode,
    damage: Damage,
    findings: &Findings,
) -> Result<Recovery<H::Disk>, RunError> {
    let cause = findings.describe(advice.paths);
    tracing::error!(
        "this member's data is damaged: {cause}. It fetches the state from a leader that the other members elect, and \
         does not vote or serve until then"
    );
    // The store reads the actual generation from the register.
    let paths = advice.paths.with_generation(0);
    let options = store_options::<H>(advice.config, mode);
    let (store, tree, cost) = MemberStore::open_damaged(H::disk(), paths, options).await?;
    // The store saves the identity only once it has adopted a leader's state, which then belongs to this member.
    if let Some(identity) = &mut identity_file.identity {
        identity.member = advice.config.membership.as_ref().map(|membership| membership.my_id);
    }
    store.keep_identity(identity_file);
    Ok(Recovery::new((store, tree, cost), Standing::Damaged(damage)))
}

/// Loads the state and opens its log, without any repair.
pub(crate) async fn open_unchanged<H: Host>(
    disk: &H::Disk,
    advice: DirAdvice<'_>,
    identity_file: &IdentityFile<H::Disk>,
    mode: WriteMode,
) -> Result<Opened<H::Disk>, LoadError> {
    let mut options = store_options::<H>(advice.config, mode);
    // A missing log is normally an error if there is a snapshot. Allow a new log only if the identity records none,
    // which means that there never was one, or that an operator has accepted its loss.
    options.log.may_create_after_snapshot = identity_file
        .identity
        .as_ref()
        .is_some_and(|identity| identity.log.is_none());
    MemberStore::open(disk.clone(), advice.paths.with_generation(0), options).await
}

fn store_options<H: Host>(config: &Config, mode: WriteMode) -> StoreOptions {
    let limits = H::limits();
    let mut options = StoreOptions::new(config, mode.strategy);
    options.log.format = mode.format;
    StoreOptions {
        threads: limits.load_threads,
        part_max_bytes: limits.log_part_bytes,
        short_log_bytes: limits.short_log_bytes,
        ..options
    }
}

/// Skips the zxids up to `zxid` by logging a no-op transaction with that zxid.
pub(crate) async fn skip_to(store: &MemberStore<impl Disk>, tree: &mut Tree, zxid: Zxid) -> Result<(), RunError> {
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
        log.prepare_next()
            .await
            .map_err(|error| RunError::Recovery(error.into()))?;
    }
    log.append(zxid.to_u64(), &entry)
        .map_err(|error| RunError::Recovery(error.into()))?;
    log.sync().await.map_err(|error| RunError::Fatal(error.to_string()))?;

    tree.apply(&txn, &mut Effects::without_changes());
    tracing::info!(%zxid, "after a restore or repair, zxids continue in an unused range");
    Ok(())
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

#[cfg(test)]
mod tests;
