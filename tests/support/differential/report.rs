//! Runs a plan on two servers and reports where they diverge.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use super::Subject;
use super::answer::{Frame, Value};
use super::compare::Mapping;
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
const GAUGES: [&str; 5] = [
    "zk_approximate_data_size",
    "zk_znode_count",
    "zk_watch_count",
    "zk_ephemerals_count",
    "zk_global_sessions",
];

/// A difference between the behaviour of two servers.
#[derive(Debug)]
pub struct Divergence {
    /// The plan up to and including the diverging step.
    pub plan: Plan,
    /// A description of the difference.
    pub problem: String,
    /// The frames that each server sent in that step.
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
    let mut said = 0;
    while said < operations {
        let step = generator.next_step();
        said += step.requests().len().max(1);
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
    let mut pair = ServerPair::start(
        Plan {
            steps: Vec::new(),
            ..plan.clone()
        },
        subject,
    );
    for step in &plan.steps {
        pair.play(step.clone())?;
    }
    pair.finish()
}

/// Two new servers and the steps that have been sent to both.
struct ServerPair {
    servers: [Server; 2],
    /// ZooKeeper's proxy has no clients. Its health check adds the same session, watch and zxid as on the subject.
    _proxies: Option<[Proxy; 2]>,
    players: [Player; 2],
    mapping: Mapping,
    sent: Plan,
}

impl ServerPair {
    fn start(said: Plan, subject: &Subject) -> Self {
        let start = |kind: &Kind| {
            // Without this port, a client of the proxy has no `ip` identity, which ACLs and whoAmI would show.
            let needs_port = subject.proxy.is_some() && !kind.is_java();
            let settings = settings(said.profile);
            Server::start(
                kind,
                if needs_port {
                    settings.proxy_protocol_port()
                } else {
                    settings
                },
            )
        };
        let servers = thread::scope(|scope| {
            let starting = [&Kind::ZooKeeper395, &subject.kind].map(|kind| scope.spawn(move || start(kind)));
            starting.map(|handle| handle.join().expect("the server starts (see the log above)"))
        });
        let start_proxies = |binary| {
            servers
                .each_ref()
                .map(|server| Proxy::start(binary, &[server.address()], &[]))
        };
        let proxies = subject.proxy.as_ref().map(start_proxies);
        let address = proxies
            .as_ref()
            .map_or(servers[1].address(), |[_, proxy]| proxy.address());
        let players = [Player::new(servers[0].address()), Player::new(address)];
        Self {
            servers,
            _proxies: proxies,
            players,
            mapping: Mapping::default(),
            sent: said,
        }
    }

    /// Runs one step on both servers and returns the first server's outcome.
    fn play(&mut self, step: Step) -> Result<Outcome, Box<Divergence>> {
        let answers = [self.players[0].play(&step), self.players[1].play(&step)];
        let any_order = step.requests().iter().any(|request| request.op == Op::CloseSession);
        self.sent.steps.push(step);
        match compare(&mut self.mapping, &answers, any_order) {
            Ok(()) => {
                let [first, _] = answers;
                Ok(first)
            }
            Err(problem) => Err(self.divergence(problem, answers)),
        }
    }

    fn finish(mut self) -> Result<(), Box<Divergence>> {
        if let Err((problem, answers)) = compare_trees(&mut self.players, &mut self.mapping) {
            return Err(self.divergence(format!("at the end: {problem}"), answers));
        }
        // ZooKeeper overwrites a quota's usage node in place without updating its data size gauge.
        let quota = self
            .sent
            .steps
            .iter()
            .flat_map(Step::requests)
            .any(|request| touches_quota_usage(&request.op));
        compare_gauges(&self.servers, if quota { &GAUGES[1..] } else { &GAUGES })
            .map_err(|problem| self.divergence(problem, [Vec::new(), Vec::new()]))
    }

    fn divergence(&mut self, problem: String, answers: [Outcome; 2]) -> Box<Divergence> {
        let mut logs = String::new();
        for server in &mut self.servers {
            if let Some(status) = server.ended() {
                logs = format!(
                    "{logs}; a {:?} ended with {status}:\n{}",
                    server.kind(),
                    server.log_tail(30)
                );
            }
        }
        Box::new(Divergence {
            plan: self.sent.clone(),
            problem: problem + &logs,
            answers,
        })
    }
}

fn compare(mapping: &mut Mapping, answers: &[Outcome; 2], any_order: bool) -> Result<(), String> {
    for ((slot, left), (other, right)) in answers[0].iter().zip(&answers[1]) {
        if slot != other {
            return Err(format!("slot {slot} is open on one server, slot {other} on the other"));
        }
        mapping
            .frames(left, right, any_order)
            .map_err(|problem| format!("slot {slot}: {problem}"))?;
    }
    if answers[0].len() == answers[1].len() {
        Ok(())
    } else {
        Err("different slots are open".to_owned())
    }
}

/// Walks both trees as super user and compares every node.
fn compare_trees(players: &mut [Player; 2], mapping: &mut Mapping) -> Result<(), (String, [Outcome; 2])> {
    let ask = |op: Op| Request {
        xid: FINAL_XID,
        op,
        corruption: Corruption::No,
    };
    let auth = Op::Auth {
        kind: 0,
        scheme: Some("digest".to_owned()),
        data: pool::super_auth(),
    };
    let mut queue = VecDeque::from([vec![ask(auth)]]);
    let node = |path: &[u8]| {
        let path = Some(path.to_vec());
        vec![
            ask(Op::GetData {
                path: path.clone(),
                watch: 0,
            }),
            ask(Op::GetAcl { path: path.clone() }),
            ask(Op::GetAllChildrenNumber { path: path.clone() }),
            ask(Op::GetChildren {
                opcode: opcode::GET_CHILDREN2,
                path,
                watch: 0,
            }),
        ]
    };
    queue.push_back(node(b"/"));
    while let Some(requests) = queue.pop_front() {
        let asked = match &requests[0].op {
            Op::GetData { path: Some(path), .. } => Some(path.clone()),
            _ => None,
        };
        let step = Step::Requests { slot: 0, requests };
        let answers = [players[0].play(&step), players[1].play(&step)];
        if let Err(problem) = compare(mapping, &answers, false) {
            let at = asked.map(|path| String::from_utf8_lossy(&path).into_owned());
            return Err((format!("{}: {problem}", at.unwrap_or_default()), answers));
        }
        let Some(parent) = asked else { continue };
        for name in children(&answers[0]) {
            let mut path = if parent == b"/" { Vec::new() } else { parent.clone() };
            path.push(b'/');
            path.extend(name);
            queue.push_back(node(&path));
        }
    }
    Ok(())
}

fn children(outcome: &Outcome) -> Vec<Vec<u8>> {
    let frames = outcome.iter().flat_map(|(_, frames)| frames);
    let fields = frames.filter_map(|frame| match frame {
        Frame::Reply {
            opcode: opcode::GET_CHILDREN2,
            body: Value::Record(fields),
            ..
        } => Some(fields),
        _ => None,
    });
    let sets = fields.flatten().filter_map(|(name, value)| match value {
        Value::Set(names) if *name == "children" => Some(names),
        _ => None,
    });
    sets.flatten()
        .filter_map(|name| {
            if let Value::Bytes(name) = name {
                name.clone()
            } else {
                None
            }
        })
        .collect()
}

fn touches_quota_usage(op: &Op) -> bool {
    match op {
        Op::Multi { ops, .. } => ops.iter().any(touches_quota_usage),
        op => op
            .path()
            .is_some_and(|path| path.as_ref().is_some_and(|path| path.ends_with(b"zookeeper_stats"))),
    }
}

fn compare_gauges(servers: &[Server; 2], names: &[&str]) -> Result<(), String> {
    let deadline = Instant::now() + GAUGE_LIMIT;
    loop {
        let [left, right] = [gauges(&servers[0], names), gauges(&servers[1], names)];
        if left == right {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("at the end: mntr differs: {left:?} vs {right:?}"));
        }
        thread::sleep(Duration::from_millis(50));
    }
}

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

/// Formats a divergence: every remaining step, and both servers' responses to the last one.
pub fn describe(divergence: &Divergence, names: [&str; 2]) -> String {
    let mut text = String::new();
    let plan = &divergence.plan;
    let _ = writeln!(text, "seed {} ({:?}): {}", plan.seed, plan.profile, divergence.problem);
    let _ = writeln!(text, "--- shortest sequence that reproduces it");
    for (index, step) in plan.steps.iter().enumerate() {
        let _ = writeln!(text, "{index}: {}", step_text(step));
    }
    for (name, outcome) in names.iter().zip(&divergence.answers) {
        let _ = writeln!(text, "--- {name} answered the last step");
        for (slot, frames) in outcome {
            for frame in frames {
                let _ = writeln!(text, "slot {slot}: {}", frame_text(frame));
            }
        }
    }
    text
}

fn step_text(step: &Step) -> String {
    match step {
        Step::Requests { slot, requests } => format!("slot {slot}: {}", requests_text(requests)),
        Step::Connect { slot, hello, requests } => {
            format!("slot {slot}: {hello:?}\n       then {}", requests_text(requests))
        }
        Step::Raw { slot, bytes, .. } => format!("slot {slot}: raw {bytes:02x?}"),
    }
}

fn requests_text(requests: &[Request]) -> String {
    let texts: Vec<String> = requests
        .iter()
        .map(|request| match &request.corruption {
            Corruption::No => format!("[{}] {}", request.xid, readable(&format!("{:?}", request.op))),
            spoil => format!("[{}] {} {spoil:?}", request.xid, readable(&format!("{:?}", request.op))),
        })
        .collect();
    texts.join("\n       ")
}

fn frame_text(frame: &Frame) -> String {
    readable(&format!("{frame:?}"))
}

/// Replaces the number lists that `Debug` prints for bytes with text, and truncates long ones.
fn readable(debug: &str) -> String {
    let mut text = String::new();
    let mut rest = debug;
    while let Some(start) = rest.find("Some([") {
        let Some(end) = rest[start..].find(']').map(|end| start + end) else {
            break;
        };
        let inside = &rest[start + "Some([".len()..end];
        let bytes: Result<Vec<u8>, _> = inside.split(", ").filter(|n| !n.is_empty()).map(str::parse).collect();
        match bytes {
            Ok(bytes) => {
                text.push_str(&rest[..start]);
                let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(80)]).into_owned();
                let _ = write!(text, "{shown:?}");
                if bytes.len() > 80 {
                    let _ = write!(text, "+{}", bytes.len() - 80);
                }
                rest = rest[end + 1..].strip_prefix(')').unwrap_or(&rest[end + 1..]);
            }
            Err(_) => {
                text.push_str(&rest[..start + "Some([".len()]);
                rest = &rest[start + "Some([".len()..];
            }
        }
    }
    text.push_str(rest);
    text
}
