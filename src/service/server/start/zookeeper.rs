//! Stops the server if ZooKeeper writes in its directories. A thread of its own checks that, because the calls block.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use data_dir::recovery::zookeeper_watch::ZooKeeperWatch;
use process::error::{RunError, directory_error};
use process::signals::{Stop, StopReason};
use runtime::task_limit::explain_thread;

/// The time between two checks. Each lists one directory, and reads a few bytes.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `serve`, and sets `stop` if ZooKeeper writes meanwhile.
///
/// # Errors
/// If `serve` fails, or ZooKeeper has written by the time that it ends.
pub(super) fn while_watching(
    watch: Option<ZooKeeperWatch>,
    stop: &Stop,
    serve: impl FnOnce() -> Result<(), RunError>,
) -> Result<(), RunError> {
    let Some(watch) = watch.map(Arc::new) else {
        return serve();
    };

    // The thread ends when `serving` is dropped. It is not joined, because it may be waiting for a stalled disk.
    let (serving, ended) = mpsc::channel();
    let thread_watch = Arc::clone(&watch);
    let thread_stop = stop.clone();
    thread::Builder::new()
        .name("zookeeper-watch".to_owned())
        .spawn(move || check_periodically(&thread_watch, &thread_stop, &ended))
        .map_err(|error| RunError::Runtime(explain_thread(error).into()))?;
    serve()?;
    drop(serving);

    match watch.check() {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(RunError::DataDirectory(reason.into())),
        Err(error) => Err(directory_error("read ZooKeeper's files".to_owned(), error)),
    }
}

fn check_periodically(watch: &ZooKeeperWatch, stop: &Stop, ended: &Receiver<()>) {
    let mut has_warned = false;
    while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        match watch.check() {
            Ok(None) => has_warned = false,
            Ok(Some(reason)) => {
                stop.set(StopReason::DataDirectory(reason));
                return;
            }
            // Clients can cause this, by using up the file descriptors. A later check still finds the write.
            Err(error) if !has_warned => {
                tracing::warn!("cannot check whether ZooKeeper writes in the data directories: {error}; retrying");
                has_warned = true;
            }
            Err(_) => {}
        }
    }
}
