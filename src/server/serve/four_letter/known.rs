//! What a survey has found out, for whoever makes another text of it than a four-letter word's.

use ids::{SessionId, Zxid};
use tree::acl::AclList;

use super::facts::{ReplicaFacts, ServeFacts};
use super::report::Summary;
use crate::mailbox::messages::Mode;
use crate::metrics::Metrics;

/// What a server knows when it is asked. Beside the first six, only what the question was about is filled in.
#[derive(Debug)]
pub struct Report {
    /// What it is to clients.
    pub mode: Mode,
    /// In short.
    pub summary: Summary,
    /// How long it runs, ms.
    pub uptime_ms: i64,
    /// Those that all members know.
    pub sessions: usize,
    /// Paths and data of all nodes, about.
    pub data_bytes: u64,
    /// The ensemble's members, as the node of its configuration has them.
    pub membership: Vec<u8>,
    /// Who may do what with the root.
    pub root_acl: AclList,
    /// `mntr`'s lines but for `metrics`.
    pub gauges: String,
    /// Of all roles, added up.
    pub metrics: Metrics,
    /// Of each serving core.
    pub serve: Vec<ServeFacts>,
    /// Of the replica.
    pub replica: ReplicaFacts,
    /// `dump`.
    pub ephemerals: Vec<(SessionId, Vec<String>)>,
    /// `hash`: digests of the tree, oldest first.
    pub digests: Vec<(Zxid, u64)>,
}
