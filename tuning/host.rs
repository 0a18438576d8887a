//! Checks that the host meets the server's requirements, before any executor starts.
//!
//! [`check`] raises the resource limits as far as permitted, reads the host's state, and passes it to the pure function
//! [`evaluate`].
//!
//! Invariant: each finding states the problem with its values, and gives a command that fixes it. If no finding has
//! severity [`Stops`](Severity::Stops), the runtime starts without panicking.
//!
//! Fixes that need more privileges are left to the operator. Performance tuning is in [`crate::knobs`], and never
//! prevents a start.

mod directory;

use std::fmt;
use std::fs;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::sys;
pub use directory::{Directory, DirectoryProblem};

/// The minimum locked memory, in bytes, that glommio 0.9 requires to create an executor.
pub const MEMLOCK_MIN_BYTES: u64 = 512 * 1024;
/// The oldest kernel that has every io_uring operation glommio uses.
pub const KERNEL_MIN: (u32, u32) = (5, 8);
/// From this kernel version on, rings are charged to the cgroup instead of the locked-memory limit.
const KERNEL_RINGS_UNCHARGED: (u32, u32) = (5, 12);
/// How to allow io_uring under seccomp. The profile is in the packages, the container image and `tuning/package`.
const SECCOMP_FIX: &str = "with docker or podman, use run --security-opt seccomp=/usr/share/ringkeeper/seccomp.json; the package installs \
     this file (to extract it from an image: docker run --rm IMAGE cat /usr/share/ringkeeper/seccomp.json); in \
     Kubernetes, copy it to /var/lib/kubelet/seccomp/ringkeeper.json on each node, and set \
     securityContext.seccompProfile to {type: Localhost, localhostProfile: ringkeeper.json}; in a systemd unit, set \
     SystemCallFilter=@aio";
/// The number of connections to plan for if `maxCnxns` is not set.
pub const CONNECTIONS_EXPECTED: u64 = 10_000;
/// File descriptors per executor, rounded up: three rings, an eventfd, and those of its thread pool.
const DESCRIPTORS_PER_EXECUTOR: u64 = 16;
/// File descriptors for the log, snapshots, listeners and standard streams, rounded up.
const DESCRIPTORS_BASE: u64 = 64;
/// The server does not start if the descriptor limit allows fewer connections than this.
const CONNECTIONS_MIN: u64 = 16;

/// The resources that the server will need.
#[derive(Clone, Debug)]
pub struct HostRequirements {
    /// The number of executors in the plan.
    pub executors: usize,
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
    Stops,
    /// The server starts, but will reach a limit early.
    Warns,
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
    pub wrong: String,
    /// The command or steps that fix it.
    pub mend: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; to fix it: {}", self.wrong, self.mend)
    }
}

/// The state of the kernel and of this process.
#[derive(Clone, Debug)]
pub struct HostFacts {
    /// `uname -r`.
    pub kernel: String,
    /// The error from setting up a test ring, or `None` if that worked.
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
    raise(Resource::Memlock, MEMLOCK_MIN_BYTES * needs.executors.max(1) as u64);
    raise(Resource::Nofile, descriptors_wanted(needs));
    evaluate(&HostFacts::read(needs), needs)
}

/// Returns the requirements that `facts` do not meet.
pub fn evaluate(facts: &HostFacts, needs: &HostRequirements) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(check_kernel(facts));
    findings.extend(check_memlock(facts, needs));
    findings.extend(check_io_uring(facts));
    findings.extend(check_descriptors(facts, needs));
    findings.extend(facts.directories.iter().filter_map(check_directory));
    findings
}

/// Raises the soft limit to the hard limit. If that is below `wanted`, tries to raise both, which needs root. Failures
/// are ignored, because [`evaluate`] checks the resulting limits.
fn raise(resource: Resource, wanted: u64) {
    let now = getrlimit(resource);
    if now.current != now.maximum {
        let _ = setrlimit(resource, Rlimit { current: now.maximum, maximum: now.maximum });
    }
    if now.maximum.is_some_and(|maximum| maximum < wanted) {
        let _ = setrlimit(resource, Rlimit { current: Some(wanted), maximum: Some(wanted) });
    }
}

fn descriptors_reserved(needs: &HostRequirements) -> u64 {
    DESCRIPTORS_BASE + DESCRIPTORS_PER_EXECUTOR * needs.executors as u64
}

/// Returns the number of file descriptors needed for the server and all expected connections.
pub fn descriptors_wanted(needs: &HostRequirements) -> u64 {
    needs.connections_max.map_or(CONNECTIONS_EXPECTED, u64::from) + descriptors_reserved(needs)
}

fn check_kernel(facts: &HostFacts) -> Option<Finding> {
    let version = kernel_version(&facts.kernel)?;
    (version < KERNEL_MIN).then(|| Finding {
        severity: Severity::Stops,
        subject: FindingSubject::Kernel,
        wrong: format!("kernel {} is older than {}.{}", facts.kernel, KERNEL_MIN.0, KERNEL_MIN.1),
        mend: "install a newer kernel and reboot, on Ubuntu: sudo apt-get install linux-image-generic".to_owned(),
    })
}

/// Parses the major and minor version of a release such as `6.1.0-13-amd64`. A release that does not parse is assumed
/// to be recent enough.
fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn check_memlock(facts: &HostFacts, needs: &HostRequirements) -> Option<Finding> {
    let allowed = facts.memlock_bytes?;
    let charged = kernel_version(&facts.kernel).is_some_and(|version| version < KERNEL_RINGS_UNCHARGED);
    let needed = if charged { MEMLOCK_MIN_BYTES * needs.executors.max(1) as u64 } else { MEMLOCK_MIN_BYTES };
    (allowed < needed).then(|| Finding {
        severity: Severity::Stops,
        subject: FindingSubject::LockedMemory,
        wrong: format!("locked memory is limited to {} KiB, {} KiB are needed", allowed / 1024, needed / 1024),
        mend: "in a systemd unit, set LimitMEMLOCK=infinity; with docker or podman, use run --ulimit memlock=-1:-1; \
             in Kubernetes, set LimitMEMLOCK=infinity in the unit of the node's containerd or cri-o; for this shell: \
             sudo prlimit --pid $$ --memlock=unlimited:unlimited"
            .to_owned(),
    })
}

fn check_io_uring(facts: &HostFacts) -> Option<Finding> {
    let errno = facts.io_uring_error?;
    let (wrong, mend) = match (errno, facts.io_uring_disabled) {
        (Errno::PERM, Some(value @ 1..)) => (
            format!("io_uring is disabled on this host (sysctl kernel.io_uring_disabled = {value})"),
            "sudo sysctl -w kernel.io_uring_disabled=0",
        ),
        (Errno::PERM | Errno::NOSYS | Errno::ACCESS, _) if facts.seccomp => {
            (format!("io_uring is blocked by a seccomp filter ({errno})"), SECCOMP_FIX)
        }
        (Errno::NOSYS, _) => (
            "this kernel is built without io_uring".to_owned(),
            "boot a kernel with CONFIG_IO_URING=y; to check this one: grep IO_URING /boot/config-$(uname -r)",
        ),
        (Errno::NOMEM, _) => (
            "the kernel has no memory for an io_uring, or the limit on locked memory is reached".to_owned(),
            "sudo prlimit --pid $$ --memlock=unlimited:unlimited",
        ),
        (Errno::MFILE | Errno::NFILE, _) => (
            format!("no file descriptor is left for an io_uring ({errno})"),
            "sudo prlimit --pid $$ --nofile=65536:65536",
        ),
        _ => (format!("io_uring cannot be set up ({errno})"), "check the kernel log: sudo dmesg | tail"),
    };
    Some(Finding { severity: Severity::Stops, subject: FindingSubject::IoUring, wrong, mend: mend.to_owned() })
}

fn check_descriptors(facts: &HostFacts, needs: &HostRequirements) -> Option<Finding> {
    let allowed = facts.descriptors?;
    let wanted = descriptors_wanted(needs);
    if allowed >= wanted {
        return None;
    }
    let reserved = descriptors_reserved(needs);
    let connections = allowed.saturating_sub(reserved);
    let severity = if connections < CONNECTIONS_MIN { Severity::Stops } else { Severity::Warns };
    let expected = wanted - reserved;
    Some(Finding {
        severity,
        subject: FindingSubject::Descriptors,
        wrong: format!(
            "open files are limited to {allowed}, enough for {connections} connections; {wanted} are needed for \
                 {expected} connections"
        ),
        mend: format!(
            "in a systemd unit, set LimitNOFILE={wanted}; with docker, use run --ulimit \
                 nofile={wanted}:{wanted}; for this shell: sudo prlimit --pid $$ --nofile={wanted}:{wanted}"
        ),
    })
}

fn check_directory((directory, fault): &(Directory, Option<DirectoryProblem>)) -> Option<Finding> {
    let (wrong, mend) = fault.as_ref()?.explain(directory);
    Some(Finding { severity: Severity::Stops, subject: FindingSubject::Directory, wrong, mend })
}

impl HostFacts {
    /// Reads the current state from the kernel.
    pub fn read(needs: &HostRequirements) -> HostFacts {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let seccomp = text("/proc/self/status");
        let seccomp = seccomp.lines().find_map(|line| line.strip_prefix("Seccomp:")).unwrap_or("0");
        let directories = needs.directories.iter();
        let directories = directories.map(|place| (place.clone(), place.problem(needs.create_directories)));
        HostFacts {
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            io_uring_error: sys::ring::probe().err(),
            io_uring_disabled: text("/proc/sys/kernel/io_uring_disabled").trim().parse().ok(),
            seccomp: seccomp.trim() != "0",
            memlock_bytes: getrlimit(Resource::Memlock).current,
            descriptors: getrlimit(Resource::Nofile).current,
            directories: directories.collect(),
        }
    }
}

#[cfg(test)]
#[path = "host/tests.rs"]
mod tests;

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    DirectoryProblem as DirectoryFault, FindingSubject as Subject, HostRequirements as Needs, evaluate as judge,
};
