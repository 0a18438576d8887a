//! Writes the program's output to stdout without panicking. Logs and error messages go to stderr.

use std::fmt;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::errln;
use crate::terminal::{escape_if, json_line};

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
/// Set when a write to stdout has failed.
static IS_OUTPUT_LOST: AtomicBool = AtomicBool::new(false);
/// Set when the reader of stdout has closed the pipe, as `head` does.
static IS_PIPE_CLOSED: AtomicBool = AtomicBool::new(false);

/// A write to standard output failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output: {0}")]
pub struct PrintError(io::Error);

/// Prints one line; this implements `outln!`. On a terminal, control characters are escaped. A write error is reported
/// on stderr and affects the exit code.
pub fn print_line(line: fmt::Arguments<'_>) {
    print_escaped(format!("{line}\n").as_bytes());
}

/// Prints compact JSON as one line, which is the same on a terminal and in a pipe. Use it instead of `outln!`, whose
/// escapes for a terminal are not valid in JSON.
pub fn print_json(json: &impl fmt::Display) {
    print_line(format_args!("{}", json_line(json)));
}

/// Like [`print_line`], for a part of a line.
pub fn print_part(part: fmt::Arguments<'_>) {
    print_escaped(part.to_string().as_bytes());
}

/// Prints `text`, escaped on a terminal, and reports a write error.
fn print_escaped(text: &[u8]) {
    let Err(error) = print(escape_if(*IS_TERMINAL, text)) else {
        return;
    };
    // Later writes are likely to fail too, so only the first error is reported.
    let was_reported = IS_OUTPUT_LOST.swap(true, Ordering::Relaxed);
    if !was_reported {
        errln!("error: {error}");
    }
}

/// Returns whether any output could not be written.
pub fn is_output_lost() -> bool {
    IS_OUTPUT_LOST.load(Ordering::Relaxed)
}

/// Returns whether the reader of stdout has closed the pipe. Commands that print indefinitely should then exit.
pub fn is_pipe_closed() -> bool {
    IS_PIPE_CLOSED.load(Ordering::Relaxed)
}

/// Prints stored data, and adds a newline if it does not end with one. On a terminal, control characters are escaped.
pub fn print_item(item: &[u8]) {
    let end: &[u8] = if item.ends_with(b"\n") { b"" } else { b"\n" };
    print_escaped(&[item, end].concat());
}

/// Writes `text` to stdout unchanged, and flushes it.
///
/// # Errors
/// If the write fails. A closed pipe is not an error.
pub fn print(text: impl AsRef<[u8]>) -> Result<(), PrintError> {
    let mut out = io::stdout().lock();
    // Without the flush, an error in writing a last line that has no newline would go unnoticed.
    match out.write_all(text.as_ref()).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            IS_PIPE_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        Err(error) => Err(PrintError(error)),
    }
}
