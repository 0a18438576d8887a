//! Diagnostic logging to standard error, as text or JSON.
//!
//! Call [`init`] once per process, with the values of `--log-level` (`RINGKEEPER_LOG`) and `--log-format`
//! (`RINGKEEPER_LOG_FORMAT`). Log lines, error messages and panics all go through one queue to standard error. Call
//! [`flush`] before the process exits. The latest warnings are also kept in memory ([`recent`]).
//!
//! Invariant: standard output carries only the results of commands, so a log line never breaks a script. Logging never
//! blocks or fails, even if standard error is full, closed or an unread pipe.
//!
//! Lines that a peer can cause are throttled, unless debug lines are enabled.
//!
//! In the systemd journal, each line has a priority, and text lines leave the time to the journal.
//!
//! Log files and rotation are left to whatever starts the process.

pub mod audit;
mod journal;
mod lines;
pub mod log_throttle;
pub mod recent;
mod targets;
mod throttle;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::{fmt, panic, thread};

use anstream::{AutoStream, ColorChoice};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::terminal::escape_if;
use lines::LineQueue;
use recent::RecentLayer;
use throttle::{LineEdit, ThrottleLayer};

/// Commands report connection problems in their own words, so the client libraries log only if the filter names them.
const QUIET_LIBRARIES: &str = "ringkeeper_client=off,ringkeeper_recipe=off";

/// The queue of lines for standard error.
static LINES: LineQueue = LineQueue::new();

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Format {
    /// Time, level, module, message and fields. Coloured on a terminal, unless `NO_COLOR`, `CLICOLOR=0` or `TERM=dumb`
    /// is set.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Why logging could not be initialised.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitError {
    /// The level is neither a level nor a list of `target=level`.
    #[error(
        "invalid log level {found:?}: expected error, warn, info, debug, trace, off, or a list such as \
         info,ringkeeper::server=debug"
    )]
    Level {
        /// The invalid value.
        found: String,
    },
    /// Logging was already initialised.
    #[error("logging is already initialised")]
    Twice,
}

/// Starts logging to standard error. `level` is a minimum level, or a list such as `info,module=debug`.
///
/// # Errors
/// `level` is invalid, or logging was already initialised.
pub fn init(level: &str, format: Format) -> Result<(), InitError> {
    let filter = filter(level)?;
    let throttle = ThrottleLayer {
        is_enabled: filter.max_level_hint() < Some(LevelFilter::DEBUG),
    };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(LineWriters(format));

    let installed = match format {
        Format::Text if journal::is_connected() => {
            let subscriber = builder.with_ansi(false).without_time().finish();
            subscriber.with(RecentLayer).with(throttle).try_init()
        }
        Format::Text => {
            let subscriber = builder.with_ansi(has_colours()).finish();
            subscriber.with(RecentLayer).with(throttle).try_init()
        }
        Format::Json => {
            let subscriber = builder
                .json()
                .flatten_event(true)
                .with_current_span(false)
                .with_span_list(false)
                .finish();
            subscriber.with(RecentLayer).with(throttle).try_init()
        }
    };
    installed.map_err(|_| InitError::Twice)?;
    audit::FORMAT.get_or_init(|| format);

    panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// Whether to colour the output. Uses the same rules as the command line's help and errors.
fn has_colours() -> bool {
    AutoStream::choice(&io::stderr()) != ColorChoice::Never
}

/// Returns the number of messages dropped since startup because standard error did not accept them.
pub fn dropped() -> u64 {
    LINES.dropped()
}

/// Writes `text` to standard error, in order with the log lines.
pub fn write_line(text: fmt::Arguments<'_>) {
    let text = format!("{text}\n");
    push_message(journal::level_of(&text), &text);
}

/// Waits up to one second until all queued lines are written. Call this before the process exits.
pub fn flush() {
    LINES.flush();
}

/// Queues a message that is not a log line.
fn push_message(level: Level, text: &str) {
    push(level, &escape_if(io::stderr().is_terminal(), text.as_bytes()));
}

fn push(level: Level, text: &[u8]) {
    if journal::is_connected() {
        LINES.push(&journal::with_priority(level, text));
    } else {
        LINES.push(text);
    }
}

/// Creates a writer for each log line.
struct LineWriters(Format);

impl MakeWriter<'_> for LineWriters {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter {
            level: Level::INFO,
            rename: None,
            edit: None,
        }
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> LineWriter {
        // In JSON, search for the module path together with its key. The message comes before the target, and could
        // contain the same path.
        let key = if self.0 == Format::Json { "\"target\":\"" } else { "" };
        let module = metadata.target();
        let rename = targets::public_name(module).map(|public| TargetRename {
            from: format!("{key}{module}"),
            to: format!("{key}{public}"),
        });
        LineWriter {
            level: *metadata.level(),
            rename,
            edit: LineEdit::take(metadata, self.0),
        }
    }
}

/// The writer for the log formatter, which passes one whole line per call.
struct LineWriter {
    level: Level,
    rename: Option<TargetRename>,
    edit: Option<LineEdit>,
}

/// Replaces the module path in a formatted line with the target that users know.
struct TargetRename {
    from: String,
    to: String,
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = String::from_utf8_lossy(line);
        if let Some(TargetRename { from, to }) = &self.rename {
            text = text.replacen(from, to, 1).into();
        }
        if let Some(edit) = &self.edit {
            text = edit.apply(&text).into();
        }
        push(self.level, text.as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reports a panic like the standard hook, which could block on standard error. Flushes, because the process may exit
/// next.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let backtrace = Backtrace::capture();
    let trace = match backtrace.status() {
        BacktraceStatus::Captured => format!("stack backtrace:\n{backtrace}"),
        _ => "note: set RUST_BACKTRACE=1 to get a backtrace".to_owned(),
    };
    let name = thread.name().unwrap_or("<unnamed>");
    push_message(Level::ERROR, &format!("\nthread '{name}' {panic}\n{trace}\n"));
    flush();
}

/// Parses the log filter. A bare word must be a level, because `EnvFilter` would accept the typo `inof` as a module
/// name.
fn filter(level: &str) -> Result<EnvFilter, InitError> {
    let invalid = || InitError::Level {
        found: level.to_owned(),
    };
    for part in level.split(',') {
        let directive_level = part.rsplit_once('=').map_or(part, |(_, level)| level);
        if directive_level.trim().is_empty() || directive_level.parse::<LevelFilter>().is_err() {
            return Err(invalid());
        }
    }

    EnvFilter::builder()
        .parse(format!("{QUIET_LIBRARIES},{}", targets::translate(level)))
        .map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_and_module_filters_are_accepted() {
        for level in ["info", "WARN", "off", "trace", "info,ringkeeper::server=debug"] {
            assert!(filter(level).is_ok(), "{level}");
        }
    }

    #[test]
    fn a_directive_for_one_crate_overrides_that_of_its_group() {
        let filter = filter("ringkeeper::admin=off,ringkeeper::server=debug")
            .unwrap()
            .to_string();
        assert!(filter.contains("ringkeeper_admin=off"), "{filter}");
    }

    #[test]
    fn a_misspelt_level_is_refused_instead_of_silencing_everything() {
        for level in ["", "inof", "info,", "ringkeeper=loud", "verbose"] {
            let error = filter(level).unwrap_err();
            assert!(error.to_string().contains("expected error, warn"), "{error}");
        }
    }
}
