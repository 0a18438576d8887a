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

use crate::admin_client::{AdminClient, NoResponse, RESPONSE_TIMEOUT};
use crate::start::{Since, StartState};

/// Timeout while the server writes the requested snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Pause after a rate-limited request: by default a server allows one snapshot every 0.3 s.
const RATE_LIMIT_BACKOFF: Duration = Duration::from_millis(400);
const RATE_LIMIT_RETRIES_MAX: u32 = 10;
/// Timeout for one chunk of the log. A frozen server must not delay failover for long.
const LOG_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of characters of a server's error text that are reported.
const REASON_LEN_MAX: usize = 500;

/// The route that provides past states.
const START_PATH: &str = "/log/start";

/// The advice for [`Denial::Credentials`].
const CREDENTIALS_HINT: &str = ". Run the command on the server's host as root or as the server's user, or pass an \
                                administrator's credentials in --auth-file, or as in --auth digest:super:password. \
                                An administrator is a super user, or may write /zookeeper/config";

/// Why a request to the server failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The server is unreachable, or does not speak HTTP.
    #[error("the server does not respond: {0}")]
    Away(NoResponse),
    /// A body that is streamed to a file has ended early or stalled.
    #[error("the server does not respond: {0}")]
    Interrupted(String),
    /// Authentication or authorization failed.
    #[error("the server denied access: {0}{hint}", hint = Denial::parse(.0).hint())]
    Denied(String),
    /// The server has purged that part of its log.
    #[error("the server has already purged the requested part of its log")]
    Gone,
    /// The server does not provide its log. ZooKeeper never does.
    #[error("the server does not provide its log: ZooKeeper can only be backed up by snapshots")]
    NoLog,
    /// The server does not provide its older snapshots.
    #[error(
        "the server does not provide its past states, which --since needs: it runs ZooKeeper. Copy its data \
         directories now, before it purges them, or select another member"
    )]
    NoPastStates,
    /// A past state, or the log after it, could not be fetched.
    #[error(
        "cannot fetch the states from {start} on: {cause}. Run the command again. If that fails too, select another \
         member, or pass a --since that starts at another snapshot"
    )]
    PastState {
        /// The zxid of the first state.
        start: Zxid,
        /// The request that failed.
        cause: Box<SourceError>,
    },
    /// The server limits the rate of snapshots.
    #[error("the server limits the rate of snapshots: see its admin.rateLimiterIntervalInMS")]
    Busy,
    /// Any other refusal, such as that of a member without a leader.
    #[error("the server refused the request: {0}")]
    Refused(String),
    /// The server's history is shorter than the backup's.
    #[error(
        "the server is at zxid {server}, but the backup has reached {backup}: the server has lost its data, or \
         belongs to another ensemble. Restore the server, use another backup directory, or pass --allow-older to back \
         it up as it is"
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

/// Why a server denied access. Servers send the reason only as text, and [`Denial::parse`] alone interprets it.
#[derive(Clone, Copy)]
enum Denial {
    /// ZooKeeper's "Not authenticated" or "Not authorized", which Ringkeeper sends too.
    Credentials,
    /// Any other reason. Its text includes its own advice.
    Other,
}

impl Denial {
    fn parse(reason: &str) -> Denial {
        if reason.starts_with("Not auth") {
            Denial::Credentials
        } else {
            Denial::Other
        }
    }

    /// Returns the advice to append to the server's text.
    fn hint(self) -> &'static str {
        match self {
            Denial::Credentials => CREDENTIALS_HINT,
            Denial::Other => "",
        }
    }
}

/// A chunk of the server's log: the transactions after a requested zxid.
#[derive(Debug)]
pub struct LogChunk {
    /// The server's last transaction at the time of the request.
    pub last: Zxid,
    /// The transactions, in the format of a ZooKeeper log file.
    pub file: Bytes,
}

/// The response to a request for the log.
pub(super) struct LogResponse {
    pub chunk: LogChunk,
    /// A time (ms since 1970) such that every write acknowledged before it is at or below `chunk.last`. `None` if the
    /// server has not confirmed this by a sync with its leader.
    pub synced_at_ms: Option<i64>,
}

/// Whether the server syncs with its leader before it responds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    Local,
    Synced,
}

/// Whether a request keeps the server from purging its old files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purging {
    Allowed,
    Paused,
}

/// A connection to the admin port of a server that is backed up.
pub struct SourceServer {
    client: AdminClient,
    /// Identifies this backup, so that the server can retain the log for each backup separately.
    backup_id: u32,
    /// The epoch from the last response to a log request.
    epoch: Option<u32>,
    purging: Purging,
}

impl SourceServer {
    /// Creates a source for the admin port at `address`. `authorization` is the Authorization header: a scheme, a
    /// space and the credentials.
    ///
    /// # Errors
    /// `authorization` is not a valid header value.
    pub fn new(address: &str, authorization: &str) -> Result<SourceServer, SourceError> {
        SourceServer::with_client(AdminClient::new(address), authorization)
    }

    /// Like [`new`](Self::new), for the server of `client`.
    ///
    /// # Errors
    /// `authorization` is not a valid header value.
    pub fn with_client(client: AdminClient, authorization: &str) -> Result<SourceServer, SourceError> {
        let invalid = |_| SourceError::Denied("the credentials contain a control character".to_owned());
        let authorization = HeaderValue::from_bytes(authorization.as_bytes()).map_err(invalid)?;
        Ok(SourceServer {
            client: client.with_authorization(authorization),
            backup_id: 0,
            epoch: None,
            purging: Purging::Allowed,
        })
    }

    /// Returns whether the connection that delivered the last response is still open.
    pub fn is_connected(&self) -> bool {
        self.client.is_connected()
    }

    /// Returns the admin address or the server's name, for messages.
    pub(super) fn address(&self) -> &str {
        self.client.address()
    }

    /// Returns the member's current epoch, if the last log response included it.
    pub(super) fn epoch(&self) -> Option<u32> {
        self.epoch
    }

    /// Sets the id under which the server retains its log for this backup.
    pub(super) fn set_backup_id(&mut self, id: u32) {
        self.backup_id = id;
    }

    /// Sets whether later requests pause the server's purging.
    pub(super) fn set_purging(&mut self, purging: Purging) {
        self.purging = purging;
    }

    /// Closes the connection. The next request opens a new one, which may reach a different server.
    pub(super) fn disconnect(&mut self) {
        self.client.disconnect();
    }

    /// Returns the parameters that decide which files the server retains for this backup.
    fn retention(&self) -> String {
        match self.purging {
            Purging::Allowed => format!("backup={}", self.backup_id),
            Purging::Paused => format!("backup={}&purge=pause", self.backup_id),
        }
    }

    /// Reads the whole body of a response.
    async fn read_body(&self, response: Response<Incoming>) -> Result<Bytes, SourceError> {
        let response = self.client.read(response).await.map_err(SourceError::Away)?;
        Ok(response.body)
    }

    /// Sends a GET request. Any status other than 200 becomes an error.
    async fn get(&mut self, path: &str, time_limit: Duration) -> Result<Response<Incoming>, SourceError> {
        let response = self.client.get(path, time_limit).await.map_err(SourceError::Away)?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response);
        }
        // If the body cannot be read, the status serves as the reason.
        let message = reason(&self.read_body(response).await.unwrap_or_default(), status);
        if status == StatusCode::GONE {
            return Err(SourceError::Gone);
        }
        // ZooKeeper may close the connection after an error, which must not fail the next request.
        self.disconnect();
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => SourceError::Denied(message),
            StatusCode::NOT_FOUND if path.starts_with(START_PATH) => SourceError::NoPastStates,
            StatusCode::NOT_FOUND if path.starts_with("/log") => SourceError::NoLog,
            StatusCode::TOO_MANY_REQUESTS => SourceError::Busy,
            _ => SourceError::Refused(message),
        })
    }

    /// Requests a snapshot, and writes it to `target`.
    ///
    /// # Errors
    /// The request failed, and `target` is incomplete.
    pub async fn snapshot(&mut self, target: &mut impl Write) -> Result<Zxid, SourceError> {
        let mut retries = 0;
        let response = loop {
            match self.get("/commands/snapshot?streaming=true", SNAPSHOT_TIMEOUT).await {
                Err(SourceError::Busy) if retries < RATE_LIMIT_RETRIES_MAX => sleep(RATE_LIMIT_BACKOFF).await,
                response => break response?,
            }
            retries += 1;
        };

        let zxid = last_zxid(&response)?;
        copy_body(response.into_body(), target).await?;
        Ok(zxid)
    }

    /// Returns the server's newest retained state at or before `since`, or else its oldest one.
    pub(super) async fn find_start(&mut self, since: Since) -> Result<StartState, SourceError> {
        let limit = match since {
            Since::Zxid(zxid) => format!("zxid={zxid}"),
            Since::Time(time_ms) => format!("time_ms={time_ms}"),
        };
        let path = format!("{START_PATH}?{limit}&streaming=false&{}", self.retention());
        let response = self.get(&path, RESPONSE_TIMEOUT).await?;
        let start = start_state(&response)?;
        self.read_body(response).await?;
        Ok(start)
    }

    /// Writes the snapshot of a state that [`find_start`](SourceServer::find_start) has returned to `target`.
    pub(super) async fn past_snapshot(
        &mut self,
        zxid: Zxid,
        target: &mut impl Write,
    ) -> Result<StartState, SourceError> {
        let path = format!("{START_PATH}?zxid={zxid}&{}", self.retention());
        let response = self.get(&path, RESPONSE_TIMEOUT).await?;
        let start = start_state(&response)?;
        if start.zxid > zxid {
            return Err(SourceError::Gone);
        }
        copy_body(response.into_body(), target).await?;
        Ok(start)
    }

    /// Fetches the transactions after `after`, as many as fit into one response.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub async fn log(&mut self, after: Zxid) -> Result<LogChunk, SourceError> {
        let response = self.request_log(after, Freshness::Local).await?;
        Ok(response.chunk)
    }

    /// Like [`log`](SourceServer::log), but fails unless the server is in contact with a leader.
    pub(super) async fn synced_log(&mut self, after: Zxid) -> Result<LogResponse, SourceError> {
        let response = self.request_log(after, Freshness::Synced).await;
        let cannot_sync = match &response {
            Ok(response) => response.synced_at_ms.is_none(),
            Err(error) => matches!(error, SourceError::NoLog),
        };
        if cannot_sync {
            self.check_serving().await?;
        }
        response
    }

    async fn request_log(&mut self, after: Zxid, freshness: Freshness) -> Result<LogResponse, SourceError> {
        self.epoch = None;
        let sync = freshness == Freshness::Synced;
        let path = format!("/log?after={after}&sync={sync}&{}", self.retention());
        let response = self.get(&path, LOG_TIMEOUT).await?;

        let last = last_zxid(&response)?;
        self.epoch = header(&response, "epoch").and_then(|epoch| epoch.parse().ok());
        let synced_at_ms = header(&response, "synced_at").and_then(|time| time.parse().ok());
        let file = self.read_body(response).await?;
        Ok(LogResponse {
            chunk: LogChunk { last, file },
            synced_at_ms,
        })
    }

    /// Fails if the server reports that it has no leader. This weaker check is for servers that cannot sync on request.
    async fn check_serving(&mut self) -> Result<(), SourceError> {
        let response = self.get("/commands/isro", LOG_TIMEOUT).await?;
        let body = self.read_body(response).await?;
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        if fields["read_only"] == true || fields["error"].is_string() {
            return Err(SourceError::Refused(
                "this member has no leader: use another member".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Streams the body of a response to `target`. The timeout applies to each frame, so the size is not limited.
async fn copy_body(mut body: Incoming, target: &mut impl Write) -> Result<(), SourceError> {
    loop {
        let frame = timeout(RESPONSE_TIMEOUT, body.frame())
            .await
            .map_err(|elapsed| SourceError::Interrupted(elapsed.to_string()))?;
        let Some(frame) = frame else { return Ok(()) };
        let frame = frame.map_err(|error| SourceError::Interrupted(with_cause(&error)))?;
        if let Some(bytes) = frame.data_ref() {
            target.write_all(bytes).map_err(SourceError::Target)?;
        }
    }
}

/// Returns the value of a header, if it is present and ASCII.
fn header<'r>(response: &'r Response<Incoming>, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

/// Returns the server's last transaction, which it reports in a header.
fn last_zxid(response: &Response<Incoming>) -> Result<Zxid, SourceError> {
    if let Some(text) = header(response, "last_zxid")
        && let Some(digits) = text.strip_prefix("0x")
        && let Ok(zxid) = u64::from_str_radix(digits, 16)
    {
        return Ok(Zxid::from_u64(zxid));
    }
    let problem = "the response has no last_zxid header, so this is another service; use the admin port";
    Err(SourceError::Refused(problem.to_owned()))
}

/// Returns the past state that the headers of a response describe.
fn start_state(response: &Response<Incoming>) -> Result<StartState, SourceError> {
    let zxid = last_zxid(response)?;
    match header(response, "time_ms").and_then(|time| time.parse().ok()) {
        Some(time_ms) => Ok(StartState { zxid, time_ms }),
        None => Err(SourceError::Refused("the response has no time_ms header".to_owned())),
    }
}

/// Extracts the error text of a response: the `error` field of a JSON body, a plain first line, or else the status.
fn reason(body: &[u8], status: StatusCode) -> String {
    let fields = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    let plain = text.lines().next().filter(|line| line.starts_with(char::is_alphabetic));
    let Some(message) = fields["error"].as_str().or(plain) else {
        return status.to_string();
    };
    let printable = message.trim_end_matches('.').chars().filter(|c| !c.is_control());
    printable.take(REASON_LEN_MAX).collect()
}
