//! The roles of a simulated server, and the loop that runs them.
//!
//! After each event, `act` runs the roles one after another. After each role it calls `settle`, which handles the
//! resulting messages until none are left, as `server::turn` does.
//!
//! Invariant: the mailboxes between roles are empty between turns.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ids::{Sid, Zxid};
use server::executor::shared::Shared;
use server::link::messages::ToLink;
use server::log::member_store::MemberStore;
use server::log::wait::WaitRule;
use server::log::{LogTasks, Runtime as _};
use server::mailbox::messages::{FromLog, ToLog, ToReplica, ToServe};
use server::mailbox::{Inlet, Outlet, near};
use server::process::signals::Stop;
use server::replica::log_port::LogPort;
use server::replica::{Replica, ReplicaParts};
use server::serve::Frontend;
use server::task::clock::Now;
use server::task::work::Slice;
use storage::Wait;
use support::random::Random;
use tree::session::{SessionTracker, first_session_id};
use tree::tree::Tree;
use zab::origin::EnsembleId;

use super::connections::Connections;
use super::cpu::Cpu;
use super::operator::{SharedOperator, persist_members};
use super::parts::{member_parts, prep_settings, serve_settings};
use super::runtime::SimRuntime;
use super::serve_monitor::{ServeMonitor, ServerView};
use super::snapshots::Snapshotter;
use super::sockets::Sockets;
use super::write_ids::WriteIds;
use super::{Process, Report, Setup, txn_summary};
use crate::check::CheckEvent;
use crate::disk::SimDisk;
use crate::world::Context;

/// The maximum size of a log record.
pub const RECORD_LEN_MAX: usize = 12 << 10;

/// The roles of a server that has finished recovery.
pub struct Roles {
    /// The tree, shared by the replica and the frontend.
    pub tree: Rc<RefCell<Tree>>,
    /// The replica.
    pub replica: Rc<RefCell<Replica>>,
    /// The frontend.
    pub frontend: Frontend,
    /// The client connections.
    pub connections: Connections,
    /// Reports the frontend's activity to the checker.
    pub monitor: ServeMonitor,
    /// The stop request, which any role can set.
    pub stop: Stop,
    /// Charges time for the work of the roles.
    pub cpu: Cpu,
    to_replica: Inlet<ToReplica>,
    to_serve: Inlet<ToServe>,
    to_link: Inlet<ToLink>,
    from_log: Inlet<FromLog>,
    /// The replica's messages to the log. They are inspected and then forwarded to `to_log`.
    from_replica: Inlet<ToLog>,
    to_log: Outlet<ToLog>,
    operator: Option<SharedOperator>,
    write_ids: WriteIds,
}

/// Creates a same-executor mailbox. The sender polls for free capacity instead of being notified.
fn mailbox<T: Send>() -> (Outlet<T>, Inlet<T>) {
    near(Rc::default())
}

impl Roles {
    /// Starts the roles and the log's tasks from the recovered state.
    pub fn start(
        setup: &Setup,
        keeper: MemberStore<SimDisk>,
        tree: Tree,
        wants: &SimRuntime,
        now: Now,
        context: &mut Context<'_, Process>,
    ) -> Roles {
        let (shared, stop, tree) = (Arc::new(Shared::new(1, 0)), Stop::default(), Rc::new(RefCell::new(tree)));
        let ((replica_outlet, to_replica), (serve_outlet, to_serve)) = (mailbox(), mailbox());
        let ((link_outlet, to_link), (log_outlet, from_replica)) = (mailbox(), mailbox());
        let (epochs, snapshot_dir) = (keeper.epochs(), keeper.paths().snapshots());
        let (to_log, from_log) = start_log(keeper, &shared, &stop, wants);
        let log = Rc::new(LogPort::new(log_outlet, None, Arc::clone(&shared), RECORD_LEN_MAX));
        let sid = context.id() as u64 + 1;
        let new_id = EnsembleId::new(context.random().bits());
        let parts = ReplicaParts {
            tree: Rc::clone(&tree),
            applies: false,
            log: Rc::clone(&log),
            serve: vec![serve_outlet],
            shared: Arc::clone(&shared),
            settings: prep_settings(setup),
            force_sync: true,
            behind_bytes: setup.segment_len / 8,
            sessions: SessionTracker::new(setup.limits.tick_ms),
            first_session: first_session_id(sid as u8, now.wall.to_i64().unsigned_abs()),
            tick_ms: setup.limits.tick_ms,
            snapshot_dir,
            member: Some(member_parts(setup, Sid::new(sid), new_id, epochs, link_outlet, stop.clone())),
        };
        let replica = Rc::new(RefCell::new(Replica::new(parts, now.monotonic)));
        start_tasks(setup, &tree, &replica, log, wants, context);
        let settings = Rc::new(serve_settings(setup, now));
        let mut frontend = Frontend::new((0, 1), settings, Rc::clone(&tree), replica_outlet, Arc::clone(&shared));
        frontend.open();
        Roles {
            tree,
            replica,
            frontend,
            connections: Connections::new(shared),
            monitor: ServeMonitor::default(),
            stop,
            cpu: Cpu::new(setup.unit_cost),
            to_replica,
            to_serve,
            to_link,
            from_log,
            from_replica,
            to_log,
            operator: setup.operator.clone(),
            write_ids: setup.write_ids.clone(),
        }
    }

    /// Runs one round: delivers the input from the log and from other members, does one slice of the replica's backlog
    /// and of the long replies, and serves clients until their time is used up. Returns false if there was nothing to do.
    pub fn act(&mut self, sockets: &mut Sockets, context: &mut Context<'_, Process>, now: Now) -> bool {
        let mut acted = false;
        let reports: Vec<FromLog> = std::iter::from_fn(|| self.from_log.pop()).collect();
        if !reports.is_empty() {
            acted = true;
            let replica = &mut *self.replica.borrow_mut();
            reports.into_iter().for_each(|report| replica.on_log(report, now));
        }
        let told = sockets.take_events();
        if !told.is_empty() {
            acted = true;
            self.replica.borrow_mut().receive_from_link(told.into_iter(), now);
        }
        acted |= self.settle(sockets, context, now);
        acted |= self.replica.borrow_mut().announce(now);
        acted |= self.settle(sockets, context, now);
        acted |= self.frontend.step_long_answers(now);
        acted |= self.settle(sockets, context, now);
        let clients = Slice::begin();
        while self.cpu.admits(clients) && self.connections.step(&mut self.frontend, now) {
            acted = true;
            self.settle(sockets, context, now);
        }
        acted | sockets.end_turn(context)
    }

    /// Handles all messages between the roles, like `server::turn`. Returns false if there were none.
    fn settle(&mut self, sockets: &mut Sockets, context: &mut Context<'_, Process>, now: Now) -> bool {
        let mut acted = false;
        while self.deliver_to_replica(now) | self.deliver_to_serve(context, now) {
            acted = true;
        }
        // Forward log entries first, so that a proposal is reported before anything that follows from it.
        acted |= self.forward_to_log(context);
        acted |= self.deliver_to_links(sockets, context);
        self.frontend.end_turn();
        acted |= self.connections.flush(context);
        self.replica.borrow_mut().dispatch(now);
        self.cpu.end_turn();
        acted |= self.forward_to_log(context);
        acted | self.deliver_to_links(sockets, context) | self.frontend.has_unsent()
    }

    /// Delivers the frontend's messages to the replica.
    fn deliver_to_replica(&mut self, now: Now) -> bool {
        let replica = &mut *self.replica.borrow_mut();
        let mut acted = false;
        while let Some(message) = self.to_replica.pop() {
            acted = true;
            self.monitor.on_request(&message);
            replica.handle(message, now);
        }
        acted
    }

    /// Delivers the replica's messages to the frontend.
    fn deliver_to_serve(&mut self, context: &mut Context<'_, Process>, now: Now) -> bool {
        let view = ServerView {
            tree: &self.tree,
            replica: &self.replica,
            connections: &self.connections,
            write_ids: &self.write_ids,
            context,
        };
        let mut messages = self.monitor.intercept(&self.to_serve, view).peekable();
        if messages.peek().is_none() {
            return false;
        }
        let applied = self.frontend.take(messages, now);
        if let Some(upto) = applied {
            self.replica.borrow_mut().on_applied(upto);
        }
        true
    }

    fn deliver_to_links(&mut self, sockets: &mut Sockets, context: &mut Context<'_, Process>) -> bool {
        let mut acted = false;
        while let Some(message) = self.to_link.pop() {
            acted = true;
            sockets.take(message, context);
        }
        acted
    }

    /// Forwards the replica's messages to the log, and reports the transactions that this server proposes.
    fn forward_to_log(&mut self, context: &mut Context<'_, Process>) -> bool {
        let mut acted = false;
        while let Some(message) = self.from_replica.pop() {
            acted = true;
            match &message {
                ToLog::Entry { zxid, bytes } => self.report_proposal(*zxid, bytes, context),
                order => self.report_log_command(order, context),
            }
            self.to_log.post(message);
        }
        acted
    }

    /// Reports log commands that change the epochs or the state on disk, and marks them as targets for crashes.
    fn report_log_command(&self, order: &ToLog, context: &mut Context<'_, Process>) {
        let member = context.id();
        match order {
            ToLog::Save { epochs, adopt } if epochs.current == epochs.accepted => {
                let replica = self.replica.borrow();
                let zxid = replica.member().map_or(0, |member| member.peer().history().last().to_u64());
                let epoch = epochs.current.to_u32();
                context.report(Report::Check(CheckEvent::AdoptsEpoch { member, epoch, zxid, is_state_new: *adopt }));
            }
            ToLog::Truncate { last, .. } => {
                context.report(Report::Check(CheckEvent::Truncates { member, zxid: last.to_u64() }))
            }
            ToLog::Save { .. } | ToLog::BeginState { .. } | ToLog::EndState { .. } | ToLog::Reload => {}
            _ => return,
        }
        context.begin_critical_update();
    }

    fn report_proposal(&mut self, zxid: Zxid, entry: &bytes::Bytes, context: &mut Context<'_, Process>) {
        let led = self.monitor.led.as_mut();
        let Some((_, prev)) = led.filter(|(epoch, _)| zxid.epoch().to_u32() == *epoch) else { return };
        if let Some(operator) = &self.operator
            && let Some(config) = codec::members::read_config(entry)
        {
            let base = self.replica.borrow().member().map(|member| Arc::clone(member.peer().config()));
            operator.borrow_mut().on_proposed(config, base.expect("the server is an ensemble member"));
        }
        let txn = codec::txn::decode(entry, Some(entry)).expect("the replica encoded a valid transaction");
        let named = txn_summary::summarize(&txn, txn.digest.unwrap_or(0), &self.write_ids);
        let txn = named.unwrap_or_else(|problem| panic!("{problem}"));
        context.report(Report::Proposed { txn, prev: *prev });
        *prev = zxid.to_u64();
    }
}

/// Starts the log's tasks. Returns the mailboxes to and from the log.
fn start_log(
    keeper: MemberStore<SimDisk>,
    shared: &Arc<Shared>,
    stop: &Stop,
    wants: &SimRuntime,
) -> (Outlet<ToLog>, Inlet<FromLog>) {
    let ((to_log, entries), (reports, from_log)) = (mailbox(), mailbox());
    let pipeline = LogTasks {
        log: Rc::clone(keeper.log()),
        keeper: Rc::new(keeper),
        runtime: wants.clone(),
        reported: Rc::default(),
        reports: Rc::new(reports),
        shared: Arc::clone(shared),
        stop: stop.clone(),
        sync_warning: Duration::from_secs(1),
        wait: Rc::new(RefCell::new(WaitRule::Always(Wait::Async))),
        requests: Rc::default(),
    };
    pipeline.spawn();
    wants.spawn(pipeline.take_entries(entries, Rc::default()));
    (to_log, from_log)
}

/// Starts the background tasks that store the membership list and take snapshots.
fn start_tasks(
    setup: &Setup,
    tree: &Rc<RefCell<Tree>>,
    replica: &Rc<RefCell<Replica>>,
    log: Rc<LogPort>,
    wants: &SimRuntime,
    context: &mut Context<'_, Process>,
) {
    let disk = context.disk().clone();
    if let Some(operator) = &setup.operator {
        wants.spawn(persist_members(context.id(), disk.clone(), Rc::clone(replica), Rc::clone(operator)));
    }
    let snapshots = Snapshotter {
        disk,
        tree: Rc::clone(tree),
        replica: Rc::clone(replica),
        log,
        runtime: wants.clone(),
        random: Random::new(context.random().bits()),
        every: setup.snapshot_every,
    };
    wants.spawn(snapshots.run());
}
