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
    let renamed = remove(&target)
        .and_then(|()| fs::rename(paths.import_dir(), &target))
        .and_then(|()| sync(&target));
    renamed.map_err(|error| RunError::DataDirectory(format!("cannot rename to {}: {error}", target.display()).into()))
}

/// Replaces the old state with the restored one, if there is one.
///
/// # Errors
/// If another server is running, or the directories cannot be renamed. A retry continues where this call stopped.
pub fn activate(config: &Config) -> Result<(), RunError> {
    if is_restore_pending(config) {
        finish(config)?;
        let old = replaced(&DataPaths::new(config).base);
        tracing::info!(old = %old.display(), "starting with the restored data; the old data is kept until the next restore");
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
    let bases = if paths.has_separate_log_dir() {
        vec![&paths.log_base, &paths.base]
    } else {
        vec![&paths.base]
    };
    let put = bases.into_iter().try_for_each(|base| put_aside(base)).and_then(|()| {
        fs::rename(&new, &paths.base)?;
        sync(&new)
    });
    put.map_err(|error| RunError::DataDirectory(format!("cannot move {} into place: {error}", new.display()).into()))
}

/// Renames the files that an earlier restore or `detach` has replaced, so that the next one does not remove them.
pub(super) fn keep_replaced(paths: &DataPaths) -> Result<(), RunError> {
    for old in [&paths.base, &paths.log_base]
        .map(|base| replaced(base))
        .iter()
        .filter(|old| old.exists())
    {
        let renamed = fs::rename(old, unused_sibling(old)).and_then(|()| sync(old));
        renamed.map_err(|error| RunError::DataDirectory(format!("cannot rename {}: {error}", old.display()).into()))?;
    }
    Ok(())
}

/// Renames `base` to `<base>.replaced`, or removes it if it contains only a lock. Until the new state has been renamed
/// to `base`, whatever is there is the old state.
fn put_aside(base: &Path) -> io::Result<()> {
    let entries = fs::read_dir(base)?.collect::<io::Result<Vec<_>>>()?;
    if entries.iter().any(|entry| entry.file_name() != LOCK_NAME) {
        remove(&replaced(base))?;
        fs::rename(base, replaced(base))?;
        return sync(base);
    }
    fs::remove_dir_all(base)
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync(renamed: &Path) -> io::Result<()> {
    fs::File::open(renamed.parent().expect("it is below the data directory"))?.sync_all()
}
