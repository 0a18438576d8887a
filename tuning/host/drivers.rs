//! Checks what the drivers that use io_uring need: a recent kernel, permission, and locked memory.
//!
//! A finding prevents the start only if `ringkeeper.runtime` names the driver. With `auto` it is advice, because the
//! runtime falls back to another driver. The runtime makes that choice itself, and does not use these findings.
//!
//! Invariant: nothing is reported about a driver that no executor would use. With epoll, io_uring is not even probed,
//! because some seccomp filters kill the process.

use rustix::io::Errno;
use rustix::io_uring::IoringSetupFlags;

use super::{Finding, FindingSubject, HostFacts, HostRequirements, MEMLOCK_MIN_BYTES, Severity};
use crate::{Driver, sys};

/// The oldest kernel that has every io_uring operation glommio uses.
const KERNEL_GLOMMIO: (u32, u32) = (5, 8);
/// The oldest kernel that has `IORING_SETUP_DEFER_TASKRUN`, which the `uring` driver uses.
const KERNEL_URING: (u32, u32) = (6, 1);
/// From this kernel version on, rings are charged to the cgroup instead of the locked-memory limit.
const KERNEL_RINGS_UNCHARGED: (u32, u32) = (5, 12);
/// How to allow io_uring under seccomp. The profile is in the packages, the container image and `tuning/package`.
const SECCOMP_FIX: &str = "with docker or podman, use run --security-opt seccomp=/usr/share/ringkeeper/seccomp.json; \
     the package installs this file (to extract it from an image: docker run --rm IMAGE cat \
     /usr/share/ringkeeper/seccomp.json); in Kubernetes, copy it to /var/lib/kubelet/seccomp/ringkeeper.json on each \
     node, and set securityContext.seccompProfile to {type: Localhost, localhostProfile: ringkeeper.json}; in a \
     systemd unit, set SystemCallFilter=@aio";
const MEMLOCK_FIX: &str = "in a systemd unit, set LimitMEMLOCK=infinity; with docker or podman, use run --ulimit \
     memlock=-1:-1; in Kubernetes, set LimitMEMLOCK=infinity in the unit of the node's containerd or cri-o; for this \
     shell: sudo prlimit --pid $$ --memlock=unlimited:unlimited";
const KERNEL_FIX: &str = "install a newer kernel and reboot, on Ubuntu: sudo apt-get install linux-image-generic";

/// A problem, and the steps that fix it.
struct Obstacle {
    problem: String,
    fix: &'static str,
}

/// Sets up a test ring like those of the executors, and returns the error.
pub(super) fn probe(needs: &HostRequirements) -> Option<Errno> {
    if executors_on(Driver::Uring, needs) > 0 {
        sys::ring::probe(IoringSetupFlags::SINGLE_ISSUER | IoringSetupFlags::DEFER_TASKRUN).err()
    } else if executors_on(Driver::Glommio, needs) > 0 {
        sys::ring::probe(IoringSetupFlags::IOPOLL).err()
    } else {
        None
    }
}

/// Returns what keeps the executors from using their preferred drivers.
pub(super) fn evaluate(host: &HostFacts, needs: &HostRequirements) -> Vec<Finding> {
    if needs.driver == Some(Driver::Epoll) {
        return Vec::new();
    }
    let kernel = check_kernel(host, needs);
    // A kernel that is too old also rejects the flags of the test ring, with EINVAL. Report only the kernel version in
    // that case, because both have the same cause.
    let is_explained = kernel.is_some() && host.io_uring_error == Some(Errno::INVAL);
    let io_uring = if is_explained { None } else { check_io_uring(host) };

    let obstacles = [
        (FindingSubject::Kernel, kernel),
        (FindingSubject::LockedMemory, check_memlock(host, needs)),
        (FindingSubject::IoUring, io_uring),
    ];
    obstacles
        .into_iter()
        .filter_map(|(subject, obstacle)| Some(finding(subject, obstacle?, needs.driver)))
        .collect()
}

fn finding(subject: FindingSubject, Obstacle { problem, fix }: Obstacle, configured: Option<Driver>) -> Finding {
    match configured {
        Some(driver) => Finding {
            severity: Severity::Fatal,
            subject,
            problem: format!("ringkeeper.runtime={driver} cannot be used: {problem}"),
            fix: format!("set ringkeeper.runtime=auto; or, to keep {driver}: {fix}"),
        },
        None => Finding {
            severity: Severity::Advice,
            subject,
            problem: format!("{problem}, so the server falls back to another driver"),
            fix: fix.to_owned(),
        },
    }
}

/// Returns the number of executors whose first choice is `driver`.
fn executors_on(driver: Driver, needs: &HostRequirements) -> usize {
    match (needs.driver, driver) {
        (Some(configured), _) if configured == driver => needs.executors,
        (None, Driver::Glommio) => needs.glommio_executors,
        (None, Driver::Uring) => needs.executors.saturating_sub(needs.glommio_executors),
        _ => 0,
    }
}

fn check_kernel(host: &HostFacts, needs: &HostRequirements) -> Option<Obstacle> {
    let version = kernel_version(&host.kernel)?;
    let lacks = |driver, needed| executors_on(driver, needs) > 0 && version < needed;
    // Distributions backport io_uring features. For the `uring` driver, an old version is therefore reported only if
    // the test ring has failed too.
    let (driver, (major, minor)) = if lacks(Driver::Uring, KERNEL_URING) && host.io_uring_error.is_some() {
        (Driver::Uring, KERNEL_URING)
    } else if lacks(Driver::Glommio, KERNEL_GLOMMIO) {
        (Driver::Glommio, KERNEL_GLOMMIO)
    } else {
        return None;
    };

    let problem = format!(
        "kernel {} is older than {major}.{minor}, which the {driver} driver needs",
        host.kernel
    );
    Some(Obstacle {
        problem,
        fix: KERNEL_FIX,
    })
}

/// Parses the major and minor version of a release such as `6.1.0-13-amd64`. A release that does not parse is assumed
/// to be recent enough.
fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?.parse().ok()?;
    Some((major, minor))
}

fn check_memlock(host: &HostFacts, needs: &HostRequirements) -> Option<Obstacle> {
    let allowed = host.memlock_bytes?;
    let executors = executors_on(Driver::Glommio, needs) as u64;
    let are_rings_charged = kernel_version(&host.kernel).is_some_and(|version| version < KERNEL_RINGS_UNCHARGED);
    // glommio requires its minimum of locked memory on every kernel. An old kernel also charges each executor's rings
    // to the limit, so the minimum is then needed once per executor.
    let charged_executors = if are_rings_charged { executors } else { executors.min(1) };
    let needed = MEMLOCK_MIN_BYTES * charged_executors;
    if allowed >= needed {
        return None;
    }

    let problem = format!(
        "locked memory is limited to {} KiB, glommio needs {} KiB",
        allowed / 1024,
        needed / 1024
    );
    Some(Obstacle {
        problem,
        fix: MEMLOCK_FIX,
    })
}

fn check_io_uring(host: &HostFacts) -> Option<Obstacle> {
    let errno = host.io_uring_error?;
    let (problem, fix) = match (errno, host.io_uring_disabled) {
        (Errno::PERM, Some(value @ 1..)) => (
            format!("io_uring is disabled on this host (sysctl kernel.io_uring_disabled = {value})"),
            "sudo sysctl -w kernel.io_uring_disabled=0",
        ),
        (Errno::PERM | Errno::NOSYS | Errno::ACCESS, _) if host.seccomp => (
            format!("io_uring is blocked by a seccomp filter ({errno})"),
            SECCOMP_FIX,
        ),
        (Errno::NOSYS, _) => (
            "this kernel is built without io_uring".to_owned(),
            "boot a kernel with CONFIG_IO_URING=y; to check this one: grep IO_URING /boot/config-$(uname -r)",
        ),
        (Errno::NOMEM, _) => (
            "the kernel has no memory for an io_uring, or the limit on locked memory is reached".to_owned(),
            MEMLOCK_FIX,
        ),
        (Errno::MFILE | Errno::NFILE, _) => (
            format!("no file descriptor is left for an io_uring ({errno})"),
            "sudo prlimit --pid $$ --nofile=65536:65536",
        ),
        _ => (
            format!("io_uring cannot be set up ({errno})"),
            "check the kernel log: sudo dmesg | tail",
        ),
    };
    Some(Obstacle { problem, fix })
}
