//! Finds the directory at which the volume of a path is mounted.
//!
//! The device number does not tell a bind mount from the file system around it. The kernel's id of a mount does, but
//! changes when the volume is mounted again. The mount's top directory stays the same.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::{fs, io};

use rustix::fs::{Mode, OFlags, open};

use crate::disk::Metadata;

/// Implements [`Disk::mount_root`](crate::Disk::mount_root).
pub(super) fn mount_root(dir: &Path) -> io::Result<Option<Metadata>> {
    let dir = fs::canonicalize(dir)?;
    let Some(mount) = mount_id(&dir)? else { return Ok(None) };
    let mut root = dir.as_path();
    for ancestor in dir.ancestors().skip(1) {
        if mount_id(ancestor)? != Some(mount) {
            break;
        }
        root = ancestor;
    }
    super::metadata(root).map(Some)
}

/// Returns the id of the mount that has `dir`, or `None` if the kernel does not report it. Unlike `statx`, this works
/// before Linux 5.8.
fn mount_id(dir: &Path) -> io::Result<Option<u64>> {
    let opened: OwnedFd = open(dir, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let info = match fs::read_to_string(format!("/proc/self/fdinfo/{}", opened.as_raw_fd())) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            return Ok(None);
        }
        info => info?,
    };
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    Ok(id.and_then(|id| id.trim().parse().ok()))
}
