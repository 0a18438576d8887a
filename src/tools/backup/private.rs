//! Creates files and directories that only their owner can read, because a backup contains all data regardless of ACLs.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read as _};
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

/// Copies at most `len_max` bytes of a file, and syncs the copy. Unlike [`fs::copy`], this sets no mode afterwards,
/// which a network share may refuse.
pub(crate) fn copy(from: &Path, to: &Path, len_max: u64) -> io::Result<()> {
    let mut source = File::open(from)?.take(len_max);
    let mut target = create_file(to)?;
    io::copy(&mut source, &mut target)?;
    target.sync_all()
}

/// Removes the permissions of group and others, if the file exists.
pub(crate) fn restrict(path: &Path) -> io::Result<()> {
    let Ok(mode) = fs::metadata(path).map(|metadata| metadata.permissions().mode()) else {
        return Ok(());
    };
    if mode & SHARED_BITS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !SHARED_BITS))
}
