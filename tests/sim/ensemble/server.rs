//! A simulated server process, which recovers from its disk and then runs its roles.
//!
//! At boot, `MemberStore::open` recovers the state, and the roles and the log's tasks start. Each event is then passed
//! to the component that it concerns, and `run` continues until no work is left, or until the work takes simulated time.
//!
//! Invariant: a log failure terminates the process.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ids::Millis;
use server::log::member_store::MemberStore;
use server::log::recovery::data_paths::DataPaths;
use server::log::recovery::generation::StoreOptions;
use server::log::recovery::read_ahead::LoadThreads;
use server::mailbox::messages::Mode;
use server::process::signals::StopReason;
use server::serve::limits::budget::CHECK_INTERVAL;
use server::task::clock::Now;
use storage::LogOptions;
use storage::disk::Disk;
use tree::tree::{Tree, TreeOptions};
use zab::config::EnsembleConfig;
use zab::outbox::Epochs;

use super::operator::{Start, write_list};
use super::roles::{RECORD_LEN_MAX, Roles};
use super::runtime::SimRuntime;
use super::sockets::Sockets;
use super::{CLIENT_PORT, ELECTION_PORT, Process, QUORUM_PORT, Report, Setup, log_capture};
use crate::check::CheckEvent;
use crate::check::promises::DurableState;
use crate::disk::SimDisk;
use crate::schedule::{MILLI, Micros};
use crate::tasks::Tasks;
use crate::world::{Context, Event};

/// The timer token of the first tick. Each tick has a new token, because timers cannot be cancelled. Task timers use
/// small tokens.
const TICK_TOKEN: u64 = 1 << 63;
/// The token of the timer that periodically checks connections under backpressure and expires handshakes.
const CLIENT_CHECK_TOKEN: u64 = 1 << 62;
/// The token of the timer that ends the time charged for work.
const BUSY_TOKEN: u64 = 1 << 61;
/// The origin of `Now::instant`. Only differences between instants matter.
static BEGINNING: LazyLock<Instant> = LazyLock::new(Instant::now);

type Opened = Result<(MemberStore<SimDisk>, Tree, Option<Arc<EnsembleConfig>>), String>;

/// The result of a task.
enum Done {
    Opened(Box<Opened>),
    Ended,
}

/// A simulated server process.
pub struct Server {
    setup: Setup,
    tasks: Tasks<Done>,
    runtime: SimRuntime,
    roles: Option<Roles>,
    sockets: Sockets,
    expired_at: i64,
    /// The token of the next valid tick. Ticks with other tokens are ignored.
    next_tick: u64,
    /// The timers that fired while the executor was busy.
    late_timers: Vec<u64>,
    divergence: Divergence,
}

/// The progress of an injected fault: the server is told that its tree differs from a quorum's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Divergence {
    None,
    /// It happens once the server serves clients.
    Planned,
    Happened,
    Healed,
}

impl Server {
    /// Starts the server process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Server {
        let mut server = Server {
            setup: setup.clone(),
            tasks: Tasks::default(),
            runtime: SimRuntime::default(),
            roles: None,
            sockets: Sockets::default(),
            expired_at: 0,
            next_tick: TICK_TOKEN,
            late_timers: Vec::new(),
            divergence: Divergence::None,
        };
        let start = server.begin(context);
        let (disk, salt) = (context.disk().clone(), context.random().bits());
        let segment_len = setup.segment_len;
        server.tasks.spawn(async move { Done::Opened(Box::new(open(disk, start, salt, segment_len).await)) });
        server.run(context);
        server
    }

    /// Determines the configuration and data directory that the server starts with.
    fn begin(&mut self, context: &mut Context<'_, Process>) -> Start {
        let (member, disk) = (context.id(), context.disk().clone());
        let Some(operator) = &self.setup.operator else {
            let config = Arc::clone(&self.setup.config);
            return Start { config, is_new: false, base: PathBuf::from("/data"), is_replaced: false };
        };
        let start = operator.borrow_mut().start(member, &disk, context.random());
        if start.is_replaced {
            context.report(Report::Check(CheckEvent::Restarted { member, is_wiped: true }));
        }
        context.note(|| format!("starts in {} with {:?}", start.base.display(), start.config.to_text()));
        self.setup.config = Arc::clone(&start.config);
        start
    }

    /// Calls `look` with the server's tree and mode. Returns `None` if recovery has not finished.
    pub fn inspect<R>(&self, look: impl FnOnce(&Tree, Mode) -> R) -> Option<R> {
        self.roles.as_ref().map(|roles| look(&roles.tree.borrow(), roles.monitor.mode))
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        if context.wants_notes() {
            let lines = log_capture::capture(|| self.handle(event, context));
            lines.into_iter().for_each(|line| context.note(|| line));
        } else {
            self.handle(event, context);
        }
        if let (Some(operator), Some(roles)) = (&self.setup.operator, &self.roles)
            && let Some(member) = roles.replica.borrow().member()
        {
            operator.borrow_mut().note_learners(context.id(), member);
            if member.peer().is_looking() {
                operator.borrow().check_electorate(context.id(), member.peer().electorate());
            }
        }
    }

    fn handle(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        let is_busy = self.roles.as_mut().is_some_and(|roles| {
            roles.cpu.begin_round();
            roles.cpu.is_busy && event != Event::Timer { token: BUSY_TOKEN }
        });
        match event {
            Event::Timer { token } if is_busy => self.late_timers.push(token),
            Event::Timer { token } => self.on_timer(token, context),
            Event::Datagram { .. } => unreachable!("datagrams are not used"),
            Event::Accepted { conn, from, port } if port != CLIENT_PORT => self.sockets.accepted(conn, from, port),
            Event::Opened { conn } => self.sockets.opened(conn, context),
            Event::Bytes { conn, bytes } if self.sockets.has(conn) => self.sockets.bytes(conn, bytes),
            Event::Drained { conn } if self.sockets.has(conn) => self.sockets.drained(conn),
            Event::Closed { conn, why } if self.sockets.has(conn) => self.sockets.closed(conn, &format!("{why:?}")),
            of_client => self.on_client_event(of_client, context),
        }
        if !is_busy {
            self.run(context);
        }
    }

    fn on_timer(&mut self, token: u64, context: &mut Context<'_, Process>) {
        match token {
            TICK_TOKEN.. => self.tick(token, context),
            CLIENT_CHECK_TOKEN => self.check_clients(context),
            BUSY_TOKEN => {
                std::mem::take(&mut self.late_timers).into_iter().for_each(|late| self.on_timer(late, context))
            }
            _ => self.runtime.on_timer(token),
        }
    }

    fn on_client_event(&mut self, event: Event<()>, context: &Context<'_, Process>) {
        let Some(Roles { connections, frontend, .. }) = &mut self.roles else { return };
        match event {
            Event::Accepted { conn, from, .. } => connections.accepted(conn, from, frontend, now(context)),
            Event::Bytes { conn, bytes } => connections.bytes(conn, &bytes),
            Event::Closed { conn, .. } => connections.closed(conn),
            // `Drained` is not needed, because each link checks its own window at the start of a turn.
            _ => {}
        }
    }

    fn check_clients(&mut self, context: &mut Context<'_, Process>) {
        let Some(Roles { connections, frontend, .. }) = &mut self.roles else { return };
        frontend.check_connections(now(context));
        connections.expire_handshakes(frontend, now(context));
        context.timer(CHECK_INTERVAL.as_micros() as Micros, CLIENT_CHECK_TOKEN);
    }

    fn tick(&mut self, token: u64, context: &mut Context<'_, Process>) {
        let now = now(context);
        let Some(roles) = self.roles.as_ref().filter(|_| self.next_tick == token) else { return };
        let mut replica = roles.replica.borrow_mut();
        replica.on_member_tick(now);
        let is_damaged = replica.member().is_some_and(|member| member.peer().is_damaged());
        let has_abstained = self.sockets.take_abstention();
        match self.divergence {
            Divergence::Planned if roles.monitor.mode != Mode::Idle => {
                self.divergence = Divergence::Happened;
                replica.replace_diverged_tree(now);
            }
            Divergence::Happened if is_damaged => {}
            Divergence::Happened => self.divergence = Divergence::Healed,
            Divergence::Healed => assert!(!has_abstained, "promises: a member that has healed withholds its promise"),
            Divergence::None | Divergence::Planned => {}
        }
        let tick = self.setup.limits.tick_ms;
        if now.monotonic.to_i64() / tick != self.expired_at {
            self.expired_at = now.monotonic.to_i64() / tick;
            replica.expire(now);
        }
        let pause = replica.time_to_next_tick(now);
        drop(replica);
        self.tick_in(pause.as_micros() as Micros, context);
    }

    /// Schedules the next tick after `pause`, replacing any tick already scheduled.
    fn tick_in(&mut self, pause: Micros, context: &mut Context<'_, Process>) {
        self.next_tick += 1;
        context.timer(pause, self.next_tick);
    }

    /// Runs the tasks and roles until no work is left, or the executor is busy.
    fn run(&mut self, context: &mut Context<'_, Process>) {
        self.roles.iter().for_each(|roles| roles.connections.begin_turn(context));
        loop {
            let mut is_over = true;
            for done in self.tasks.run() {
                if let Done::Opened(opened) = done {
                    match *opened {
                        Ok((keeper, tree, committed)) => self.start(keeper, tree, committed, context),
                        Err(problem) => return context.exit(problem),
                    }
                }
            }
            for task in self.runtime.take_tasks() {
                is_over = false;
                self.tasks.spawn(async move {
                    task.await;
                    Done::Ended
                });
            }
            for (token, delay) in self.runtime.take_timers() {
                context.timer(delay, token);
            }
            if let Some(roles) = &mut self.roles {
                is_over &= !roles.act(&mut self.sockets, context, now(context));
                let is_alarmed = roles.replica.borrow().alarm.take();
                if let Some(StopReason::Fatal(reason) | StopReason::DataDirectory(reason)) = roles.stop.reason() {
                    return context.exit(reason);
                }
                let cost = roles.cpu.end_round();
                if is_alarmed {
                    self.tick_in(1, context);
                }
                if let Some(cost) = cost {
                    return context.timer(cost, BUSY_TOKEN);
                }
            }
            if is_over && !self.tasks.is_woken() {
                return;
            }
        }
    }

    /// Starts the roles once recovery has finished.
    fn start(
        &mut self,
        keeper: MemberStore<SimDisk>,
        tree: Tree,
        committed: Option<Arc<EnsembleConfig>>,
        context: &mut Context<'_, Process>,
    ) {
        let is_ignored = self.setup.operator.as_ref().is_some_and(|operator| operator.borrow().trusts_configuration);
        self.setup.committed = committed.filter(|_| !is_ignored);
        let zxid = tree.last_zxid().to_u64();
        context.report(Report::StateLoaded { zxid, tree: tree.digest() });
        if zxid > 0 && self.setup.divergence_percent > 0 && context.random().chance(self.setup.divergence_percent) {
            self.divergence = Divergence::Planned;
        }
        let Epochs { accepted, current, .. } = keeper.epochs();
        let (accepted, current, states) = (accepted.to_u32(), current.to_u32(), keeper.paths().generation);
        let memory = DurableState { accepted, current, zxid, states };
        context.report(Report::Check(CheckEvent::Recovered { member: context.id(), memory }));
        self.roles = Some(Roles::start(&self.setup, keeper, tree, &self.runtime, now(context), context));
        for port in [ELECTION_PORT, QUORUM_PORT, CLIENT_PORT] {
            context.listen(port);
        }
        context.timer(1, TICK_TOKEN);
        context.timer(CHECK_INTERVAL.as_micros() as Micros, CLIENT_CHECK_TOKEN);
    }
}

async fn open(disk: SimDisk, start: Start, salt: u64, segment_len: u64) -> Opened {
    let Start { config, is_new, base, .. } = start;
    let made = async {
        if is_new {
            write_list(&disk, &config.to_text()).await?;
        }
        disk.create_dir(&base).await?;
        disk.sync_dir("/".as_ref()).await
    };
    made.await.map_err(|error| format!("cannot prepare the data directory: {error}"))?;
    let log = LogOptions { record_len_max: RECORD_LEN_MAX, ..LogOptions::new("", salt) }.with_segment_len(segment_len);
    // Use a small part size, so that even short logs are read in several parts.
    let part_max_bytes = segment_len as usize / 64;
    let recipe = StoreOptions { log, tree: TreeOptions::default(), seed: 7, threads: LoadThreads::One, part_max_bytes };
    let places = DataPaths { log_base: base.clone(), base, generation: 0 };
    let (keeper, tree, _) = MemberStore::open(disk, places, recipe).await.map_err(|error| {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        format!("{error}{cause}")
    })?;
    let committed = keeper.committed_members().await.map_err(|error| error.to_string())?;
    Ok((keeper, tree, committed))
}

fn now(context: &Context<'_, Process>) -> Now {
    Now {
        wall: Millis::new(context.wall_ms()),
        monotonic: Millis::new((context.steady() / MILLI) as i64),
        instant: *BEGINNING + Duration::from_micros(context.steady()),
    }
}
