//! Runs a program with the restrictions of a container: an unprivileged user, a seccomp filter, and limits on locked
//! memory and threads. This requires root, but no container engine.
//!
//! The filter is the profile that we ship. Without its three io_uring calls, it is the engines' default profile.

use std::path::Path;
use std::process::{self, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{checkout, command, needs, peers};

/// The lowest limit on locked memory that container engines commonly set.
const MEMLOCK_KIB: u32 = 64;
/// The first user id for sandboxes. It is above the ids of real users.
const UID_FIRST: u32 = 1 << 20;
/// The number of user ids for each test process.
const UIDS_PER_PROCESS: u32 = 256;
/// How long changing a directory's owner may take. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(60);

/// What the filter does with the io_uring system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoUring {
    /// They are allowed, as in our profile.
    Allowed,
    /// They fail with EPERM, as in Docker and containerd.
    NotPermitted,
    /// They fail with ENOSYS, as in Podman and CRI-O.
    NotImplemented,
    /// They kill the process, as in a systemd unit without `SystemCallErrorNumber`.
    Kills,
}

/// What keeps the sandbox's user from starting threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadLimit {
    /// The user may have this many processes and threads. Further ones fail with EAGAIN, as with `--pids-limit`.
    Tasks(u32),
    /// `clone3` fails with EPERM, after which glibc starts no thread.
    Seccomp,
}

/// A set of restrictions.
#[derive(Clone, Copy, Debug)]
pub struct Sandbox {
    io_uring: IoUring,
    memlock_kib: u32,
    thread_limit: Option<ThreadLimit>,
    /// Each sandbox has its own user, because the kernel adds up the locked memory of all of a user's rings.
    uid: u32,
}

impl Sandbox {
    /// Creates a sandbox with 64 KiB of locked memory.
    pub fn new(io_uring: IoUring) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);

        needs::root();
        if io_uring == IoUring::Allowed {
            needs::io_uring();
        }

        let number = NEXT.fetch_add(1, Ordering::Relaxed) % UIDS_PER_PROCESS;
        Self {
            io_uring,
            memlock_kib: MEMLOCK_KIB,
            thread_limit: None,
            uid: UID_FIRST + process::id() * UIDS_PER_PROCESS + number,
        }
    }

    /// Changes the soft and the hard limit on locked memory.
    #[must_use]
    pub fn memlock_kib(self, memlock_kib: u32) -> Self {
        Self { memlock_kib, ..self }
    }

    /// Adds a limit on threads.
    #[must_use]
    pub fn thread_limit(self, limit: ThreadLimit) -> Self {
        let thread_limit = Some(limit);
        Self { thread_limit, ..self }
    }

    /// Gives `directory` and its contents to the sandbox's user, and wraps `command` so that it runs in the sandbox.
    /// The program must be a binary with an absolute path. The command's environment is not copied.
    ///
    /// # Panics
    /// If the caller is not root.
    pub fn inside(&self, command: &Command, directory: &Path) -> Command {
        let uid = self.uid.to_string();
        let mut chown = Command::new("chown");
        chown.args(["-R", &uid]).arg(directory);
        command::run(&mut chown, LIMIT).expect_success("chown");

        let io_uring = match self.io_uring {
            IoUring::Allowed => "allow",
            IoUring::NotPermitted => "EPERM",
            IoUring::NotImplemented => "ENOSYS",
            IoUring::Kills => "kill",
        };
        let mut inside = peers::python();
        inside
            .arg(peers::sources().join("confined.py"))
            .args(["--open-first", "--io-uring", io_uring])
            .args(["--memlock-kib", &self.memlock_kib.to_string()]);
        match self.thread_limit {
            Some(ThreadLimit::Tasks(count)) => _ = inside.args(["--tasks", &count.to_string()]),
            Some(ThreadLimit::Seccomp) => _ = inside.args(["--ignore-default-errno", "--without-rule", "clone3"]),
            None => {}
        }
        inside
            .args(["/", &uid])
            .arg(checkout::path("tuning/package/seccomp.json"))
            .arg(command.get_program())
            .args(command.get_args());
        inside
    }
}
