//! The file name `-`, which means standard input where a file is read, and standard output where one is written. A file
//! of that name is `./-`.
//!
//! Invariant: standard input has one reader, because a second one would silently get no data. A terminal is exempt,
//! because it can be read again after each end of input.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::Path;
use std::sync::OnceLock;

/// The file name.
pub const DASH: &str = "-";

/// What standard input is read for, once it has a reader.
static STDIN_USE: OnceLock<StdinUse> = OnceLock::new();

/// What standard input is read for.
#[derive(Clone, Copy, Debug)]
pub enum StdinUse {
    /// The commands of a script.
    Script,
    /// The contents of a file, or a command's data.
    Data,
}

/// Returns whether `path` is `-`.
pub fn is_dash(path: impl AsRef<Path>) -> bool {
    path.as_ref().as_os_str() == DASH
}

/// Opens a file for reading, or standard input for `-`.
///
/// # Errors
/// If the file cannot be opened, or as for [`take_stdin`].
pub fn open(path: impl AsRef<Path>) -> io::Result<Box<dyn Read + Send>> {
    if is_dash(&path) {
        return Ok(Box::new(take_stdin(StdinUse::Data)?));
    }
    Ok(Box::new(File::open(path)?))
}

/// Returns the name of an input for a message.
pub fn input_name(path: &Path) -> Cow<'_, str> {
    if is_dash(path) {
        "standard input".into()
    } else {
        path.to_string_lossy()
    }
}

/// Returns standard input, and reserves it.
///
/// # Errors
/// If it already has a reader.
pub fn take_stdin(purpose: StdinUse) -> io::Result<io::Stdin> {
    let stdin = io::stdin();
    if stdin.is_terminal() || STDIN_USE.set(purpose).is_ok() {
        return Ok(stdin);
    }
    let conflict = match STDIN_USE.get() {
        Some(StdinUse::Script) => "standard input is the script itself",
        _ => "standard input can provide only one value",
    };
    Err(io::Error::other(format!("{conflict}: name a file instead of -")))
}

/// Returns whether standard input already has a reader.
pub fn is_stdin_taken() -> bool {
    STDIN_USE.get().is_some()
}
