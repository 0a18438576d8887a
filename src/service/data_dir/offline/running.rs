//! Detects a running ZooKeeper by its files. In another container, its ports and its process are invisible, and it
//! takes no lock.
//!
//! ZooKeeper keeps its newest log file open for writing, and the kernel refuses a lease on such a file. That misses a
//! ZooKeeper that has not written since its start, runs on another host, or whose files belong to another user. Those
//! are noticed when they write: during an import by [`WriteCheck`], and afterwards by the record (`zookeeper_files`).

mod sys;

use std::ffi::c_int;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use codec::java_dir::{self, LOG, LogEnd, version_dir};
use nix::errno::Errno;
use nix::libc::{F_RDLCK, F_WRLCK};

/// How long a ZooKeeper that is stopping gets to close its log.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The magic numbers of NFS, CIFS and SMB2. They also refuse a lease on a file that no other process has open.
const NETWORK_FILE_SYSTEMS: [u32; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];

/// ZooKeeper is writing a log file.
#[derive(Debug, thiserror::Error)]
#[error("ZooKeeper is still running, and writes to {}", .log.display())]
pub struct StillRunning {
    log: PathBuf,
}

/// The end of ZooKeeper's log before its files are read.
pub struct WriteCheck {
    log_dir: PathBuf,
    end: Option<(PathBuf, LogEnd)>,
}

impl WriteCheck {
    /// Notes where the log in `log_dir` ends.
    pub fn begin(log_dir: &Path) -> WriteCheck {
        WriteCheck {
            log_dir: log_dir.to_owned(),
            end: end_of_log(log_dir),
        }
    }

    /// Checks that the log still ends there.
    ///
    /// # Errors
    /// If ZooKeeper has written meanwhile.
    pub fn finish(self) -> Result<(), StillRunning> {
        let end = end_of_log(&self.log_dir);
        if end == self.end {
            return Ok(());
        }
        let log = end.map_or(self.log_dir, |(path, _)| path);
        Err(StillRunning { log })
    }
}

/// Checks that no process has the newest log file in `log_dir` open for writing. Waits briefly for one that has.
///
/// # Errors
/// If one is known to have.
pub fn check_stopped(log_dir: &Path) -> Result<(), StillRunning> {
    let Some(log) = newest_log(log_dir) else {
        return Ok(());
    };
    if wait_for_lease(&log, F_RDLCK, Instant::now() + STOP_WAIT_MAX) {
        Ok(())
    } else {
        Err(StillRunning { log })
    }
}

/// Waits until no process is known to have the file open. Returns false if one still has at `deadline`.
pub(super) fn wait_until_closed(path: &Path, deadline: Instant) -> bool {
    wait_for_lease(path, F_WRLCK, deadline)
}

fn wait_for_lease(path: &Path, kind: c_int, deadline: Instant) -> bool {
    while is_lease_contested(path, kind) {
        if Instant::now() >= deadline {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Returns whether the kernel refuses a lease because the file is open elsewhere. Returns false if that is unknown.
fn is_lease_contested(path: &Path, kind: c_int) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let is_local = rustix::fs::fstatfs(&file).is_ok_and(|found| !NETWORK_FILE_SYSTEMS.contains(&(found.f_type as u32)));
    is_local && sys::try_lease(file, kind) == Err(Errno::EAGAIN)
}

/// Returns `None` if there is no readable log. The import reports that.
fn end_of_log(log_dir: &Path) -> Option<(PathBuf, LogEnd)> {
    let path = newest_log(log_dir)?;
    let end = java_dir::log_end(&path).ok()?;
    Some((path, end))
}

fn newest_log(log_dir: &Path) -> Option<PathBuf> {
    let (_, path) = java_dir::files(&version_dir(log_dir), LOG).ok()?.pop()?;
    Some(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use codec::java_file::{log_header, push_log_entry};

    use super::*;

    #[test]
    fn a_write_into_the_preallocated_part_of_the_log_fails_the_check() {
        let dir = tempfile::tempdir().unwrap();
        let write_log = |entries: usize| {
            let mut bytes = log_header().to_vec();
            for _ in 0..entries {
                push_log_entry(b"entry", &mut bytes);
            }
            bytes.resize(4096, 0);
            fs::write(dir.path().join("log.1"), bytes).unwrap();
        };
        write_log(1);
        assert!(WriteCheck::begin(dir.path()).finish().is_ok());

        let check = WriteCheck::begin(dir.path());
        write_log(2);
        assert!(check.finish().is_err());
    }

    #[test]
    fn a_reader_of_the_log_is_not_a_running_zookeeper_but_a_writer_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.1");
        let writer = File::create(&path).unwrap();
        assert!(check_stopped(dir.path()).is_err());
        drop(writer);

        let reader = File::open(&path).unwrap();
        assert!(check_stopped(dir.path()).is_ok());
        assert!(!wait_until_closed(&path, Instant::now()));
        drop(reader);
        assert!(wait_until_closed(&path, Instant::now()));
    }
}
