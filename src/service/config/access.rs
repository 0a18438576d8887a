//! Gives a new file the owner and the permissions of the file from which its contents come.
//!
//! Invariant: at no time may a user read the new file who may not read its source. If the permissions alone cannot
//! ensure that, only the new file's owner gets access.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

const OWNER_ONLY: u32 = 0o600;
/// The permissions to read and to write, for all users.
const READ_WRITE_BITS: u32 = 0o666;
/// The extended attribute that stores a file's POSIX ACL.
const ACL_ATTRIBUTE: &str = "system.posix_acl_access";

/// Creates an empty file at `path`, which must not exist, that is no more open than `source`.
pub(crate) fn create_like(path: &Path, source: &Path) -> io::Result<File> {
    let original = fs::metadata(source)?;
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(OWNER_ONLY)
        .open(path)?;

    let has_same_group = fchown(&file, None, Some(original.gid())).is_ok();
    // The target of a link may be protected by its directory. With an ACL, the group's bits apply to further users.
    let is_mode_enough = has_same_group && !source.is_symlink() && !has_acl(source) && !has_acl(path);
    if is_mode_enough {
        // Some file systems have no modes.
        let _ = file.set_permissions(Permissions::from_mode((original.mode() & READ_WRITE_BITS) | OWNER_ONLY));
    }
    // Only root may give a file away. Any other user has read the source, and keeps the file.
    let _ = fchown(&file, Some(original.uid()), None);
    Ok(file)
}

fn has_acl(path: &Path) -> bool {
    let mut no_value = [0_u8; 0];
    rustix::fs::getxattr(path, ACL_ATTRIBUTE, &mut no_value[..]).is_ok()
}
