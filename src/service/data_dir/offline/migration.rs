//! Moves the data between ZooKeeper's files and ours, in the same directories, when a server starts and stops. That
//! lets an operator exchange the two programs where nothing else can run, as in a container.
//!
//! Invariant: after a crash at any step, each program either refuses to start or has all the data (`zookeeper_files`).
//! Neither program's files are deleted unless the other's have all their data.

use std::fs;
use std::path::{Path, PathBuf};

use codec::java_dir::{self, ImportedState, LogDir, Tolerance, UnreadableData, VERSION_DIR};
use config::Config;
use process::error::{RunError, directory_error};
use tree::tree::TreeOptions;

use super::export::{self, Exported, read_unchanged_export};
use super::hand_back::replace_files;
use super::import::ImportInput;
use super::running::{self, StillRunning, WriteCheck};
use super::unused_import::{has_other_members, is_unused};
use super::{import, restored};
use crate::recovery::data_paths::{DataPaths, is_restore_pending};
use crate::recovery::foreign::{self, Newest};
use crate::recovery::import_source::ImportSource;
use crate::recovery::zookeeper_files::{ZooKeeperFiles, if_exists, oldest_snapshot, write_export_mark};
use crate::recovery::{dir_check, lock, refuse_foreign_data};

/// Returns whether [`take_over`] would import ZooKeeper's data. Changes nothing.
///
/// # Errors
/// If it would fail to decide that.
pub async fn needs_import(config: &Config) -> Result<bool, RunError> {
    if is_restore_pending(config) {
        return Ok(false);
    }
    Ok(match foreign::newest(config, &DataPaths::new(config))? {
        Newest::Ours => false,
        Newest::ZooKeepersOnly(_) | Newest::ZooKeepersSinceExport => true,
        Newest::Unclear => is_unused(config).await,
    })
}

/// Imports ZooKeeper's data if it is newer than ours, and keeps ZooKeeper from starting on stale files. After an import
/// or export, its files are not stale yet, and the server does that once it has loaded the data.
///
/// # Errors
/// If ZooKeeper is running, the data is incomplete, both programs have acknowledged writes since the last import, or a
/// directory cannot be used.
pub async fn take_over(config: &Config) -> Result<(), RunError> {
    running::check_stopped(&config.local.data_log_dir).map_err(stop_it_first)?;
    restored::activate(config)?;
    let paths = DataPaths::new(config);
    match foreign::newest(config, &paths)? {
        Newest::Ours => refuse_foreign_data(config, &paths)?,
        _ => import_zookeepers_data(config, &paths).await?,
    }

    let _locks = lock(&paths, config)?;
    remove_dir(&export_dir(&paths))?;
    let files = ZooKeeperFiles::new(config);
    if files.is_exported() {
        return Ok(());
    }
    foreign::mark_stale(&files)
}

/// Lets ZooKeeper start again after the server has failed with `error`, provided that it has acknowledged nothing since
/// its import. If there was no room for its log, the import is removed too, because ZooKeeper needs that space.
///
/// # Errors
/// If a directory cannot be written.
pub async fn withdraw(config: &Config, error: &RunError) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let files = ZooKeeperFiles::new(config);
    let has_snapshot = oldest_snapshot(&paths).is_ok_and(|snapshot| snapshot.is_some());
    let hinders_zookeeper = files.guard().exists() || error.is_out_of_space();
    if !has_snapshot || !hinders_zookeeper || is_restore_pending(config) {
        return Ok(());
    }
    // Another server may be using the data.
    let Ok(_locks) = lock(&paths, config) else {
        return Ok(());
    };
    if !is_unused(config).await {
        return Ok(());
    }

    let failed = |error| directory_error(format!("remove {}", files.guard().display()), error);
    files.remove_guard().map_err(failed)?;
    if error.is_out_of_space() && dir_check::log_id(&storage::OsDisk::new(), &paths).await?.is_none() {
        remove_import(&paths)?;
    }
    tracing::info!("this server has acknowledged nothing since its import, so ZooKeeper can start here again");
    Ok(())
}

/// Exports our data as ZooKeeper's files in the same directories, and lets ZooKeeper start on them. Its earlier files
/// are moved aside. The server must have stopped.
///
/// # Errors
/// If the data cannot be exported. ZooKeeper then still refuses to start.
pub async fn hand_back(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    let unfinished = export_dir(&paths);
    remove_dir(&unfinished)?;

    tracing::info!("exporting the data for ZooKeeper");
    let result = export_in_place(config, &unfinished).await;
    // After a failure, the server needs the space.
    let removed = remove_dir(&unfinished);
    let exported = result?;
    tracing::info!(zxid = %exported.last, znodes = exported.nodes, "exported the data: ZooKeeper can start here");
    removed
}

/// Replaces our data, if there is any, with ZooKeeper's.
async fn import_zookeepers_data(config: &Config, paths: &DataPaths) -> Result<(), RunError> {
    let locks = lock(paths, config)?;
    // Decide again, because another server may have run until the directories were locked.
    let is_redundant = match foreign::newest(config, paths)? {
        Newest::Ours => return Ok(()),
        Newest::ZooKeepersOnly(_) => false,
        Newest::ZooKeepersSinceExport => is_unused(config).await,
        Newest::Unclear if is_unused(config).await => true,
        Newest::Unclear => return refuse_foreign_data(config, paths),
    };
    prepare_import(config, paths).await?;
    drop(locks);
    restored::finish(config)?;

    let _locks = lock(paths, config)?;
    let files = ZooKeeperFiles::new(config);
    if files.is_exported() {
        let failed = |error| directory_error(format!("remove {}", files.guard().display()), error);
        files.remove_guard().map_err(failed)?;
    }
    if is_redundant {
        for base in paths.bases() {
            remove_dir(&restored::replaced_dir(base))?;
        }
    }
    Ok(())
}

/// Writes ZooKeeper's state as a restored one, which then replaces any data of ours. The directories must be locked.
async fn prepare_import(config: &Config, paths: &DataPaths) -> Result<(), RunError> {
    let unfinished = paths.import_dir();
    let write_check = WriteCheck::begin(&config.local.data_log_dir);
    let read = |options| -> Result<ImportInput, UnreadableData> {
        // This takes effect only if our data is moved to other directories.
        let source = ImportSource::observe(config, &config.local.data_dir, &config.local.data_log_dir).ok();
        let state = read_in_place(config, options)?;
        Ok(ImportInput { state, source })
    };
    let prepared = import::prepare(config, read).await;
    // Report a write first, because it can also make the files look damaged.
    let checked = write_check.finish().map_err(stop_it_first);
    match checked.and(prepared.map_err(|error| with_advice(error, config))) {
        Ok(state) => log_imported(&state),
        Err(error) => {
            // ZooKeeper needs the space if it returns. The first error is the one to report.
            let _ = remove_dir(&unfinished);
            return Err(error);
        }
    }

    // Until the guard exists, ZooKeeper may run again, and its data is then the newest.
    let failed = |error| directory_error(format!("write to {}", unfinished.display()), error);
    write_export_mark(&unfinished).map_err(failed)?;
    restored::keep_replaced(paths)?;
    restored::commit(config)
}

/// Removes an import that has no log. A crash leaves either all of it, or an unfinished import.
fn remove_import(paths: &DataPaths) -> Result<(), RunError> {
    if paths.has_separate_log_dir() {
        remove_dir(&paths.log_base)?;
    }
    let unfinished = paths.import_dir();
    remove_dir(&unfinished)?;
    let failed = |error| directory_error(format!("rename {}", paths.base.display()), error);
    fs::rename(&paths.base, &unfinished).map_err(failed)?;
    remove_dir(&unfinished)
}

async fn export_in_place(config: &Config, unfinished: &Path) -> Result<Exported, RunError> {
    let exported = export::export(config, unfinished).await?;
    let paths = DataPaths::new(config);
    let _locks = lock(&paths, config)?;
    running::check_stopped(&config.local.data_log_dir).map_err(stop_it_first)?;
    refuse_foreign_data(config, &paths)?;

    let files = ZooKeeperFiles::new(config);
    let failed = |error| directory_error(format!("move the export to {}", files.snapshot_dir.display()), error);
    replace_files(&files, &unfinished.join(VERSION_DIR), exported.last).map_err(failed)?;
    Ok(exported)
}

fn stop_it_first(running: StillRunning) -> RunError {
    let text = format!(
        "{running}. Stop it, and start Ringkeeper again. A Kubernetes Deployment needs `strategy: Recreate`, so that \
         the old pod stops first"
    );
    RunError::DataDirectory(text.into())
}

fn export_dir(paths: &DataPaths) -> PathBuf {
    paths.base.with_extension("exporting")
}

fn remove_dir(dir: &Path) -> Result<(), RunError> {
    let failed = |error| directory_error(format!("remove {}", dir.display()), error);
    if_exists(fs::remove_dir_all(dir)).map_err(failed)?;
    Ok(())
}

/// Reads the state with which ZooKeeper would start in the configured directories.
fn read_in_place(config: &Config, options: TreeOptions) -> Result<ImportedState, UnreadableData> {
    let local = &config.local;
    tracing::info!(dir = %local.data_dir.display(), "importing ZooKeeper's data");

    let logs = java_dir::files(&java_dir::version_dir(&local.data_log_dir), java_dir::LOG);
    let has_log = logs.is_ok_and(|logs| !logs.is_empty());
    if !has_log && let Some(state) = read_unchanged_export(&local.data_dir, options) {
        return Ok(state);
    }

    let log_dir = LogDir {
        path: &local.data_log_dir,
        also_searched: None,
        is_unused: false,
    };
    java_dir::read_stopped(&local.data_dir, log_dir, options, tolerance(config))
}

/// A log that ends before the snapshot usually means that its volume is not mounted. It is accepted on a member that
/// may have received the snapshot from a leader, and next to our own log, because an export has none.
fn tolerance(config: &Config) -> Tolerance {
    let paths = DataPaths::new(config);
    let has_our_log_dir = !paths.has_separate_log_dir() || paths.owner().exists();
    let continues_export = ZooKeeperFiles::new(config).is_exported() && has_our_log_dir;

    if has_other_members(config) || continues_export {
        Tolerance::ShortLog
    } else {
        Tolerance::Nothing
    }
}

fn log_imported(state: &ImportedState) {
    for warning in &state.warnings {
        tracing::warn!("{warning}");
    }
    let tree = &state.tree;
    tracing::info!(zxid = %tree.last_zxid(), znodes = tree.node_count(), "imported ZooKeeper's data");
}

/// Adds the command whose options the error about unreadable data refers to.
fn with_advice(error: RunError, config: &Config) -> RunError {
    let RunError::Recovery(cause) = error else { return error };
    let command = foreign::import_command(config, &DataPaths::new(config));
    RunError::Recovery(format!("{cause}. To import by hand, run: {command}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tolerance_of(members: &str) -> Tolerance {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        let data_dir = directory.path().display();
        let text = format!("dataDir={data_dir}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\nstandaloneEnabled=false\n");
        fs::write(&file, text + members).unwrap();
        fs::write(directory.path().join("myid"), "1").unwrap();

        tolerance(&config::load(Some(&file), &[]).unwrap().config)
    }

    /// Regression: a single voter whose log volume was not mounted imported its snapshot alone, and served that.
    #[test]
    fn only_a_member_that_can_have_had_a_leader_may_lack_its_log() {
        let alone = "server.1=127.0.0.1:2888:3888\n";
        assert!(matches!(tolerance_of(alone), Tolerance::Nothing));

        let with_others = format!("{alone}server.2=127.0.0.2:2888:3888\nserver.3=127.0.0.3:2888:3888\n");
        assert!(matches!(tolerance_of(&with_others), Tolerance::ShortLog));
    }
}
