//! Connects production code on a simulated [machine](super::machine) to the world.
//!
//! Each event of the world is passed to the machine's sockets. The threads then run until all are idle or busy, and
//! their outputs go back to the world.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use runtime::environment::Environment as _;
use support::random::Random;

use super::machine::sockets::{SocketId, SocketOp};
use super::machine::threads::Threads;
use super::machine::{Machine, Output};
use super::{Process, Report, Setup, address_of, log_capture};
use crate::check::event::CheckEvent;
use crate::faults::Fault;
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::stream::{CloseCause, StreamId, UNANSWERED_PORT};
use crate::world::{Context, Event};

/// The token of a timer that only gives the process a turn. The program's own timers have their time as their token.
pub const WAKE_UP: u64 = u64::MAX;

/// Observes what a program does on the network, and may alter the bytes that it sends.
pub trait Tap {
    /// The program's threads have run, and their outputs follow.
    fn after_threads(&mut self, _context: &mut Context<'_, Process>) {}
    /// The program starts to connect to a port of a node.
    fn on_dial(&mut self, stream: StreamId, node: NodeId, port: u16);
    /// The program sends bytes. Returns those that enter the network.
    fn on_send(&mut self, stream: StreamId, bytes: Vec<u8>, context: &mut Context<'_, Process>) -> Vec<u8>;
    /// The program has closed or reset a connection.
    fn on_close(&mut self, stream: StreamId);
}

/// A running program: a server, a proxy or a command.
pub struct Program {
    machine: Rc<Machine>,
    threads: Threads,
    /// Why the process exits, once it does.
    exit_reason: Rc<RefCell<Option<String>>>,
    /// The time of the earliest timer that has not fired. That time is also the timer's token.
    timer: Option<Micros>,
    streams: BTreeMap<SocketId, StreamId>,
    sockets: BTreeMap<StreamId, SocketId>,
    /// For each node, the number of faults that make its address stale.
    stale_dns_faults: BTreeMap<NodeId, i32>,
}

impl Program {
    /// Creates a process on the node of `context`. Its main thread runs `main`, which returns why the process exits.
    pub fn new(
        setup: &Setup,
        context: &mut Context<'_, Process>,
        main: impl Future<Output = String> + 'static,
    ) -> Self {
        let random = Random::new(context.random().bits());
        let machine = Machine::new(context.id(), setup, context.disk().clone(), random);

        let exit_reason = Rc::new(RefCell::new(None));
        let reason_slot = Rc::clone(&exit_reason);
        let main = async move {
            let reason = main.await;
            *reason_slot.borrow_mut() = Some(reason);
        };
        machine.start_executor("main", Box::pin(main));

        Program {
            machine,
            threads: Threads::new(setup),
            exit_reason,
            timer: None,
            streams: BTreeMap::new(),
            sockets: BTreeMap::new(),
            stale_dns_faults: BTreeMap::new(),
        }
    }

    /// Returns the machine.
    pub fn machine(&self) -> &Rc<Machine> {
        &self.machine
    }

    /// Returns how often an executor has been woken only by a timer.
    pub fn timer_wake_ups(&self) -> u64 {
        self.threads.timer_wake_ups()
    }

    /// Returns how many steps the executors of `role` have taken.
    pub fn steps(&self, role: &str) -> u64 {
        self.threads.steps(role)
    }

    /// Begins or ends a stall or a failure of name lookups. The change takes effect at the next event.
    pub fn on_fault(&mut self, fault: &Fault, begins: bool, context: &mut Context<'_, Process>) {
        let change = if begins { 1 } else { -1 };
        match fault {
            Fault::Stall { role, .. } => self.threads.set_stalled(role, begins),
            Fault::NoDns { .. } => self.machine.dns_faults.update(|count| count + change),
            Fault::StaleDns { target, .. } => *self.stale_dns_faults.entry(*target).or_default() += change,
            _ => {}
        }
        context.timer(0, WAKE_UP);
    }

    /// Passes an event to the sockets, without running the threads.
    pub fn deliver(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        let sockets = &mut *self.machine.sockets.borrow_mut();
        match event {
            Event::Timer { token } => {
                if self.timer == Some(token) {
                    self.timer = None;
                }
            }
            Event::Accepted { conn, from, port } => {
                let address = |node| address_of(node, context.subnets()[node].actual);
                let local = SocketAddr::new(address(context.id()), port);
                match sockets.on_accepted(address(from), conn, local) {
                    Some(socket) => {
                        self.streams.insert(socket, conn);
                        self.sockets.insert(conn, socket);
                    }
                    None => context.abort(conn),
                }
            }
            Event::Opened { conn } => {
                if let Some(id) = self.sockets.get(&conn) {
                    sockets.on_opened(*id);
                }
            }
            Event::Bytes { conn, bytes } => {
                if let Some(id) = self.sockets.get(&conn) {
                    sockets.on_bytes(*id, &bytes);
                }
            }
            Event::Closed { conn, why } => {
                if let Some(id) = self.sockets.get(&conn) {
                    sockets.on_closed(*id, why);
                }
            }
            Event::Datagram { .. } => unreachable!("datagrams are not used"),
            // The disk wakes its task itself.
            Event::Drained { .. } | Event::Disk => {}
        }

        sockets.on_progress(|socket| match self.streams.get(&socket) {
            Some(stream) => context.unsent_len(*stream),
            None => 0,
        });
    }

    /// Resets a connection at both ends, as a fault of the network would. The threads do not run yet.
    pub fn reset(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        context.abort(conn);
        let why = CloseCause::Reset;
        self.deliver(Event::Closed { conn, why }, context);
    }

    /// Runs the threads, and passes their outputs to the world.
    pub fn run(&mut self, tap: &mut impl Tap, context: &mut Context<'_, Process>) {
        let now = context.steady();
        let next = self.run_threads(context);
        tap.after_threads(context);
        report_log(context);

        for output in self.machine.take_outputs() {
            match output {
                Output::Socket(operation) => self.execute(operation, tap, context),
                Output::Report(report) => context.report(report),
                Output::CriticalUpdate(update) => context.begin_critical_update(update),
            }
        }

        if let Some(reason) = self.exit_reason.take() {
            context.report(Report::Exits(reason.clone()));
            context.exit(reason);
        } else if let Some(next) = next
            && self.timer.is_none_or(|timer| next < timer)
        {
            self.timer = Some(next);
            let token = next;
            context.timer(next - now, token);
        }
    }

    /// Runs the threads until all are idle or busy. Returns the time at which a thread can run next.
    fn run_threads(&mut self, context: &mut Context<'_, Process>) -> Option<Micros> {
        let now = context.steady();
        self.machine.set_clocks(now, context.wall_ms());
        self.machine.set_subnets(context.subnets());

        let mut next = None;
        let mut run = || next = self.machine.enter(|| self.threads.run(&self.machine, now));
        if context.wants_notes() {
            for line in log_capture::capture(run) {
                context.note(|| line);
            }
        } else {
            run();
        }
        next
    }

    /// Passes a socket operation of the program to the network.
    fn execute(&mut self, operation: SocketOp, tap: &mut impl Tap, context: &mut Context<'_, Process>) {
        match operation {
            SocketOp::Listen(port) => context.listen(port),
            SocketOp::StopListening(port) => context.stop_listening(port),
            SocketOp::Dial {
                socket,
                node,
                port,
                timeout,
            } => {
                let is_stale = self.stale_dns_faults.get(&node).is_some_and(|faults| *faults > 0);
                let reached_port = if is_stale { UNANSWERED_PORT } else { port };
                let stream = context.dial(node, reached_port, timeout);
                self.streams.insert(socket, stream);
                self.sockets.insert(stream, socket);
                tap.on_dial(stream, node, port);
                context.report(Report::Check(CheckEvent::Dialed));
            }
            SocketOp::Send(socket, bytes) => {
                let stream = self.streams[&socket];
                let bytes = tap.on_send(stream, bytes, context);
                context.send(stream, bytes);
            }
            SocketOp::ShutDown(socket) => context.shut_down(self.streams[&socket]),
            SocketOp::Close(socket) => {
                if let Some(stream) = self.forget(socket, tap) {
                    context.close(stream);
                }
            }
            SocketOp::Abort(socket) => {
                if let Some(stream) = self.forget(socket, tap) {
                    context.abort(stream);
                }
            }
        }
    }

    /// Removes a socket that the program has closed. Returns its stream, unless it was removed before.
    fn forget(&mut self, socket: SocketId, tap: &mut impl Tap) -> Option<StreamId> {
        let stream = self.streams.remove(&socket)?;
        self.sockets.remove(&stream);
        tap.on_close(stream);
        Some(stream)
    }
}

/// Reports how many lines the threads have logged, and each error among them.
fn report_log(context: &mut Context<'_, Process>) {
    let lines = log_capture::take_line_count();
    if lines > 0 {
        context.report(Report::Check(CheckEvent::Logged(lines)));
    }
    for text in log_capture::take_errors() {
        context.report(Report::Check(CheckEvent::LoggedError(text)));
    }
}

impl Drop for Program {
    /// The destructors of the program's tasks run on its machine. Their outputs are discarded, as after `kill -9`.
    fn drop(&mut self) {
        self.machine.enter(|| {
            self.threads = Threads::default();
            self.machine.discard_submitted();
        });
    }
}
