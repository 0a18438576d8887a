//! Detects a directory that holds only ZooKeeper's data, or an incomplete import. Starting empty there would look like
//! total data loss.

use std::fs;
use std::path::{Path, PathBuf};

use config::Config;
use process::error::RunError;
use tuning::shell::quoted;

use super::advice::DirAdvice;
use super::data_paths::{DataPaths, is_same_dir};

/// The name prefixes of ZooKeeper's files. A zxid in hex follows.
const PREFIXES: [&str; 2] = ["snapshot.", "log."];

/// Fails if the configured directories hold ZooKeeper's data or an incomplete import, and no Ringkeeper data. Changes
/// nothing.
///
/// # Errors
/// A message with the command that imports the data.
pub fn refuse_foreign_data(config: &Config, paths: &DataPaths) -> Result<(), RunError> {
    // Generations after the first use other directories, but always have a register.
    let has_own_data = paths.snapshots().exists() || paths.log().exists() || paths.register().exists();
    if has_own_data {
        return Ok(());
    }
    if paths.import_dir().exists() {
        let text = format!(
            "an import to {} was interrupted or is still running: run `ringkeeper import` again. To start with no data \
             instead, remove the partial import: rm -r {}",
            config.local.data_dir.display(),
            quoted(paths.import_dir())
        );
        return Err(RunError::DataDirectory(text.into()));
    }

    let dirs = [&config.local.data_dir, &config.local.data_log_dir];
    let Some(file) = dirs.into_iter().find_map(|dir| foreign_file(dir)) else {
        return Ok(());
    };

    let data = quoted(&config.local.data_dir);
    let mut arguments = format!("import {data}");
    if !is_same_dir(&config.local.data_dir, &config.local.data_log_dir) {
        arguments += &format!(" --log {}", quoted(&config.local.data_log_dir));
    }

    let command = DirAdvice { config, paths }.command(&arguments);
    let text = format!(
        "{} was written by ZooKeeper. Starting here would serve an empty tree. Stop ZooKeeper and import its data, \
         which leaves its files unchanged: {command}",
        file.display()
    );
    Err(RunError::DataDirectory(text.into()))
}

/// Returns a ZooKeeper snapshot or log in `dir` that is not that of an empty server.
fn foreign_file(dir: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(dir.join("version-2")).ok()?;
    let entry = entries
        .filter_map(Result::ok)
        .find(|entry| zxid_in_name(&entry.file_name().to_string_lossy()).is_some_and(|zxid| zxid > 0))?;
    Some(entry.path())
}

/// Returns the zxid in the name of a ZooKeeper snapshot or log.
fn zxid_in_name(name: &str) -> Option<u64> {
    let hex = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?;
    u64::from_str_radix(hex, 16).ok()
}
