//! Quotas that statfs(2) does not reflect: those of btrfs subvolumes, of users and of groups.
//!
//! What such a quota leaves is measured by allocating it. That needs no privileges, and covers nested quotas and other
//! programs' files.
//!
//! A measurement takes all free space for a moment. If creating, writing, allocating or renaming a file runs out of
//! space, it is therefore repeated once, while no measurement runs. A sync or a write with O_DSYNC is never repeated.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use async_lock::{Mutex, MutexGuard};
use runtime::file::unblock;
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

/// Locked during a measurement, and while an operation is repeated.
static MEASUREMENT: Mutex<()> = Mutex::new(());
/// Whether this process has begun a measurement. Without a quota, it never does.
static HAS_MEASURED: AtomicBool = AtomicBool::new(false);

/// Keeps measurements from running until it is dropped.
pub(super) type Exclusion = MutexGuard<'static, ()>;

/// Returns whether a measurement can have caused `error`.
pub(super) fn may_have_caused(error: &io::Error) -> bool {
    is_no_space(error) && HAS_MEASURED.load(Ordering::Acquire)
}

/// Waits until no measurement runs.
pub(super) async fn exclude_measurements() -> Exclusion {
    MEASUREMENT.lock().await
}

/// Runs `operation`, and repeats it if a measurement can have taken its space. It must not sync.
pub(super) async fn despite_measurements<T, F>(operation: impl Fn() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    match operation().await {
        Err(error) if may_have_caused(&error) => {}
        outcome => return outcome,
    }
    let _exclusion = exclude_measurements().await;
    operation().await
}

/// Returns whether `dir` is on btrfs, and any quota group of this host has a limit. This blocks.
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
pub(super) async fn measure(dir: &Path, wanted_bytes: u64) -> io::Result<u64> {
    let exclusion = begin_measurement().await;
    let dir = dir.to_owned();
    unblock(move || {
        let _exclusion = exclusion;
        allocate_up_to(&dir, wanted_bytes)
    })
    .await
}

async fn begin_measurement() -> Exclusion {
    HAS_MEASURED.store(true, Ordering::Release);
    exclude_measurements().await
}

fn allocate_up_to(dir: &Path, wanted_bytes: u64) -> io::Result<u64> {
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::time::Duration;

    use futures_lite::future::poll_once;

    use super::*;
    use crate::disk::{BLOCK, Disk, DiskFile, OpenMode, Strategy};
    use crate::os::OsDisk;

    /// Regression: a segment could not be created during a measurement, and the server refused writes for a second.
    #[test]
    fn an_operation_that_lacks_space_is_repeated_after_the_measurement() {
        let test = async {
            let measurement = begin_measurement().await;
            let has_space = Cell::new(false);
            let full = || io::Error::from(io::ErrorKind::QuotaExceeded);
            let operation = async || has_space.get().then_some(()).ok_or_else(full);

            let mut repeated = pin!(despite_measurements(operation));
            assert!(poll_once(&mut repeated).await.is_none());
            has_space.set(true);
            drop(measurement);
            repeated.await.unwrap();
        };
        runtime::run_with_files(test).unwrap();
    }

    #[test]
    fn a_write_reports_a_lack_of_space_only_after_the_measurement() {
        let test = async {
            let disk = OsDisk::new();
            let opened = disk.open("/dev/full".as_ref(), OpenMode::Existing, Strategy::Buffered);
            let file = opened.await.unwrap();
            let measurement = begin_measurement().await;

            let mut write = pin!(file.write(file.buffer(BLOCK), BLOCK, 0));
            let early = runtime::timeout(Duration::from_millis(200), &mut write).await;
            assert!(early.is_none(), "{early:?}");
            drop(measurement);
            assert!(is_no_space(&write.await.unwrap_err()));
        };
        runtime::run_with_files(test).unwrap();
    }
}
