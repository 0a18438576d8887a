//! `POST /commands/restore`: replaces a standalone server's data with an uploaded snapshot.
//!
//! The snapshot is checked and saved as the state for the next start. Then the server stops serving, the response is
//! sent, and the process starts again.
//!
//! Invariant: once the new state is saved, the server stops, even if the caller has disconnected. It acknowledges no
//! write to the old tree after the response.
//!
//! Restores run one at a time, and have no other rate limit: a refused one has changed nothing, and an accepted one
//! ends the process.

mod upload;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use codec::java_dir::read_snapshot_file;
use codec::java_file::FileError;
use config::Config;
use data_dir::offline::restored;
use data_dir::recovery::data_paths::is_restore_pending;
use hyper::StatusCode;
use hyper::body::Incoming;
use ids::Zxid;
use metrics::Counter;
use output::cause::with_cause;
use process::signals::StopReason;
use runtime::blocking::{BlockingError, ThreadPool};
use serde_json::json;
use status::command::FourLetterCommand;
use tokio::sync::{OwnedMutexGuard, oneshot, watch};

use crate::request_log::Entry;
use crate::{AdminResponse, AdminState, QUERY_TIMEOUT, commands, query_status};
use upload::Upload;

const COMMAND: &str = "restore";

/// Ensures that a restore's response is sent after the server stops serving and before it restarts.
#[derive(Clone, Default)]
pub struct RestoreGate {
    /// Held by the restore that is in progress.
    running: Arc<tokio::sync::Mutex<()>>,
    /// Becomes true once all executors have ended. Each restore request holds a receiver until its response has been
    /// sent, so the restart waits until no receiver is left.
    stopped: watch::Sender<bool>,
}

/// Delays the restart until it is dropped.
pub(super) type PendingReply = watch::Receiver<bool>;

impl RestoreGate {
    /// Signals that the server has stopped serving, and waits up to a few seconds until a restore's response is sent.
    pub fn on_stopped(&self) {
        self.stopped.send_replace(true);
        let deadline = Instant::now() + QUERY_TIMEOUT;
        while !self.stopped.is_closed() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
enum RestoreError {
    #[error("restoring is disabled by admin.restore.enabled=false")]
    Disabled,
    #[error(
        "one member of an ensemble cannot be restored alone: stop all members, and run `ringkeeper restore` for each"
    )]
    InEnsemble,
    #[error("another restore is running")]
    Busy,
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("the upload is not a valid snapshot: {0}. Nothing was changed")]
    Invalid(FileError),
    #[error(
        "the data directory has room to restore a snapshot of at most {len_max} bytes: free some space, or stop the \
         server and run `ringkeeper restore`"
    )]
    TooLarge { len_max: u64 },
    #[error("the upload stalled for longer than admin.idleTimeout")]
    Stalled,
    #[error("the upload failed: {}", with_cause(.0))]
    Upload(hyper::Error),
    #[error("the server is not responding")]
    NotResponding,
    #[error("the restore thread failed")]
    ThreadFailed,
    /// The snapshot is invalid, or could not be saved.
    #[error("{}", with_cause(&**.0))]
    Save(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Spawn(BlockingError),
}

impl RestoreError {
    fn status(&self) -> StatusCode {
        match self {
            RestoreError::Disabled => StatusCode::SERVICE_UNAVAILABLE,
            RestoreError::InEnsemble => StatusCode::NOT_IMPLEMENTED,
            RestoreError::Busy => StatusCode::TOO_MANY_REQUESTS,
            RestoreError::TooLarge { .. } => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns the metric that counts this error. A server that allows no restore counts none.
    fn counter(&self) -> Option<Counter> {
        match self {
            RestoreError::Disabled | RestoreError::InEnsemble => None,
            RestoreError::Busy => Some(Counter::RestoresLimited),
            _ => Some(Counter::RestoreErrors),
        }
    }
}

/// Handles an authorized request. The connection keeps `pending_reply` until it closes.
pub(super) async fn answer(
    admin: &AdminState,
    entry: Entry,
    body: Incoming,
    pending_reply: &Mutex<Option<PendingReply>>,
) -> AdminResponse {
    let mut stopped = admin.restore_gate.stopped.subscribe();
    match restore(admin, &entry, body).await {
        Ok(zxid) => {
            // `AdminState` owns the sender, so this cannot fail.
            let _ = stopped.wait_for(|has_stopped| *has_stopped).await;
            *pending_reply.lock().unwrap_or_else(PoisonError::into_inner) = Some(stopped);
            let fields = json!({ "last_zxid": zxid.to_wire(), "last_zxid_str": zxid.to_wire().to_string() });
            commands::success(COMMAND, fields).with_header("connection", "close")
        }
        Err(error) => {
            if let Some(counter) = error.counter() {
                admin.shared.counters.count_admin(counter);
            }
            entry.failed(&error.to_string());
            commands::failure(COMMAND, error.status(), &error.to_string())
        }
    }
}

/// Receives and saves the snapshot, stops the server, and returns the restored zxid.
async fn restore(admin: &AdminState, entry: &Entry, body: Incoming) -> Result<Zxid, RestoreError> {
    let upload = Upload::receive(admin, body, admit(admin)?).await?;
    let report = query_status(admin, FourLetterCommand::Srvr).await;
    let current_zxid = report.ok_or(RestoreError::NotResponding)?.summary.zxid;

    let config = admin.config.clone();
    let stop = admin.stop.clone();
    let entry = entry.clone();
    let (sender, result) = oneshot::channel();
    // A large tree takes a while. Unlike this future, the thread is not cancelled when the caller disconnects.
    let work = move || {
        let saved = save(&config, upload.path(), current_zxid);
        if saved.is_ok() {
            entry.succeeded();
        }
        // Stop also if saving failed but left the new state in place, as a failed sync can. The next start would load
        // that state, and so discard every write that the server acknowledged from now on.
        if saved.is_ok() || is_restore_pending(&config) {
            stop.set(StopReason::Restored);
        }
        drop(upload);
        drop(sender.send(saved));
    };
    ThreadPool::serial("restore").spawn(work).map_err(RestoreError::Spawn)?;
    result.await.unwrap_or(Err(RestoreError::ThreadFailed))
}

/// Checks that a restore may begin, and takes the lock that excludes other restores.
fn admit(admin: &AdminState) -> Result<OwnedMutexGuard<()>, RestoreError> {
    if !admin.config.local.admin.restore_enabled {
        return Err(RestoreError::Disabled);
    }
    if admin.config.membership.is_some() {
        return Err(RestoreError::InEnsemble);
    }

    let Ok(running) = Arc::clone(&admin.restore_gate.running).try_lock_owned() else {
        return Err(RestoreError::Busy);
    };
    if admin.stop.reason().is_some() {
        return Err(RestoreError::Busy);
    }
    Ok(running)
}

/// Saves the snapshot as the state for the next start, and returns its zxid.
fn save(config: &Config, snapshot: &Path, current_zxid: Zxid) -> Result<Zxid, RestoreError> {
    let restore = restored::restore(config, |options| read_snapshot_file(snapshot, options, current_zxid));
    let result = runtime::run_with_files(restore).map_err(|error| RestoreError::Save(error.into()))?;
    let state = result.map_err(|error| RestoreError::Save(error.into()))?;
    Ok(state.tree.last_zxid())
}
