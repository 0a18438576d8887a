//! Simulated ensembles of the real server, with simulated clients.
//!
//! A `Process` is a server, a client or a proxy, depending on its node id. All report what they do to the checker.
//!
//! - Servers: [`server`] is the process, which runs as a [`program`] on a [`machine`] as its [`deployment`] says.
//!   [`log_capture`] captures its log output.
//! - Clients: [`client`] sends random requests, which [`frames`] encodes. [`users`] has clients that use recipes,
//!   [`overload`] has clients that cause bursts of work, and [`read_only`] one that visits members without a leader.
//!   [`remote`] only carries the connections of a script. [`keeper`] adds ClickHouse Keeper's extensions to the requests.
//! - Proxies: [`proxied`] puts proxies between clients and servers, and [`write_ids`] follows writes through them.
//! - Setup: [`trial`] derives the ensemble and faults from a seed, and [`operator`] manages membership lists.
//!   [`disaster`] loses most members, and [`remedy`] brings the ensemble back.
//! - Checking: [`monitor`] and [`quorum_tap`] produce reports, and [`txn_summary`] converts transactions for the
//!   checks. [`checker`] evaluates the reports, or [`lineage`] when a majority of disks is wiped. [`forger`]
//!   injects a bug that the checks must find.
//!
//! Invariant: nothing here reimplements a part of the server. Only the machine below it is simulated.

pub mod checker;
pub mod client;
pub mod deployment;
pub mod disaster;
pub mod forger;
pub mod frames;
pub mod keeper;
pub mod lineage;
pub mod log_capture;
pub mod machine;
pub mod monitor;
pub mod operator;
pub mod overload;
pub mod program;
pub mod proxied;
pub mod quorum_tap;
pub mod read_only;
pub mod remedy;
pub mod remote;
pub mod server;
pub mod trial;
pub mod txn_summary;
pub mod users;
pub mod write_ids;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use zab::config::EnsembleConfig;

use crate::check::{CheckEvent, Session, Txn, Zxid};
use crate::faults::Fault;
use crate::network::{NodeId, NodeSet};
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::{Context, Event, Node};
use client::Client;
use client::requests::{REQUEST_WEIGHTS, Roster};
use deployment::Deployment;
use forger::Forger;
use keeper::KeeperSetup;
use operator::SharedOperator;
use overload::crowd::{Burst, Crowd};
use proxied::process::Proxy;
use proxied::{ProxyEvent, ProxySetup};
use read_only::ReadOnlyClient;
use remedy::Backup;
use remote::Remote;
use server::Server;
use users::user::User;
use users::{RecipeEvent, RecipeSetup};
use write_ids::WriteIds;

/// The election port.
pub const ELECTION_PORT: u16 = 3888;
/// The port on which a leader accepts learners.
pub const QUORUM_PORT: u16 = 2888;
/// The client port.
pub const CLIENT_PORT: u16 = 2181;

/// The configuration shared by all nodes of a run.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of servers, which are the first nodes. A server's id is its node id plus one.
    pub servers: usize,
    /// The ensemble's configuration, or its initial configuration if membership changes.
    pub config: Arc<EnsembleConfig>,
    /// The simulated operator that manages membership changes, or `None` if membership is static.
    pub operator: Option<SharedOperator>,
    /// The settings and the layout of the servers.
    pub deployment: Deployment,
    /// The maximum time between two steps of a client.
    pub think_time_max: Micros,
    /// Whether all clients take their steps at the same moments, so that their requests race.
    pub are_clients_in_step: bool,
    /// The percentage of a client's steps in which it moves to another server.
    pub reconnect_percent: usize,
    /// The relative frequency of each kind of request, in the order of [`REQUEST_WEIGHTS`].
    pub request_weights: [u32; 10],
    /// The percentage of a client's steps in which it sends an operator's request.
    pub control_percent: usize,
    /// The relative frequencies of `transfer-leader`, `drain` and `close-session` among those requests.
    pub control_weights: [u32; 3],
    /// The sessions that an operator can close.
    pub roster: Roster,
    /// The operator's backup.
    pub backup: Backup,
    /// Whether sessions are local until they create an ephemeral znode.
    pub has_local_sessions: bool,
    /// The client that accepts a read-only server, if servers have that mode.
    pub read_only_client: Option<NodeId>,
    /// Whether a script controls the only client. The checks then ignore what transactions change.
    pub is_scripted: bool,
    /// The shortest session timeout that clients request, in ms.
    pub session_timeout_min_ms: i32,
    /// The number of znodes that clients contend for.
    pub paths: u32,
    /// The recipe workload, or `None` if clients send random requests.
    pub usage: Option<RecipeSetup>,
    /// Whether the servers receive forged confirmations, as an injected bug.
    pub forges_confirmations: bool,
    /// The percentage of restarted servers that are told, once they serve, that their tree is wrong.
    pub divergence_percent: usize,
    /// The servers whose files are damaged during the run.
    pub damaged: NodeSet,
    /// Whether a script has given a server a wrong tree.
    pub may_trees_differ: bool,
    /// The servers that may exit with an error, because disks fail or lose their data.
    pub may_fail: NodeSet,
    /// The burst of work that the only client process causes, if any.
    pub burst: Option<Burst>,
    /// The time that a server needs for one unit of work.
    pub unit_cost: Micros,
    /// The percentage of steps before which an executor waits for a CPU, while its mailboxes fill.
    pub preemption_percent: usize,
    /// The proxies through which clients connect, if any.
    pub proxies: Option<ProxySetup>,
    /// ClickHouse Keeper's extensions, if clients use them.
    pub keeper: Option<KeeperSetup>,
    /// Identifies writes whose xids are reused or replaced.
    pub write_ids: WriteIds,
}

impl Setup {
    /// Returns the setup of `servers` servers with plain clients, and without any option.
    pub fn new(servers: usize, config: Arc<EnsembleConfig>, deployment: Deployment) -> Setup {
        Setup {
            servers,
            config,
            operator: None,
            deployment,
            think_time_max: 60 * MILLI,
            are_clients_in_step: false,
            preemption_percent: 0,
            reconnect_percent: 0,
            request_weights: REQUEST_WEIGHTS,
            control_percent: 0,
            control_weights: [0; 3],
            roster: Roster::default(),
            backup: Backup::default(),
            has_local_sessions: false,
            read_only_client: None,
            is_scripted: false,
            session_timeout_min_ms: 400,
            paths: 8,
            usage: None,
            forges_confirmations: false,
            divergence_percent: 0,
            damaged: 0,
            may_trees_differ: false,
            may_fail: NodeSet::MAX,
            burst: None,
            unit_cost: 1,
            proxies: None,
            keeper: None,
            write_ids: WriteIds::default(),
        }
    }
}

/// An event that a node reports to the checker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// A leader proposed a transaction.
    Proposed {
        /// The transaction. Its tree digest is the leader's prediction, or 0 if there is none.
        txn: Txn,
        /// The zxid of the preceding transaction.
        prev: Zxid,
    },
    /// A member applied a transaction.
    Applied {
        /// The transaction.
        txn: Txn,
        /// Whether the member is serving clients, in which case everything it has applied is committed.
        is_standing: bool,
    },
    /// A member loaded a state into memory, either at startup or to replace its previous state.
    StateLoaded {
        /// The last transaction in the state.
        zxid: Zxid,
        /// Digest of the tree.
        tree: u64,
    },
    /// A member started to serve clients.
    Serving {
        /// The last transaction that it applied.
        zxid: Zxid,
        /// Digest of the tree.
        tree: u64,
        /// The epoch that it leads, if it is the leader.
        leads: Option<u32>,
    },
    /// A standalone server has restarted. It will reuse the zxids after this one, which it had not logged.
    ReusesZxids(Zxid),
    /// `recover` or `restore` has made the history that ends with this transaction the ensemble's.
    Rewound(Zxid),
    /// An operator asks to close a session.
    CloseRequested(Session),
    /// A process exits, for this reason.
    Exits(String),
    /// A member stopped serving clients.
    Idle,
    /// An event that is passed to the checks unchanged.
    Check(CheckEvent),
    /// A client's session was accepted. It must not expire while the client is active.
    Served {
        /// The session id.
        session: Session,
        /// The session timeout.
        timeout: Micros,
        /// The last zxid that the client has seen.
        seen: Zxid,
    },
    /// A client has completed enough requests after the last fault.
    Finished,
    /// An event from a client that uses a recipe.
    Recipe(RecipeEvent),
    /// An event on a client's connection, in a run with proxies.
    Proxied(StreamId, ProxyEvent),
}

/// The process on a node: a server, a client or a proxy.
pub enum Process {
    /// A server. The first nodes are servers.
    Server(Box<Server>),
    /// A server that receives forged confirmations.
    Forger(Box<Forger>),
    /// A client that sends random requests.
    Client(Box<Client>),
    /// A client that uses a recipe.
    User(Box<User>),
    /// A client that accepts a read-only server.
    ReadOnlyClient(Box<ReadOnlyClient>),
    /// The client of a script.
    Remote(Box<Remote>),
    /// Many clients that act together.
    Crowd(Box<Crowd>),
    /// A proxy. Proxies are the last nodes.
    Proxy(Box<Proxy>),
}

impl Process {
    /// Returns the server, if this process is one.
    pub fn server(&self) -> Option<&Server> {
        match self {
            Process::Server(server) => Some(server),
            Process::Forger(forger) => Some(&forger.server),
            _ => None,
        }
    }
}

impl Node for Process {
    type Setup = Setup;
    /// Datagrams are not used. All traffic goes over connections.
    type Datagram = ();
    type Report = Report;

    fn boot(setup: &Setup, context: &mut Context<'_, Self>) -> Self {
        if context.id() < setup.servers && setup.forges_confirmations {
            Process::Forger(Box::new(Forger::boot(setup, context)))
        } else if context.id() < setup.servers {
            Process::Server(Box::new(Server::boot(setup, context)))
        } else if let Some(proxies) = setup.proxies.as_ref().filter(|proxies| proxies.nodes.contains(&context.id())) {
            Process::Proxy(Box::new(Proxy::boot(setup, proxies, context)))
        } else if setup.is_scripted {
            Process::Remote(Box::default())
        } else if setup.read_only_client == Some(context.id()) {
            Process::ReadOnlyClient(Box::new(ReadOnlyClient::boot(setup.servers, context)))
        } else if let Some(burst) = setup.burst {
            Process::Crowd(Box::new(Crowd::boot(burst, setup.servers, context)))
        } else if let Some(usage) = setup.usage {
            Process::User(Box::new(User::boot(setup, usage, context)))
        } else {
            Process::Client(Box::new(Client::boot(setup, context)))
        }
    }

    fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Self>) {
        match self {
            Process::Server(server) => server.on_event(event, context),
            Process::Forger(forger) => forger.on_event(event, context),
            Process::Client(client) => client.on_event(event, context),
            Process::ReadOnlyClient(client) => client.on_event(event, context),
            Process::Remote(remote) => remote.on_event(event),
            Process::User(user) => user.on_event(event, context),
            Process::Crowd(crowd) => crowd.on_event(event, context),
            Process::Proxy(proxy) => proxy.on_event(event, context),
        }
    }

    fn on_fault(&mut self, fault: &Fault, begins: bool, context: &mut Context<'_, Self>) {
        match self {
            Process::Server(server) => server.on_fault(fault, begins, context),
            Process::Forger(forger) => forger.server.on_fault(fault, begins, context),
            Process::Proxy(proxy) => proxy.on_fault(fault, begins, context),
            _ => {}
        }
    }
}

/// Returns a server's line in the ensemble configuration. `role` is `participant` or `observer`.
pub fn line(node: NodeId, role: &str) -> String {
    format!("server.{}={}:{QUORUM_PORT}:{ELECTION_PORT}:{role};{CLIENT_PORT}", node + 1, host(node))
}

/// Returns the configuration in which the first `count` nodes vote.
pub fn voters(count: usize) -> EnsembleConfig {
    let lines: Vec<String> = (0..count).map(|node| line(node, "participant")).collect();
    EnsembleConfig::parse(&(lines.join("\n") + "\nversion=0")).expect("the configuration is valid")
}

/// Returns the host name of a node.
pub fn host(node: NodeId) -> String {
    format!("n{node}")
}

/// Returns the node with this host name.
pub fn node_of(host: &str) -> Option<NodeId> {
    host.strip_prefix('n')?.parse().ok()
}

/// Returns the IP address of a node.
pub fn address_of(node: NodeId) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, node as u8).into()
}

/// Returns the node with this IP address.
pub fn node_at(address: IpAddr) -> Option<NodeId> {
    let IpAddr::V4(address) = address else { return None };
    let [10, 0, 0, node] = address.octets() else { return None };
    Some(node.into())
}
