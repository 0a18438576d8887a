//! A timed record of the requests that clients sent to an ensemble and of the responses, used to check consistency.
//!
//! `load` runs the clients and produces a `History`. `check` validates it, both by itself and against the members'
//! final state.
//!
//! Invariant: every request is recorded, whether or not it was answered. Every written value is unique, so a value that
//! is read identifies its write.
//!
//! Each client has one request in flight, so the calls of a session are totally ordered. `pipeline` has clients that
//! send many at once.

pub mod check;
pub mod load;
pub mod pipeline;

use std::time::Duration;

use crate::wire::Stat;

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Creates a znode.
    Create {
        /// The path, or the path prefix for a sequential znode.
        path: String,
        /// A unique value.
        data: String,
        /// Whether the znode is deleted when the session ends.
        is_ephemeral: bool,
        /// Whether the server appends a sequence number.
        is_sequential: bool,
    },
    /// Sets a znode's data, optionally only at a given version.
    Set {
        /// The znode's path.
        path: String,
        /// A unique value.
        data: String,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// Deletes a znode.
    Delete {
        /// The znode's path.
        path: String,
    },
    /// Sets two znodes to the same data in one multi.
    SetBoth {
        /// The paths of the two znodes.
        paths: [String; 2],
        /// A unique value.
        data: String,
    },
    /// Reads a znode's data and Stat.
    Get {
        /// The znode's path.
        path: String,
        /// Whether a sync preceded the read.
        is_synced: bool,
    },
    /// Closes the session.
    Close,
}

impl Request {
    /// Returns whether the request changes state.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }

    /// Returns the path, if the request creates an ephemeral znode.
    pub fn ephemeral_path(&self) -> Option<&str> {
        match self {
            Self::Create {
                path,
                is_ephemeral: true,
                ..
            } => Some(path),
            _ => None,
        }
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The request succeeded.
    Done {
        /// The zxid in the reply header.
        zxid: i64,
        /// The affected paths with their resulting Stats: none for a delete, two for a multi.
        nodes: Vec<(String, Stat)>,
        /// The data that a read returned.
        data: Option<String>,
    },
    /// The request failed and changed nothing.
    Refused {
        /// The zxid in the reply header.
        zxid: i64,
        /// The protocol's error code.
        code: i32,
    },
    /// No reply arrived. The request may or may not have taken effect.
    Lost,
}

/// One request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The id of the session that sent the request.
    pub session: i64,
    /// The index of the member that received the request.
    pub member: usize,
    /// When the request was sent.
    pub invoked: Duration,
    /// When the reply arrived, or when the client stopped waiting. A request without a reply may take effect later.
    pub returned: Duration,
    /// The request.
    pub request: Request,
    /// The outcome.
    pub answer: Answer,
}

impl Call {
    /// Returns whether the request is known to have succeeded.
    pub fn is_done(&self) -> bool {
        matches!(self.answer, Answer::Done { .. })
    }

    /// Returns the paths and Stats in the reply. There are none unless the request succeeded.
    pub fn nodes(&self) -> &[(String, Stat)] {
        match &self.answer {
            Answer::Done { nodes, .. } => nodes,
            Answer::Refused { .. } | Answer::Lost => &[],
        }
    }

    /// Returns the zxid in the reply header, if there was a reply.
    pub fn zxid(&self) -> Option<i64> {
        match self.answer {
            Answer::Done { zxid, .. } | Answer::Refused { zxid, .. } => Some(zxid),
            Answer::Lost => None,
        }
    }

    /// Returns the zxid of an acknowledged write, if the reply contains it exactly.
    pub fn txn(&self) -> Option<i64> {
        if !self.request.is_write() {
            return None;
        }
        let (_, stat) = self.nodes().first()?;
        Some(stat.mzxid)
    }
}

/// All calls of one load run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The parent of all znodes that the calls use. It contains nothing else.
    pub root: String,
    /// The calls, grouped by client, and in the order in which each client made them.
    pub calls: Vec<Call>,
    /// The sessions that were still open when the load ended.
    pub alive: Vec<i64>,
    /// Sessions that a member declared expired.
    pub expired: Vec<i64>,
}

impl History {
    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.calls
            .iter()
            .filter(|call| call.request.is_write() && call.is_done())
            .count()
    }
}
