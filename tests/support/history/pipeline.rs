//! A record of connections whose clients send many requests without waiting for the replies.
//!
//! `load` runs the clients, and produces one `Exchange` for each connection. `check` validates an exchange by itself.
//!
//! Invariant: an exchange has every request of its session after the setup, and every frame in the order of arrival.
//! Only that session changes its value and its marker, so its requests determine what each read must return.

pub mod check;
pub mod load;

/// The znodes that a session uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// The session's own znode. Its version starts at 0.
    Value,
    /// A parent of 2,000 children and of each session's marker. The number in the marker's name serves as its version.
    List,
    /// A znode that all sessions set.
    Shared,
}

/// A client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Sets the data of the value or of the shared znode.
    Set(Node),
    /// Sets the value, and replaces the marker with the next one.
    Multi,
    /// Gets a znode's data, or the children of the list.
    Read {
        /// The znode.
        node: Node,
        /// Whether the read sets a watch.
        watch: bool,
    },
    /// Reads 300 znodes, of which the last is the value.
    MultiRead,
    /// Waits for the leader.
    Sync,
    /// Closes the session.
    Close,
}

impl Request {
    /// Returns the znode whose version is in the reply.
    pub fn reports(self) -> Option<Node> {
        match self {
            Self::Set(node) | Self::Read { node, .. } => Some(node),
            Self::Multi | Self::MultiRead => Some(Node::Value),
            Self::Sync | Self::Close => None,
        }
    }

    /// Returns the znodes that the request changes.
    pub fn changes(self) -> Vec<Node> {
        match self {
            Self::Set(node) => vec![node],
            Self::Multi => vec![Node::Value, Node::List],
            Self::Read { .. } | Self::MultiRead | Self::Sync | Self::Close => Vec::new(),
        }
    }
}

/// A frame from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A reply.
    Reply {
        /// The request's position in the exchange, counted from 1.
        xid: i32,
        /// The zxid in the header.
        zxid: i64,
        /// The error code, or 0.
        code: i32,
        /// The version of the znode that the request [reports](Request::reports), if the reply has one.
        version: Option<i32>,
    },
    /// A watch notification.
    Event(Node),
}

/// What was sent and received on one connection.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    /// The session's id.
    pub session: i64,
    /// The requests, in order.
    pub requests: Vec<Request>,
    /// The frames, in order.
    pub frames: Vec<Frame>,
    /// Whether the server closed the connection.
    pub is_closed: bool,
}
