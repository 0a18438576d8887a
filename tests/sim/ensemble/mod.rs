//! Whole ensembles of the real server: the production driver, tree, storage and log tasks, under simulated clients.
//!
//! ```text
//! server.rs       a member's process: recovery, then events    client.rs       sessions, with retries
//! roles.rs        its roles and their turn                     speech.rs       ZooKeeper's frames, as clients know them
//! parts.rs        what the roles are made of                   operator.rs     lists of members, where they change
//! connections.rs  its clients' connections                     trial.rs        ensembles and faults of a seed
//! client_link.rs  one of them, as the serving core sees it
//! sockets.rs      its connections to other members             lookout.rs      what a serving core does -> reports
//! runtime.rs      what runs the log's tasks                    naming.rs       a transaction, as the checks know it
//! snapshots.rs    snapshots and purges                         overheard.rs    what members promise each other
//! lines.rs        its log lines                                judge.rs        reports -> checks
//! users/          clients that use recipes                     lineage.rs      the same, when a majority forgets
//! ```
//!
//! Flow       a `Process` is a server or a client, by its number; what either does is reported to `judge`.
//! Invariant  whatever decides anything in a server is production code. What is imitated here is what surrounds it: the
//!            turn of `server::turn`, the sockets of `server::link`, the tasks of `server::serve::connections`, those of
//!            `server::replica::housekeeping`.
//! Absent     a far mailbox: all roles of a server share an executor.

pub mod client;
pub mod client_link;
pub mod connections;
pub mod judge;
pub mod lineage;
pub mod lines;
pub mod lookout;
pub mod naming;
pub mod operator;
pub mod overheard;
pub mod parts;
pub mod roles;
pub mod runtime;
pub mod server;
pub mod snapshots;
pub mod sockets;
pub mod speech;
#[cfg(test)]
mod tests;
pub mod trial;
pub mod users;

use std::sync::Arc;

use zab::config::EnsembleConfig;
use zab::election::ElectionSettings;
use zab::settings::Limits;

use crate::check::{Seen, Session, Txn, Zxid};
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::world::{Context, Event, Node};
use client::Client;
use operator::SharedOperator;
use server::Server;
use users::user::User;
use users::{Usage, Use};

/// Port of elections.
pub const ELECTION_PORT: u16 = 3888;
/// Port of a leader.
pub const QUORUM_PORT: u16 = 2888;
/// Port for clients.
pub const CLIENT_PORT: u16 = 2181;

/// What all nodes know.
#[derive(Clone, Debug)]
pub struct Setup {
    /// So many nodes are servers: the first ones. The id of each is its number and one.
    pub servers: usize,
    /// The ensemble; where members change, the first one.
    pub config: Arc<EnsembleConfig>,
    /// Who looks after members that change; `None` where they do not.
    pub operator: Option<SharedOperator>,
    /// Time limits of terms.
    pub limits: Limits,
    /// Time limits of elections.
    pub election: ElectionSettings,
    /// Length of the log's segments.
    pub segment_len: u64,
    /// Requests in process over which a server does not read clients with one of their own.
    pub outstanding_limit: usize,
    /// Transactions between two snapshots, at most.
    pub snapshot_every: usize,
    /// Counter with which epochs begin: near their end, leaders hand over all the time.
    pub first_counter: u32,
    /// Between two thoughts of a client, at most.
    pub think: Micros,
    /// Of a hundred thoughts of a client, how many are to go to another server.
    pub restless: usize,
    /// Znodes that clients quarrel about.
    pub paths: u32,
    /// What clients do who use recipes; `None` where they ask for anything.
    pub usage: Option<Usage>,
}

/// What happened, for the judge.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// A leader has ordered a transaction behind `prev`.
    Ordered {
        /// It. Its digest is what the leader foresees, or 0.
        txn: Txn,
        /// The one before it.
        prev: Zxid,
    },
    /// A member applied one.
    Applied {
        /// It.
        txn: Txn,
        /// Whether it serves clients, so that all that it applied is committed.
        is_standing: bool,
    },
    /// Another state is in a member's memory: at a start, or in the place of the one before.
    Holds {
        /// The last transaction in it.
        zxid: Zxid,
        /// Digest of the tree.
        tree: u64,
    },
    /// A member serves clients from now on.
    Stands {
        /// The last transaction that it applied.
        zxid: Zxid,
        /// Digest of the tree.
        tree: u64,
        /// The epoch that it leads.
        leads: Option<u32>,
    },
    /// It no longer does.
    Idle,
    /// What a client did or saw, or a member has said: for the checks as it is.
    Seen(Seen),
    /// A client is served, in a session that must not end while it is heard of.
    Served {
        /// Which.
        session: Session,
        /// After so long without a word it may.
        timeout: Micros,
    },
    /// A client has done enough.
    Finished,
    /// What one does who uses a recipe.
    Used(Use),
}

/// A process: of a server or a client.
pub enum Process {
    /// On one of the first nodes.
    Server(Box<Server>),
    /// On one of the others.
    Client(Box<Client>),
    /// On one of those, where they use recipes.
    User(Box<User>),
}

impl Process {
    /// The server, if it is one.
    pub fn server(&self) -> Option<&Server> {
        match self {
            Process::Server(server) => Some(server),
            Process::Client(_) | Process::User(_) => None,
        }
    }
}

impl Node for Process {
    type Setup = Setup;
    /// Everybody connects.
    type Datagram = ();
    type Report = Report;

    fn boot(setup: &Setup, context: &mut Context<'_, Self>) -> Self {
        if context.id() < setup.servers {
            Process::Server(Box::new(Server::boot(setup, context)))
        } else if let Some(usage) = setup.usage {
            Process::User(Box::new(User::boot(setup, usage, context)))
        } else {
            Process::Client(Box::new(Client::boot(setup, context)))
        }
    }

    fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Self>) {
        match self {
            Process::Server(server) => server.on_event(event, context),
            Process::Client(client) => client.on_event(event, context),
            Process::User(user) => user.on_event(event, context),
        }
    }
}

/// A server's line in a list of members. `role` is `participant` or `observer`.
pub fn line(node: NodeId, role: &str) -> String {
    format!("server.{}={}:{QUORUM_PORT}:{ELECTION_PORT}:{role};{CLIENT_PORT}", node + 1, host(node))
}

/// Where a server lives.
pub fn host(node: NodeId) -> String {
    format!("n{node}")
}

/// Who lives there.
pub fn node_of(host: &str) -> Option<NodeId> {
    host.strip_prefix('n')?.parse().ok()
}
