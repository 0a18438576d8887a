//! What a test executable does before its first test, so that no result depends on where it was started.
//!
//! It leaves out the tests that the host does not support, and resets what it has inherited. Its children, such as
//! servers, then inherit the reset state. A crate's tests enable this with
//! [`prepare_before_tests!`](crate::prepare_before_tests).

mod selection;
mod signals;

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Access, Mode, StatVfsMountFlags, access, statvfs};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};

use crate::feature::{MEMLOCK_BYTES, OPEN_FILES};
use crate::sys::BeforeMain;

/// The variables that our commands read, or set for their children. `RINGKEEPER_CONNECT` could even send a test's writes
/// to a real ensemble.
pub const PRODUCT_VARIABLES: [&str; 18] = [
    "COLUMNS",
    "JOURNAL_STREAM",
    "LINES",
    "NOTIFY_SOCKET",
    "RINGKEEPER_AUTH",
    "RINGKEEPER_AUTH_FILE",
    "RINGKEEPER_BACKUP_AUTH",
    "RINGKEEPER_CONNECT",
    "RINGKEEPER_FENCE",
    "RINGKEEPER_FILE",
    "RINGKEEPER_LOG",
    "RINGKEEPER_LOG_FORMAT",
    "RINGKEEPER_MIGRATE",
    "RINGKEEPER_OFFSET",
    "RINGKEEPER_PERMANENT_ERROR_CODE",
    "RINGKEEPER_TLS",
    "RINGKEEPER_TLS_KEY",
    "RINGKEEPER_TLS_PASSWORD_FILE",
];

/// The usual umask. Tests check the modes of new files, and read each other's files as another user.
const UMASK: Mode = Mode::WGRP.union(Mode::WOTH);

/// The longest path of a temporary directory. The path of a Unix socket below it may have only 108 bytes.
const TEMP_DIR_LEN_MAX: usize = 60;

/// Prepares this process for its tests. It may replace the process, or end it.
pub fn prepare(process: &BeforeMain) {
    // Only with glibc are the arguments known before `main`.
    let has_arguments = env::args_os().len() > 0;
    if !has_arguments || has_argument("--list") {
        return;
    }

    umask(UMASK);
    raise_limit(Resource::Nofile, OPEN_FILES);
    raise_limit(Resource::Memlock, MEMLOCK_BYTES);
    for name in PRODUCT_VARIABLES {
        process.remove_variable(name);
    }
    choose_temp_dir(process);

    // Commands cannot be awaited while this is ignored.
    process.restore_default_action(libc::SIGCHLD);
    selection::leave_out_unsupported_tests();
    signals::reset(process);
}

/// Raises a soft limit to `wanted`, or as far as the hard limit allows.
fn raise_limit(resource: Resource, wanted: u64) {
    let limit = getrlimit(resource);
    let possible = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
    if limit.current.is_some_and(|current| current < possible) {
        let raised = Rlimit {
            current: Some(possible),
            ..limit
        };
        setrlimit(resource, raised).expect("a process may raise its limit up to the hard limit");
    }
}

/// Sets `TMPDIR` to the first of the usual directories that suits the tests, if there is one.
fn choose_temp_dir(process: &BeforeMain) {
    let candidates = [env::temp_dir(), PathBuf::from("/tmp"), PathBuf::from("/var/tmp")];
    if let Some(dir) = candidates.iter().find(|dir| suits_tests(dir)) {
        process.set_variable("TMPDIR", dir);
    }
}

/// Returns whether tests can write and execute files in `dir`, and can put its path into a command without quotes.
fn suits_tests(dir: &Path) -> bool {
    let path = dir.as_os_str().as_encoded_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-".contains(byte);
    let has_plain_path = dir.is_absolute() && path.len() <= TEMP_DIR_LEN_MAX && path.iter().all(is_plain);
    let may_execute = statvfs(dir).is_ok_and(|volume| !volume.f_flag.contains(StatVfsMountFlags::NOEXEC));
    has_plain_path && may_execute && access(dir, Access::WRITE_OK).is_ok()
}

fn this_executable() -> Command {
    // Unlike its path, this link works for a user who may not enter the build directory.
    Command::new("/proc/self/exe")
}

fn arguments() -> impl Iterator<Item = OsString> {
    env::args_os().skip(1)
}

fn has_argument(wanted: &str) -> bool {
    arguments().any(|argument| argument == wanted)
}
