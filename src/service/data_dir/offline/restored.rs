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
use process::error::{RunError, directory_error};
use storage::lock::LOCK_NAME;
use tree::tree::TreeOptions;
use user_file::durable;

use super::import::prepare;
use crate::recovery::advice::unused_sibling;
use crate::recovery::data_paths::{DataPaths, is_restore_pending};
use crate::recovery::{guard_export, lock};

/// Returns the directory that keeps the state which a restore has replaced.
pub(super) fn replaced_dir(base: &Path) -> PathBuf {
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
    let state = prepare(config, read).await?;
    commit(config)?;
    Ok(state)
}

/// Commits the prepared state, so that the next start uses it.
pub(super) fn commit(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let target = paths.restored_dir();
    replace_durably(&paths.import_dir(), &target)
        .map_err(|error| directory_error(format!("rename to {}", target.display()), error))
}

/// Replaces the old state with the restored one, if there is one.
///
/// # Errors
/// If another server is running, or the directories cannot be renamed. A retry continues where this call stopped.
pub fn activate(config: &Config) -> Result<(), RunError> {
    if is_restore_pending(config) {
        finish(config)?;
        let old = replaced_dir(&DataPaths::new(config).base);
        tracing::info!(
            old = %old.display(),
            "starting with the restored data; the old data is kept until the next restore"
        );
    }
    Ok(())
}

/// Replaces the old state with the restored one, if there is one. Unlike [`activate`], it logs nothing, so it suits
/// commands that print their own result.
///
/// # Errors
/// As [`activate`].
pub fn finish(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let restored_dir = paths.restored_dir();
    if !restored_dir.exists() {
        return Ok(());
    }
    let _locks = lock(&paths, config)?;
    guard_export(config)?;
    move_into_place(&restored_dir, &paths).map_err(|error| {
        let action = format!("move {} into place", restored_dir.display());
        directory_error(action, error)
    })
}

/// Renames the files that an earlier restore or `detach` has replaced, so that the next one does not remove them.
pub(super) fn keep_replaced(paths: &DataPaths) -> Result<(), RunError> {
    for base in [&paths.base, &paths.log_base] {
        let old = replaced_dir(base);
        if old.exists() {
            durable::rename(&old, &unused_sibling(&old))
                .map_err(|error| directory_error(format!("rename {}", old.display()), error))?;
        }
    }
    Ok(())
}

/// Puts the old log and data aside, in that order, and renames `restored_dir` to the data's directory.
fn move_into_place(restored_dir: &Path, paths: &DataPaths) -> io::Result<()> {
    for base in paths.bases().into_iter().rev() {
        put_aside(base)?;
    }
    durable::rename(restored_dir, &paths.base)
}

/// Renames `base` to `<base>.replaced`, or removes it if it contains only a lock file. This is safe to repeat after a
/// crash: the new state is renamed to `base` last, so until then `base` can only hold the old state.
fn put_aside(base: &Path) -> io::Result<()> {
    let entries = fs::read_dir(base)?.collect::<io::Result<Vec<_>>>()?;
    let has_only_lock = entries.iter().all(|entry| entry.file_name() == LOCK_NAME);
    if has_only_lock {
        return fs::remove_dir_all(base);
    }
    replace_durably(base, &replaced_dir(base))
}

/// Renames the directory `from` to its sibling `to`, and removes any directory that had that name.
fn replace_durably(from: &Path, to: &Path) -> io::Result<()> {
    remove_dir_if_exists(to)?;
    durable::rename(from, to)
}

fn remove_dir_if_exists(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
