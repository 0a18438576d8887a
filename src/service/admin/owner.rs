//! The server's side of the [proof](http::owner_proof) that a caller may read its files.
//!
//! Invariant: the key is written only by a server that has locked its data directory, so a second server that is
//! started by mistake cannot replace it. Each process has a new key, so a copy of the directory grants nothing later.

use std::io;
use std::path::{self, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use data_dir::recovery::data_paths::DataPaths;
use http::owner_proof::{Challenge, Endpoints, KEY_FILE, Key, PROOF_HEADER};
use hyper::{HeaderMap, StatusCode};
use runtime::blocking::{BlockingError, ThreadPool};
use status::command::FourLetterCommand;
use tokio::time::sleep;

use crate::{AdminResponse, AdminState, JSON, QUERY_TIMEOUT, query_status};

/// Writes the key, so that a stalled disk does not block the admin thread.
static KEY_WRITER: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::serial("admin-key"));

/// The server's key, once it has been written.
#[derive(Default)]
pub(super) struct OwnerKey(tokio::sync::Mutex<Option<Key>>);

/// Why the server has no key.
#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("the server is not responding")]
    NotResponding,
    #[error("cannot write {path}: {source}. Without it, `ringkeeper backup`, `drain` and `rebalance` need credentials")]
    Write { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Thread(#[from] BlockingError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The challenge of one connection.
pub(super) struct OwnerCheck {
    endpoints: Endpoints,
    /// The last challenge that was sent, and its key.
    sent: Mutex<Option<(Challenge, Key)>>,
}

impl OwnerCheck {
    /// Creates the state of a connection that has not been sent a challenge.
    pub(super) fn new(endpoints: Endpoints) -> OwnerCheck {
        OwnerCheck {
            endpoints,
            sent: Mutex::default(),
        }
    }

    /// Handles a request for a challenge.
    pub(super) async fn answer(&self, admin: &AdminState) -> AdminResponse {
        match self.issue(admin).await {
            Ok(json) => AdminResponse::new(StatusCode::OK, JSON, json),
            Err(error) => AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
        }
    }

    /// Returns whether a request has the proof for this connection's challenge.
    pub(super) fn is_passed(&self, headers: &HeaderMap) -> bool {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        match (&*sent, headers.get(PROOF_HEADER)) {
            (Some((challenge, key)), Some(proof)) => key.accepts(proof.as_bytes(), challenge, self.endpoints),
            _ => false,
        }
    }

    /// Replaces this connection's challenge, and returns the new one as JSON.
    async fn issue(&self, admin: &AdminState) -> Result<String, KeyError> {
        let key = current_key(admin).await?;
        let challenge = key.challenge(&key_path(admin)?, self.endpoints)?;
        let json = serde_json::json!(challenge).to_string();
        *self.sent.lock().unwrap_or_else(PoisonError::into_inner) = Some((challenge, key));
        Ok(json)
    }
}

/// Writes the key as soon as the server runs. The disk may be full or stalled when the key is first needed.
pub(super) async fn write_key(admin: Arc<AdminState>) {
    loop {
        match current_key(&admin).await {
            Ok(_) => return,
            Err(KeyError::NotResponding) => sleep(QUERY_TIMEOUT).await,
            Err(error) => return tracing::warn!("admin port: {error}"),
        }
    }
}

/// Returns the key. Writes a new one if there is none yet, or if its file has been removed.
async fn current_key(admin: &AdminState) -> Result<Key, KeyError> {
    let path = key_path(admin)?;
    let stored = &admin.access.owner_key.0;
    if let Some(key) = &*stored.lock().await
        && path.exists()
    {
        return Ok(key.clone());
    }

    // A server responds only after it has locked its directory.
    let report = query_status(admin, FourLetterCommand::Ruok).await;
    report.ok_or(KeyError::NotResponding)?;

    let mut stored = stored.lock().await;
    // Another request may have written it meanwhile.
    if let Some(key) = &*stored
        && path.exists()
    {
        return Ok(key.clone());
    }
    // If this request is cancelled during the write, the file may have a key that is not stored.
    *stored = None;
    let create = move || Key::create(&path).map_err(|source| KeyError::Write { path, source });
    let key = KEY_WRITER.run(create).await??;
    Ok(stored.insert(key).clone())
}

/// Returns the absolute path of the key's file. It is next to the data, which a restore replaces.
fn key_path(admin: &AdminState) -> io::Result<PathBuf> {
    path::absolute(DataPaths::new(&admin.config).base.with_file_name(KEY_FILE))
}
