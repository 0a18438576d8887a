//! The features of a host that some of the essential tests need, although the server runs without them.
//!
//! A test declares such a need in its name, so that it can be left out [before it begins](crate::startup).

use std::sync::LazyLock;
use std::{fs, io};

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};

use crate::sys;

/// The number of open files that is enough for every test.
pub(crate) const OPEN_FILES: u64 = 8192;
/// Linux's default limit on locked memory. The rings of all tests that run at the same time count towards it.
pub(crate) const MEMLOCK_BYTES: u64 = 8 << 20;

/// The first version of Linux on which both drivers for io_uring work.
const KERNEL_MIN: (u32, u32) = (6, 1);

/// Something that a host may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// io_uring, for the tests that are named `uring` or `glommio`, or are in a module of that name.
    IoUring,
    /// Thousands of open files, for the tests in a module named `many_sockets`.
    OpenFiles,
}

impl Feature {
    /// Every feature.
    pub const ALL: [Feature; 2] = [Feature::IoUring, Feature::OpenFiles];

    /// Returns whether the test with this path needs the feature.
    pub fn is_needed_by(self, test: &str) -> bool {
        let markers: &[&str] = match self {
            Feature::IoUring => &["uring", "glommio"],
            Feature::OpenFiles => &["many_sockets"],
        };
        test.split("::").any(|name| markers.contains(&name))
    }

    /// Returns why a test that needs the feature cannot run here, or `None` if it can.
    pub fn obstacle(self) -> Option<&'static str> {
        static IO_URING: LazyLock<Option<String>> = LazyLock::new(io_uring_obstacle);
        static FILES: LazyLock<Option<String>> = LazyLock::new(open_files_obstacle);

        match self {
            Feature::IoUring => IO_URING.as_deref(),
            Feature::OpenFiles => FILES.as_deref(),
        }
    }
}

fn io_uring_obstacle() -> Option<String> {
    if let Some(bytes) = getrlimit(Resource::Memlock).current
        && bytes < MEMLOCK_BYTES
        && !may_exceed_memlock()
    {
        return Some(format!(
            "io_uring needs {} KiB of locked memory in the tests, but ulimit -l is {}",
            MEMLOCK_BYTES / 1024,
            bytes / 1024
        ));
    }
    if kernel_version() < KERNEL_MIN {
        let (major, minor) = KERNEL_MIN;
        return Some(format!("io_uring needs Linux {major}.{minor} or later in the tests"));
    }

    // Other tests may have used up the locked memory for a moment. An executor waits for it.
    let error = sys::set_up_ring().err()?;
    let is_blocked = error.kind() != io::ErrorKind::OutOfMemory;
    is_blocked.then(|| format!("io_uring is blocked on this host: {error}"))
}

/// Returns whether this process is exempt from the limit on locked memory. Root in a user namespace is not.
fn may_exceed_memlock() -> bool {
    let is_capable = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    let maps_all_users = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    is_capable && fs::read_to_string("/proc/self/uid_map").map_or(true, maps_all_users)
}

/// Returns the kernel's major and minor version.
fn kernel_version() -> (u32, u32) {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy();
    let mut numbers = release.split(|character: char| !character.is_ascii_digit());
    let mut next = || numbers.next().and_then(|digits| digits.parse().ok()).unwrap_or(0);
    (next(), next())
}

fn open_files_obstacle() -> Option<String> {
    let limit = getrlimit(Resource::Nofile).maximum?;
    (limit < OPEN_FILES).then(|| format!("{OPEN_FILES} open files are required, but ulimit -Hn is {limit}"))
}
