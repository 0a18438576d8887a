//! Simulated ensembles of the real server, with simulated clients.
//!
//! A `Process` is a server, a client or a proxy, depending on its node id. All report what they do to the checker.
//!
//! - Servers: [`server`] is the process, which runs as a [`program`] on a [`machine`] as its [`deployment`] says.
//!   [`log_capture`] captures its log output. An [`outsider`] is a server that does not belong to the ensemble.
//! - Clients: [`client`] sends random requests, and [`visitor`] opens sessions that end badly. [`users`] has clients
//!   that use recipes, and [`overload`] those that cause bursts of work. [`remote`] only carries the connections of a
//!   script.
//! - Proxies: [`proxied`] puts proxies between clients and servers.
//! - Setup: [`trial`] derives the ensemble from a seed, with its optional [`features`] and its [`extra_faults`], and
//!   [`operator`] manages member lists. [`disaster`] loses most members, and [`remedy`] brings the ensemble back.
//!   [`keeper`] adds ClickHouse Keeper's extensions. [`directed`] leads some seeds to rare branches.
//!   [`interventions`] plans what operators do to members.
//! - Checking: [`monitor`] and [`quorum_tap`] produce reports, and [`convert`] translates the server's types for them.
//!   [`durability`] checks a single process, and [`volume`] reports its free space. [`lost_list`] checks a
//!   member that starts without its member list.
//!   [`checker`] passes them to the checks. [`forger`] and [`repeater`] inject bugs that the checks must find.
//!
//! Invariant: nothing here reimplements a part of the server. Only the machine below it is simulated.

pub mod checker;
pub mod client;
pub mod contact_tap;
pub mod convert;
pub mod deployment;
pub mod directed;
pub mod disaster;
pub mod durability;
pub mod election_tap;
pub mod extra_faults;
pub mod features;
pub mod forger;
pub mod interventions;
pub mod keeper;
pub mod log_capture;
pub mod lost_list;
pub mod machine;
pub mod monitor;
pub mod operator;
pub mod outsider;
pub mod overload;
pub mod program;
pub mod proxied;
pub mod quorum_tap;
pub mod remedy;
pub mod remote;
pub mod repeater;
pub mod server;
pub mod trial;
pub mod users;
pub mod visitor;
pub mod volume;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use zab::config::EnsembleConfig;

use crate::check::event::CheckEvent;
use crate::faults::Fault;
use crate::network::{NodeId, NodeSet, contains};
use crate::schedule::Micros;
use crate::world::{Context, Event, Node};
use client::Client;
use client::workload::Workload;
use deployment::Deployment;
use forger::Forger;
use operator::SharedOperator;
use outsider::OutsiderProcess;
use overload::crowd::{Burst, Crowd};
use proxied::ProxySetup;
use proxied::process::Proxy;
use remedy::Backup;
use remote::Remote;
use server::Server;
use users::user::User;
use users::{RecipeEvent, RecipeSetup};
use visitor::Visitor;

/// The election port.
pub const ELECTION_PORT: u16 = 3888;
/// The port on which a leader accepts learners.
pub const QUORUM_PORT: u16 = 2888;
/// What a reconfig adds to both ports of a member to move it.
pub const PORT_SHIFT: u16 = 1;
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
    /// What the clients with random requests do.
    pub workload: Workload,
    /// The operator's backup.
    pub backup: Backup,
    /// The last transaction of a periodic backup, which it reports to each server that starts.
    pub backup_position: Option<u64>,
    /// The client that is a [`Visitor`], if any.
    pub visitor: Option<NodeId>,
    /// Whether a script controls the only client. The checks then ignore what transactions change.
    pub is_scripted: bool,
    /// The recipe workload, or `None` if clients send random requests.
    pub recipes: Option<RecipeSetup>,
    /// The injected bug of the servers, if any.
    pub bug: Option<ServerBug>,
    /// The percentage of restarted servers that are told, once they serve, that their tree is wrong.
    pub divergence_percent: usize,
    /// The percentage of a leader's transmissions to a joining learner after which their connection breaks.
    pub sync_break_percent: usize,
    /// The percentage of connections to a leader on which a follower acts as one without extensions: it does not commit
    /// early, and sends no PROGRESS. A member thus loses and regains these extensions, even within a term.
    pub without_extensions_percent: usize,
    /// Whether no fault may cost a client its connection.
    pub keeps_all_connections: bool,
    /// Whether a follower must send its ACK before the reply to a setData. That needs one thread and an idle link.
    pub checks_ack_order: bool,
    /// The servers whose files are damaged during the run.
    pub damaged: NodeSet,
    /// Whether a script removes the files of running servers, which write to them until they have restored them.
    pub may_lose_files: bool,
    /// Whether a script has given a server a wrong tree.
    pub may_trees_differ: bool,
    /// The servers that may exit with an error, because disks fail or lose their data.
    pub may_fail: NodeSet,
    /// Whether a restored member may meet a quorum of the original members, for which it exits.
    pub may_meet_originals: bool,
    /// The burst of work that the only client process causes, if any.
    pub burst: Option<Burst>,
    /// The time that a server needs for one unit of work.
    pub unit_cost: Micros,
    /// The percentage of steps before which an executor waits for a CPU, while its mailboxes fill.
    pub preemption_percent: usize,
    /// Whether snapshots, the synchronization of learners and all other sliced work take long, so that transactions are
    /// committed meanwhile.
    pub has_slow_work: bool,
    /// Whether `ringkeeper.log.overlap` is `off` at about half of each server's starts.
    pub switches_overlap: bool,
    /// The proxies through which clients connect, if any.
    pub proxies: Option<ProxySetup>,
    /// The machines on which faults may start outsiders. They are the last nodes.
    pub outsiders: NodeSet,
}

/// A deliberately injected bug, which the checks must find. The server itself is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerBug {
    /// The network [forges](forger) the followers' confirmations.
    ForgedConfirmation,
    /// The network adds a DURABLE to each proposal, so that a follower commits without its leader's report.
    ForgedReport,
    /// Servers take the configured member list as the committed one.
    TrustsStaleList,
    /// The network [repeats](repeater) a learner's write before its outcome is known.
    RepeatsEarly,
}

impl Setup {
    /// Returns the setup of `servers` servers with plain clients, and without any option.
    pub fn new(servers: usize, config: Arc<EnsembleConfig>, deployment: Deployment) -> Setup {
        Setup {
            servers,
            config,
            operator: None,
            deployment,
            workload: Workload::default(),
            preemption_percent: 0,
            has_slow_work: false,
            switches_overlap: false,
            backup: Backup::default(),
            backup_position: None,
            visitor: None,
            is_scripted: false,
            recipes: None,
            bug: None,
            divergence_percent: 0,
            sync_break_percent: 0,
            without_extensions_percent: 0,
            keeps_all_connections: false,
            checks_ack_order: false,
            damaged: 0,
            may_lose_files: false,
            may_trees_differ: false,
            may_fail: NodeSet::MAX,
            may_meet_originals: false,
            burst: None,
            unit_cost: 1,
            proxies: None,
            outsiders: 0,
        }
    }

    /// Returns whether a member starts without its `server.` lines in a run with random faults.
    pub fn has_lost_list(&self) -> bool {
        self.deployment.is_standalone && self.servers > 1 && !self.is_scripted
    }

    /// Returns whether the servers, the proxies or the clients have an injected bug.
    pub fn has_injected_bug(&self) -> bool {
        let has_proxy_bug = self.proxies.as_ref().is_some_and(|proxies| proxies.bug.is_some());
        let has_client_bug = self.recipes.is_some_and(|recipes| recipes.bug.is_some());
        self.bug.is_some() || has_proxy_bug || has_client_bug
    }
}

/// An event that a node reports to the checker.
#[derive(Clone, Debug, Hash)]
pub enum Report {
    /// An event for the checks.
    Check(CheckEvent),
    /// A process exits, for this reason.
    Exits(String),
    /// A client has completed enough requests after the last fault.
    Finished,
    /// An event from a client that uses a recipe.
    Recipe(RecipeEvent),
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
    /// A client whose sessions end badly.
    Visitor(Box<Visitor>),
    /// The client of a script.
    Remote(Box<Remote>),
    /// Many clients that act together.
    Crowd(Box<Crowd>),
    /// A proxy. Proxies are the last nodes.
    Proxy(Box<Proxy>),
    /// A server that does not belong to the ensemble.
    Outsider(Box<OutsiderProcess>),
    /// Nothing, on a machine that waits for its outsider.
    Vacant,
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
        let node = context.id();
        let is_server = node < setup.servers;
        if is_server && setup.bug == Some(ServerBug::ForgedConfirmation) {
            Process::Forger(Box::new(Forger::boot(setup, context)))
        } else if is_server {
            Process::Server(Box::new(Server::boot(setup, context)))
        } else if contains(setup.outsiders, node) {
            OutsiderProcess::boot(setup, context)
                .map_or(Process::Vacant, |process| Process::Outsider(Box::new(process)))
        } else if let Some(proxies) = &setup.proxies
            && proxies.nodes.contains(&node)
        {
            Process::Proxy(Box::new(Proxy::boot(setup, proxies, context)))
        } else if setup.is_scripted {
            Process::Remote(Box::default())
        } else if setup.visitor == Some(node) {
            Process::Visitor(Box::new(Visitor::boot(setup, context)))
        } else if let Some(burst) = setup.burst {
            Process::Crowd(Box::new(Crowd::boot(burst, setup.servers, context)))
        } else if let Some(recipes) = setup.recipes {
            Process::User(Box::new(User::boot(setup, recipes, context)))
        } else {
            Process::Client(Box::new(Client::boot(setup, context)))
        }
    }

    fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Self>) {
        // Only servers and proxies use a connection whose other direction has ended.
        if let Event::Closed { conn, .. } = event
            && !matches!(
                self,
                Process::Server(_) | Process::Forger(_) | Process::Proxy(_) | Process::Outsider(_)
            )
        {
            context.close(conn);
        }

        match self {
            Process::Server(server) => server.on_event(event, context),
            Process::Forger(forger) => forger.on_event(event, context),
            Process::Client(client) => client.on_event(event, context),
            Process::Visitor(visitor) => visitor.on_event(event, context),
            Process::Remote(remote) => remote.on_event(event),
            Process::User(user) => user.on_event(event, context),
            Process::Crowd(crowd) => crowd.on_event(event, context),
            Process::Proxy(proxy) => proxy.on_event(event, context),
            Process::Outsider(outsider) => outsider.on_event(event, context),
            Process::Vacant => {}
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

    fn leads(&self) -> bool {
        self.server().is_some_and(Server::leads)
    }

    fn is_observed(&self) -> bool {
        matches!(
            self,
            Process::Client(_) | Process::User(_) | Process::Visitor(_) | Process::Crowd(_)
        )
    }
}

/// Returns a server's line in the ensemble configuration. `role` is `participant` or `observer`.
pub fn line(node: NodeId, role: &str) -> String {
    shifted_line(node, role, 0)
}

/// Returns a server's [`line()`] with `shift` added to the quorum port and the election port.
pub fn shifted_line(node: NodeId, role: &str, shift: u16) -> String {
    let quorum_port = QUORUM_PORT + shift;
    let election_port = ELECTION_PORT + shift;
    format!(
        "server.{}={}:{quorum_port}:{election_port}:{role};{CLIENT_PORT}",
        node + 1,
        host(node)
    )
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

/// Returns the IP address of a node in a subnet.
pub fn address_of(node: NodeId, subnet: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, subnet, node as u8).into()
}

/// Returns the node that has or had this IP address.
pub fn node_at(address: IpAddr) -> Option<NodeId> {
    let IpAddr::V4(address) = address else { return None };
    let [10, 0, _, node] = address.octets() else {
        return None;
    };
    Some(node.into())
}
