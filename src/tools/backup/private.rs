//! Creates files and directories that only their owner can read, because a backup contains all data regardless of ACLs.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// The permission bits of the group and of others.
const SHARED_BITS: u32 = 0o077;

/// Creates a file, or truncates an existing one.
pub(crate) fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

/// Creates a directory and its missing parents.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Removes the permissions of group and others. Failure is only logged, because some network file systems have no
/// modes.
pub(crate) fn restrict(path: &Path) {
    let Ok(mode) = fs::metadata(path).map(|metadata| metadata.permissions().mode()) else {
        return;
    };
    if mode & SHARED_BITS == 0 {
        return;
    }
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & !SHARED_BITS)) {
        tracing::warn!(
            "other users may be able to read {}: cannot change its mode: {error}",
            path.display()
        );
    }
}
