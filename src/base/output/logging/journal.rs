//! Adapts log lines to the systemd journal, which reads a priority such as `<3>` from the start of each line.

use std::sync::LazyLock;
use std::{env, io};

use tracing::Level;

/// Returns whether standard error is connected to the journal.
///
/// systemd puts the device and inode of that connection in `JOURNAL_STREAM`. They are compared, because a process whose
/// output is redirected still inherits the variable.
pub(super) fn is_connected() -> bool {
    static IS_CONNECTED: LazyLock<bool> = LazyLock::new(|| {
        let Ok(stream) = env::var("JOURNAL_STREAM") else {
            return false;
        };
        rustix::fs::fstat(io::stderr()).is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
    });
    *IS_CONNECTED
}

/// Returns `text` with the syslog priority of `level` before each line.
pub(super) fn with_priority(level: Level, text: &[u8]) -> Vec<u8> {
    let prefix: &[u8] = match level {
        Level::ERROR => b"<3>",
        Level::WARN => b"<4>",
        Level::INFO => b"<6>",
        _ => b"<7>",
    };
    let mut prefixed = Vec::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        prefixed.extend_from_slice(prefix);
        prefixed.extend_from_slice(line);
    }
    prefixed
}

/// Returns the level of a command's message, from its first word.
pub(super) fn level_of(message: &str) -> Level {
    match message.split_once(": ") {
        Some(("error", _)) => Level::ERROR,
        Some(("warning", _)) => Level::WARN,
        _ => Level::INFO,
    }
}
