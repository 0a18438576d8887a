//! A lock that allows one server per directory. The kernel releases it when the process ends, however it ends.
//!
//! The file is never removed; only the flock on it matters. It contains the owner's process id, for the error message
//! of a second server.
//!
//! A write can outlive its process, so taking the lock also waits for the locks on the log's segments (`segments`).

pub(crate) mod segments;

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::error::{LockError, is_no_space};
use crate::os::create_dir_durably;

/// File name of the lock.
pub const LOCK_NAME: &str = "lock";

/// The most bytes that are read of the owner's process id.
const PID_LEN_MAX_BYTES: u64 = 16;

/// The lock on a directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

impl DirLock {
    /// Locks `dir`, creating it if necessary, and waits until the disk has completed the previous owner's writes to
    /// the logs in its subdirectories. This uses blocking calls, so it should run before the server starts serving. The
    /// caller must not have one of those logs open.
    ///
    /// # Errors
    /// If another process holds the lock, or a system call fails.
    pub fn take(dir: &Path) -> Result<DirLock, LockError> {
        let lock = DirLock::take_without_waiting(dir)?;
        segments::wait_for_writes(dir);
        Ok(lock)
    }

    /// Like [`take`](DirLock::take), for the process that has the logs open, after its lock file was removed.
    ///
    /// # Errors
    /// As `take`.
    pub fn take_without_waiting(dir: &Path) -> Result<DirLock, LockError> {
        let path = dir.join(LOCK_NAME);
        let fail = |action: &'static str, path: &Path| {
            let path = path.to_owned();
            move |source: io::Error| LockError::Io { action, path, source }
        };

        create_dir_durably(dir).map_err(fail("create the directory", dir))?;
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(fail("open the lock", &path))?;

        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let pid = read_pid(&mut file);
                return Err(LockError::Held { path, pid });
            }
            Err(error) => return Err(fail("lock", &path)(error.into())),
        }

        match write_pid(&mut file) {
            // The lock works without the process id, and a server can still serve reads from a full disk.
            Err(error) if is_no_space(&error) => {}
            written => written.map_err(fail("write", &path))?,
        }
        Ok(DirLock { _file: file })
    }
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

/// Reads the owner's process id. Returns `None` if there is none, as when the owner is still writing it.
fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(PID_LEN_MAX_BYTES).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn second_server_gets_the_pid_of_the_lock_holder() {
        let dir = tempfile::tempdir().unwrap();
        let first = DirLock::take(dir.path()).unwrap();
        let error = DirLock::take(dir.path()).unwrap_err();
        assert!(matches!(error, LockError::Held { pid: Some(pid), .. } if pid == std::process::id()));
        assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
        drop(first);
        DirLock::take(dir.path()).unwrap();
    }

    #[test]
    fn lock_left_by_a_dead_process_is_free() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(LOCK_NAME), "999999\n").unwrap();
        DirLock::take(dir.path()).unwrap();
        assert_eq!(
            std::fs::read_to_string(dir.path().join(LOCK_NAME)).unwrap(),
            format!("{}\n", std::process::id())
        );
    }

    /// Regression: the sync of the new name failed, because it opens the parent for reading.
    #[test]
    fn directory_is_created_in_a_parent_that_is_not_readable() {
        let parent = tempfile::tempdir().unwrap();
        let set_mode = |mode| std::fs::set_permissions(parent.path(), PermissionsExt::from_mode(mode)).unwrap();
        set_mode(0o333);
        let dir = parent.path().join("data");

        let taken = std::thread::spawn(move || {
            // With its capabilities, root can read any directory.
            let mut sets = rustix::thread::capabilities(None).unwrap();
            sets.effective = rustix::thread::CapabilitySet::empty();
            rustix::thread::set_capabilities(None, sets).unwrap();
            DirLock::take(&dir)
        });
        let taken = taken.join().unwrap();
        set_mode(0o700);

        taken.unwrap();
    }

    #[test]
    fn error_names_the_directory_that_cannot_be_created() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = DirLock::take(&file.join("data")).unwrap_err();
        assert!(error.to_string().contains("file/data"), "{error}");
    }
}
