//! Counts the lines that servers and proxies log, collects their errors, and captures all lines for the trace if one is
//! recorded.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::io;
use std::sync::Once;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Dispatch, Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

/// The start of the line with which the scrubber reports that it has made the damaged files unnecessary.
pub const HEALED: &str = "the damage is healed";

thread_local! {
    static HAS_HEALED: Cell<bool> = const { Cell::new(false) };
    static LINES: Cell<u32> = const { Cell::new(0) };
    static ERRORS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static CAPTURED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// Building a subscriber costs far more than a server's turn, so all turns share one.
    static CAPTURING: Dispatch = tracing_subscriber::fmt()
        .with_writer(|| CaptureWriter)
        .without_time()
        .with_target(false)
        .with_ansi(false)
        .with_max_level(Level::DEBUG)
        .finish()
        .with(LineCounter)
        .into();
}

/// Installs the subscriber that counts lines while no trace is recorded.
pub fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let subscriber = tracing_subscriber::registry().with(LevelFilter::INFO).with(LineCounter);
        tracing::subscriber::set_global_default(subscriber).expect("the simulator has no other global subscriber");
    });
    // An earlier run on this thread may have ended with a panic.
    LINES.set(0);
    ERRORS.take();
    HAS_HEALED.set(false);
}

/// Returns how many lines were logged at the default level since the last call.
pub fn take_line_count() -> u32 {
    LINES.take()
}

/// Returns the messages of the errors that were logged since the last call.
pub fn take_errors() -> Vec<String> {
    ERRORS.take()
}

/// Returns whether a server has logged [`HEALED`] since the last call.
pub fn take_healed() -> bool {
    HAS_HEALED.take()
}

/// Runs `act` and returns the lines that it logged.
pub fn capture(act: impl FnOnce()) -> Vec<String> {
    CAPTURING.with(|capturing| tracing::dispatcher::with_default(capturing, act));
    String::from_utf8_lossy(&CAPTURED.take())
        .lines()
        .map(|line| line.trim().to_owned())
        .collect()
}

struct CaptureWriter;

impl io::Write for CaptureWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        CAPTURED.with_borrow_mut(|captured| captured.extend_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct LineCounter;

impl<S: Subscriber> Layer<S> for LineCounter {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let level = *event.metadata().level();
        if level <= Level::INFO {
            LINES.set(LINES.get() + 1);
        }
        if level == Level::ERROR {
            ERRORS.with_borrow_mut(|errors| errors.push(message_of(event)));
        } else if event.metadata().target().ends_with("scrub") && message_of(event).starts_with(HEALED) {
            HAS_HEALED.set(true);
        }
    }
}

fn message_of(event: &Event<'_>) -> String {
    let mut message = String::new();
    event.record(&mut |field: &Field, value: &dyn Debug| {
        if field.name() == "message" {
            message = format!("{value:?}");
        }
    });
    message
}
