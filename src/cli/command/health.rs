//! Runs a health check command periodically.

use std::io;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use futures_channel::mpsc;

use super::credentials::without_credentials;

/// How often a running check is polled for its exit status.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `check` with `sh` once per interval `every`. Each result is true if the check exited with 0 before the next one
/// was due.
pub fn checks(check: String, every: Duration) -> io::Result<mpsc::UnboundedReceiver<bool>> {
    let (sender, receiver) = mpsc::unbounded();
    let ask = move || {
        loop {
            let begun = Instant::now();
            // Stop when the receiver has been dropped.
            if sender.unbounded_send(is_healthy(&check, every)).is_err() {
                return;
            }
            thread::sleep(every.saturating_sub(begun.elapsed()));
        }
    };
    thread::Builder::new().name("health".to_owned()).spawn(ask).map(|_| receiver)
}

fn is_healthy(check: &str, limit: Duration) -> bool {
    let begun = Instant::now();
    let mut shell = Command::new("sh");
    let started =
        without_credentials(&mut shell).args(["-c", check]).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
    let Ok(mut child) = started else { return false };
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return status.success(),
            Ok(None) if begun.elapsed() < limit => thread::sleep(POLL_INTERVAL),
            _ => {
                // The check may have just exited.
                let _ = child.kill();
                let _ = child.wait();
                return false;
            }
        }
    }
}
