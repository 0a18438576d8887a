//! Sends control requests, Ringkeeper's extension of the protocol for operators, and waits for their effect.
//!
//! Invariant: a request that changes something is sent once. Every wait has a time limit.

use client::error::ClientError;
use client::handle::Client;
use client::survey::{ClientConnectionStats, ServerStats};
use futures_lite::future;
use proto::record::{ControlReply, ControlRequest, NO_MEMBER};
use tree::code::Code;

/// How long a command waits for a reply, in ms. A member gives up on another member sooner.
const REPLY_TIMEOUT_MS: i64 = 10_000;
/// How long a command waits for an accepted change to take effect, in ms.
pub const EFFECT_TIMEOUT_MS: i64 = 30_000;
/// The pause between two checks for that effect, in ms.
const POLL_INTERVAL_MS: i64 = 20;

/// Why a control request failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("the server runs ZooKeeper or an older version of Ringkeeper, which does not support this request")]
    Unsupported,
    #[error("no permission to {0} /zookeeper/config: the credentials are missing, wrong or insufficient; check --auth")]
    NoPermission(&'static str),
    #[error("{0}")]
    Refused(String),
    #[error("the server did not reply within {} s", REPLY_TIMEOUT_MS / 1000)]
    TimedOut,
    #[error("the server sent a reply of the wrong type")]
    WrongReply,
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// The state that a member reports.
pub struct MemberStatus {
    /// [`NO_MEMBER`] for a standalone server.
    pub id: i64,
    /// [`NO_MEMBER`] if it has none.
    pub leader: i64,
    pub epoch: i64,
    /// Whether the requested session exists, and is global.
    pub has_session: bool,
    pub stats: ServerStats,
    /// The session ids are 0 if the member withholds them.
    pub clients: Vec<ClientConnectionStats>,
    /// The requests per second of each client since it has connected.
    pub average_rates: Vec<i64>,
    /// The number of clients that did not fit into the reply.
    pub unlisted_count: i64,
}

/// Sends a request. A refusal is returned as an error.
pub async fn send(client: &Client, request: &ControlRequest) -> Result<ControlReply, ControlError> {
    match with_timeout(client, client.control(request)).await {
        Ok(ControlReply::Refused { reason } | ControlReply::Unknown { reason }) => Err(ControlError::Refused(reason)),
        Err(ControlError::Client(error)) if error.is(Code::Unimplemented) => Err(ControlError::Unsupported),
        Err(ControlError::Client(error)) if error.is(Code::NoAuth) => Err(ControlError::NoPermission(
            if matches!(request, ControlRequest::Status { .. }) {
                "read"
            } else {
                "write"
            },
        )),
        result => result,
    }
}

/// Asks a member for its status, with the connection of `session`, or with its busiest connections if that is 0.
pub async fn status(client: &Client, member: i64, session: i64) -> Result<MemberStatus, ControlError> {
    let ControlReply::Status {
        member: id,
        leader,
        epoch,
        has_session,
        summary,
        connections,
        average_rates,
        unlisted_count,
    } = send(client, &ControlRequest::Status { member, session }).await?
    else {
        return Err(ControlError::WrongReply);
    };
    let stats = ServerStats::read(&summary, "", "");
    let clients = ClientConnectionStats::read_all(&connections);
    Ok(MemberStatus {
        id,
        leader,
        epoch,
        has_session,
        stats,
        clients,
        average_rates,
        unlisted_count,
    })
}

/// Polls the client's member until its status satisfies `is_done`. Returns `None` after [`EFFECT_TIMEOUT_MS`].
pub async fn wait_for_status(
    client: &Client,
    session: i64,
    is_done: impl Fn(&MemberStatus) -> bool,
) -> Option<MemberStatus> {
    let polling = async {
        loop {
            // The connection may be lost while the leader changes.
            if let Some(status) = status(client, NO_MEMBER, session).await.ok().filter(&is_done) {
                return status;
            }
            client.sleep_until(client.now().plus(POLL_INTERVAL_MS)).await;
        }
    };
    within(client, EFFECT_TIMEOUT_MS, polling).await
}

/// Waits for the result of a request for at most [`REPLY_TIMEOUT_MS`].
pub async fn with_timeout<T>(
    client: &Client,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ControlError> {
    Ok(within(client, REPLY_TIMEOUT_MS, request)
        .await
        .ok_or(ControlError::TimedOut)??)
}

async fn within<T>(client: &Client, limit_ms: i64, work: impl Future<Output = T>) -> Option<T> {
    let deadline = client.now().plus(limit_ms);
    let late = async {
        client.sleep_until(deadline).await;
        None
    };
    future::or(async { Some(work.await) }, late).await
}
