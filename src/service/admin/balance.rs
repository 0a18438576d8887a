//! The admin commands that move clients to other members: `shed_connections`, draining and rebalancing.
//!
//! A server can only close connections, and each client then chooses another member. `poll` asks the other members for
//! their load, and [`plan`] decides from it. `drain` and `rebalance` act on the decision through `closing`, which sends
//! the orders to the frontends. [`messages`] has the JSON that `ringkeeper drain` and `ringkeeper rebalance` use.
//!
//! Nothing here is stored, so a restart ends a drain.

mod closing;
pub(super) mod drain;
pub mod messages;
pub mod plan;
mod poll;
pub(super) mod rebalance;
mod unlisted;

use http_body_util::{BodyExt as _, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shared::shedding::Group;
use status::command::FourLetterCommand;
use status::identity::Identity;
use status::roles::Mode;
use status::status_report::StatusReport;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use crate::responses::CommandError;
use crate::{AdminState, QUERY_TIMEOUT, query_status};
use closing::Closer;
use messages::{DrainRequest, RebalanceRequest};
use unlisted::Trials;

/// Maximum length of a request body, in bytes.
const BODY_LEN_MAX: usize = 4096;

/// The admin thread's state for draining and rebalancing.
#[derive(Default)]
pub struct Balancing {
    /// The drain in progress.
    drain: watch::Sender<Option<DrainRequest>>,
    /// Locked for a whole round of rebalancing, so that the rates of several callers do not add up.
    trials: Mutex<Trials>,
}

/// The commands of this module.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BalanceRoute {
    Shed,
    Drain,
    Undrain,
    DrainStatus,
    Rebalance,
}

impl BalanceRoute {
    /// Returns the command's name in responses and logs.
    pub(super) fn name(self) -> &'static str {
        match self {
            BalanceRoute::Shed => "shed_connections",
            BalanceRoute::Drain => "drain",
            BalanceRoute::Undrain => "undrain",
            BalanceRoute::DrainStatus => "drain_status",
            BalanceRoute::Rebalance => "rebalance",
        }
    }
}

/// Why a command failed.
pub(super) struct Failure {
    /// The HTTP status of the response.
    pub status: StatusCode,
    /// The `error` field of the response.
    pub reason: String,
}

impl Failure {
    fn bad_request(reason: impl Into<String>) -> Failure {
        Failure {
            status: StatusCode::BAD_REQUEST,
            reason: reason.into(),
        }
    }

    fn not_responding() -> Failure {
        let reason = "the server is not responding: it is starting, stopping or overloaded".to_owned();
        Failure {
            status: StatusCode::SERVICE_UNAVAILABLE,
            reason,
        }
    }
}

/// Runs a command, and returns the fields of its response.
pub(super) async fn run(admin: &AdminState, route: BalanceRoute, body: Incoming) -> Result<Value, Failure> {
    if !admin.config.local.admin.balance_enabled && route != BalanceRoute::DrainStatus {
        let reason = "this command is disabled; set ringkeeper.admin.balance.enabled=true".to_owned();
        return Err(Failure {
            status: StatusCode::FORBIDDEN,
            reason,
        });
    }

    let fields = match route {
        BalanceRoute::Shed => shed(admin, &read_body(body).await?).await?,
        BalanceRoute::Drain => {
            let request = parse(&read_body(body).await?)?;
            json!(drain::begin(admin, request).await?)
        }
        BalanceRoute::Undrain => json!(drain::undrain(admin).await?),
        BalanceRoute::DrainStatus => json!(drain::status(admin).await?),
        BalanceRoute::Rebalance => {
            let request = parse(&read_body(body).await?)?;
            json!(rebalance::round(admin, request).await?)
        }
    };
    Ok(fields)
}

/// Parses arbitrary bytes as each request body, and as the identity that the commands read, for the fuzzer.
pub(super) fn fuzz(bytes: &[u8]) {
    drop(parse::<DrainRequest>(bytes));
    drop(parse::<RebalanceRequest>(bytes));
    drop(parse::<Identity>(bytes));
    assert!(parse_percentage(bytes).unwrap_or(0) <= 100);
}

/// Runs `shed_connections`, which closes a random share of the connections at once.
async fn shed(admin: &AdminState, body: &[u8]) -> Result<Value, Failure> {
    if own_status(admin).await?.mode == Mode::Idle {
        // ZooKeeper returns this error with status 200.
        return Err(Failure {
            status: StatusCode::OK,
            reason: CommandError::NotServing.to_string(),
        });
    }

    let percentage = parse_percentage(body)?;
    let closer = Closer::new(admin);
    let outcome = closer.close_any(Group::Percentage(percentage), usize::MAX).await?;
    let closed = outcome.closed;
    tracing::info!(closed, percentage, "connections shed on request");
    Ok(json!({ "connections_shed": closed, "percentage_requested": percentage }))
}

/// Parses the body of `shed_connections`, with ZooKeeper's conversions and error texts.
fn parse_percentage(body: &[u8]) -> Result<u8, Failure> {
    let request = if body.trim_ascii().is_empty() {
        Value::Null
    } else {
        parse(body)?
    };
    let number = match request.get("percentage") {
        None => return Err(Failure::bad_request("Missing required field: percentage")),
        Some(Value::String(text)) => text.trim().parse().ok(),
        Some(Value::Bool(is_true)) => Some(f64::from(*is_true)),
        Some(other) => other.as_f64(),
    };
    match u8::try_from(number.unwrap_or(0.0) as i64) {
        Ok(percentage @ 0..=100) => Ok(percentage),
        _ => Err(Failure::bad_request("Percentage must be between 0 and 100")),
    }
}

async fn read_body(body: Incoming) -> Result<Vec<u8>, Failure> {
    let collect = Limited::new(body, BODY_LEN_MAX).collect();
    let result = timeout(QUERY_TIMEOUT, collect).await.map_err(unreadable)?;
    let body = result.map_err(unreadable)?;
    Ok(body.to_bytes().into())
}

fn parse<R: DeserializeOwned>(body: &[u8]) -> Result<R, Failure> {
    serde_json::from_slice(body).map_err(unreadable)
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::bad_request(format!("Invalid JSON or failed to read request body: {error}"))
}

async fn own_status(admin: &AdminState) -> Result<StatusReport, Failure> {
    query_status(admin, FourLetterCommand::Ruok)
        .await
        .ok_or_else(Failure::not_responding)
}

/// Returns this member's server id, or 0 on a standalone server.
fn own_id(admin: &AdminState) -> u64 {
    match &admin.config.membership {
        Some(membership) => membership.my_id.to_u64(),
        None => 0,
    }
}
