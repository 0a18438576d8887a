//! Checks that the host meets the server's requirements, before any executor starts.
//!
//! [`check`] raises the resource limits as far as permitted, reads the host's state, and passes it to the pure function
//! [`evaluate`].
//!
//! Invariant: each finding states the problem with its values, and gives a command that fixes it.
//!
//! Fixes that need more privileges are left to the operator. Performance tuning is in [`crate::knobs`], and never
//! prevents a start.

mod directory;
mod drivers;

use std::fmt;
use std::fs;

use procfs::process::Process;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Driver;
pub use directory::{Directory, DirectoryProblem, is_in_temporary_directory};

/// The minimum locked memory, in bytes, that glommio requires to create an executor.
pub(crate) const MEMLOCK_MIN_BYTES: u64 = 512 * 1024;
/// The major and minor version of the oldest kernel on which the server runs, using epoll. Rust's standard library and
/// glibc require the same version, so the server does not check it. The newer calls that the server makes, such as
/// `statx` and `getrandom`, have fallbacks.
pub const KERNEL_MIN: (u32, u32) = (3, 2);
/// The number of connections to plan for if `maxCnxns` is not set.
pub(crate) const CONNECTIONS_EXPECTED: u64 = 10_000;
/// File descriptors per executor, rounded up: three rings, an eventfd, and those of its thread pool.
const DESCRIPTORS_PER_EXECUTOR: u64 = 16;
/// File descriptors for the log, snapshots, listeners and standard streams, rounded up.
const DESCRIPTORS_BASE: u64 = 64;
/// File descriptors for the files that the server holds in order to restore them: up to 66 segments, a snapshot and the
/// small files, rounded up. It also runs without them, so a limit that lacks only these is not reported.
const DESCRIPTORS_HELD: u64 = 80;
/// The server does not start if the descriptor limit allows fewer connections than this.
const CONNECTIONS_MIN: u64 = 16;

/// The resources that the server will need.
#[derive(Clone, Debug)]
pub struct HostRequirements {
    /// The number of executors in the plan.
    pub executors: usize,
    /// How many of them prefer glommio with `ringkeeper.runtime=auto`.
    pub glommio_executors: usize,
    /// `ringkeeper.runtime`. `None` is `auto`.
    pub driver: Option<Driver>,
    /// `maxCnxns`, if it is set.
    pub connections_max: Option<u32>,
    /// Directories that must be writable.
    pub directories: Vec<Directory>,
    /// Whether missing directories will be created.
    pub create_directories: bool,
}

/// Whether a finding prevents the server from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The server cannot start.
    Fatal,
    /// The server starts, but will reach a limit early.
    Warning,
    /// The server starts, but not with its preferred driver.
    Advice,
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindingSubject {
    /// The kernel's version.
    Kernel,
    /// io_uring is unavailable or not permitted.
    IoUring,
    /// The limit on locked memory.
    LockedMemory,
    /// The limit on file descriptors.
    Descriptors,
    /// A data directory.
    Directory,
}

impl FindingSubject {
    /// All subjects that are checked.
    pub const ALL: [FindingSubject; 5] = [
        FindingSubject::Kernel,
        FindingSubject::IoUring,
        FindingSubject::LockedMemory,
        FindingSubject::Descriptors,
        FindingSubject::Directory,
    ];

    /// Returns the name shown to operators.
    pub fn name(self) -> &'static str {
        match self {
            FindingSubject::Kernel => "kernel",
            FindingSubject::IoUring => "io_uring",
            FindingSubject::LockedMemory => "locked memory",
            FindingSubject::Descriptors => "descriptors",
            FindingSubject::Directory => "data directories",
        }
    }
}

/// A requirement that the host does not meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether the server can still start.
    pub severity: Severity,
    /// What the finding is about.
    pub subject: FindingSubject,
    /// The problem, in one line.
    pub problem: String,
    /// The command or steps that fix it.
    pub fix: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; to fix it: {}", self.problem, self.fix)
    }
}

/// The state of the kernel and of this process.
#[derive(Clone, Debug)]
pub struct HostFacts {
    /// `uname -r`.
    pub kernel: String,
    /// The error from setting up a test ring, or `None` if that worked or no executor would use io_uring.
    pub io_uring_error: Option<Errno>,
    /// The sysctl `kernel.io_uring_disabled`; kernels before 6.6 have none.
    pub io_uring_disabled: Option<u32>,
    /// Whether a seccomp filter applies to this process.
    pub seccomp: bool,
    /// The locked-memory limit in bytes. `None` means unlimited.
    pub memlock_bytes: Option<u64>,
    /// The file descriptor limit. `None` means unlimited.
    pub descriptors: Option<u64>,
    /// Each required directory, with its problem if it has one.
    pub directories: Vec<(Directory, Option<DirectoryProblem>)>,
}

/// Raises the resource limits as far as permitted, and returns the requirements that are still not met.
pub fn check(needs: &HostRequirements) -> Vec<Finding> {
    raise_limits(needs.executors, descriptors_wanted(needs));
    evaluate(&HostFacts::read(needs), needs)
}

/// Raises the limits of locked memory and file descriptors as far as permitted. Returns the limit of file descriptors,
/// if there is one.
pub fn raise_limits(executors: usize, descriptors_wanted: u64) -> Option<u64> {
    raise(Resource::Memlock, MEMLOCK_MIN_BYTES * executors.max(1) as u64);
    raise(Resource::Nofile, descriptors_wanted);
    getrlimit(Resource::Nofile).current
}

/// Returns the requirements that `host` does not meet.
pub fn evaluate(host: &HostFacts, needs: &HostRequirements) -> Vec<Finding> {
    let mut findings = drivers::evaluate(host, needs);
    if let Some(finding) = check_descriptors(host, needs) {
        findings.push(finding);
    }
    findings.extend(host.directories.iter().filter_map(check_directory));
    findings
}

/// Raises the soft limit to the hard limit. If that is below `wanted`, tries to raise both, which needs root. Failures
/// are ignored, because [`evaluate`] checks the resulting limits.
fn raise(resource: Resource, wanted: u64) {
    let set_both = |limit| {
        let limits = Rlimit {
            current: limit,
            maximum: limit,
        };
        let _ = setrlimit(resource, limits);
    };

    let limits = getrlimit(resource);
    if limits.current != limits.maximum {
        set_both(limits.maximum);
    }
    if limits.maximum.is_some_and(|maximum| maximum < wanted) {
        set_both(Some(wanted));
    }
}

/// Returns the number of file descriptors that the server needs without any connection.
fn descriptors_reserved(needs: &HostRequirements) -> u64 {
    DESCRIPTORS_BASE + DESCRIPTORS_PER_EXECUTOR * needs.executors as u64
}

/// Returns the number of file descriptors needed for the server and all expected connections.
pub fn descriptors_wanted(needs: &HostRequirements) -> u64 {
    needs.connections_max.map_or(CONNECTIONS_EXPECTED, u64::from) + descriptors_reserved(needs) + DESCRIPTORS_HELD
}

fn check_descriptors(host: &HostFacts, needs: &HostRequirements) -> Option<Finding> {
    let allowed = host.descriptors?;
    let wanted = descriptors_wanted(needs);
    if allowed >= wanted - DESCRIPTORS_HELD {
        return None;
    }

    let reserved = descriptors_reserved(needs);
    let connections = allowed.saturating_sub(reserved + DESCRIPTORS_HELD);
    let severity = if allowed < reserved + CONNECTIONS_MIN {
        Severity::Fatal
    } else {
        Severity::Warning
    };
    let expected = wanted - reserved - DESCRIPTORS_HELD;

    Some(Finding {
        severity,
        subject: FindingSubject::Descriptors,
        problem: format!(
            "open files are limited to {allowed}, enough for {connections} connections; {wanted} are needed for \
             {expected} connections"
        ),
        fix: format!(
            "in a systemd unit, set LimitNOFILE={wanted}; with docker, use run --ulimit nofile={wanted}:{wanted}; for \
             this shell: sudo prlimit --pid $$ --nofile={wanted}:{wanted}"
        ),
    })
}

fn check_directory((directory, problem): &(Directory, Option<DirectoryProblem>)) -> Option<Finding> {
    let problem = problem.as_ref()?;
    Some(Finding {
        severity: Severity::Fatal,
        subject: FindingSubject::Directory,
        problem: problem.describe(directory),
        fix: problem.fix(directory),
    })
}

impl HostFacts {
    /// Reads the current state from the kernel.
    pub fn read(needs: &HostRequirements) -> HostFacts {
        let status = Process::myself().and_then(|process| process.status());
        let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
        let directories = needs
            .directories
            .iter()
            .map(|directory| (directory.clone(), directory.problem(needs.create_directories)));

        HostFacts {
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            io_uring_error: drivers::probe(needs),
            io_uring_disabled: disabled.trim().parse().ok(),
            seccomp: status.is_ok_and(|status| status.seccomp.is_some_and(|mode| mode != 0)),
            memlock_bytes: getrlimit(Resource::Memlock).current,
            descriptors: getrlimit(Resource::Nofile).current,
            directories: directories.collect(),
        }
    }
}

#[cfg(test)]
#[path = "host/tests.rs"]
mod tests;
