//! The simulated world: the nodes and their environment, driven by one event queue.
//!
//! The world delivers the next event to its node, applies the node's outputs, and schedules the resulting events.
//!
//! Invariant: a node accesses time, randomness, its disk and its peers only through its `Context`. Its outputs take
//! effect after its turn, in order, up to the point of a crash. A crash drops the node's value, so only its disk
//! survives.
//!
//! The world knows no protocol and checks nothing itself. A `Checker` evaluates what the nodes report.

mod context;
mod crash;
mod inject;
mod operators;
mod script;
#[cfg(test)]
mod tests;
mod traffic;
mod turn;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::Hash;
use std::path::PathBuf;

use storage::MemDisk;
use support::random::Random;

use crate::disk::{FileChange, SimDisk};
use crate::faults::operators::Intervention;
use crate::faults::{Crash, Fault, FaultPlan, Remedy};
use crate::network::{Network, NetworkQuality, NodeId};
use crate::schedule::{MILLI, Micros, SECOND, Schedule};
use crate::stream::{CloseCause, StreamEvent, StreamId, StreamNotice, Streams};
use crate::time::Clock;
use crate::trace::{Detail, Trace};

use context::Output;
pub use context::{Context, Update};
pub use traffic::Traffic;

/// The latest time at which a node first boots.
const FIRST_BOOT_MAX: Micros = 5 * MILLI;
/// The longest time for which a machine has been up when the run starts.
const UPTIME_MAX: Micros = 1000 * SECOND;
/// The largest drift of a clock without a fault, in either direction.
const DRIFT_PPM_MAX: usize = 200;

/// A program that runs on a simulated machine, such as a server or a client.
pub trait Node: Sized {
    /// The configuration that all nodes of a run get at boot.
    type Setup;
    /// The type of connectionless messages.
    type Datagram: Clone + Debug + Hash;
    /// The type of reports to the checker.
    type Report: Debug + Hash;

    /// Starts the process, either for the first time or from what a crash left on its disk.
    fn boot(setup: &Self::Setup, context: &mut Context<'_, Self>) -> Self;

    /// Handles an event. A node may still receive events for a connection that it has just closed.
    fn on_event(&mut self, event: Event<Self::Datagram>, context: &mut Context<'_, Self>);

    /// Begins or ends a fault that only the process can model: a stall, a signal or a failure of name lookups. The
    /// process may be paused, so it must act only on a later event. A new process gets this call for each fault that is
    /// already active.
    fn on_fault(&mut self, _fault: &Fault, _begins: bool, _context: &mut Context<'_, Self>) {}

    /// Returns whether the node acts as a leader, so that faults can be aimed at it.
    fn leads(&self) -> bool {
        false
    }

    /// Returns whether the checker gets this node's [`Traffic`].
    fn is_observed(&self) -> bool {
        false
    }
}

/// An event that is delivered to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event<M> {
    /// A timer that was set since the last boot has fired.
    Timer {
        /// The token that the timer was set with.
        token: u64,
    },
    /// A datagram arrived. It may be late, duplicated or out of order.
    Datagram {
        /// The sender.
        from: NodeId,
        /// The message.
        message: M,
    },
    /// An incoming connection was accepted.
    Accepted {
        /// The connection.
        conn: StreamId,
        /// The node that connected.
        from: NodeId,
        /// The local port.
        port: u16,
    },
    /// An outgoing connection was established.
    Opened {
        /// The connection.
        conn: StreamId,
    },
    /// Data arrived on a connection.
    Bytes {
        /// The connection.
        conn: StreamId,
        /// The bytes, split at arbitrary points.
        bytes: Vec<u8>,
    },
    /// All sent data has arrived, after the backlog had filled the window.
    Drained {
        /// The connection.
        conn: StreamId,
    },
    /// A connection has ended, or could not be established. After [`CloseCause::Eof`], the node can still send, and
    /// must close it.
    Closed {
        /// The connection.
        conn: StreamId,
        /// The cause.
        why: CloseCause,
    },
    /// A disk operation has completed. The node should run its tasks.
    Disk,
}

/// Evaluates the nodes' reports and detects violations.
pub trait Checker<N: Node> {
    /// Handles a report from a node.
    ///
    /// # Errors
    /// If the report reveals a violation.
    fn on_report(&mut self, at: Micros, node: NodeId, report: N::Report) -> Result<(), String>;

    /// Handles the traffic on a connection of an observed node.
    ///
    /// # Errors
    /// If it reveals a violation.
    fn on_traffic(&mut self, _at: Micros, _node: NodeId, _conn: StreamId, _traffic: Traffic) -> Result<(), String> {
        Ok(())
    }

    /// Called when a node crashes. `how` determines what it loses besides its memory.
    fn on_crash(&mut self, _at: Micros, _node: NodeId, _how: Crash) {}

    /// Called when the planned fault with this index has found its target, and has become `fault`.
    fn on_aimed(&mut self, _at: Micros, _index: usize, _fault: Fault) {}

    /// Called when a planned fault has changed or deleted these files of a node.
    fn on_damaged(&mut self, _node: NodeId, _paths: &[PathBuf]) {}

    /// Called when an operator has done something with the files of a node.
    fn on_intervention(&mut self, _node: NodeId, _intervention: Intervention) {}

    /// Returns whether the run has reached its goal. Called only after the last fault has ended.
    fn is_done(&self) -> bool;

    /// Describes what is still missing, for the error when the run times out.
    fn missing(&self) -> String;
}

/// The parameters of a world.
#[derive(Debug)]
pub struct WorldConfig<S> {
    /// The seed for all randomness.
    pub seed: u64,
    /// The configuration for the nodes.
    pub setup: S,
    /// The number of nodes.
    pub nodes: usize,
    /// The quality of the network.
    pub quality: NetworkQuality,
    /// The faults to inject.
    pub plan: FaultPlan,
    /// How much of the trace is recorded.
    pub detail: Detail,
}

/// An entry in the world's event queue.
#[derive(Debug)]
enum ScheduledEvent<M> {
    Boot(NodeId),
    Timer { node: NodeId, process: u32, token: u64 },
    Datagram { from: NodeId, to: NodeId, message: M },
    Stream(StreamEvent),
    Disk { node: NodeId, op_id: u64 },
    FaultBegins(usize),
    FaultEnds(usize),
}

/// A simulated machine.
struct Machine<N: Node> {
    /// The running process, if there is one.
    process: Option<N>,
    /// How often a process has started. It identifies the running process.
    boot_count: u32,
    /// The number of active faults that keep the machine down.
    down_faults: u32,
    /// The number of active faults that pause the process.
    pause_faults: u32,
    /// The number of active faults that keep the disk full.
    full_disk_faults: u32,
    /// The active faults that the process itself has to simulate (see [`Node::on_fault`]).
    faults: Vec<Fault>,
    /// What the operator does at the next boot.
    remedy: Option<Remedy>,
    /// The events that arrived while the process was paused.
    held_events: VecDeque<Event<N::Datagram>>,
    disk: SimDisk,
    /// The operator's copy of the files, or the files of the host that was lost in a disaster.
    saved_files: Option<MemDisk>,
    /// Whether a fault or a script may have changed files under the running process.
    are_files_changed: bool,
    clock: Clock,
    random: Random,
    /// The crash that happens once the disk has started `count` operations in total.
    crash_at_operation: Option<PendingCrash>,
    /// The crash that happens in the next turn that has outputs, after `count` of them.
    crash_in_turn: Option<PendingCrash>,
    /// The crash that happens `count` disk operations into the next critical update.
    crash_in_update: Option<PendingCrash>,
    /// The crashes that happen `count` disk operations into the next change of their kind. They outlast a process.
    crashes_in_changes: Vec<(FileChange, PendingCrash)>,
    /// The index of the fault that waits for a truncation.
    truncation_fault: Option<usize>,
}

/// A planned crash that has begun, and waits for its exact moment.
#[derive(Clone, Copy)]
struct PendingCrash {
    /// The index of its fault in the plan.
    fault: usize,
    /// The number of disk operations or outputs that triggers it.
    count: u64,
}

impl<N: Node> Machine<N> {
    /// Creates a machine with an empty disk, on which no process runs yet.
    fn new(disk_random: Random, clock: Clock, random: Random) -> Self {
        Machine {
            process: None,
            boot_count: 0,
            down_faults: 0,
            pause_faults: 0,
            full_disk_faults: 0,
            faults: Vec::new(),
            remedy: None,
            held_events: VecDeque::new(),
            disk: SimDisk::new(MemDisk::without_history(), disk_random),
            saved_files: None,
            are_files_changed: false,
            clock,
            random,
            crash_at_operation: None,
            crash_in_turn: None,
            crash_in_update: None,
            crashes_in_changes: Vec::new(),
            truncation_fault: None,
        }
    }
}

/// A set of simulated machines with their network, disks, clocks and faults.
pub struct World<N: Node> {
    setup: N::Setup,
    schedule: Schedule<ScheduledEvent<N::Datagram>>,
    network: Network,
    streams: Streams,
    machines: Vec<Machine<N>>,
    plan: FaultPlan,
    /// When the planned faults begin, in order.
    fault_times: Vec<Micros>,
    /// For each fault in the plan, whether it currently keeps a node down. This is set from the crash until the fault
    /// ends.
    is_crash_active: Vec<bool>,
    trace: Trace,
    random: Random,
    outputs: Vec<Output<N>>,
    checker_inputs: VecDeque<(NodeId, CheckerInput<N>)>,
}

/// An input for the checker.
enum CheckerInput<N: Node> {
    Report(N::Report),
    Traffic(StreamId, Traffic),
    Crash(Crash),
    Aimed(usize, Fault),
    Damaged(Vec<PathBuf>),
    Intervened(Intervention),
}

impl<N: Node> World<N> {
    /// Creates a world at time zero. The nodes boot within the first few milliseconds.
    pub fn new(config: WorldConfig<N::Setup>) -> Self {
        let mut root = Random::new(config.seed);
        let mut next_generator = || Random::new(root.bits());
        let mut random = next_generator();
        let mut schedule = Schedule::new(next_generator());
        let network = Network::new(config.nodes, config.quality, next_generator());
        let streams = Streams::new(config.nodes, next_generator());

        for (index, planned) in config.plan.faults.iter().enumerate() {
            schedule.after(planned.begin, ScheduledEvent::FaultBegins(index));
            if !planned.fault.is_instant() {
                schedule.after(planned.end, ScheduledEvent::FaultEnds(index));
            }
        }

        let mut machines = Vec::new();
        for node in 0..config.nodes {
            schedule.after(random.bits() % FIRST_BOOT_MAX, ScheduledEvent::Boot(node));
            let drift_ppm = random.below(2 * DRIFT_PPM_MAX + 1) as i64 - DRIFT_PPM_MAX as i64;
            let clock = Clock::new(0, random.bits() % UPTIME_MAX, drift_ppm);
            machines.push(Machine::new(next_generator(), clock, next_generator()));
        }

        let mut fault_times: Vec<Micros> = config.plan.faults.iter().map(|planned| planned.begin).collect();
        fault_times.sort_unstable();
        Self {
            fault_times,
            setup: config.setup,
            schedule,
            network,
            streams,
            machines,
            is_crash_active: vec![false; config.plan.faults.len()],
            plan: config.plan,
            trace: Trace::new(config.detail),
            random,
            outputs: Vec::new(),
            checker_inputs: VecDeque::new(),
        }
    }

    /// Runs the simulation until all faults have ended and the checker is done.
    ///
    /// # Errors
    /// If the checker finds a violation, or is not done within `bound` after the last fault.
    pub fn run(&mut self, checker: &mut impl Checker<N>, bound: Micros) -> Result<(), String> {
        let quiet_from = self.plan.quiet_from;
        while let Some(event) = self.schedule.pop(quiet_from + bound) {
            self.dispatch(event);
            self.deliver_effects_and_reports(checker)?;
            if self.schedule.now() >= quiet_from && checker.is_done() {
                return Ok(());
            }
        }

        if checker.is_done() {
            Ok(())
        } else {
            Err(checker.missing())
        }
    }

    /// Delivers what the last event has caused at the same instant, and passes all reports to the checker.
    fn deliver_effects_and_reports(&mut self, checker: &mut impl Checker<N>) -> Result<(), String> {
        self.deliver_stream_effects();
        while let Some((node, input)) = self.checker_inputs.pop_front() {
            match input {
                CheckerInput::Report(report) => checker.on_report(self.schedule.now(), node, report)?,
                CheckerInput::Traffic(conn, traffic) => checker.on_traffic(self.schedule.now(), node, conn, traffic)?,
                CheckerInput::Crash(how) => checker.on_crash(self.schedule.now(), node, how),
                CheckerInput::Aimed(index, fault) => checker.on_aimed(self.schedule.now(), index, fault),
                CheckerInput::Damaged(paths) => checker.on_damaged(node, &paths),
                CheckerInput::Intervened(intervention) => checker.on_intervention(node, intervention),
            }
        }
        Ok(())
    }

    /// Returns the trace so far.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Consumes the world and returns its trace.
    pub fn into_trace(self) -> Trace {
        self.trace
    }

    /// Returns the process on a machine, if one is running.
    pub fn node(&self, node: NodeId) -> Option<&N> {
        self.machines[node].process.as_ref()
    }

    /// Returns the true time since the start.
    pub fn now(&self) -> Micros {
        self.schedule.now()
    }

    fn dispatch(&mut self, event: ScheduledEvent<N::Datagram>) {
        match event {
            ScheduledEvent::Boot(node) => self.boot(node),
            ScheduledEvent::Timer { node, process, token } => {
                // A timer dies with the process that has set it.
                if self.machines[node].boot_count == process {
                    self.deliver(node, Event::Timer { token });
                }
            }
            ScheduledEvent::Datagram { from, to, message } => {
                // A datagram in flight is lost if the link has been cut in the meantime.
                if !self.network.is_cut(from, to) {
                    self.deliver(to, Event::Datagram { from, message });
                }
            }
            ScheduledEvent::Stream(event) => self.streams.on_event(&mut self.network, self.schedule.now(), event),
            ScheduledEvent::Disk { node, op_id } => {
                if self.machines[node].disk.finish(op_id) {
                    self.deliver(node, Event::Disk);
                }
            }
            ScheduledEvent::FaultBegins(index) => self.fault_begins(index),
            ScheduledEvent::FaultEnds(index) => self.fault_ends(index),
        }
    }

    /// Schedules the streams' events and delivers their notices, until none are left.
    fn deliver_stream_effects(&mut self) {
        loop {
            let effects = self.streams.effects();
            if effects.events.is_empty() && effects.notices.is_empty() {
                return;
            }
            let effects = std::mem::take(effects);
            for (delay, event) in effects.events {
                self.schedule.after(delay, ScheduledEvent::Stream(event));
            }
            for (node, conn, notice) in effects.notices {
                self.deliver(node, event_of(conn, notice));
            }
        }
    }
}

/// Converts a notice about a connection to the event that its node receives.
fn event_of<M>(conn: StreamId, notice: StreamNotice) -> Event<M> {
    match notice {
        StreamNotice::Accepted { from, port } => Event::Accepted { conn, from, port },
        StreamNotice::Opened => Event::Opened { conn },
        StreamNotice::Bytes(bytes) => Event::Bytes { conn, bytes },
        StreamNotice::Drained => Event::Drained { conn },
        StreamNotice::Closed(why) => Event::Closed { conn, why },
    }
}
