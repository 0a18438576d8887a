//! Counts the lines that servers and proxies log, and captures them for the trace if one is recorded.
//!
//! Invariant: no member reports a protocol violation by another member. All simulated members run the same code, so
//! such a report indicates a bug. The ensemble recovers from it so quickly that no other check would notice.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::io;
use std::sync::Once;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Dispatch, Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

/// Substrings of the errors that `server::replica::member` logs for a protocol violation. Keep them in sync.
const PROTOCOL_VIOLATIONS: [&str; 2] = ["protocol violation, the peer sent", "disconnecting a member that sent"];

thread_local! {
    static LINES: Cell<u32> = const { Cell::new(0) };
    static CAUGHT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// Building a subscriber costs far more than a server's turn, so all turns share one.
    static CAPTURING: Dispatch = tracing_subscriber::fmt()
        .with_writer(|| CaptureWriter)
        .without_time()
        .with_target(false)
        .with_ansi(false)
        .with_max_level(Level::DEBUG)
        .finish()
        .with(LineChecker)
        .into();
}

/// Installs the subscriber that counts and checks lines while no trace is recorded.
pub fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let subscriber = tracing_subscriber::registry().with(LevelFilter::INFO).with(LineChecker);
        tracing::subscriber::set_global_default(subscriber).expect("the simulator has no other global subscriber");
    });
    // An earlier run on this thread may have ended with a panic.
    LINES.set(0);
}

/// Returns how many lines were logged at the default level since the last call.
pub fn take_line_count() -> u32 {
    LINES.take()
}

/// Runs `act` and returns the lines that it logged.
pub fn capture(act: impl FnOnce()) -> Vec<String> {
    CAPTURING.with(|capturing| tracing::dispatcher::with_default(capturing, act));
    String::from_utf8_lossy(&CAUGHT.take()).lines().map(|line| line.trim().to_owned()).collect()
}

struct CaptureWriter;

impl io::Write for CaptureWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        CAUGHT.with_borrow_mut(|caught| caught.extend_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct LineChecker;

impl<S: Subscriber> Layer<S> for LineChecker {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let level = *event.metadata().level();
        if level <= Level::INFO {
            LINES.set(LINES.get() + 1);
        }
        if level == Level::ERROR {
            event.record(&mut |_: &Field, value: &dyn Debug| {
                let text = format!("{value:?}");
                let is_violation = PROTOCOL_VIOLATIONS.iter().any(|words| text.contains(words));
                assert!(!is_violation, "a member reported a protocol violation: {text}");
            });
        }
    }
}
