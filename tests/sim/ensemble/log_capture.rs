//! Captures the server's log output for the trace. Lines are captured per thread during a server's turn, and only if
//! the trace is recorded.
//!
//! Invariant: no member reports a protocol violation by another member. All simulated members run the same code, so
//! such a report indicates a bug. The ensemble recovers from it so quickly that no other check would notice.

use std::cell::RefCell;
use std::io;
use std::sync::Once;

use tracing::Dispatch;

/// Substrings of the errors that `server::replica::member` logs for a protocol violation. Keep them in sync.
const PROTOCOL_VIOLATIONS: [&str; 2] = ["protocol violation, the peer sent", "disconnecting a member that sent"];

thread_local! {
    static CAUGHT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// Building a subscriber costs far more than a server's turn, so all turns share one.
    static CAPTURING: Dispatch = tracing_subscriber::fmt()
        .with_writer(|| CaptureWriter)
        .without_time()
        .with_target(false)
        .with_ansi(false)
        .with_max_level(tracing::Level::DEBUG)
        .into();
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

struct ViolationDetector;

impl io::Write for ViolationDetector {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check(line: &str) {
    assert!(
        !PROTOCOL_VIOLATIONS.iter().any(|words| line.contains(words)),
        "a member reported a protocol violation: {}",
        line.trim()
    );
}

/// Installs a global subscriber that fails the run when a protocol violation is logged, even if no trace is recorded.
pub fn fail_on_protocol_violation() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let subscriber = tracing_subscriber::fmt()
            .with_writer(|| ViolationDetector)
            .without_time()
            .with_target(false)
            .with_ansi(false)
            .with_max_level(tracing::Level::ERROR)
            .finish();
        // If another global subscriber is already installed, keep it.
        let _ = tracing::subscriber::set_global_default(subscriber);
    });
}

/// Runs `act` and returns the lines that it logged.
pub fn capture(act: impl FnOnce()) -> Vec<String> {
    CAPTURING.with(|capturing| tracing::dispatcher::with_default(capturing, act));
    let caught = CAUGHT.take();
    let caught = String::from_utf8_lossy(&caught);
    caught.lines().for_each(check);
    caught.lines().map(|line| line.trim().to_owned()).collect()
}
