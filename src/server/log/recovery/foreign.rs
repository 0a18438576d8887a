//! Foreign data: a directory with a Java server's data and none of ours, or with half of an import. Starting empty there would look like the loss of
//! everything.

use std::fs;
use std::path::{Path, PathBuf};

use config::Config;
use tuning::shell::quoted;

use super::advice::Advice;
use super::data_paths::{DataPaths, is_same};
use crate::error::RunError;

/// What a Java server's files begin with. A zxid in hex follows.
const PREFIXES: [&str; 2] = ["snapshot.", "log."];

/// Looks for such data. Changes nothing.
///
/// # Errors
/// When the configuration names such a directory.
pub fn refuse_foreign_data(config: &Config, paths: &DataPaths) -> Result<(), RunError> {
    // Another generation than the first has the register beside it.
    if [paths.snapshots(), paths.log(), paths.register()].iter().any(|path| path.exists()) {
        return Ok(());
    }
    if paths.unfinished().exists() {
        let text = format!(
            "an import to {} was interrupted, or is under way: run `ringkeeper import` once more. To start empty, take that away: rm -r {}",
            config.local.data_dir.display(),
            quoted(paths.unfinished())
        );
        return Err(RunError::DataDirectory(text.into()));
    }
    let dirs = [&config.local.data_dir, &config.local.data_log_dir];
    let Some(file) = dirs.into_iter().find_map(|dir| foreign_file(dir)) else { return Ok(()) };
    let data = quoted(&config.local.data_dir);
    let log = match is_same(&config.local.data_dir, &config.local.data_log_dir) {
        true => String::new(),
        false => format!(" --log {}", quoted(&config.local.data_log_dir)),
    };
    let command = Advice { config, paths }.command(&format!("import {data}{log}"));
    Err(RunError::DataDirectory(
        format!(
            "{} was written by ZooKeeper. Starting here would serve an empty tree. While ZooKeeper is stopped, this takes its data \
             over, and leaves its files as they are: {command}",
            file.display()
        )
        .into(),
    ))
}

fn foreign_file(dir: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(dir.join("version-2")).into_iter().flatten().flatten();
    let is_foreign = |name: &str| {
        let zxid = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix));
        zxid.is_some_and(|zxid| u64::from_str_radix(zxid, 16).is_ok_and(|zxid| zxid > 0))
    };
    entries
        .map(|entry| entry.path())
        .find(|path| path.file_name().is_some_and(|name| is_foreign(&name.to_string_lossy())))
}
