//! A server process: the production server, started by the same function as the binary, on a simulated [machine].
//!
//! Each event of the world is passed to the machine's sockets. The threads then run until all are idle or busy, and
//! their outputs go back to the world.
//!
//! [machine]: super::machine

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use output::cause::with_cause;
use runtime::environment::Environment as _;
use server::executor::ExecutorContext;
use server::host::Host as _;
use server::log::recovery::data_paths::DataPaths;
use server::process::signals::{Stop, StopReason};
use server::start::dump::ThreadDump;
use server::start::run_executors;
use storage::Disk as _;
use support::random::Random;
use tree::tree::Tree;

use super::machine::sockets::{SocketId, SocketOp};
use super::machine::threads::Threads;
use super::machine::{Machine, Output, SimHost};
use super::monitor::ServerMonitor;
use super::operator::Start;
use super::quorum_tap::QuorumTap;
use super::{Process, QUORUM_PORT, Report, Setup, log_capture};
use crate::check::CheckEvent;
use crate::faults::Fault;
use crate::schedule::Micros;
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// A simulated server process.
pub struct Server {
    machine: Rc<Machine>,
    monitor: Rc<ServerMonitor>,
    threads: Threads,
    stop: Stop,
    /// Why the process exits, once it does.
    exit: Rc<RefCell<Option<String>>>,
    /// The time of the earliest timer that has not fired. It is also its token.
    timer: Option<Micros>,
    streams: BTreeMap<SocketId, StreamId>,
    connections: BTreeMap<StreamId, Connection>,
}

struct Connection {
    socket: SocketId,
    /// Present on a learner's connection to its leader.
    tap: Option<QuorumTap>,
}

impl Server {
    /// Starts the server process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Server {
        let Start { config: members, data_dir, .. } = Server::prepare(setup, context);
        let (config, plan) = setup.deployment.load(context.id(), &members, &data_dir);
        let machine = Machine::new(context.id(), setup, context.disk().clone(), Random::new(context.random().bits()));
        let (exit, stop) = (Rc::new(RefCell::new(None)), Stop::default());
        let signal = stop.clone();
        let run = async move {
            // A real server creates the directory when it locks it.
            SimHost::disk().create_dir(&DataPaths::new(&config).base).await.map_err(|error| error.to_string())?;
            let context = ExecutorContext::new(config, &plan, signal).map_err(|error| with_cause(&error))?;
            run_executors::<SimHost>(&plan, context, &ThreadDump::default()).await.map_err(|error| with_cause(&error))
        };
        let (why, may_fail) = (Rc::clone(&exit), setup.may_fail);
        let main = async move {
            let ended = run.await;
            assert!(ended.is_ok() || may_fail, "exits: a server with a healthy disk failed: {ended:?}");
            why.replace(Some(ended.err().unwrap_or_else(|| "stopped".to_owned())));
        };
        machine.start_executor("main", Box::pin(main));
        let monitor = Rc::new(ServerMonitor::new(Rc::clone(&machine), setup));
        let (threads, streams, connections) = Default::default();
        let mut server = Server { machine, monitor, threads, stop, exit, timer: None, streams, connections };
        server.run(context);
        server
    }

    /// Determines the member list and the data directory that the server starts with.
    fn prepare(setup: &Setup, context: &mut Context<'_, Process>) -> Start {
        let Some(operator) = &setup.operator else {
            return Start { config: Arc::clone(&setup.config), data_dir: PathBuf::from("/data"), is_replaced: false };
        };
        let (member, disk) = (context.id(), context.disk().clone());
        let start = operator.borrow_mut().start(member, &disk, context.random());
        if start.is_replaced {
            context.report(Report::Check(CheckEvent::Restarted { member, is_wiped: true }));
        }
        context.note(|| format!("starts in {} with {:?}", start.data_dir.display(), start.config.to_text()));
        start
    }

    /// Calls `look` with the replica's tree. Returns `None` if recovery has not finished.
    pub fn inspect<R>(&self, look: impl FnOnce(&Tree) -> R) -> Option<R> {
        self.monitor.tree().map(|tree| look(&tree.borrow()))
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        self.deliver(event, context);
        self.run(context);
    }

    /// Begins or ends a fault. It takes effect at the next event.
    pub fn on_fault(&mut self, fault: &Fault, begins: bool, context: &mut Context<'_, Process>) {
        match fault {
            Fault::Stall { role, .. } => self.threads.set_stalled(role, begins),
            Fault::NoDns { .. } => self.machine.dns_faults.update(|count| count + if begins { 1 } else { -1 }),
            Fault::Stop { .. } => _ = self.stop.set(StopReason::Signal("SIGTERM")),
            _ => unreachable!("the world applies the other faults"),
        }
        context.timer(0, Micros::MAX);
    }

    fn deliver(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        let sockets = &mut *self.machine.sockets.borrow_mut();
        match event {
            Event::Timer { token } => _ = self.timer.take_if(|timer| *timer == token),
            Event::Accepted { conn, from, port } => match sockets.on_accepted(from, conn.0, port) {
                Some(socket) => {
                    self.streams.insert(socket, conn);
                    self.connections.insert(conn, Connection { socket, tap: None });
                }
                None => context.abort(conn),
            },
            Event::Opened { conn } => {
                self.connections.get(&conn).into_iter().for_each(|it| sockets.on_opened(it.socket))
            }
            Event::Bytes { conn, bytes } => {
                if let Some(connection) = self.connections.get_mut(&conn) {
                    connection.tap.iter_mut().for_each(|tap| tap.on_leader_bytes(&bytes));
                    sockets.on_bytes(connection.socket, &bytes);
                }
            }
            Event::Closed { conn, why } => {
                self.connections.get(&conn).into_iter().for_each(|it| sockets.on_closed(it.socket, why));
            }
            Event::Datagram { .. } => unreachable!("datagrams are not used"),
            // The disk wakes its task itself.
            Event::Drained { .. } | Event::Disk => {}
        }
        sockets.on_progress(|socket| self.streams.get(&socket).map_or(0, |stream| context.unsent_len(*stream)));
    }

    /// Runs the threads, and passes their outputs to the world.
    fn run(&mut self, context: &mut Context<'_, Process>) {
        let now = context.steady();
        self.machine.set_clocks(now, context.wall_ms());
        server::monitor::set(Some(Rc::clone(&self.monitor) as _));
        server::executor::turn::inspector::set(Some(Rc::clone(&self.monitor) as _));
        let mut next = None;
        let mut run = || next = self.machine.enter(|| self.threads.run(&self.machine, now));
        let lines = if context.wants_notes() {
            log_capture::capture(run)
        } else {
            run();
            Vec::new()
        };
        lines.into_iter().for_each(|line| context.note(|| line));
        for output in self.machine.take_outputs() {
            match output {
                Output::Socket(operation) => self.execute(operation, context),
                Output::Report(report) => context.report(report),
                Output::CriticalUpdate => context.begin_critical_update(),
            }
        }
        if let Some(why) = self.exit.take() {
            context.exit(why);
        } else if let Some(next) = next.filter(|&next| self.timer.is_none_or(|timer| next < timer)) {
            self.timer = Some(next);
            context.timer(next - now, next);
        }
    }

    fn execute(&mut self, operation: SocketOp, context: &mut Context<'_, Process>) {
        match operation {
            SocketOp::Listen(port, true) => context.listen(port),
            SocketOp::Listen(port, false) => context.stop_listening(port),
            SocketOp::Dial(socket, node, port, timeout) => {
                let (stream, tap) =
                    (context.dial(node, port, timeout), (port == QUORUM_PORT).then(|| QuorumTap::new(context.id())));
                self.streams.insert(socket, stream);
                self.connections.insert(stream, Connection { socket, tap });
            }
            SocketOp::Send(socket, bytes) => {
                let stream = self.streams[&socket];
                if let Some(tap) = self.connections.get_mut(&stream).and_then(|connection| connection.tap.as_mut()) {
                    tap.on_learner_bytes(&bytes).into_iter().for_each(|promise| context.report(Report::Check(promise)));
                    let has_abstained = std::mem::take(&mut tap.has_abstained);
                    assert!(
                        !has_abstained || !self.monitor.has_healed(),
                        "promises: a member that has healed withholds its promise"
                    );
                }
                context.send(stream, bytes);
            }
            SocketOp::Close(socket) => self.forget(socket).into_iter().for_each(|stream| context.close(stream)),
            SocketOp::Abort(socket) => self.forget(socket).into_iter().for_each(|stream| context.abort(stream)),
        }
    }

    fn forget(&mut self, socket: SocketId) -> Option<StreamId> {
        self.streams.remove(&socket).inspect(|stream| _ = self.connections.remove(stream))
    }
}

impl Drop for Server {
    /// The destructors of the server's tasks run on its machine. Their outputs are discarded, as after `kill -9`.
    fn drop(&mut self) {
        self.machine.enter(|| {
            self.threads = Threads::default();
            self.machine.discard_submitted();
        });
    }
}
