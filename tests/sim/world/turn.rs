//! A node's turn: the world passes it one event, and then applies its outputs in order.

use std::fmt::Debug;

use super::context::Output;
use super::{CheckerInput, Context, Event, Node, NodeId, ScheduledEvent, Traffic, World};
use crate::choice::RandomDuration;
use crate::faults::Crash;
use crate::schedule::{MILLI, SECOND};
use crate::stream::Host;
use crate::trace::Detail;

/// The time after which a supervisor restarts a process that has exited.
const RESTART_DELAY: RandomDuration = RandomDuration {
    min: 500 * MILLI,
    spread: SECOND,
};

impl<N: Node> World<N> {
    /// Starts a process on `node`, unless one is running or a fault keeps the machine down.
    pub(super) fn boot(&mut self, node: NodeId) {
        let machine = &mut self.machines[node];
        if machine.process.is_some() || machine.down_faults > 0 {
            return;
        }

        machine.boot_count += 1;
        let boot_count = machine.boot_count;
        *self.streams.host_mut(node) = Host {
            process: Some(boot_count),
            ..Host::default()
        };
        self.streams.resume();

        self.trace.mark(self.now(), &(node, boot_count));
        self.note(node, || format!("boots ({boot_count})"));
        self.run_turn(node, |process, setup, context| *process = Some(N::boot(setup, context)));
        for fault in self.machines[node].faults.clone() {
            self.notify_fault_begins(node, &fault);
        }
    }

    /// Delivers an event to a node, or queues it if the node is paused.
    pub(super) fn deliver(&mut self, node: NodeId, event: Event<N::Datagram>) {
        let machine = &mut self.machines[node];
        if machine.process.is_none() {
            return;
        }
        if machine.pause_faults > 0 {
            if let Event::Bytes { bytes, .. } = &event {
                self.streams.host_mut(node).held_len += bytes.len();
            }
            machine.held_events.push_back(event);
            return;
        }
        self.handle_event(node, event);
    }

    /// Runs one turn of a node and applies its outputs.
    pub(super) fn run_turn(&mut self, node: NodeId, turn: impl FnOnce(&mut Option<N>, &N::Setup, &mut Context<'_, N>)) {
        assert!(self.outputs.is_empty(), "turns must not be nested");
        let machine = &mut self.machines[node];
        let now = self.schedule.now();
        let mut context = Context {
            id: node,
            world_time: now,
            steady: machine.clock.steady(now),
            wall_ms: machine.clock.wall_ms(now),
            random: &mut machine.random,
            disk: &machine.disk,
            streams: &self.streams,
            subnets: self.network.subnets(),
            outputs: &mut self.outputs,
            remedy: &mut machine.remedy,
            faults: &machine.faults,
            wants_notes: self.trace.wants(Detail::Notes),
            is_quiet: now >= self.plan.quiet_from,
            fault_times: &self.fault_times,
            dialed: 0,
        };

        turn(&mut machine.process, &self.setup, &mut context);
        self.apply_outputs(node);
    }

    /// Schedules the completion of the disk operations that `node` has just started.
    pub(super) fn schedule_disk_operations(&mut self, node: NodeId) {
        for (op_id, latency) in self.machines[node].disk.take_unscheduled() {
            self.schedule.after(latency, ScheduledEvent::Disk { node, op_id });
        }
    }

    /// Adds a line about `node` to the trace. `line` is called only if notes are recorded.
    pub(super) fn note(&mut self, node: NodeId, line: impl FnOnce() -> String) {
        self.trace.note(Detail::Notes, self.schedule.now(), Some(node), line);
    }

    fn handle_event(&mut self, node: NodeId, event: Event<N::Datagram>) {
        let now = self.schedule.now();
        self.trace.mark(now, &(node, &event));
        self.trace.note(Detail::Messages, now, Some(node), || describe(&event));
        if self.is_observed(node)
            && let Some((conn, traffic)) = Traffic::of_event(&event)
        {
            self.checker_inputs
                .push_back((node, CheckerInput::Traffic(conn, traffic)));
        }

        self.run_turn(node, |process, _, context| {
            let process = process.as_mut().expect("events are only delivered to running nodes");
            process.on_event(event, context);
        });
    }

    fn is_observed(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(N::is_observed)
    }

    /// Applies the outputs of a node's turn, and triggers a planned crash if it is due.
    fn apply_outputs(&mut self, node: NodeId) {
        let mut outputs = std::mem::take(&mut self.outputs);
        let mut due_crash = None;
        if let Some(crash) = self.machines[node].crash_in_turn
            && outputs.iter().any(has_effect)
        {
            drop_outputs_after_crash(&mut outputs, crash.count);
            due_crash = Some(crash);
        }

        let exits = outputs.iter().any(|output| matches!(output, Output::Exit { .. }));
        let is_observed = self.is_observed(node);
        for output in outputs.drain(..) {
            if is_observed && let Some((conn, traffic)) = Traffic::of_output(&output) {
                self.checker_inputs
                    .push_back((node, CheckerInput::Traffic(conn, traffic)));
            }
            self.apply_output(node, output);
        }
        self.outputs = outputs;
        self.schedule_disk_operations(node);
        self.on_file_changes(node);

        let machine = &self.machines[node];
        if let Some(crash) = machine.crash_at_operation
            && machine.disk.operations() >= crash.count
        {
            due_crash = Some(crash);
        }

        if let Some(crash) = due_crash {
            self.trigger_crash(crash.fault);
        } else if exits {
            self.crash(node, Crash::Process);
            let delay = RESTART_DELAY.draw(&mut self.random);
            self.schedule.after(delay, ScheduledEvent::Boot(node));
        }
    }

    /// Applies one output. An exit is only noted, because it takes effect after all other outputs.
    fn apply_output(&mut self, node: NodeId, output: Output<N>) {
        let now = self.schedule.now();
        match output {
            Output::Timer { delay, token } => {
                let machine = &self.machines[node];
                let process = machine.boot_count;
                let delay = machine.clock.true_time(delay);
                self.schedule
                    .after(delay, ScheduledEvent::Timer { node, process, token });
            }
            Output::Datagram { to, message } => self.send_datagram(node, to, message),
            Output::Listen { port } => {
                self.streams.host_mut(node).ports.insert(port);
            }
            Output::StopListening { port } => {
                self.streams.host_mut(node).ports.remove(&port);
            }
            Output::Dial {
                conn,
                to,
                port,
                timeout,
            } => {
                let timeout = self.machines[node].clock.true_time(timeout);
                let dialed = self.streams.dial(&mut self.network, node, to, port, timeout);
                assert_eq!(dialed, conn, "connections are numbered in the order of dialing");
            }
            Output::Send { conn, bytes } => self.streams.send(&mut self.network, now, node, conn, bytes),
            Output::Delay { conn, delay } => self.streams.delay(node, conn, now + delay),
            Output::ShutDown { conn } => self.streams.shut_down(&mut self.network, now, node, conn),
            Output::Close { conn } => self.streams.close(&mut self.network, now, node, conn),
            Output::Abort { conn } => self.streams.abort(&mut self.network, node, conn),
            Output::Report(report) => {
                self.trace.mark(now, &(node, &report));
                self.note(node, || format!("{report:?}"));
                self.checker_inputs.push_back((node, CheckerInput::Report(report)));
            }
            Output::CriticalUpdate(update) => self.on_critical_update(node, update),
            Output::Note(line) => self.note(node, || line),
            Output::Exit { why } => self.note(node, || format!("exits: {why}")),
        }
    }

    fn send_datagram(&mut self, from: NodeId, to: NodeId, message: N::Datagram) {
        let [original, duplicate] = self.network.datagram_delays(from, to);
        if let Some(delay) = duplicate {
            let message = message.clone();
            self.schedule
                .after(delay, ScheduledEvent::Datagram { from, to, message });
        }

        if let Some(delay) = original {
            self.schedule
                .after(delay, ScheduledEvent::Datagram { from, to, message });
        }
    }
}

/// Returns whether an output counts towards a crash in mid-turn. Notes do not, because they depend on the detail of the
/// trace.
fn has_effect<N: Node>(output: &Output<N>) -> bool {
    !matches!(output, Output::Note(_))
}

/// Drops the outputs that a crash after `count` of them prevents.
///
/// All reports are kept, because the changes in memory, and possibly on disk, have already happened.
fn drop_outputs_after_crash<N: Node>(outputs: &mut Vec<Output<N>>, count: u64) {
    let mut seen = 0;
    outputs.retain(|output| {
        if has_effect(output) {
            seen += 1;
        }
        seen <= count || matches!(output, Output::Report(_))
    });
}

fn describe<M: Debug>(event: &Event<M>) -> String {
    match event {
        Event::Datagram { from, message } => format!("<- n{from}  {message:?}"),
        Event::Bytes { conn, bytes } => format!("<- c{}  {} bytes", conn.0, bytes.len()),
        other => format!("{other:?}"),
    }
}
