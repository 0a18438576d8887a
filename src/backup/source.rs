//! Fetches snapshots and the log from the server being backed up, through its admin API.
//!
//! One chunk of the log is held in memory at a time. Snapshots are streamed to their file.

use std::io;
use std::io::Write;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::{Response, StatusCode};
use ids::Zxid;
use output::cause::with_cause;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::admin_client::{AdminClient, RESPONSE_TIMEOUT, read_body};

/// Timeout while the server writes the requested snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Pause after a rate-limited request: by default a server allows one snapshot every 0.3 s.
const RATE_LIMIT_BACKOFF: Duration = Duration::from_millis(400);
const RATE_LIMIT_RETRIES_MAX: u32 = 10;
/// Timeout for one chunk of the log. A frozen server must not delay failover for long.
const LOG_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of characters of a server's error text that are reported.
const REASON_LEN_MAX: usize = 500;

/// Appended to ZooKeeper's "Not authenticated" and "Not authorized". Other denials include their own advice.
const CREDENTIALS_HINT: &str = ". A backup needs all permissions on the node /: check the user and password in --auth-file, or in an option such as --auth digest:super:password";

/// Why a request to the server failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The server is unreachable, or does not speak HTTP.
    #[error("the server does not respond: {0}")]
    Away(String),
    /// Authentication or authorization failed.
    #[error("the server denied access: {why}{}", if .0.starts_with("Not auth") { CREDENTIALS_HINT } else { "" }, why = .0)]
    Denied(String),
    /// The server has purged that part of its log.
    #[error("the server has already purged the requested part of its log")]
    Gone,
    /// The server does not provide its log. ZooKeeper never does.
    #[error("the server does not provide its log: ZooKeeper can only be backed up by snapshots")]
    NoLog,
    /// The server limits the rate of snapshots.
    #[error("the server limits the rate of snapshots: see its admin.rateLimiterIntervalInMS")]
    Busy,
    /// Any other refusal, such as that of a member without a leader.
    #[error("the server refused the request: {0}")]
    Refused(String),
    /// The server's history is shorter than the backup's.
    #[error(
        "the server is at zxid {server}, but the backup has reached {backup}: the server has lost its data, or belongs to \
         another ensemble. Restore the server, use another backup directory, or pass --allow-older to back it up as it is"
    )]
    Older {
        /// The server's last transaction.
        server: Zxid,
        /// The backup's last transaction.
        backup: Zxid,
    },
    /// The response cannot be written to the backup.
    #[error("cannot write the backup: {0}")]
    Target(io::Error),
}

/// A chunk of the server's log: the transactions after a requested zxid.
#[derive(Debug)]
pub struct LogChunk {
    /// The server's last transaction at the time of the request.
    pub last: Zxid,
    /// The transactions, in the format of a ZooKeeper log file.
    pub file: Bytes,
}

/// A connection to the admin port of a server that is backed up.
pub struct SourceServer {
    port: AdminClient,
    /// Identifies this backup, so that the server can retain the log for each backup separately.
    backup_id: u32,
    /// The epoch from the last response to a log request.
    epoch: Option<u32>,
}

impl SourceServer {
    /// Creates a source for the admin port at `address`. `proof` is the Authorization header: a scheme, a space and the
    /// credentials.
    ///
    /// # Errors
    /// `proof` is not a valid header value.
    pub fn new(address: &str, proof: &str) -> Result<SourceServer, SourceError> {
        SourceServer::with_client(AdminClient::new(address), proof)
    }

    /// Like [`new`](Self::new), for the server of `client`.
    ///
    /// # Errors
    /// `proof` is not a valid header value.
    pub fn with_client(client: AdminClient, proof: &str) -> Result<SourceServer, SourceError> {
        let invalid = |_| SourceError::Denied("the credentials contain a control character".to_owned());
        Ok(SourceServer {
            port: client.with_authorization(HeaderValue::from_bytes(proof.as_bytes()).map_err(invalid)?),
            backup_id: 0,
            epoch: None,
        })
    }

    /// Returns whether the connection that delivered the last response is still open.
    pub fn is_connected(&self) -> bool {
        self.port.is_connected()
    }

    pub(super) fn address(&self) -> &str {
        self.port.address()
    }

    /// Returns the member's current epoch, if the last log response included it.
    pub(super) fn epoch(&self) -> Option<u32> {
        self.epoch
    }

    pub(super) fn set_backup_id(&mut self, id: u32) {
        self.backup_id = id;
    }

    pub(super) fn disconnect(&mut self) {
        self.port.disconnect();
    }

    async fn get(&mut self, path: &str, silence: Duration) -> Result<Response<Incoming>, SourceError> {
        let answer = self.port.get(path, silence).await.map_err(SourceError::Away)?;
        let status = answer.status();
        if status == StatusCode::OK {
            return Ok(answer);
        }
        let why = reason(&read_body(answer).await.unwrap_or_default(), status);
        if status == StatusCode::GONE {
            return Err(SourceError::Gone);
        }
        // ZooKeeper may close the connection after an error, which must not fail the next request.
        self.disconnect();
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => SourceError::Denied(why),
            StatusCode::NOT_FOUND if path.starts_with("/log") => SourceError::NoLog,
            StatusCode::TOO_MANY_REQUESTS => SourceError::Busy,
            _ => SourceError::Refused(why),
        })
    }

    /// Requests a snapshot, and writes it to `target`.
    ///
    /// # Errors
    /// The request failed, and `target` is incomplete.
    pub async fn snapshot(&mut self, target: &mut impl Write) -> Result<Zxid, SourceError> {
        let mut pauses = 0;
        let answer = loop {
            match self.get("/commands/snapshot?streaming=true", SNAPSHOT_TIMEOUT).await {
                Err(SourceError::Busy) if pauses < RATE_LIMIT_RETRIES_MAX => sleep(RATE_LIMIT_BACKOFF).await,
                answer => break answer?,
            }
            pauses += 1;
        };
        let zxid = zxid(&answer, "last_zxid")?;
        let mut body = answer.into_body();
        loop {
            let frame = timeout(RESPONSE_TIMEOUT, body.frame())
                .await
                .map_err(|late| SourceError::Away(late.to_string()))?;
            let Some(frame) = frame else { return Ok(zxid) };
            let frame = frame.map_err(|error| SourceError::Away(with_cause(&error)))?;
            if let Some(bytes) = frame.data_ref() {
                target.write_all(bytes).map_err(SourceError::Target)?;
            }
        }
    }

    /// Fetches the transactions after `after`, as many as fit into one response.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub async fn log(&mut self, after: Zxid) -> Result<LogChunk, SourceError> {
        Ok(self.request_log(after, false).await?.0)
    }

    /// Like [`log`](SourceServer::log), but fails unless the server is in contact with a leader. If the server can
    /// confirm it, also returns a time (ms since 1970) before which no write after `LogChunk::last` was acknowledged.
    pub(super) async fn synced_log(&mut self, after: Zxid) -> Result<(LogChunk, Option<i64>), SourceError> {
        let response = self.request_log(after, true).await;
        if matches!(response, Ok((_, None)) | Err(SourceError::NoLog)) {
            self.check_serving().await?;
        }
        response
    }

    async fn request_log(&mut self, after: Zxid, sync: bool) -> Result<(LogChunk, Option<i64>), SourceError> {
        self.epoch = None;
        let answer = self
            .get(
                &format!("/log?after={after}&sync={sync}&backup={}", self.backup_id),
                LOG_TIMEOUT,
            )
            .await?;
        let last = zxid(&answer, "last_zxid")?;
        self.epoch = answer
            .headers()
            .get("epoch")
            .and_then(|epoch| epoch.to_str().ok()?.parse().ok());
        let synced_at = answer
            .headers()
            .get("synced_at")
            .and_then(|time| time.to_str().ok()?.parse().ok());
        Ok((
            LogChunk {
                last,
                file: read_body(answer).await.map_err(SourceError::Away)?,
            },
            synced_at,
        ))
    }

    /// Fails if the server reports that it has no leader. This weaker check is for servers that cannot sync on request.
    async fn check_serving(&mut self) -> Result<(), SourceError> {
        let body = read_body(self.get("/commands/isro", LOG_TIMEOUT).await?)
            .await
            .map_err(SourceError::Away)?;
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        if fields["read_only"] == true || fields["error"].is_string() {
            return Err(SourceError::Refused(
                "this member has no leader: use another member".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Reads a zxid from a header.
fn zxid(answer: &Response<Incoming>, name: &str) -> Result<Zxid, SourceError> {
    let text = answer
        .headers()
        .get(name)
        .and_then(|value| value.to_str().ok()?.strip_prefix("0x"));
    let found = text
        .and_then(|text| u64::from_str_radix(text, 16).ok())
        .map(Zxid::from_u64);
    found.ok_or_else(|| {
        SourceError::Refused(format!(
            "the response has no {name} header, so this is another service; use the admin port"
        ))
    })
}

/// Extracts the error text of a response: the `error` field of a JSON body, a plain first line, or else the status.
fn reason(body: &[u8], status: StatusCode) -> String {
    let fields = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    let plain = text.lines().next().filter(|line| line.starts_with(char::is_alphabetic));
    match fields["error"].as_str().or(plain) {
        Some(text) => text
            .trim_end_matches('.')
            .chars()
            .filter(|c| !c.is_control())
            .take(REASON_LEN_MAX)
            .collect(),
        None => status.to_string(),
    }
}
