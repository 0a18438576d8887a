//! The log: lines on standard error, as text for people or as JSON for collectors.
//!
//! Flow       `--log-level`/`RINGKEEPER_LOG` and `--log-format`/`RINGKEEPER_LOG_FORMAT` -> [`init`], once per process;
//!            lines, complaints and panics -> `lines` -> standard error;  [`flush`] before the process ends. The last warnings stay
//!            in memory (`recent`).
//! Invariant  standard output carries answers of commands only, so that a log line never breaks a script. Whatever standard
//!            error is, full, closed or a pipe that nobody reads, nobody waits for it and nobody fails by it.
//! Absent     files and rotation: whoever starts the process owns its standard error.

mod lines;
pub mod recent;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::{fmt, panic, thread};

use anstream::{AutoStream, ColorChoice};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use lines::Lines;
use recent::Keeper;

/// The target of audit lines. It is the name of ZooKeeper's audit logger, which existing log filters look for.
pub const AUDIT_TARGET: &str = "org.apache.zookeeper.audit.Slf4jAuditLogger";

/// What goes to standard error.
static LINES: Lines = Lines::new();

/// How a line looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Format {
    /// Time, level, place, message, fields; coloured on a terminal, unless `NO_COLOR`, `CLICOLOR=0` or `TERM=dumb` say no.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Why the log could not be set up.
#[derive(Debug)]
#[non_exhaustive]
pub enum InitError {
    /// The level is neither a level nor a list of `target=level`.
    Level {
        /// What was given.
        found: String,
    },
    /// The process has a log already.
    Twice,
}

impl fmt::Display for InitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InitError::Level { found } => write!(
                f,
                "log level: found {found:?}, allowed: error, warn, info, debug, trace, off, or parts as in \
                 info,ringkeeper::server=debug"
            ),
            InitError::Twice => f.write_str("the log is set up already"),
        }
    }
}

impl std::error::Error for InitError {}

/// Sends the process's log to standard error, from `level` on: a level, or `info,module=debug` for some modules.
///
/// # Errors
/// When `level` is not understood, or on a second call.
pub fn init(level: &str, format: Format) -> Result<(), InitError> {
    let builder = tracing_subscriber::fmt().with_env_filter(filter(level)?).with_writer(|| Outlet);
    let done = match format {
        Format::Text => builder.with_ansi(has_colours()).finish().with(Keeper).try_init(),
        Format::Json => {
            let builder = builder.json().flatten_event(true).with_current_span(false).with_span_list(false);
            builder.finish().with(Keeper).try_init()
        }
    };
    done.map_err(|_| InitError::Twice)?;
    panic::set_hook(Box::new(tell_panic));
    Ok(())
}

/// By the rules that help and complaints of the command line follow, too.
fn has_colours() -> bool {
    AutoStream::choice(&io::stderr()) != ColorChoice::Never
}

/// Messages, of the log or not, that were lost since the start because standard error did not take them.
pub fn dropped() -> u64 {
    LINES.dropped()
}

/// Says `text` on standard error, in its turn among the log's lines.
pub fn say(text: fmt::Arguments<'_>) {
    LINES.push(format!("{text}\n").as_bytes());
}

/// To be called before the process ends: waits until what was logged is written, or for a second if it cannot be.
pub fn flush() {
    LINES.flush();
}

/// The end of the log's formatter, which writes each line at once.
struct Outlet;

impl Write for Outlet {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// As the standard library's hook, which would wait for a reader that stands still. The process may end right behind it.
fn tell_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let backtrace = Backtrace::capture();
    let trace = match backtrace.status() {
        BacktraceStatus::Captured => format!("stack backtrace:\n{backtrace}"),
        _ => "note: RUST_BACKTRACE=1 in the environment adds a backtrace".to_owned(),
    };
    say(format_args!("\nthread '{}' {panic}\n{trace}", thread.name().unwrap_or("<unnamed>")));
    flush();
}

/// A bare word must be a level: the filter's own grammar would take `inof` for a module of that name.
fn filter(level: &str) -> Result<EnvFilter, InitError> {
    let refused = || InitError::Level { found: level.to_owned() };
    for part in level.split(',') {
        let directive_level = part.rsplit_once('=').map_or(part, |(_, level)| level);
        if directive_level.trim().is_empty() || directive_level.parse::<LevelFilter>().is_err() {
            return Err(refused());
        }
    }
    EnvFilter::builder().parse(level).map_err(|_| refused())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_and_parts_are_understood() {
        for level in ["info", "WARN", "off", "trace", "info,ringkeeper::server=debug"] {
            assert!(filter(level).is_ok(), "{level}");
        }
    }

    #[test]
    fn a_misspelt_level_is_refused_instead_of_silencing_everything() {
        for level in ["", "inof", "info,", "ringkeeper=loud", "verbose"] {
            let error = filter(level).unwrap_err();
            assert!(error.to_string().contains("allowed: error, warn"), "{error}");
        }
    }
}
