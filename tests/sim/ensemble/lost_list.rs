//! Checks the start of a member whose configuration has lost its `server.` lines. It must exit with code 3, and leave
//! its files as they are. The [monitor](super::monitor) checks that it loads no state.

use std::collections::BTreeMap;
use std::path::PathBuf;

use data_dir::host::Host as _;
use output::cause::with_cause;
use process::error::RunError;
use storage::MemDisk;

use super::machine::SimHost;
use super::server::STOPPED;

/// Waits until the server exits, and returns the reason.
///
/// # Panics
/// If the server has changed a file, or its error does not lead to exit code 3.
pub async fn check_exit(serving: impl Future<Output = Result<(), RunError>>) -> String {
    let disk = SimHost::disk();
    disk.wait_for_orphans().await;
    let before = contents(disk.mem());
    let result = serving.await;

    let after = contents(disk.mem());
    let mut paths = before.keys().chain(after.keys());
    if let Some(path) = paths.find(|path| before.get(*path) != after.get(*path)) {
        panic!("member lists: a member without its list has changed {}", path.display());
    }

    let Err(error) = result else {
        return STOPPED.to_owned();
    };
    let is_about_data = matches!(error, RunError::DataDirectory(_));
    let reason = with_cause(&error);
    assert!(
        is_about_data && error.is_permanent(),
        "exits: a member without its list does not exit with 3: {reason}"
    );
    reason
}

fn contents(disk: &MemDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let with_bytes = |path: PathBuf| disk.bytes(&path).map(|bytes| (path, bytes));
    disk.paths().into_iter().filter_map(with_bytes).collect()
}
