//! Replaces and renames files so that a crash leaves the old state or the new one. Each call blocks.
//!
//! The callers choose the temporary names, which their recovery knows. A running server's log and snapshots go through
//! `storage` instead, where the simulator can replace the disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Creates or replaces the file `path`. `file` is the empty file `temporary`, which the caller has created in the same
/// directory, with the permissions that it wants.
///
/// # Errors
/// A system call failed. `path` then has its old contents or the new ones, and `temporary` may remain.
pub fn replace(path: &Path, temporary: &Path, mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()?;
    rename(temporary, path)
}

/// Renames `from` to its sibling `to`, and syncs their directory.
///
/// # Errors
/// A system call failed.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Makes the creation or removal of the name `path` durable.
///
/// # Errors
/// Its directory cannot be opened or synced.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => sync_dir(dir),
        _ => sync_dir(Path::new(".")),
    }
}

/// Makes the names in a directory durable.
///
/// # Errors
/// The directory cannot be opened or synced.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
