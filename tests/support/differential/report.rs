//! Runs a plan on two servers and reports where they diverge.

use std::collections::VecDeque;

use std::thread;
use std::time::{Duration, Instant};

use super::Subject;
use super::answer::{Frame, Value};
use super::compare::Mapping;
pub use super::describe::describe;
use super::generate::Generator;
use super::play::{Outcome, Player};
use super::pool;
use super::request::{Corruption, Op, Request};
use super::step::{Plan, Profile, Step};
use crate::four_letter;
use crate::proxy::Proxy;
use crate::server::{Kind, Server, Settings};
use crate::wire::opcode;

/// The xid of the requests that compare the trees at the end.
const FINAL_XID: i32 = 0x7e00_0000;
/// How long the gauges may take to agree. A server notices closed connections asynchronously.
const GAUGE_LIMIT: Duration = Duration::from_secs(5);
/// The gauges that must agree once both servers are idle.
const GAUGES: [&str; 4] = [
    "zk_znode_count",
    "zk_watch_count",
    "zk_ephemerals_count",
    "zk_global_sessions",
];
/// A gauge that must also agree, unless a request has touched a quota's usage node. ZooKeeper overwrites that node in
/// place without updating the gauge.
const DATA_SIZE_GAUGE: &str = "zk_approximate_data_size";
/// The number of log lines that are reported of a server that has exited.
const LOG_TAIL_LINES: usize = 30;

/// A difference between the behaviour of two servers.
#[derive(Debug)]
pub struct Divergence {
    /// The plan up to and including the diverging step.
    pub plan: Plan,
    /// A description of the difference.
    pub problem: String,
    /// The frames that ZooKeeper, and then the subject, sent in that step.
    pub answers: [Outcome; 2],
}

/// Returns the servers' configuration for a plan.
pub fn settings(profile: Profile) -> Settings {
    Settings::new()
        // Disable session expiry and znode reaping. They depend on timing and have their own tests.
        .line("minSessionTimeout", 600_000)
        .line("maxSessionTimeout", 1_200_000)
        .property("znode.container.checkIntervalMs", 86_400_000)
        .property("zookeeper.DigestAuthenticationProvider.superDigest", pool::SUPER)
        // Only ZooKeeper needs these settings; Ringkeeper has the schemes built in.
        .property(
            "zookeeper.authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .property(
            "zookeeper.authProvider.x509",
            "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        )
        .property("zookeeper.extendedTypesEnabled", profile.extended_types)
        .property("zookeeper.enforceQuota", profile.enforce_quota)
        .property("zookeeper.skipACL", if profile.skip_acl { "yes" } else { "no" })
}

/// Generates and runs the plan of a seed. ZooKeeper's responses guide the choice of the next step.
///
/// # Errors
/// The first divergence.
pub fn explore(seed: u64, operations: usize, subject: &Subject) -> Result<(), Box<Divergence>> {
    let mut generator = Generator::new(seed);
    let mut pair = ServerPair::start(generator.plan(seed), subject);
    let mut sent = 0;
    while sent < operations {
        let step = generator.next_step();
        sent += step.requests().len().max(1);
        let outcome = pair.play(step.clone())?;
        generator.learn(&step, &outcome);
    }
    pair.finish()
}

/// Runs an existing plan unchanged.
///
/// # Errors
/// The first divergence.
pub fn replay(plan: &Plan, subject: &Subject) -> Result<(), Box<Divergence>> {
    let empty = Plan {
        steps: Vec::new(),
        ..*plan
    };
    let mut pair = ServerPair::start(empty, subject);
    for step in &plan.steps {
        pair.play(step.clone())?;
    }
    pair.finish()
}

/// Two new servers and the steps that have been sent to both. The first is ZooKeeper, and the second the subject.
struct ServerPair {
    servers: [Server; 2],
    /// ZooKeeper's proxy has no clients. Its health check adds the same session, watch and zxid as on the subject.
    _proxies: Option<[Proxy; 2]>,
    players: [Player; 2],
    mapping: Mapping,
    sent: Plan,
}

impl ServerPair {
    /// Starts the servers for `plan`, which must have no steps yet.
    fn start(plan: Plan, subject: &Subject) -> Self {
        let servers = start_servers(plan.profile, subject);
        let [reference, tested] = &servers;

        let mut proxies = None;
        let mut reference_player = Player::new(reference.address());
        let mut tested_address = tested.address();
        if let Some(binary) = &subject.proxy {
            let reference_proxy = Proxy::start(binary, &[reference.address()], &[]);
            let tested_proxy = Proxy::start(binary, &[tested.address()], &[]);
            tested_address = tested_proxy.address();
            proxies = Some([reference_proxy, tested_proxy]);
            if !subject.kind.is_java() {
                reference_player.pad_resumes();
            }
        }

        let players = [reference_player, Player::new(tested_address)];
        Self {
            servers,
            _proxies: proxies,
            players,
            mapping: Mapping::default(),
            sent: plan,
        }
    }

    /// Adds one step to the plan, runs it on both servers, and returns ZooKeeper's outcome.
    fn play(&mut self, step: Step) -> Result<Outcome, Box<Divergence>> {
        self.sent.steps.push(step.clone());
        let no_context = "";
        self.exchange(&step, no_context)
    }

    /// Runs `step` on both servers, and returns ZooKeeper's outcome. A divergence is described after `context`.
    fn exchange(&mut self, step: &Step, context: &str) -> Result<Outcome, Box<Divergence>> {
        let answers = self.players.each_mut().map(|player| player.play(step));
        let any_order = step.requests().iter().any(|request| request.op == Op::CloseSession);
        if let Err(problem) = compare(&mut self.mapping, &answers, any_order) {
            return Err(self.divergence(format!("{context}{problem}"), answers));
        }
        let [reference, _] = answers;
        Ok(reference)
    }

    /// Compares the final states of the servers: their trees, and then their gauges.
    fn finish(mut self) -> Result<(), Box<Divergence>> {
        self.compare_trees()?;

        let mut names = GAUGES.to_vec();
        let mut requests = self.sent.steps.iter().flat_map(Step::requests);
        if !requests.any(|request| touches_quota_usage(&request.op)) {
            names.push(DATA_SIZE_GAUGE);
        }
        let no_answers = [Outcome::new(), Outcome::new()];
        compare_gauges(&self.servers, &names).map_err(|problem| self.divergence(problem, no_answers))
    }

    /// Walks both trees as the super user, and compares every znode.
    fn compare_trees(&mut self) -> Result<(), Box<Divergence>> {
        let auth = Op::Auth {
            kind: 0,
            scheme: Some("digest".to_owned()),
            data: pool::super_auth(),
        };
        self.exchange(&final_step(vec![auth]), "at the end: ")?;

        let mut unvisited = VecDeque::from([b"/".to_vec()]);
        while let Some(path) = unvisited.pop_front() {
            let context = format!("at the end: {}: ", String::from_utf8_lossy(&path));
            let outcome = self.exchange(&final_step(read_node(&path)), &context)?;

            let parent: &[u8] = if path == b"/" { b"" } else { &path };
            for name in children(&outcome) {
                unvisited.push_back([parent, b"/", name].concat());
            }
        }
        Ok(())
    }

    /// Builds the report, with the log of any server that has exited.
    fn divergence(&mut self, mut problem: String, answers: [Outcome; 2]) -> Box<Divergence> {
        for server in &mut self.servers {
            if let Some(status) = server.ended() {
                let tail = server.log_tail(LOG_TAIL_LINES);
                problem.push_str(&format!("; a {:?} ended with {status}:\n{tail}", server.kind()));
            }
        }
        Box::new(Divergence {
            plan: self.sent.clone(),
            problem,
            answers,
        })
    }
}

/// Starts ZooKeeper and the subject at the same time.
fn start_servers(profile: Profile, subject: &Subject) -> [Server; 2] {
    let mut subject_settings = settings(profile);
    if subject.proxy.is_some() && !subject.kind.is_java() {
        // Without this port, a client of the proxy has no `ip` identity, which ACLs and whoAmI would show.
        subject_settings = subject_settings.proxy_protocol_port();
    }

    thread::scope(|scope| {
        let reference = scope.spawn(|| Server::start(&Kind::ZooKeeper395, settings(profile)));
        let tested = scope.spawn(|| Server::start(&subject.kind, subject_settings));
        [reference, tested].map(|thread| thread.join().expect("the server starts (see the log above)"))
    })
}

/// Compares what each slot has received from the two servers.
fn compare(mapping: &mut Mapping, [left, right]: &[Outcome; 2], any_order: bool) -> Result<(), String> {
    for ((slot, left_frames), (right_slot, right_frames)) in left.iter().zip(right) {
        if slot != right_slot {
            return Err(format!(
                "slot {slot} is open on one server, slot {right_slot} on the other"
            ));
        }
        mapping
            .frames(left_frames, right_frames, any_order)
            .map_err(|problem| format!("slot {slot}: {problem}"))?;
    }
    if left.len() != right.len() {
        return Err("different slots are open".to_owned());
    }
    Ok(())
}

/// Returns a step of the final comparison, in which the first slot sends `ops`.
fn final_step(ops: Vec<Op>) -> Step {
    let request = |op| Request {
        xid: FINAL_XID,
        op,
        corruption: Corruption::No,
    };
    Step::Requests {
        slot: 0,
        requests: ops.into_iter().map(request).collect(),
    }
}

/// Returns the operations that read everything about one znode.
fn read_node(path: &[u8]) -> Vec<Op> {
    let path = || Some(path.to_vec());
    vec![
        Op::GetData { path: path(), watch: 0 },
        Op::GetAcl { path: path() },
        Op::GetAllChildrenNumber { path: path() },
        Op::GetChildren {
            opcode: opcode::GET_CHILDREN2,
            path: path(),
            watch: 0,
        },
    ]
}

/// Returns the names in the replies that list children.
fn children(outcome: &Outcome) -> Vec<&[u8]> {
    let frames = outcome.iter().flat_map(|(_, frames)| frames);
    let mut names = Vec::new();
    for reply in frames.filter_map(Frame::as_reply) {
        for child in reply.body.elements("children") {
            if let Value::Bytes(Some(name)) = child {
                names.push(name.as_slice());
            }
        }
    }
    names
}

fn touches_quota_usage(op: &Op) -> bool {
    if let Op::Multi { ops, .. } = op {
        return ops.iter().any(touches_quota_usage);
    }
    matches!(op.path(), Some(Some(path)) if path.ends_with(b"zookeeper_stats"))
}

/// Waits until both servers report the same values for the gauges in `names`.
fn compare_gauges([reference, tested]: &[Server; 2], names: &[&str]) -> Result<(), String> {
    let deadline = Instant::now() + GAUGE_LIMIT;
    loop {
        let left = gauges(reference, names);
        let right = gauges(tested, names);
        if left == right {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("at the end: mntr differs: {left:?} vs {right:?}"));
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the sorted lines of `mntr` that report one of `names`.
fn gauges(server: &Server, names: &[&str]) -> Vec<String> {
    let text = four_letter::ask(server.address(), "mntr").unwrap_or_else(|error| format!("mntr: {error}"));
    let mut found: Vec<String> = text
        .lines()
        .filter(|line| line.split('\t').next().is_some_and(|name| names.contains(&name)))
        .map(str::to_owned)
        .collect();
    found.sort();
    found
}
