//! The lifecycle of one executor: it starts its roles, runs until the server stops, and shuts them down in order.
//!
//! Startup connects the mailboxes, recovers the data (log role), gives the replica and each frontend a tree, and
//! spawns the tasks.
//!
//! Invariant: shutdown follows the flow of messages. The replica stops accepting requests and waits for those in
//! flight. It then sends `End` to the frontends and the log, which stop after receiving it.

pub(crate) mod barrier;
pub mod client_ports;
mod compaction;
pub mod connections;
mod founder;
pub(crate) mod frontend_tasks;
pub(crate) mod housekeeping;
mod limits;
mod listed_ports;
mod member;
pub(crate) mod polling;
mod release;
mod roles;
mod shutdown;
mod space_keeper;
pub mod turn;
pub(crate) mod wiring;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::auto_limits::Copies;
use config::{Config, LogOverlap, LogStrategy, Purge};
use data_dir::host::Host;
use data_dir::member_list;
use data_dir::member_store::MemberStore;
use data_dir::recovery::data_paths::DataPaths;
use data_dir::recovery::generation::RecoveryStats;
use data_dir::recovery::{self, Recovery, WriteMode};
use data_dir::server_log::ServerLog;
use process::dump::DumpEntry;
use process::error::RunError;
use process::reload::Reloads;
use process::signals::Stop;
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::request_channel::RequestChannel;
use runtime::{Task, work};
use security::certificates::Certificates;
use shared::channels::{BackupChannels, NodeQuery, NodeView};
use shared::polling::Polling;
use shared::{MemberLease, PasswordPolicy, Shared};
use status::command::FourLetterCommand;
use status::status_report::StatusReport;
use storage::pacer::{CommitPath, Pacer};
use storage::segment::Format;
use storage::{Disk, Strategy, Wait};
use tree::code::Code;
use tree::password::PasswordKind;
use tree::tree::Tree;
use tuning::{Plan, Role};
use zab::standing::Standing;

use crate::frontend::four_letter::TRACE_MASK_DEFAULT;
use crate::link::LinkSettings;
use crate::link::configure::link_settings;
use crate::link::links::Links;
use crate::link::messages::{HeartbeatEnds, LinkEnds};
use crate::log::LogTasks;
use crate::log::backup_retention::BackupRetention;
use crate::log::backup_source::serve_log_ranges;
use crate::log::backup_start::serve_starts;
use crate::log::scrub::Scrubber;
use crate::log::wait::{RecentLoad, WaitRule};
use crate::mailbox::messages::{FromLog, ToLog};
use crate::mailbox::{Inlet, Outlet};
use crate::monitor;
pub(crate) use limits::publish_first as publish_first_limits;
use turn::Roles;
use wiring::{LogEnds, RecoveredData, RecoveredMember, Wired, Wiring};

/// The configuration and shared handles that every executor receives.
#[derive(Clone)]
pub struct ExecutorContext {
    /// The server's configuration.
    pub config: Config,
    /// Which executor holds which roles, as text.
    pub layout: String,
    /// Printed once the server is listening.
    pub greeting: Option<String>,
    /// The signal to stop, with its reason.
    pub stop: Stop,
    /// Flags and counters shared by all executors.
    pub shared: Arc<Shared>,
    /// Lets other threads request status reports from a frontend.
    pub status_queries: RequestChannel<FourLetterCommand, StatusReport>,
    /// Lets other threads read znodes.
    pub node_queries: RequestChannel<NodeQuery, Result<NodeView, Code>>,
    /// Lets other threads request snapshots and log for backups.
    pub backups: BackupChannels,
    /// Delivers reloaded settings.
    pub reloads: Reloads,
    /// The TLS configuration of the client port.
    pub certificates: Option<Certificates>,
    /// The number of frontends.
    pub frontend_count: usize,
    /// How many threads each frontend may use for TLS handshakes. Together they take the CPUs that no executor needs.
    pub handshake_threads: usize,
    /// The copies of the state for which the automatic limits leave memory.
    pub copies: Copies,
    /// The settings of the link role. `None` on a standalone server.
    pub link: Option<LinkSettings>,
    /// Whether the server is a member of an ensemble. The replica then always reaches the log through its mailbox.
    pub has_peers: bool,
    /// Called before the recovered data can change.
    pub on_recovered: Option<RecoveryHook>,
}

/// A function that receives the last recovered zxid. Its error ends the start.
pub type RecoveryHook = fn(&Config, ids::Zxid) -> Result<(), RunError>;

impl ExecutorContext {
    /// Creates the context of a server without a greeting, reloads or TLS for clients.
    ///
    /// # Errors
    /// The certificates for the other members cannot be read.
    pub fn new(config: Config, plan: &Plan, stop: Stop) -> Result<ExecutorContext, RunError> {
        let frontend_count = plan.holders(Role::Serve).count();
        let mut shared = Shared::new(frontend_count, TRACE_MASK_DEFAULT);
        if config.membership.is_none() {
            shared.lease = MemberLease::standalone();
        }
        shared.polling = Polling::new(polling::rule(&config, plan));
        if !config.local.auth.allows_secret_passwords {
            shared.passwords = PasswordPolicy::new(PasswordKind::Computed);
        } else if config.membership.is_none() {
            shared.passwords.decide(PasswordKind::Secret);
        }
        let link = match &config.membership {
            Some(membership) => Some(link_settings(membership)?),
            None => None,
        };
        Ok(ExecutorContext {
            link,
            has_peers: config.membership.is_some(),
            config,
            layout: plan.to_string(),
            greeting: None,
            stop,
            shared: Arc::new(shared),
            status_queries: RequestChannel::default(),
            node_queries: RequestChannel::default(),
            backups: BackupChannels::default(),
            reloads: Reloads::default(),
            certificates: None,
            on_recovered: None,
            frontend_count,
            handshake_threads: (plan.spare_cpus / frontend_count).max(1),
            copies: Copies::of(plan),
        })
    }
}

/// Runs this executor's roles until the server stops.
///
/// # Errors
/// A role failed to start, or the server had to stop.
pub(crate) async fn run_executor<H: Host>(
    context: ExecutorContext,
    wiring: Wiring,
    dump: DumpEntry,
) -> Result<(), RunError> {
    work::set_slice_halvings(H::limits().slice_halvings);
    runtime::spawn(release::serve_collections(context.shared.compaction.add_executor())).detach();
    let mailbox_room = Rc::new(Notify::default());
    let Wired {
        frontend,
        replica,
        log,
        link,
        heartbeat,
        loaded,
    } = wiring.connect(&mailbox_room).await;
    let paths = DataPaths::new(&context.config);
    let mut executor = ExecutorState::<H> {
        context,
        paths,
        log: None,
        roles: None,
        accepting: None,
        links: None,
        requests: Rc::default(),
    };

    if let Some(ends) = log {
        let is_dedicated = loaded.is_none() && link.is_none();
        executor.start_log(ends, is_dedicated).await?;
    }

    if let (Some(ends), Some(heartbeat)) = (link, heartbeat) {
        executor.links = Some(executor.start_link(ends, heartbeat));
    }
    if let Some(loaded) = loaded {
        // The sender is dropped if recovery failed. The log's executor reports that error.
        let Ok(loaded) = loaded.await else { return Ok(()) };
        executor.start_roles(loaded, frontend, replica, mailbox_room).await?;
    }

    executor.serve_thread_dumps(dump);
    let reason = executor.context.stop.wait().await;
    executor.end(reason).await
}

/// The roles running on this executor.
struct ExecutorState<H: Host> {
    context: ExecutorContext,
    paths: DataPaths,
    log: Option<LogRole<H::Disk>>,
    roles: Option<Rc<Roles>>,
    accepting: Option<Task<()>>,
    links: Option<Rc<Links>>,
    /// The number of client requests received on this executor since startup.
    requests: Rc<Cell<u64>>,
}

/// The state of the log role, on the executor that runs it.
struct LogRole<D: Disk> {
    log: Rc<ServerLog<D>>,
    store: Rc<MemberStore<D>>,
    /// Notified when the replica has sent `End`.
    ended: Rc<Notify>,
}

impl<H: Host> ExecutorState<H> {
    /// Recovers the data, sends it to the executors that need a tree, and starts the log's tasks.
    ///
    /// `is_dedicated` is set if this executor has no other role.
    async fn start_log(&mut self, ends: LogEnds, is_dedicated: bool) -> Result<(), RunError> {
        let config = &self.context.config;
        let disk = H::disk();
        let mode = WriteMode {
            strategy: self.write_strategy(is_dedicated),
            format: self.log_format(),
        };
        let recovered = recovery::recover_or_heal::<H>(config, &self.paths, mode).await?;
        let Recovery {
            mut tree,
            standing,
            store,
            cost,
            ..
        } = recovered;
        if let Some(on_recovered) = self.context.on_recovered {
            on_recovered(config, tree.last_zxid())?;
        }
        let standing = founder::take_marker(&disk, config, &store, standing).await?;

        let member = self.recover_member(&disk, &store, &mut tree, standing, cost).await?;
        let generation = store.paths().generation;
        monitor::notify(|monitor| monitor.on_loaded(&tree, member.epochs, generation, standing.is_damaged()));

        let record_len_max = store.log().log().options().record_len_max;
        let tree = Arc::new(tree);
        let snapshot_dir = store.paths().snapshots();
        for delivery in ends.deliveries {
            let data = RecoveredData {
                tree: Arc::clone(&tree),
                member: member.clone(),
                snapshot_dir: snapshot_dir.clone(),
                record_len_max,
                cost,
            };
            // The receiving executor may have stopped already.
            drop(delivery.send(data));
        }
        drop(tree);

        let tasks = self.log_tasks(store, ends.to_replica, is_dedicated);
        self.log = Some(self.spawn_log_tasks(tasks, disk, ends.from_replica));
        Ok(())
    }

    /// Determines the committed member list, taking the operator's edits into account, and reports what was loaded.
    async fn recover_member(
        &self,
        disk: &H::Disk,
        store: &MemberStore<H::Disk>,
        tree: &mut Tree,
        standing: Standing,
        cost: RecoveryStats,
    ) -> Result<RecoveredMember, RunError> {
        let config = &self.context.config;
        let mut committed = None;
        if config.membership.is_some() && config.ensemble.reconfig_enabled {
            committed = store.committed_members().await?;
        } else if config.membership.is_some() {
            store.remove_members().await?;
        }

        let mut replaced = member_list::ReplacedVersions::default();
        if standing.is_damaged() {
            self.context.shared.observations.set_damaged(true);
            // Damaged data does not show which member lists it held, so an operator's edit of the list cannot be
            // recorded now. A later start records it.
            committed = member_list::unless_replaced(disk, config, committed);
        } else {
            tracing::info!(
                zxid = %tree.last_zxid(),
                znodes = tree.node_count(),
                sessions = tree.sessions().len(),
                took = ?cost.took,
                "data loaded"
            );
            replaced = member_list::apply_edits(disk, config, &self.paths, tree, &mut committed).await?;
        }

        Ok(RecoveredMember {
            epochs: store.epochs(),
            committed,
            replaced,
            standing,
        })
    }

    /// Spawns the tasks that write the log, serve backups and verify the files.
    fn spawn_log_tasks(&self, tasks: LogTasks<H::Disk>, disk: H::Disk, from_replica: Inlet<ToLog>) -> LogRole<H::Disk> {
        let context = &self.context;
        let storage = &context.config.local.storage;
        let log = Rc::clone(&tasks.log);
        let store = Rc::clone(&tasks.store);

        // The space keeper on the replica's executor has not measured the disk yet. Until it does, no amount of free
        // space counts as ample, so the log asks before it creates a segment and cannot use up the space for a
        // snapshot.
        context.shared.disk_space.set_ample_bytes(u64::MAX);
        let commit_path = if context.has_peers {
            CommitPath::Quorum
        } else {
            CommitPath::OwnDisk
        };
        tasks.spawn(Pacer::new(H::limits().overlap_depth, commit_path));

        runtime::spawn(serve_log_ranges(Rc::clone(&store), context.backups.log.clone())).detach();
        let starts = context.backups.starts.clone();
        runtime::spawn(serve_starts(disk.clone(), Rc::clone(&store), starts)).detach();
        let positions = context.backups.positions.clone();
        let held_max_bytes = u64::from(storage.backup_log_max_mib) << 20;
        let retention = BackupRetention::restore(Rc::clone(&log), disk.clone(), store.paths().base, held_max_bytes);
        runtime::spawn(retention.run(positions)).detach();
        Scrubber::start(disk, storage.scrub, Rc::clone(&store), Arc::clone(&context.shared));

        let ended = Rc::new(Notify::default());
        runtime::spawn(tasks.take_entries(from_replica, Rc::clone(&ended))).detach();
        LogRole { log, store, ended }
    }

    fn log_tasks(
        &self,
        store: MemberStore<H::Disk>,
        reports: Outlet<FromLog>,
        is_dedicated: bool,
    ) -> LogTasks<H::Disk> {
        LogTasks {
            log: Rc::clone(store.log()),
            store: Rc::new(store),
            reported: Rc::default(),
            reports: Rc::new(reports),
            shared: Arc::clone(&self.context.shared),
            stop: self.context.stop.clone(),
            sync_warning: Duration::from_millis(self.context.config.local.storage.sync_warning_ms.into()),
            wait: Rc::new(RefCell::new(self.wait_rule(is_dedicated))),
            requests: Rc::clone(&self.requests),
        }
    }

    /// Returns the configured strategy, or logs that this member uses `buffered` instead.
    ///
    /// A member never blocks its other roles, and never stores into a map. A store waits for a frozen file system, and
    /// before Linux 6.6 it meanwhile keeps every other thread from allocating memory.
    fn usable_strategy(&self, is_dedicated: bool) -> LogStrategy {
        let configured = match self.context.config.local.storage.strategy {
            LogStrategy::Mapped if self.context.has_peers => "mapped",
            LogStrategy::Blocking if self.context.has_peers && !is_dedicated => "blocking",
            usable => return usable,
        };
        tracing::info!(
            "using the log strategy buffered instead of {configured}, so that a frozen disk cannot block this member"
        );
        LogStrategy::Buffered
    }

    /// Chooses how the log is written.
    ///
    /// If a member's log shares its executor with other roles, `DirectDsync` is preferred, because it takes the least
    /// CPU time. A failed `DirectDsync` write cannot be retried. That strategy is therefore the default only on file
    /// systems that overwrite in place, where a full disk cannot make the write fail. `forceSync=no` needs the page cache.
    fn write_strategy(&self, is_dedicated: bool) -> Strategy {
        let is_shared = self.context.has_peers && !is_dedicated;
        let force_sync = self.context.config.local.storage.force_sync;
        match self.usable_strategy(is_dedicated) {
            LogStrategy::Auto | LogStrategy::Direct | LogStrategy::DirectDsync if !force_sync => Strategy::Buffered,
            LogStrategy::Auto if is_shared && H::disk().overwrites_in_place(&self.paths.log_base) => {
                Strategy::DirectDsync
            }
            configured => recovery::strategy(configured),
        }
    }

    /// Chooses the format of new segments, and with it whether writes may overlap. Those writes are direct, so a strategy
    /// that asks for the page cache excludes them, and so does `forceSync=no`.
    fn log_format(&self) -> Format {
        let storage = &self.context.config.local.storage;
        let is_wanted = match storage.overlap {
            LogOverlap::On => true,
            // A log that is never purged would fill its volume up to twenty times as fast.
            LogOverlap::Auto => storage.retention.purge != Purge::Never,
            LogOverlap::Off => false,
        };
        let allows_direct = matches!(
            storage.strategy,
            LogStrategy::Auto | LogStrategy::Direct | LogStrategy::DirectDsync
        );
        if is_wanted && allows_direct && storage.force_sync && H::disk().supports_overlap(&self.paths.log_base) {
            Format::Gapped
        } else {
            Format::Dense
        }
    }

    /// Chooses how to wait for an fsync. By default, an executor that runs only the log blocks its thread. A member
    /// never blocks its other roles.
    fn wait_rule(&self, is_dedicated: bool) -> WaitRule {
        match self.context.config.local.storage.strategy {
            _ if self.context.has_peers && !is_dedicated => WaitRule::Always(Wait::Async),
            LogStrategy::Blocking => WaitRule::Always(Wait::Blocking),
            LogStrategy::Auto | LogStrategy::Direct | LogStrategy::DirectDsync if is_dedicated => {
                WaitRule::Always(Wait::Blocking)
            }
            LogStrategy::Auto if !self.context.has_peers => WaitRule::Adaptive(RecentLoad::default()),
            _ => WaitRule::Always(Wait::Async),
        }
    }

    /// Starts the link role.
    ///
    /// # Panics
    /// If there are no link settings. A plan has a link role only for an ensemble member.
    fn start_link(&self, ends: LinkEnds, heartbeat: HeartbeatEnds) -> Rc<Links> {
        let settings = self.context.link.clone();
        let settings = settings.expect("an executor with the link role has link settings");
        Links::new(settings, ends, self.context.stop.clone()).start_quorum_port(heartbeat)
    }

    /// Spawns the task that answers thread dump requests for this executor's roles.
    fn serve_thread_dumps(&self, entry: DumpEntry) {
        let roles = self.roles.clone();
        let log = self.log.as_ref().map(|role| Rc::clone(&role.log));
        let links = self.links.clone();
        let describe = move || describe_roles(roles.as_deref(), log.as_deref(), links.as_deref());
        runtime::spawn(entry.answer(describe)).detach();
    }
}

/// Returns one line about the state of the given roles, for a thread dump.
fn describe_roles<D: Disk>(roles: Option<&Roles>, log: Option<&ServerLog<D>>, links: Option<&Links>) -> String {
    let mut parts = Vec::new();
    if let Some(roles) = roles {
        if roles.has_frontend() {
            parts.push(format!("serve: {}", roles.frontend().describe(Now::read())));
        }
        if roles.has_replica() {
            parts.push(format!("replica: {}", roles.replica().status_line()));
        }
    }
    if let Some(log) = log {
        let log = log.log();
        let pending = log.pending();
        let durable = log.durable_seq();
        parts.push(format!(
            "log: {pending} bytes awaiting sync, durable up to 0x{durable:x}"
        ));
    }
    if let Some(links) = links {
        parts.push(format!("link: {} connections to members", links.connections()));
    }
    parts.join("; ")
}
