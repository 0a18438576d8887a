//! The servers of a scenario, which a script starts, kills, stalls and damages.
//!
//! Invariant: a server runs only after the script has started it, and exits only if the script expects that.

use std::cell::RefCell;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;

use storage::MemDisk;
use support::client::{Connection, Handshake, Received};
use support::four_letter::value_of;
use support::random::Random;
use tree::tree::Tree;
use zab::config::EnsembleConfig;

use super::Seed;
use super::observer::{Observer, Status};
use super::request::PERSISTENT;
use super::stream::{Run, SimStream, WAIT_MAX};
use sim::ensemble::deployment::Deployment;
use sim::ensemble::operator::Operator;
use sim::ensemble::server::STOPPED;
use sim::ensemble::{CLIENT_PORT, Process, Setup, line, log_capture};
use sim::faults::{Crash, CrashPoint, Fault, FaultPlan, Remedy};
use sim::network::{NetworkQuality, NodeId, set_of};
use sim::schedule::{MILLI, Micros, SECOND};
use sim::world::{World, WorldConfig};

/// The lines in every `zoo.cfg`. The limits that have no default are those of ZooKeeper's sample configuration.
const BASE_LINES: [&str; 4] = [
    "tickTime=2000",
    "initLimit=10",
    "syncLimit=5",
    "4lw.commands.whitelist=*",
];
/// `syncLimit` ticks, as [`BASE_LINES`] sets them.
pub(crate) const SYNC_LIMIT: Micros = 10 * SECOND;
/// `initLimit` ticks, as [`BASE_LINES`] sets them.
pub(crate) const INIT_LIMIT: Micros = 20 * SECOND;
/// The shortest session timeout that the servers grant, which is two ticks.
pub(crate) const SHORT_TIMEOUT_MS: i32 = 4000;
/// The line that lets a script create an ensemble with only a quorum of its voters.
pub(crate) const QUORUM_BOOTSTRAP: &str = "ringkeeper.bootstrapNeedsAll=false";
/// The size of a log segment, unless requests are large.
const SEGMENT_KIB: u32 = 64;
/// With large requests, a segment has room for this many of the largest.
const REQUESTS_PER_SEGMENT: usize = 8;

/// A test client's session on a simulated connection.
pub(crate) type Session = support::client::Session<SimStream>;

/// What a scenario changes in the default configuration.
#[derive(Clone, Copy, Default)]
pub(crate) struct Settings<'a> {
    /// Lines for every `zoo.cfg`.
    pub lines: &'a [&'a str],
    /// The leader priority of each server.
    pub priorities: &'a [u8],
    /// The layout, unless the seed chooses it.
    pub layout: Option<&'static str>,
    /// The number of observers, whose nodes follow those of the voters.
    pub observers: usize,
    /// The number of servers after the observers that are not members at first. If there are any, every server restarts
    /// with the member list of its original configuration, even after a reconfig.
    pub joiners: usize,
    /// The number of servers at the end that have the ids of the first members, and the same member list.
    pub strangers: usize,
    /// `jute.maxbuffer`, if it is to be larger than a few KiB.
    pub request_len_max: Option<usize>,
    /// Whether the run fails if a follower replies to a setData before it has sent its ACK.
    pub checks_ack_order: bool,
}

impl<'a> Settings<'a> {
    /// Returns the default configuration with these lines.
    pub(crate) fn with(lines: &'a [&'a str]) -> Settings<'a> {
        Settings {
            lines,
            ..Settings::default()
        }
    }
}

/// Simulated servers. A single one is standalone, unless its lines say otherwise.
pub(crate) struct SimEnsemble {
    run: Rc<RefCell<Run>>,
    /// For each server that is not to run, the fault that keeps it down.
    down: Vec<Option<ActiveFault>>,
}

/// A fault that lasts until it is passed to [`SimEnsemble::lift`].
pub(crate) struct ActiveFault {
    /// The fault's index in the world's plan.
    index: usize,
}

/// Starting and stopping.
impl SimEnsemble {
    /// Starts all servers, and waits until they serve.
    pub(crate) fn start(seed: Seed, voters: usize, settings: Settings<'_>) -> SimEnsemble {
        let mut ensemble = SimEnsemble::prepare(seed, voters, settings);
        ensemble.restart(&ensemble.all());
        ensemble
    }

    /// Creates servers that are not running.
    pub(crate) fn prepare(seed: Seed, voters: usize, settings: Settings<'_>) -> SimEnsemble {
        log_capture::install();
        let setup = setup(&mut Random::new(seed.number), voters, settings);
        let servers = setup.servers;
        let config = WorldConfig {
            seed: seed.number,
            setup,
            nodes: servers + 1,
            quality: NetworkQuality::LOCAL,
            plan: FaultPlan::default(),
            detail: seed.detail,
        };
        let run = Run {
            observer: Observer::new(&config),
            world: World::new(config),
        };

        let mut ensemble = SimEnsemble {
            run: Rc::new(RefCell::new(run)),
            down: (0..servers).map(|_| None).collect(),
        };
        ensemble.kill(&ensemble.all());
        // The script's own node boots meanwhile.
        ensemble.run_for(10 * MILLI);
        ensemble
    }

    /// Returns all servers.
    pub(crate) fn all(&self) -> Vec<NodeId> {
        (0..self.down.len()).collect()
    }

    /// Returns all servers but these.
    pub(crate) fn all_but(&self, excluded: &[NodeId]) -> Vec<NodeId> {
        (0..self.down.len()).filter(|node| !excluded.contains(node)).collect()
    }

    /// Starts servers, without waiting for them.
    pub(crate) fn spawn(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            let fault = self.down[*node].take().expect("the server is not running");
            self.lift(fault);
        }
    }

    /// Starts servers, and waits until they serve.
    pub(crate) fn restart(&mut self, nodes: &[NodeId]) {
        self.spawn(nodes);
        self.wait_until_serving(nodes);
    }

    /// Kills those of the servers that are running, as with `kill -9`.
    pub(crate) fn kill(&mut self, nodes: &[NodeId]) {
        for &node in nodes {
            if self.down[node].is_none() {
                self.down[node] = Some(self.crash(node, Crash::Process));
            }
        }
    }

    /// Kills servers, and gives them empty disks.
    pub(crate) fn wipe(&mut self, nodes: &[NodeId]) {
        self.kill(nodes);
        for &node in nodes {
            let crash = self.crash(node, Crash::Wiped);
            self.lift(crash);
        }
    }

    /// Sends SIGTERM to a server, and waits until it has exited without an error.
    pub(crate) fn terminate(&mut self, node: NodeId) {
        self.inject(Fault::Stop { node });
        assert_eq!(self.wait_for_exit(node), STOPPED);
    }

    /// Waits until a server exits, and returns why it did.
    pub(crate) fn wait_for_exit(&mut self, node: NodeId) -> String {
        self.wait_for("exit", |servers| servers[node].exit.is_some());
        self.kill(&[node]);

        let status = &mut self.run.borrow_mut().observer.servers[node];
        status.exit.take().expect("it has exited")
    }

    /// Runs an operator's command on the data of a stopped server.
    pub(crate) fn run_command(&mut self, node: NodeId, command: Remedy) {
        self.run.borrow_mut().world.plan_remedy(node, command);
        self.spawn(&[node]);
        assert_eq!(self.wait_for_exit(node), format!("{command:?} is done"));
    }

    /// Replaces all files of a stopped server.
    pub(crate) fn replace_files(&self, node: NodeId, files: MemDisk) {
        self.run.borrow_mut().world.replace_files(node, files);
    }

    /// Adds a line to the configuration, for the servers that start from now on.
    pub(crate) fn add_config_line(&self, line: &str) {
        self.run.borrow_mut().world.setup_mut().deployment.set(line);
    }

    /// Lets servers restart with the member list that they have saved. A removed server instead gets the list in
    /// effect, with its own line added.
    pub(crate) fn keep_saved_lists(&self) {
        let mut run = self.run.borrow_mut();
        let operator = run.world.setup_mut().operator.as_ref();
        let mut operator = operator.expect("there are joiners").borrow_mut();
        operator.stale_percent = 0;
        operator.replace_percent = 0;
    }

    /// Adds the line `joining` to the list that a stopped server has saved.
    pub(crate) fn edit_saved_list(&self, node: NodeId, joining: &str) {
        let mut run = self.run.borrow_mut();
        let operator = run.world.setup_mut().operator.as_ref();
        let mut operator = operator.expect("there are joiners").borrow_mut();
        operator.edit_saved_list(node, joining);
    }

    /// Changes the size of log segments, for the servers that start from now on.
    pub(crate) fn set_segment_kib(&self, segment_kib: u32) {
        self.run.borrow_mut().world.setup_mut().deployment.segment_kib = segment_kib;
    }

    /// Changes the setup, for the servers that start from now on.
    pub(crate) fn change_setup(&self, change: impl FnOnce(&mut Setup)) {
        change(self.run.borrow_mut().world.setup_mut());
    }

    /// Sets the simulated time that a unit of work takes, and how many times the size of a slice is halved. This
    /// applies to the servers that start from now on.
    pub(crate) fn set_pace(&self, unit_cost: Micros, slice_halvings: u32) {
        let mut run = self.run.borrow_mut();
        let setup = run.world.setup_mut();
        setup.unit_cost = unit_cost;
        setup.deployment.limits.slice_halvings = slice_halvings;
    }

    /// Switches the checks off, because the script is about to lose acknowledged writes or epochs.
    pub(crate) fn allow_data_loss(&self) {
        self.run.borrow_mut().observer.checker = None;
    }

    /// Switches the checks off, and also the comparison of digests for the servers that start from now on.
    pub(crate) fn allow_different_trees(&self) {
        self.allow_data_loss();
        self.run.borrow_mut().world.setup_mut().may_trees_differ = true;
    }
}

/// Faults.
impl SimEnsemble {
    /// Begins a fault.
    pub(crate) fn inject(&self, fault: Fault) -> ActiveFault {
        let index = self.run.borrow_mut().world.begin_fault(fault);
        // Deliver the immediate effects of the fault.
        self.run_for(0);
        ActiveFault { index }
    }

    /// Ends a fault.
    pub(crate) fn lift(&self, fault: ActiveFault) {
        self.run.borrow_mut().world.end_fault(fault.index);
    }

    /// Ends several faults, in order.
    pub(crate) fn lift_all(&self, faults: impl IntoIterator<Item = ActiveFault>) {
        for fault in faults {
            self.lift(fault);
        }
    }

    /// Crashes a server at once. It starts again when the fault ends.
    pub(crate) fn crash(&self, node: NodeId, how: Crash) -> ActiveFault {
        self.inject(Fault::Crash {
            node,
            how,
            when: CrashPoint::Now,
        })
    }

    /// Delays the packets from one server to another.
    pub(crate) fn slow_link(&self, from: NodeId, to: NodeId, extra_us: Micros) -> ActiveFault {
        self.inject(Fault::SlowLink { from, to, extra_us })
    }

    /// Cuts the links between two groups of servers.
    pub(crate) fn partition(
        &self,
        left: impl IntoIterator<Item = NodeId>,
        right: impl IntoIterator<Item = NodeId>,
    ) -> ActiveFault {
        self.inject(Fault::Partition {
            one: set_of(left),
            other: set_of(right),
        })
    }

    /// Stops a process, as with SIGSTOP.
    pub(crate) fn pause(&self, node: NodeId) -> ActiveFault {
        self.inject(Fault::Pause { node })
    }

    /// Stops the threads of a server that have this role.
    pub(crate) fn stall(&self, node: NodeId, role: &'static str) -> ActiveFault {
        self.inject(Fault::Stall { node, role })
    }

    /// Cuts a server off from the other servers. The script can still reach it.
    pub(crate) fn isolate(&self, node: NodeId) -> ActiveFault {
        self.partition([node], self.all_but(&[node]))
    }

    /// Calls `inspect` with a server's files.
    pub(crate) fn disk<T>(&self, node: NodeId, inspect: impl FnOnce(&MemDisk) -> T) -> T {
        self.run.borrow_mut().world.with_files(node, inspect)
    }

    /// Calls `change` with a server's files. The server may find them damaged afterwards.
    pub(crate) fn damage(&self, node: NodeId, change: impl FnOnce(&MemDisk)) {
        self.run.borrow_mut().world.setup_mut().damaged |= 1 << node;
        self.disk(node, change);
    }

    /// Returns a server's complete files whose names start with `prefix`, in order.
    pub(crate) fn files(&self, node: NodeId, prefix: &str) -> Vec<PathBuf> {
        let is_wanted = |name: &str| name.starts_with(prefix) && !name.ends_with(".tmp");
        let mut paths = self.disk(node, MemDisk::paths);
        paths.retain(|path| path.file_name().is_some_and(|name| is_wanted(&name.to_string_lossy())));
        paths
    }

    /// Returns the first log segment that contains `text`, and the offset of `text` there.
    pub(crate) fn find_in_log(&self, node: NodeId, text: &str) -> Option<(PathBuf, usize)> {
        self.files(node, "segment.").into_iter().find_map(|path| {
            let bytes = self.disk(node, |disk| disk.bytes(&path))?;
            let offset = bytes.windows(text.len()).position(|window| window == text.as_bytes())?;
            Some((path, offset))
        })
    }
}

/// Time and state.
impl SimEnsemble {
    /// Returns the simulated time.
    pub(crate) fn now(&self) -> Micros {
        self.run.borrow().world.now()
    }

    /// Lets simulated time pass.
    pub(crate) fn run_for(&self, time: Micros) {
        self.run.borrow_mut().until(time, |_| false);
    }

    /// Runs until the servers' status fulfils a condition, and returns how long that took.
    pub(crate) fn wait_for(&self, what: &str, condition: impl Fn(&[Status]) -> bool) -> Micros {
        let started_at = self.now();
        let is_fulfilled = |run: &Run| condition(&run.observer.servers);
        let is_reached = self.run.borrow_mut().until(WAIT_MAX, is_fulfilled);
        assert!(is_reached, "no {what}: {:#?}", self.status());
        self.now() - started_at
    }

    /// Waits until these servers serve, and returns how long that took.
    pub(crate) fn wait_until_serving(&self, nodes: &[NodeId]) -> Micros {
        self.wait_for("service", |servers| nodes.iter().all(|node| servers[*node].is_serving))
    }

    /// Waits until one of these servers leads, and returns how long that took.
    pub(crate) fn wait_for_leader_among(&self, nodes: &[NodeId]) -> Micros {
        self.wait_for("new leader", |servers| nodes.iter().any(|node| servers[*node].leads))
    }

    /// Waits until all running servers serve and exactly one leads, and returns that one.
    pub(crate) fn wait_for_agreement(&self) -> NodeId {
        self.wait_for("agreement", |servers| {
            let is_settled = |node: NodeId| servers[node].is_serving || self.down[node].is_some();
            let leaders = servers.iter().filter(|status| status.leads).count();
            (0..servers.len()).all(is_settled) && leaders == 1
        });
        self.status().iter().position(|status| status.leads).expect("one leads")
    }

    /// Waits for agreement among three voters, and returns the leader and then its followers.
    pub(crate) fn roles(&self) -> [NodeId; 3] {
        let leader = self.wait_for_agreement();
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    /// Returns what each server has reported.
    pub(crate) fn status(&self) -> Vec<Status> {
        self.run.borrow().observer.servers.clone()
    }

    /// Returns the number of transactions that leaders have proposed.
    pub(crate) fn proposals(&self) -> usize {
        self.run.borrow().observer.proposals
    }

    /// Returns how often an executor of a running server has been woken only by a timer.
    pub(crate) fn timer_wake_ups(&self, node: NodeId) -> u64 {
        let run = self.run.borrow();
        let server = run.world.node(node).and_then(Process::server);
        server.expect("the server runs").timer_wake_ups()
    }

    /// Returns how many steps the executors of `role` have taken on a running server.
    pub(crate) fn steps(&self, node: NodeId, role: &str) -> u64 {
        let run = self.run.borrow();
        let server = run.world.node(node).and_then(Process::server);
        server.expect("the server runs").steps(role)
    }

    /// Calls `inspect` with the tree of a running server.
    pub(crate) fn tree<T>(&self, node: NodeId, inspect: impl FnOnce(&Tree) -> T) -> T {
        let run = self.run.borrow();
        let server = run.world.node(node).and_then(Process::server);
        let result = server.and_then(|server| server.inspect(inspect));
        result.expect("the server has a tree")
    }
}

/// Clients.
impl SimEnsemble {
    /// Connects to a port of a server.
    pub(crate) fn stream(&self, node: NodeId, port: u16) -> SimStream {
        SimStream::connect(&self.run, node, port)
    }

    /// Connects to a server's client port.
    pub(crate) fn connection(&self, node: NodeId) -> Connection<SimStream> {
        Connection::new(self.stream(node, CLIENT_PORT))
    }

    /// Sends a handshake on a new connection.
    pub(crate) fn handshake(&self, node: NodeId, handshake: &Handshake) -> Result<Session, Received> {
        Session::handshake_on(self.connection(node), handshake)
    }

    /// Opens a session with the longest timeout, once the server serves.
    pub(crate) fn session(&self, node: NodeId) -> Session {
        self.session_with(node, &Handshake::default())
    }

    /// Opens a session with this timeout, once the server serves.
    pub(crate) fn session_with_timeout(&self, node: NodeId, timeout_ms: i32) -> Session {
        let handshake = Handshake {
            timeout_ms,
            ..Handshake::default()
        };
        self.session_with(node, &handshake)
    }

    /// Sends a handshake once the server serves, and its frontends know that.
    pub(crate) fn session_with(&self, node: NodeId, handshake: &Handshake) -> Session {
        self.wait_until_serving(&[node]);
        self.run_for(10 * MILLI);
        self.handshake(node, handshake).expect("the server answers")
    }

    /// Creates a persistent znode in a new session, whose connection is closed afterwards.
    #[track_caller]
    pub(crate) fn create(&self, node: NodeId, path: &str, data: &[u8]) {
        let mut session = self.session(node);
        session.create(path, data, PERSISTENT).expect("the create succeeds");
    }

    /// Sends a four-letter command, and returns the response.
    pub(crate) fn four_letter(&self, node: NodeId, command: &str) -> String {
        let mut stream = self.stream(node, CLIENT_PORT);
        stream.write_all(command.as_bytes()).expect("a write cannot fail");

        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        answer
    }

    /// Returns a value of `mntr`.
    pub(crate) fn metric(&self, node: NodeId, name: &str) -> i64 {
        value_of(&self.four_letter(node, "mntr"), name)
    }

    /// Returns whether a server has logged `text`. The run must have been started [with its log](Seed::with_log).
    pub(crate) fn has_logged(&self, node: NodeId, text: &str) -> bool {
        self.count_logged(node, text) > 0
    }

    /// Returns how often a server [has logged](SimEnsemble::has_logged) `text`.
    pub(crate) fn count_logged(&self, node: NodeId, text: &str) -> usize {
        let run = self.run.borrow();
        let name = format!(" n{node} ");
        let lines = run.world.trace().tail(usize::MAX);
        lines.filter(|line| line.contains(&name) && line.contains(text)).count()
    }

    /// Asserts that a server [has logged](SimEnsemble::has_logged) `text`.
    #[track_caller]
    pub(crate) fn assert_logged(&self, node: NodeId, text: &str) {
        assert!(self.has_logged(node, text), "n{node} has not logged {text:?}");
    }
}

impl Drop for SimEnsemble {
    fn drop(&mut self) {
        if !thread::panicking() {
            let exit = self.status().into_iter().find_map(|status| status.exit);
            assert_eq!(exit, None, "a server has exited");
        }
    }
}

fn setup(random: &mut Random, voters: usize, settings: Settings<'_>) -> Setup {
    let members = voters + settings.observers;
    let servers = members + settings.joiners + settings.strangers;
    let config = Arc::new(member_list(voters, members));
    let deployment = deployment(random, members, settings);

    let operator = if settings.joiners > 0 {
        let mut operator = Operator::new(servers, Arc::clone(&config));
        operator.stale_percent = 100;
        Some(Rc::new(RefCell::new(operator)))
    } else {
        None
    };
    Setup {
        operator,
        is_scripted: true,
        checks_ack_order: settings.checks_ack_order,
        ..Setup::new(servers, config, deployment)
    }
}

/// Returns a list of `members` servers, of which the first `voters` vote.
fn member_list(voters: usize, members: usize) -> EnsembleConfig {
    let mut text = String::new();
    for node in 0..members {
        let role = if node < voters { "participant" } else { "observer" };
        text.push_str(&line(node, role));
        text.push('\n');
    }
    text.push_str("version=0");
    EnsembleConfig::parse(&text).expect("it is valid")
}

/// Draws a deployment, and replaces the parts that a scenario determines.
fn deployment(random: &mut Random, members: usize, settings: Settings<'_>) -> Deployment {
    let mut deployment = Deployment::draw(random);
    let lines = BASE_LINES.iter().chain(settings.lines);
    deployment.settings = lines.map(|line| (*line).to_owned()).collect();
    deployment.is_standalone = members == 1 && !settings.lines.contains(&"standaloneEnabled=false");
    deployment.priorities = settings.priorities.to_vec();
    deployment.layout = settings.layout.unwrap_or(deployment.layout);
    deployment.strangers = (members + settings.joiners..).take(settings.strangers).collect();
    deployment.segment_kib = SEGMENT_KIB;
    deployment.limits.result_buffer_bytes_max = usize::MAX;

    if let Some(len) = settings.request_len_max {
        deployment.request_len_max = len;
        deployment.segment_kib = (REQUESTS_PER_SEGMENT * len / 1024) as u32;
        deployment.limits.slice_halvings = 0;
    }
    deployment
}
