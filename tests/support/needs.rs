//! What a test needs besides our binary and a shell: other programs, or root.
//!
//! The harness declares a need where it arises, so a test belongs to the highest [`Tier`] that it reaches. A test whose
//! need is not met stops with a panic, and `tests/run` then reports it as skipped, except in CI.
//!
//! A test with a need is also marked `ignore`, so that `cargo test` leaves it out. A plain `tests/run` checks that.
//! A test that needs only a [`Feature`] declares that in its name instead.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use rustix::process::geteuid;
use rustix::thread::{CapabilitySet, capabilities};

use crate::feature::Feature;

/// The groups of tests. Each needs more than the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Only our binary.
    Process,
    /// Also the programs that `tests/setup` installs.
    Peers,
    /// Also root, namespaces or mounts.
    Host,
}

impl Tier {
    /// Stops the test if `RINGKEEPER_TIER` selects a lower tier.
    ///
    /// # Panics
    /// If it does, or if that variable names no tier.
    pub fn require(self) {
        let selected = match env::var("RINGKEEPER_TIER").as_deref() {
            Ok("essential") if self > Tier::Process => {
                panic!("this test needs more than our binary, so mark it #[ignore = \"needs …\"]")
            }
            Ok("essential" | "process") => Tier::Process,
            Ok("peers") => Tier::Peers,
            Ok("host") | Err(_) => Tier::Host,
            Ok(other) => panic!("RINGKEEPER_TIER must be essential, process, peers or host, not {other:?}"),
        };
        if self > selected {
            skip(&format!("the tier {self:?} is not selected").to_lowercase());
        }
    }
}

/// Returns `path`, which `tests/setup` creates, or stops the test if it is missing.
pub fn installed(path: impl Into<PathBuf>) -> PathBuf {
    let path = path.into();
    Tier::Peers.require();
    if !path.exists() {
        skip(&format!("{} is missing; tests/setup installs it", path.display()));
    }
    path
}

/// Returns the command for a program with this name or absolute path, or stops the test if it is missing.
pub fn program(name: impl AsRef<OsStr>) -> Command {
    let name = Path::new(&name);
    Tier::Peers.require();
    let search_path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&search_path).any(|directory| directory.join(name).is_file());
    if !is_installed {
        skip(&format!("{} is not installed", name.display()));
    }
    Command::new(name)
}

/// Stops the test if one of the programs that its scripts run is missing.
pub fn programs(names: &[&str]) {
    for name in names {
        program(name);
    }
}

/// Stops the test unless it runs as root.
pub fn root() {
    Tier::Host.require();
    if !geteuid().is_root() {
        skip("root is required");
    }
}

/// Stops the test unless it runs as root and may create namespaces, which root in a container usually may not.
pub fn namespaces() {
    root();
    success(
        Command::new("unshare").args(["--mount", "true"]),
        "creating namespaces is not permitted",
    );
}

/// Stops the test unless it may serve a FUSE file system.
pub fn fuse() {
    root();
    if let Err(error) = fs::File::open("/dev/fuse") {
        skip(&format!("cannot open /dev/fuse: {error}"));
    }
}

/// Stops the test unless one of its children may attach to another with `ptrace`.
pub fn ptrace() {
    let scope = fs::read_to_string("/proc/sys/kernel/yama/ptrace_scope").unwrap_or_default();
    let is_capable = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_PTRACE));
    let is_permitted = match scope.trim() {
        // The file is missing if the kernel has no Yama module.
        "" | "0" => true,
        "1" | "2" => is_capable,
        _ => false,
    };
    if !is_permitted {
        skip("kernel.yama.ptrace_scope does not permit ptrace");
    }
}

/// Stops the test unless the host has io_uring.
///
/// # Panics
/// If the host lacks io_uring, or if an essential test's name does not declare the need.
pub fn io_uring() {
    let is_essential = env::var("RINGKEEPER_TIER").is_ok_and(|tier| tier == "essential");
    if is_essential && let Ok(test) = env::var("NEXTEST_TEST_NAME") {
        assert!(
            Feature::IoUring.is_needed_by(&test),
            "this test needs io_uring, so move it into a module named uring or glommio"
        );
    }
    if let Some(reason) = Feature::IoUring.obstacle() {
        skip(reason);
    }
}

/// Returns whether every test must run, as in the gate.
pub(crate) fn is_strict() -> bool {
    env::var_os("RINGKEEPER_STRICT").is_some_and(|value| !value.is_empty())
}

/// Stops the test with `reason` unless `probe` succeeds.
pub(crate) fn success(probe: &mut Command, reason: &str) {
    if !probe.status().is_ok_and(|status| status.success()) {
        skip(reason);
    }
}

/// Stops the test, because it cannot run on this host.
pub(crate) fn skip(reason: &str) -> ! {
    panic!("{}", record_skip(reason));
}

/// Leaves `reason` in the file that `tests/run-one` names, and returns the message with which the test must fail.
pub(crate) fn record_skip(reason: &str) -> String {
    if let Some(note) = env::var_os("RINGKEEPER_SKIP_NOTE") {
        fs::write(note, reason).expect("tests/run has created the directory");
    }
    format!("this test cannot run here: {reason}")
}
