//! Everything that the process writes to standard output and standard error: results, logs and error messages.
//!
//! Use [`outln!`] and [`errln!`] instead of `println!` and `eprintln!`, which panic if the stream is closed or full.
//! Clippy rejects the standard macros outside of tests.

pub mod cause;
pub mod logging;
pub mod stdout;
pub mod terminal;

/// Prints a line to standard output, with control characters escaped on a terminal. A failed write is reported once,
/// and changes the exit code.
#[macro_export]
macro_rules! outln {
    ($($part:tt)*) => { $crate::stdout::print_line(format_args!($($part)*)) };
}

/// Prints a line to standard error, in order with the log. Never blocks: the line is dropped if the buffer is full.
#[macro_export]
macro_rules! errln {
    ($($part:tt)*) => { $crate::logging::write_line(format_args!($($part)*)) };
}
