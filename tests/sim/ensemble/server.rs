//! A server process: the production server, started by the same function as the binary, as a [`Program`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use data_dir::host::Host as _;
use data_dir::recovery::data_paths::DataPaths;
use futures_lite::future;
use output::cause::with_cause;
use process::dump::ThreadDump;
use process::error::RunError;
use process::signals::{Stop, StopReason};
use server::executor::ExecutorContext;
use server::start::run_executors;
use shared::channels::BackupPosition;
use storage::Disk as _;
use tree::tree::Tree;
use zab::config::EnsembleConfig;

use super::deployment::LoadedServer;
use super::durability::Durability;
use super::election_tap::ElectionTap;
use super::machine::SimHost;
use super::monitor::ServerMonitor;
use super::operator::Start;
use super::program::{Program, Tap};
use super::quorum_tap::{self, QuorumTap, is_quorum_port};
use super::repeater::Repeater;
use super::volume::{VolumeTap, healing_bytes};
use super::{Process, Report, ServerBug, Setup, line, log_capture, lost_list, remedy};
use crate::check::event::{CheckEvent, Chore};
use crate::check::progress::silence_max;
use crate::faults::Fault;
use crate::files::integrity::Integrity;
use crate::files::{FileReader, OnDisk};
use crate::network::{NodeId, contains};
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// The reason for the exit of a server that was asked to stop.
pub const STOPPED: &str = "stopped";
/// The percentage of servers that are killed after a failed disk call or after healing. The restart tests recovery from
/// the files of that moment.
const RESTART_PERCENT: usize = 50;
/// The percentage of a joining server's events at which [`Fault::StopWhileJoining`] stops it.
const STOP_PERCENT: usize = 8;
/// The percentage of starts without overlapping writes, in a run that switches that setting.
const OVERLAP_OFF_PERCENT: usize = 50;
/// How often the files are searched for superfluous ones, and for damage that is not repaired yet.
const INSPECTION_INTERVAL: Micros = 200 * MILLI;

/// A simulated server process.
pub struct Server {
    program: Program,
    stop: Stop,
    tap: ServerTap,
    sync_break_percent: usize,
    /// Whether the run has [`ServerBug::ForgedReport`].
    forges_reports: bool,
    /// Whether [`Fault::StopWhileJoining`] is in effect.
    stops_while_joining: bool,
}

/// Follows the server's files, and its connections to its leaders.
struct ServerTap {
    monitor: Rc<ServerMonitor>,
    election: ElectionTap,
    quorum_taps: BTreeMap<StreamId, QuorumTap>,
    /// When bytes last arrived on one of those connections.
    leader_heard_at: Micros,
    /// The silence of a leader that the checks must learn of, or `None` if a script injects the faults.
    silence_max: Option<Micros>,
    without_extensions_percent: usize,
    checks_ack_order: bool,
    /// Set if the run has [`ServerBug::RepeatsEarly`].
    repeater: Option<Repeater>,
    durability: Durability,
    /// Whether the log may have lost its name, so that `files` does not find what is durable.
    may_lose_files: bool,
    volume: VolumeTap,
    /// The free space in which the server can certainly store a leader's state.
    healing_bytes: u64,
    files: FileReader,
    /// The state of the files at the last reading.
    on_disk: Option<OnDisk>,
    /// The value of `SimDisk::steps` when the files were last read.
    read_at_step: Option<u64>,
    /// Whether a script controls the files.
    is_scripted: bool,
    /// Whether the scrubber runs, and must repair the files.
    is_scrubbed: bool,
    /// When the files are next searched for damage, while they may have some.
    inspect_at: Option<Micros>,
    /// When the files are next searched for superfluous ones.
    count_at: Micros,
    /// The first file that was superfluous at the last count.
    superfluous: Option<String>,
    /// The log segment that was superfluous at the last count.
    superfluous_segment: Option<PathBuf>,
    /// Whether this event has left the files in a state that few restarts meet.
    has_unusual_files: bool,
}

impl Server {
    /// Starts the server process. After a disaster, the operator's command runs first, as a process of its own.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Server {
        let remedy = context.take_remedy();
        let edited = remedy.is_none().then(|| edited_setup(setup, context)).flatten();
        let setup = edited.as_ref().unwrap_or(setup);
        let start = Server::prepare(setup, context);
        let mut deployment = setup.deployment.clone();
        if setup.switches_overlap && context.random().chance(OVERLAP_OFF_PERCENT) {
            deployment.set("ringkeeper.log.overlap=off");
        }
        context.note(|| format!("has the settings {}", deployment.settings.join(" ")));
        let loaded = deployment.load(context.id(), &start.config, &start.data_dir);
        if setup.deployment.volume_bytes.is_some() {
            context.disk().mem().set_capacity(setup.deployment.volume_bytes);
        }
        context.disk().set_base_slowness(setup.deployment.disk_slowness);

        context.report(Report::Check(CheckEvent::Starts));

        let stop = Stop::default();
        let program = match remedy {
            Some(remedy) => {
                let may_be_damaged = contains(setup.damaged, context.id());
                let main = remedy::apply(remedy, loaded.config, setup.backup.clone(), may_be_damaged);
                Program::new(setup, context, main)
            }
            None if setup.has_lost_list() => {
                let serving = serve(loaded, stop.clone(), setup.backup_position);
                Program::new(setup, context, lost_list::check_exit(serving))
            }
            None => {
                let serving = serve(loaded, stop.clone(), setup.backup_position);
                let main = check_exit(serving, context.id(), setup.clone());
                Program::new(setup, context, main)
            }
        };

        let monitor = Rc::new(ServerMonitor::new(Rc::clone(program.machine()), setup));
        let mut server = Server {
            program,
            stop,
            tap: ServerTap::new(monitor, &start.data_dir, setup),
            sync_break_percent: setup.sync_break_percent,
            forges_reports: setup.bug == Some(ServerBug::ForgedReport),
            stops_while_joining: false,
        };
        server.run(context);
        server
    }

    /// Determines the member list and the data directory that the server starts with.
    fn prepare(setup: &Setup, context: &mut Context<'_, Process>) -> Start {
        let Some(operator) = &setup.operator else {
            return Start {
                config: Arc::clone(&setup.config),
                data_dir: PathBuf::from("/data0"),
                is_replaced: false,
            };
        };

        let member = context.id();
        let disk = context.disk().clone();
        let start = operator.borrow_mut().start(member, &disk, context.random());
        if start.is_replaced {
            context.report(Report::Check(CheckEvent::Wiped));
        }
        let data_dir = start.data_dir.display();
        context.note(|| format!("starts in {data_dir} with {:?}", start.config.to_text()));
        start
    }

    /// Calls `inspect` with the replica's tree. Returns `None` if recovery has not finished.
    pub fn inspect<R>(&self, inspect: impl FnOnce(&Tree) -> R) -> Option<R> {
        self.tap.monitor.tree().map(|tree| inspect(&tree.borrow()))
    }

    /// Returns how often an executor has been woken only by a timer.
    pub fn timer_wake_ups(&self) -> u64 {
        self.program.timer_wake_ups()
    }

    /// Returns how many steps the executors of `role` have taken.
    pub fn steps(&self, role: &str) -> u64 {
        self.program.steps(role)
    }

    /// Returns whether the server has found its data damaged, and has not healed.
    pub fn is_damaged(&self) -> bool {
        self.tap.monitor.is_damaged()
    }

    /// Returns whether the server acts as the leader.
    pub fn leads(&self) -> bool {
        self.tap.monitor.leads()
    }

    /// Returns whether the server is in a term that another member leads.
    pub fn follows(&self) -> bool {
        self.tap.monitor.follows()
    }

    /// Handles an event.
    pub fn on_event(&mut self, mut event: Event<()>, context: &mut Context<'_, Process>) {
        if let Event::Accepted { conn, port, .. } = event {
            self.tap.election.on_accepted(conn, port);
            if is_quorum_port(port) {
                self.tap.durability.on_learner(conn);
            }
        }

        if let Event::Bytes { conn, bytes } = &event {
            self.tap.election.on_received(*conn, bytes);
        }

        let mut joining_conn = None;
        if let Event::Bytes { conn, bytes } = &mut event
            && let Some(tap) = self.tap.quorum_taps.get_mut(conn)
        {
            self.tap.leader_heard_at = context.world_time();
            tap.on_leader_bytes(bytes);
            self.tap.durability.on_commit(tap.committed);
            if self.forges_reports {
                bytes.extend(tap.forge_report().unwrap_or_default());
            }
            if !tap.has_adopted && !context.is_quiet() {
                joining_conn = Some(*conn);
            }
        }
        let may_stop = self.stops_while_joining && self.tap.monitor.is_replacing_state();
        if may_stop && context.random().chance(STOP_PERCENT) {
            context.note(|| "FAULT SIGTERM".to_owned());
            self.stops_while_joining = false;
            self.terminate();
        }
        self.tap.report_silent_leader(context);
        self.program.deliver(event, context);
        self.run(context);

        // Break a connection while the learner joins its leader. A planned fault would rarely hit these moments.
        if let Some(conn) = joining_conn
            && context.random().chance(self.sync_break_percent)
        {
            context.note(|| format!("FAULT the connection c{} breaks", conn.0));
            self.program.reset(conn, context);
            self.run(context);
        }
    }

    /// Begins or ends a fault. The change takes effect at the next event.
    pub fn on_fault(&mut self, fault: &Fault, begins: bool, context: &mut Context<'_, Process>) {
        match fault {
            Fault::Stop { .. } => self.terminate(),
            Fault::StopWhileJoining { .. } => self.stops_while_joining = begins,
            Fault::Damage { .. } => self.tap.inspect_at = Some(0),
            Fault::CorruptTree { .. } => self.tap.monitor.set_tree_corrupt(begins),
            _ => {}
        }
        self.program.on_fault(fault, begins, context);
    }

    /// Sends SIGTERM. If the server is already stopping, the earlier reason stays.
    fn terminate(&self) {
        _ = self.stop.set(StopReason::Signal("SIGTERM"));
    }

    fn run(&mut self, context: &mut Context<'_, Process>) {
        server::monitor::set(Some(Rc::clone(&self.tap.monitor) as _));
        server::executor::turn::inspector::set(Some(Rc::clone(&self.tap.monitor) as _));
        self.program.run(&mut self.tap, context);
        if self.tap.has_unusual_files && !self.tap.is_scripted && context.random().chance(RESTART_PERCENT) {
            context.exit("killed, so that it recovers from these files");
        }
    }
}

/// Returns the setup of a server whose configuration a fault has changed, or `None` if none has.
fn edited_setup(setup: &Setup, context: &Context<'_, Process>) -> Option<Setup> {
    let node = context.id();
    let faults = context.faults();
    if faults.contains(&Fault::LostList { node }) {
        let mut edited = setup.clone();
        edited.deployment.is_standalone = true;
        return Some(edited);
    }

    if faults.iter().find_map(Fault::sole_survivor) != Some(node) {
        return None;
    }
    let list = line(node, "participant") + "\nversion=0";
    let config = Arc::new(EnsembleConfig::parse(&list).expect("the configuration is valid"));
    Some(Setup {
        config,
        ..setup.clone()
    })
}

/// Waits until the server on `node` exits, and returns the reason.
///
/// # Panics
/// If the server fails although no fault of the run explains that.
async fn check_exit(serving: impl Future<Output = Result<(), RunError>>, node: NodeId, setup: Setup) -> String {
    let Err(error) = serving.await else {
        return STOPPED.to_owned();
    };
    let error = with_cause(&error);

    // Like ZooKeeper, a member gives up if it cannot resolve its own name for `electionPortBindRetry` seconds.
    let lacks_address = error.contains("cannot resolve the host name");
    let needs_restart_to_heal = contains(setup.damaged, node) && error.contains("cannot reload the state from disk");
    let yields_to_originals = setup.may_meet_originals && error.contains("Joining it would discard the data");
    let is_expected = contains(setup.may_fail, node) || lacks_address || needs_restart_to_heal || yields_to_originals;
    assert!(is_expected, "exits: a server with a healthy disk failed: {error}");
    error
}

/// Runs the server until it stops.
async fn serve(loaded: LoadedServer, stop: Stop, backup_position: Option<u64>) -> Result<(), RunError> {
    let LoadedServer { config, plan } = loaded;
    // A real server creates the directory when it locks it.
    let disk = SimHost::disk();
    let paths = DataPaths::new(&config);
    let created = disk.create_dir(&paths.base).await;
    created.map_err(|error| RunError::Fatal(error.to_string()))?;
    disk.wait_for_orphans().await;

    let context = ExecutorContext::new(config, &plan, stop)?;
    let positions = context.backups.positions.clone();
    let report_position = async {
        if let Some(after) = backup_position.map(ids::Zxid::from_u64) {
            positions.request(BackupPosition { backup: 1, after }).await;
        }
        future::pending().await
    };
    let dump = ThreadDump::default();
    let running = Box::pin(run_executors::<SimHost>(&plan, context, &dump));
    future::or(running, report_position).await
}

impl ServerTap {
    fn new(monitor: Rc<ServerMonitor>, data_dir: &Path, setup: &Setup) -> ServerTap {
        ServerTap {
            monitor,
            election: ElectionTap::default(),
            quorum_taps: BTreeMap::new(),
            leader_heard_at: 0,
            silence_max: (!setup.is_scripted).then(|| silence_max(&setup.deployment.timing())),
            without_extensions_percent: setup.without_extensions_percent,
            checks_ack_order: setup.checks_ack_order,
            repeater: (setup.bug == Some(ServerBug::RepeatsEarly)).then(Repeater::default),
            durability: Durability::new(&setup.deployment),
            may_lose_files: setup.may_lose_files,
            volume: VolumeTap::default(),
            healing_bytes: healing_bytes(&setup.deployment),
            files: FileReader::new(data_dir),
            on_disk: None,
            read_at_step: None,
            is_scripted: setup.is_scripted,
            is_scrubbed: setup.deployment.timing().scrub_pause.is_some() && !setup.is_scripted,
            inspect_at: Some(0),
            count_at: 0,
            superfluous: None,
            superfluous_segment: None,
            has_unusual_files: false,
        }
    }

    /// Reports that the server still follows its leader, if that one has been silent for too long.
    fn report_silent_leader(&self, context: &mut Context<'_, Process>) {
        let silence = context.world_time() - self.leader_heard_at;
        let is_silent = self.silence_max.is_some_and(|max| silence > max);
        if is_silent && self.monitor.follows() && !self.monitor.has_replica_ended() {
            context.report(Report::Check(CheckEvent::FollowsSilentLeader));
        }
    }

    /// Reads the files if they may have changed, and reports their state if that state is new.
    fn read_files(&mut self, context: &mut Context<'_, Process>) {
        let steps = context.disk().steps();
        if self.read_at_step == Some(steps) {
            return;
        }
        self.read_at_step = Some(steps);

        // Recovery is still running, and may rewrite the end of the log.
        if self.monitor.tree().is_none() {
            self.files.rewind();
        }
        let on_disk = self.files.read(context.disk().mem());
        if self.on_disk != Some(on_disk) {
            self.on_disk = Some(on_disk);
            self.durability.on_disk(on_disk, self.monitor.list_at_adoption());
            context.report(Report::Check(CheckEvent::OnDisk(on_disk)));
        }
    }

    /// Returns the durable generation at the last reading.
    fn generation(&self) -> u64 {
        let on_disk = self.on_disk.expect("the files are read before they are examined");
        on_disk.durable.epochs.generation
    }

    /// Searches the files for damage if that is due, and reports the result.
    fn inspect_files(&mut self, context: &mut Context<'_, Process>) {
        let now = context.world_time();
        let is_due = self.is_scrubbed && self.inspect_at.is_some_and(|at| now >= at);
        if !is_due {
            return;
        }

        let integrity = self.files.integrity(context.disk().mem(), self.generation());
        let has_damage = integrity != Integrity::Intact;
        self.inspect_at = has_damage.then_some(now + INSPECTION_INTERVAL);
        report_need(Chore::Report, has_damage, context);
        report_need(Chore::Repair, integrity == Integrity::NeedsRepair, context);
    }

    /// Reports whether damage remains, if the scrubber has just logged that it is healed.
    fn check_healed(&mut self, context: &mut Context<'_, Process>) {
        let has_healed = log_capture::take_healed();
        if !has_healed || !self.is_scrubbed {
            return;
        }

        let integrity = self.files.integrity(context.disk().mem(), self.generation());
        let needs_repair = integrity == Integrity::NeedsRepair;
        context.report(Report::Check(CheckEvent::Healed { needs_repair }));
        self.has_unusual_files = true;
    }

    /// Looks for files that the server should have removed if that is due, and reports the result.
    fn count_files(&mut self, context: &mut Context<'_, Process>) {
        let now = context.world_time();
        if now < self.count_at {
            return;
        }
        self.count_at = now + INSPECTION_INTERVAL;
        if !self.is_scripted {
            self.volume.delete_set_aside(context);
            if self.monitor.is_damaged() {
                self.volume.enlarge_for_healing(self.healing_bytes, context);
            }
        }

        let superfluous = self.files.first_superfluous(context.disk().mem(), self.generation());
        // With frequent snapshots, every count may find a file that is about to be removed. A purge is therefore due
        // only if the same file is found twice.
        let needs_purge = superfluous.is_some() && superfluous == self.superfluous;
        self.superfluous = superfluous;
        report_need(Chore::Purge, needs_purge, context);

        let segment = self.files.superfluous_segment(context.disk().mem(), self.generation());
        let is_needed = segment.is_some() && segment == self.superfluous_segment;
        self.superfluous_segment = segment;
        report_need(Chore::PurgeLog, is_needed, context);
    }
}

fn report_need(chore: Chore, is_needed: bool, context: &mut Context<'_, Process>) {
    context.report(Report::Check(CheckEvent::Needs { chore, is_needed }));
}

impl Tap for ServerTap {
    fn after_threads(&mut self, context: &mut Context<'_, Process>) {
        context.disk().check_published();
        self.monitor.check_contact();
        self.read_files(context);
        self.volume.report_free_space(context);
        if self.monitor.follows() && !self.may_lose_files {
            self.durability.check_applied(self.monitor.announced());
        }
        self.has_unusual_files = context.disk().take_has_failed();
        if context.disk().take_has_failed_fatally() {
            context.report(Report::Check(CheckEvent::SyncFailed));
        }
        self.check_healed(context);
        self.inspect_files(context);
        self.count_files(context);
    }

    fn on_dial(&mut self, stream: StreamId, node: NodeId, port: u16) {
        self.election.on_dial(stream, port);
        if is_quorum_port(port) {
            self.quorum_taps.insert(stream, QuorumTap::new(node));
        }
    }

    fn on_send(&mut self, stream: StreamId, mut bytes: Vec<u8>, context: &mut Context<'_, Process>) -> Vec<u8> {
        if !self.may_lose_files {
            self.durability.on_send(stream, &bytes);
        }
        if let Some(vote) = self.election.on_send(stream, &bytes) {
            context.report(Report::Check(vote));
        }
        if let Some(tap) = self.quorum_taps.get_mut(&stream) {
            if tap.awaits_hello() && context.random().chance(self.without_extensions_percent) {
                bytes = quorum_tap::without_extensions(&bytes).unwrap_or(bytes);
            }
            if tap.withholds(&bytes) {
                bytes.clear();
            }
            if let Some(repeater) = &mut self.repeater {
                repeater.on_send(tap, &mut bytes);
            }
            for promise in tap.on_learner_bytes(&bytes) {
                if let CheckEvent::Promised(_) = promise {
                    self.monitor.set_observer(tap.is_observer);
                }
                context.report(Report::Check(promise));
            }
            let has_abstained = std::mem::take(&mut tap.has_abstained);
            assert!(
                !has_abstained || !self.monitor.has_healed(),
                "promises: a member that has healed withholds its promise"
            );
        } else if self.checks_ack_order {
            for tap in self.quorum_taps.values() {
                tap.check_ack_precedes(&bytes);
            }
        }
        bytes
    }

    fn on_close(&mut self, stream: StreamId) {
        if let Some(tap) = self.quorum_taps.remove(&stream)
            && let Some(repeater) = &mut self.repeater
        {
            repeater.on_closed(tap);
        }
        self.election.on_close(stream);
        self.durability.on_close(stream);
    }
}
