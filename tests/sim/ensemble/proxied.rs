//! Runs the production core of the proxy between simulated clients and the servers.
//!
//! [`driver`] is a proxy's process, which [`link`] connects to servers. [`workload`] chooses the clients' requests, and
//! [`trial`] derives a run from a seed. [`checker`] records each client connection, and then checks its [`replies`] and
//! [`events`] against the history. [`bugs`] injects bugs that these checks must find.
//!
//! Invariant: all decisions in a proxy are made by `proxy::core`. The checks of direct connections apply as well.

pub mod bugs;
pub mod checker;
pub mod driver;
pub mod events;
pub mod link;
pub mod replies;
#[cfg(test)]
mod tests;
pub mod trial;
pub mod workload;

use std::ops::Range;

use proxy::core::Settings;

use crate::check::{Path, Session, Zxid};
use crate::network::NodeId;
use bugs::ProxyBug;
pub use replies::Reply;

/// The configuration of a run's proxies.
#[derive(Clone, Debug)]
pub struct ProxySetup {
    /// The proxies' nodes, which follow the clients'.
    pub nodes: Range<NodeId>,
    /// The settings of each proxy.
    pub settings: Settings,
    /// The size of each server's ring of recent results.
    pub ring_bytes: usize,
    /// The percentage of client connections that bypass the proxies.
    pub direct_percent: usize,
    /// The percentage of notifications, and of frames during a move or an authentication, after which the connection to the server breaks.
    pub break_percent: usize,
    /// The percentage of idle steps in which a client that has not authenticated does so.
    pub late_auth_percent: usize,
    /// The injected bug, if any.
    pub bug: Option<ProxyBug>,
}

/// An event on a client's connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProxyEvent {
    /// The client has completed its handshake.
    Opened {
        /// The client's session.
        session: Session,
        /// Whether the connection authenticates before its first request.
        is_authenticated: bool,
    },
    /// The proxy sends the client's unanswered auth packet to this server.
    AuthForwarded(NodeId),
    /// The client receives the reply to an auth packet.
    Authenticated,
    /// The client receives a reply.
    Reply(Reply),
    /// The client receives a watch notification.
    Notified {
        /// The zxid in its header, which is -1 for an event that setWatches reports.
        zxid: i64,
        /// The type of the event, as on the wire.
        kind: i32,
        /// The znode.
        path: Path,
    },
    /// The connection was closed or fell silent, although the client wanted to keep it.
    Lost,
    /// The proxy sends a plain setWatches, which asks for the changes after this zxid.
    GapBegins(Zxid),
    /// The member has answered that setWatches at this zxid.
    GapEnds(Zxid),
}
