//! Runs the production proxy between simulated clients and the servers.
//!
//! [`process`] starts a proxy, and [`wires`] follows its frames. [`workload`] chooses the clients' requests, and
//! [`trial`] derives a run from a seed. [`checker`] records each client connection, and then checks its [`replies`] and
//! [`events`] against the history. [`bugs`] injects bugs that these checks must find.
//!
//! Invariant: nothing here reimplements a part of the proxy. The checks of direct connections apply as well.

pub mod bugs;
pub mod checker;
pub mod events;
pub mod process;
pub mod replies;
pub mod trial;
pub mod wires;
pub mod workload;

use std::ops::Range;

use crate::check::{Path, Session, Zxid};
use crate::network::NodeId;
use bugs::ProxyBug;
pub use replies::Reply;

/// The servers' PROXY protocol port, if they have one.
const HEADER_PORT: u16 = 2182;

/// The configuration of a run's proxies.
#[derive(Clone, Debug)]
pub struct ProxySetup {
    /// The proxies' nodes, which follow the clients'.
    pub nodes: Range<NodeId>,
    /// The flags of each proxy, except for its addresses.
    pub flags: Vec<String>,
    /// Whether the servers have a PROXY protocol port.
    pub has_header_port: bool,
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
    /// The harness begins to follow the frames that the proxy sends for the client.
    Followed,
    /// The first auth packet that the harness sees goes to this server.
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
