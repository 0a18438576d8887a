//! A state that was restored while the server was running. It replaces the old state at the next start, which follows
//! immediately.
//!
//! ```text
//! <base>.importing    the new state is being written
//! <base>.restored     the new state is complete; this rename commits the restore, and the next start will use it
//! <base>.replaced     the old state, until the next restore or an operator removes it; also next to the log's base
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use codec::java_dir::{ImportedState, UnreadableData};
use config::Config;
use process::error::RunError;
use storage::lock::LOCK_NAME;
use tree::tree::TreeOptions;

use super::epoch_clock;
use super::import::prepare;
use crate::recovery::advice::unused_sibling;
use crate::recovery::data_paths::{DataPaths, is_restore_pending, restored};
use crate::recovery::lock;

/// Returns the directory that keeps the state which a restore has replaced.
pub(super) fn replaced(base: &Path) -> PathBuf {
    base.with_extension("replaced")
}

/// Prepares a state for the next start. The server may be running.
///
/// # Errors
/// If the state cannot be read or written. The next start then uses the existing data.
pub async fn restore(
    config: &Config,
    read: impl FnOnce(TreeOptions) -> Result<ImportedState, UnreadableData>,
) -> Result<ImportedState, RunError> {
    let found = prepare(config, read).await?;
    epoch_clock::wait_for_next_epoch().await;
    commit(config)?;
    Ok(found)
}

/// Commits the prepared state, so that the next start uses it.
pub(super) fn commit(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let target = restored(&paths);
    let rename = || {
        remove(&target)?;
        fs::rename(paths.import_dir(), &target)?;
        sync_parent(&target)
    };
    rename().map_err(|error| cannot(&format!("rename to {}", target.display()), &error))
}

/// Replaces the old state with the restored one, if there is one.
///
/// # Errors
/// If another server is running, or the directories cannot be renamed. A retry continues where this call stopped.
pub fn activate(config: &Config) -> Result<(), RunError> {
    if is_restore_pending(config) {
        finish(config)?;
        let old = replaced(&DataPaths::new(config).base);
        tracing::info!(
            old = %old.display(),
            "starting with the restored data; the old data is kept until the next restore"
        );
    }
    Ok(())
}

/// Does the same as [`activate`] without logging, for commands that print their own result.
///
/// # Errors
/// As [`activate`].
pub fn finish(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let new = restored(&paths);
    if !new.exists() {
        return Ok(());
    }
    let _locks = lock(&paths, config)?;
    move_into_place(&new, &paths).map_err(|error| cannot(&format!("move {} into place", new.display()), &error))
}

/// Renames the files that an earlier restore or `detach` has replaced, so that the next one does not remove them.
pub(super) fn keep_replaced(paths: &DataPaths) -> Result<(), RunError> {
    for base in [&paths.base, &paths.log_base] {
        let old = replaced(base);
        if old.exists() {
            let renamed = fs::rename(&old, unused_sibling(&old)).and_then(|()| sync_parent(&old));
            renamed.map_err(|error| cannot(&format!("rename {}", old.display()), &error))?;
        }
    }
    Ok(())
}

/// Puts the old log and data aside, in that order, and renames `new` to the data's directory.
fn move_into_place(new: &Path, paths: &DataPaths) -> io::Result<()> {
    for base in paths.bases().into_iter().rev() {
        put_aside(base)?;
    }
    fs::rename(new, &paths.base)?;
    sync_parent(new)
}

/// Renames `base` to `<base>.replaced`, or removes it if it contains only a lock. Until the new state has been renamed
/// to `base`, whatever is there is the old state.
fn put_aside(base: &Path) -> io::Result<()> {
    let entries = fs::read_dir(base)?.collect::<io::Result<Vec<_>>>()?;
    if entries.iter().any(|entry| entry.file_name() != LOCK_NAME) {
        remove(&replaced(base))?;
        fs::rename(base, replaced(base))?;
        return sync_parent(base);
    }
    fs::remove_dir_all(base)
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Makes a rename durable.
fn sync_parent(renamed: &Path) -> io::Result<()> {
    let parent = renamed.parent().expect("it is below the data directory");
    fs::File::open(parent)?.sync_all()
}

fn cannot(action: &str, error: &io::Error) -> RunError {
    RunError::DataDirectory(format!("cannot {action}: {error}").into())
}
