//! Fault scenarios for real ensembles: members are killed, stopped, wiped and replaced under load.
//!
//! A scenario starts an ensemble of the given kinds and a load, injects faults, waits until all members serve again,
//! and ends with `conclude`.
//!
//! Invariant: scenarios do not depend on the kind of server, so any mix of kinds must pass all of them. If a Java
//! member takes part, its log is also used to check how learners synchronised.
//!
//! A run can add a fixed delay between the members. Packet loss, varying delays and clock jumps are left to the
//! simulator.

mod absence;
mod disks;
mod groups;
mod links;
mod members;
mod outage;
mod planned;
mod rolling;
mod smoke;
mod uncommitted;

use std::io::Read as _;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::driver::Driver;
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::{Guarantees, assert_consistent};
use crate::history::load::Load;
use crate::network::{self, Network};
use crate::server::Kind;

/// The parameters of a scenario run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The kind of each member.
    pub kinds: Vec<Kind>,
    /// The driver of each member. If it is empty, all members use the default.
    pub drivers: Vec<Driver>,
    /// The number of observers, which are the last members.
    pub observers: usize,
    /// The `observerMasterPort` of all members.
    pub observer_master_port: Option<u16>,
    /// The seed of the load.
    pub seed: u64,
    /// The kind that the `rolling` scenario replaces members with.
    pub other: Kind,
    /// Extra zoo.cfg lines for all members, in addition to the scenario's own.
    pub lines: Vec<(String, String)>,
    /// Extra Java system properties for all members.
    pub properties: Vec<(String, String)>,
    /// A client program that runs throughout the scenario. It prints a line when it is ready, and must exit
    /// successfully when its standard input closes.
    pub witness: Option<fn(&[SocketAddr]) -> Command>,
    /// The time that a packet takes from one member to another. Clients are not delayed. Unless it is zero, each member
    /// runs on its own host, which requires root.
    pub delay: Duration,
    /// The network of the members' hosts, while a scenario runs on one.
    network: Option<Network>,
}

/// A running witness program.
struct Witness {
    child: Child,
}

impl Witness {
    fn start(run: &Run, ensemble: &Ensemble) -> Option<Self> {
        let command_for = run.witness?;
        let child = command_for(&ensemble.addresses())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the witness starts");
        let mut witness = Self { child };
        witness.expect_line("ready");
        Some(witness)
    }

    fn expect_line(&mut self, expected: &str) {
        let mut line = String::new();
        let stdout = self.child.stdout.as_mut().expect("stdout is piped");
        // Read one byte at a time, so that later lines remain for the next call.
        while !line.ends_with('\n') {
            let mut byte = [0];
            stdout
                .read_exact(&mut byte)
                .expect("the witness exited early; see its output above");
            line.push(byte[0].into());
        }
        assert!(line.starts_with(expected), "unexpected output from the witness: {line}");
        println!("  witness: {}", line.trim_end());
    }

    fn end(mut self) {
        drop(self.child.stdin.take());
        self.expect_line("the same");
        let status = self.child.wait().expect("waiting for a child process succeeds");
        assert!(status.success());
    }
}

impl Run {
    /// Creates a run in which all members vote, and replacements are of the first member's kind.
    pub fn new(kinds: &[Kind], seed: u64) -> Self {
        Self {
            kinds: kinds.to_vec(),
            drivers: Vec::new(),
            observers: 0,
            observer_master_port: None,
            seed,
            other: kinds[0].clone(),
            lines: Vec::new(),
            properties: Vec::new(),
            witness: None,
            delay: Duration::ZERO,
            network: None,
        }
    }

    /// Runs the scenario with this name.
    ///
    /// # Panics
    /// If the name is not one of [`names`], or if the scenario fails.
    pub fn play(&self, name: &str) {
        let Some((_, scenario)) = ALL.iter().find(|(known, _)| *known == name) else {
            panic!("no scenario is called {name}");
        };
        if self.delay.is_zero() {
            scenario(self);
        } else {
            self.on_network(|run, _| scenario(run));
        }
    }

    /// Calls `steps` with a run whose members are on hosts of their own. Creates their network if there is none yet.
    fn on_network(&self, steps: impl FnOnce(&Self, &Network) + Send) {
        if let Some(network) = &self.network {
            return steps(self, network);
        }
        network::within_delayed(self.kinds.len(), self.delay, |network| {
            let mut run = self.clone();
            run.network = Some(network.clone());
            steps(&run, network);
        });
    }

    /// Starts the ensemble with a scenario's own settings, followed by those of this run.
    fn start(&self, settings: Settings) -> Ensemble {
        Ensemble::start(&self.kinds, self.complete(settings))
    }

    /// Returns `settings` with those of this run.
    fn complete(&self, mut settings: Settings) -> Settings {
        for (key, value) in &self.lines {
            settings = settings.line(key, value);
        }
        for (key, value) in &self.properties {
            settings = settings.property(key, value);
        }
        if let Some(port) = self.observer_master_port {
            settings = settings.observer_master_port(port);
        }
        if let Some(network) = &self.network {
            settings = settings.on(network);
        }
        settings.observers(self.observers).drivers(&self.drivers)
    }
}

/// A scenario's name and function.
type Scenario = (&'static str, fn(&Run));

/// All scenarios, the quick ones first.
const ALL: [Scenario; 14] = [
    ("smoke", smoke::run),
    ("outage", outage::run),
    ("short-absence", absence::short),
    ("long-absence", absence::long),
    ("stopped", absence::stopped),
    ("cut-links", links::run),
    ("slow-disk", disks::run),
    ("uncommitted", uncommitted::run),
    ("undecided", uncommitted::undecided),
    ("planned-stop", planned::stopped),
    ("epoch-ends", planned::epoch_ends),
    ("groups", groups::run),
    ("members", members::run),
    ("rolling", rolling::run),
];

/// Returns the names of all scenarios, the quick ones first.
pub fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, _)| *name)
}

/// The number of load clients per member.
const CLIENTS_PER_MEMBER: usize = 2;

/// The number of writes at the end of a scenario, with all members present.
const WRITES_TOGETHER: usize = 50;

fn start_load(ensemble: &Ensemble, run: &Run) -> Load {
    Load::start(&ensemble.addresses(), CLIENTS_PER_MEMBER * ensemble.size(), run.seed)
}

/// Stops the load and checks the result: all members have the same state, it matches the history, and closing the
/// sessions removes their ephemerals.
fn conclude(ensemble: &mut Ensemble, load: Load, guarantees: Guarantees) {
    ensemble.wait_until_all_serve();
    let mismatches = ensemble.digest_mismatch_counts();
    load.wait_for_writes(WRITES_TOGETHER);

    let (history, mut sessions) = load.finish();
    let end = sessions.keep_open_during(&ensemble.addresses(), || ensemble.check_equal());
    assert_eq!(
        ensemble.digest_mismatch_counts(),
        mismatches,
        "digest mismatches occurred while all members were serving\n{}",
        ensemble.logs()
    );

    let sync_is_strict = guarantees.sync_is_strict && !ensemble.has_java_member();
    assert_consistent(&history, &end, Guarantees { sync_is_strict });

    sessions.close(ensemble.address(0));
    let remaining = ensemble.check_equal().owned();
    assert!(
        remaining.is_empty(),
        "ephemerals remain after their sessions were closed: {remaining:?}"
    );

    let calls = history.calls.len();
    let writes = history.acknowledged();
    println!(
        "  {calls} calls, {writes} writes acknowledged, {} znodes at the end",
        end.nodes.len()
    );
}

/// Prints how long a step took when dropped, to show the progress of these long runs.
struct StepTimer {
    name: &'static str,
    started: Instant,
}

impl StepTimer {
    fn begin(name: &'static str) -> Self {
        Self {
            name,
            started: Instant::now(),
        }
    }
}

impl Drop for StepTimer {
    fn drop(&mut self) {
        println!("  {}: {:.1} s", self.name, self.started.elapsed().as_secs_f64());
    }
}
