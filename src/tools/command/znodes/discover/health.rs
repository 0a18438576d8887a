//! Runs a health check command periodically, and logs why it fails.
//!
//! Invariant: a check starts only after all processes of the previous one have ended.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use futures_channel::mpsc;

use crate::job::run_check;

/// Runs `check` with `sh` once per interval `every`. Each result is true if the check exited with 0 before the next one
/// was due. A failure is logged unless the previous check failed in the same way.
pub(crate) fn checks(check: String, every: Duration) -> io::Result<mpsc::UnboundedReceiver<bool>> {
    let (sender, receiver) = mpsc::unbounded();
    let repeat = move || {
        let mut previous = None;
        let mut report = |failure: Option<String>| {
            if let Some(failure) = &failure
                && previous.as_ref() != Some(failure)
            {
                tracing::warn!(
                    "the health check {check:?} {failure}; the instance is not registered until it succeeds"
                );
            }
            // If the receiver was dropped, the loop ends.
            let _ = sender.unbounded_send(failure.is_none());
            previous = failure;
        };
        while !sender.is_closed() {
            let begun = Instant::now();
            if let Err(error) = run_check(&check, every, |code| report(failure(code, every))) {
                report(Some(format!("cannot be run: {error}")));
            }
            thread::sleep(every.saturating_sub(begun.elapsed()));
        }
    };

    thread::Builder::new()
        .name("health".to_owned())
        .spawn(repeat)
        .map(|_| receiver)
}

/// Describes how a check has failed, from its exit code. A check without one was killed after `limit`.
fn failure(code: Option<i32>, limit: Duration) -> Option<String> {
    match code {
        Some(0) => None,
        Some(code) => Some(format!("failed with exit status {code}")),
        None => Some(format!("did not finish within {limit:?} and was killed")),
    }
}
