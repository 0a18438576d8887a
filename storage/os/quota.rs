//! Quotas that statfs(2) does not reflect: those of btrfs subvolumes, of users and of groups.
//!
//! What such a quota leaves is measured by allocating it. That needs no privileges, and covers nested quotas and other
//! programs' files. The functions here block.

use std::path::Path;
use std::{fs, io};

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};

use super::space::is_btrfs;
use crate::error::is_no_space;

/// The directory that has a subdirectory for each mounted btrfs.
const BTRFS_SYSFS: &str = "/sys/fs/btrfs";
/// The files with the limits of a quota group. They contain 0 if there is no limit.
const LIMIT_FILES: [&str; 2] = ["max_referenced", "max_exclusive"];

/// A measurement ends after this many failed allocations. Each halves the step, so the result is too low by at most
/// 1/128 of the wanted size.
const FAILURES_MAX: usize = 8;

/// Returns whether `dir` is on btrfs, and any quota group of this host has a limit.
pub(super) fn may_apply(dir: &Path) -> io::Result<bool> {
    if !is_btrfs(dir) {
        return Ok(false);
    }
    let file_systems = fs::read_dir(BTRFS_SYSFS)?.flatten();
    let group_lists = file_systems.filter_map(|entry| fs::read_dir(entry.path().join("qgroups")).ok());
    let mut groups = group_lists.flatten().flatten();
    Ok(groups.any(|group| has_limit(&group.path())))
}

/// Returns how many of `wanted_bytes` can be allocated in `dir`. The file has no name, so not even a crash leaves it
/// behind.
///
/// # Errors
/// The file system lacks `O_TMPFILE` or `fallocate`, or has failed.
pub(super) fn allocatable(dir: &Path, wanted_bytes: u64) -> io::Result<u64> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = match open(dir, flags, Mode::WUSR).map_err(io::Error::from) {
        Err(error) if is_no_space(&error) => return Ok(0),
        opened => opened?,
    };

    let mut allocated_bytes = 0;
    let mut step_bytes = wanted_bytes;
    let mut failures = 0;
    while allocated_bytes < wanted_bytes && failures < FAILURES_MAX {
        let len = step_bytes.min(wanted_bytes - allocated_bytes);
        match fallocate(&file, FallocateFlags::empty(), allocated_bytes, len).map_err(io::Error::from) {
            Ok(()) => allocated_bytes += len,
            Err(error) if is_no_space(&error) => {
                failures += 1;
                step_bytes = len.div_ceil(2);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(allocated_bytes)
}

fn has_limit(group: &Path) -> bool {
    let is_set = |name: &&str| fs::read_to_string(group.join(name)).is_ok_and(|limit| limit.trim() != "0");
    LIMIT_FILES.iter().any(is_set)
}
