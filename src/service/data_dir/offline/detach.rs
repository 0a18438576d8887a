//! Turns a file copy of a server's directories into the data of an independent server or ensemble.
//!
//! It loads the copy, writes its state as a restore does (`import`), and replaces the copy with the result
//! (`restored`).
//!
//! Invariant: only the configured directories are changed, and never a log that belongs to another dataDir. The files
//! of the copy are kept.

use std::path::PathBuf;

use codec::java_dir::MemberEpochs;
use config::Config;
use ids::Zxid;
use process::error::RunError;
use storage::OsDisk;
use tree::tree::Tree;

use super::import::{self, History, Original};
use super::{epoch_clock, restored};
use crate::host::OsHost;
use crate::recovery::advice::DirAdvice;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::dir_check::{self, DirCheck, DirMismatch, ShortLog};
use crate::recovery::identity::IdentityFile;
use crate::recovery::{WriteMode, epochs, lock, open_unchanged, repair, short_copy, stamp, strategy};

/// The state that a detached server starts with.
#[derive(Debug)]
pub struct Detached {
    /// Its last transaction.
    pub last: Zxid,
    /// Its number of nodes.
    pub nodes: usize,
    /// Where the files of the copy are kept.
    pub replaced: PathBuf,
}

/// Detaches the data of the server with this configuration from its original. That server must not run.
///
/// # Errors
/// There is no data, the copy is incomplete or damaged, or a directory cannot be used.
pub async fn detach(config: &Config) -> Result<Detached, RunError> {
    // Complete any pending restore first, because the restored state is the data that must be detached.
    restored::finish(config)?;
    let detached = prepare(config).await?;
    restored::finish(config)?;
    Ok(detached)
}

/// Writes the state of the copy as a restored state, which replaces the copy at the next start.
async fn prepare(config: &Config) -> Result<Detached, RunError> {
    let disk = OsDisk::new();
    // Check the directories before locking them, as well as after. Locking creates files, and the configured log
    // directory may belong to the original server, whose files must not be changed.
    check(&disk, config).await?;
    let _locks = lock(&DataPaths::new(config), config)?;
    let DirCheck {
        paths,
        mut identity_file,
        ..
    } = check(&disk, config).await?;

    let advice = DirAdvice { config, paths: &paths };
    short_copy::accept(&disk, &paths, &mut identity_file).await?;
    let known = identity_file.identity.clone().unwrap_or_default();
    check_member_log(&disk, advice, &identity_file).await?;

    let mut tree = load(&disk, advice, &identity_file).await?;
    let last = tree.last_zxid();
    let epochs = match epochs::peek(&disk, &paths) {
        Some(epochs) => MemberEpochs {
            accepted: epochs.accepted,
            current: epochs.current,
        },
        None => MemberEpochs::settled(last.epoch()),
    };
    let recorded = known.reached_as_standalone();
    if last < recorded {
        return Err(advice.refuse_short_log(ShortLog { last, recorded }));
    }

    let original = Original {
        last_zxid: last.max(known.skip_to),
        seen_at_ms: None,
    };
    let history = History {
        epochs,
        restored_from: Some(original),
    };
    let unfinished = import::begin(config)?;
    let first_epoch = import::write_state(&OsDisk::new(), &unfinished, config, &mut tree, history).await?;
    epoch_clock::wait_until(first_epoch).await;
    restored::keep_replaced(&paths)?;
    restored::commit(config)?;
    Ok(Detached {
        last,
        nodes: tree.node_count(),
        replaced: restored::replaced_dir(&paths.base),
    })
}

/// Fails if a member's log ends before the zxid that its identity records. For a file copy this is only a warning.
async fn check_member_log(
    disk: &OsDisk,
    advice: DirAdvice<'_>,
    identity_file: &IdentityFile<OsDisk>,
) -> Result<(), RunError> {
    let Some(short_log) = dir_check::shortened_log(disk, advice.paths, identity_file).await else {
        return Ok(());
    };
    // In a copy of a running member, the log can be older than the record of its end.
    if !stamp::is_copied(disk, advice.paths) {
        return Err(advice.refuse_short_log(short_log));
    }
    let ShortLog { last, recorded } = short_log;
    tracing::warn!("the copy's log ends at zxid {last}, but the original had reached {recorded}");
    Ok(())
}

/// Loads the state of the copy. A log that ends before the newest snapshot is left unchanged, so that a member still
/// refuses to start if this command is interrupted.
async fn load(disk: &OsDisk, advice: DirAdvice<'_>, identity_file: &IdentityFile<OsDisk>) -> Result<Tree, RunError> {
    let strategy = strategy(advice.config.local.storage.strategy);
    let error = match open_unchanged::<OsHost>(disk, advice, identity_file, WriteMode::dense(strategy)).await {
        Ok((_, tree, _)) => return Ok(tree),
        Err(error) => error,
    };
    if error.ends_before_snapshot()
        && let Some(tree) = repair::snapshot_of_copy(disk, advice, identity_file).await?
    {
        return Ok(tree);
    }
    Err(advice.refuse_load(error))
}

/// Checks that the directories hold a complete copy. It may be older than its original.
async fn check(disk: &OsDisk, config: &Config) -> Result<DirCheck, RunError> {
    // A copy of any member may become any member, so the member number is not compared.
    let mut standalone = config.clone();
    standalone.membership = None;
    let checked = dir_check::check(disk, &standalone, &DataPaths::new(config)).await?;
    let problem = match &checked.mismatch {
        None if checked.is_new => format!(
            "there is no data in {}: copy the dataDir and the dataLogDir of the original first",
            config.local.data_dir.display()
        ),
        None | Some(DirMismatch::OlderCopy { .. }) => return Ok(checked),
        Some(mismatch) => {
            let paths = &checked.paths;
            DirAdvice { config, paths }.on_mismatch(mismatch)
        }
    };
    Err(RunError::DataDirectory(problem.into()))
}
