//! One executor's life: takes up its roles, serves until the server stops, and gives them up in order.
//!
//! Flow       mailboxes connected -> (log) recovery -> (replica, serve) a tree each -> tasks -> (signal) -> drain -> end.
//! Invariant  the end goes in the direction of the messages: the replica takes nothing more and waits for what is in
//!            flight, then tells serving cores and log that nothing follows; they end when they have heard it.

mod doing;
mod end;
mod founder;
mod member;
mod roles;
pub mod shared;
pub mod turn;
pub mod wiring;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, LogStrategy};
use glommio::task::JoinHandle;
use storage::{DirLock, OsDisk, Wait};
use tree::code::Code;

use crate::backup_source::{Copies, lend_log, retention};
use crate::error::RunError;
use crate::link::LinkSettings;
use crate::link::links::Links;
use crate::log::member_store::Keeper;
use crate::log::recovery::data_paths::DataPaths;
use crate::log::recovery::{self, Recovery};
use crate::log::server_log::ServerLog;
use crate::log::wait::{Moments, WaitRule};
use crate::log::{Glommio, Pipeline};
use crate::mailbox::Outlet;
use crate::mailbox::messages::FromLog;
use crate::process::reload::Reloads;
use crate::process::signals::Stop;
use crate::security::certificates::Certificates;
use crate::serve::four_letter::known::Report;
use crate::serve::four_letter::word::Word;
use crate::serve::inspect::browse::{Shown, Wish};
use crate::start::dump::DumpEntry;
use crate::task::notify::Notify;
use crate::task::request_channel::Desk;
use shared::Shared;
use turn::Roles;
use wiring::{LinkEnds, Loaded, LogEnds, Wired, Wiring};

/// What all executors of a server are given.
#[derive(Clone)]
pub struct Common {
    /// The settings.
    pub config: Config,
    /// Which executor holds which roles, as text.
    pub layout: String,
    /// Printed once the server listens.
    pub greeting: Option<String>,
    /// Why the server stops, when it does.
    pub stop: Stop,
    /// What all executors see.
    pub shared: Arc<Shared>,
    /// Where other threads ask a serving core what the server knows.
    pub desk: Desk<Word, Report>,
    /// Where they ask for nodes.
    pub views: Desk<Wish, Result<Shown, Code>>,
    /// Where they ask for its data.
    pub copies: Copies,
    /// Settings that change while the server runs.
    pub reloads: Reloads,
    /// TLS of the client port.
    pub certificates: Option<Certificates>,
    /// How many serve.
    pub serve_cores: usize,
    /// What the link needs to know; `None` on a server without peers.
    pub link: Option<LinkSettings>,
    /// Whether this is a member of an ensemble: then the log takes orders, wherever it is.
    pub has_peers: bool,
}

/// Runs the roles that live on this executor until the server stops.
///
/// # Errors
/// When they cannot start, or had to stop.
pub async fn live(common: Common, wiring: Wiring, dump: DumpEntry) -> Result<(), RunError> {
    let relief = Rc::new(Notify::default());
    let Wired { serve, replica, log, link, loaded } = wiring.connect(&relief).await;
    let paths = DataPaths::new(&common.config);
    let mut life =
        Life { common, paths, log: None, roles: None, accepting: None, links: None, requests: Rc::default() };
    if let Some(ends) = log {
        life.start_log(ends, loaded.is_none()).await?;
    }
    life.links = link.map(|ends| life.start_link(ends));
    if let Some(loaded) = loaded {
        // Nothing comes when recovery has failed, and whoever has tried it says why.
        let Ok(loaded) = loaded.await else { return Ok(()) };
        life.start_roles(loaded, serve, replica, relief).await?;
    }
    life.answer_for(dump);
    let reason = life.common.stop.wait().await;
    life.end(reason).await
}

/// What lives on this executor.
struct Life {
    common: Common,
    paths: DataPaths,
    log: Option<LogLife>,
    roles: Option<Rc<Roles>>,
    accepting: Option<JoinHandle<io::Result<()>>>,
    links: Option<Rc<Links>>,
    /// Of the clients here, since the start.
    requests: Rc<Cell<u64>>,
}

/// The log, where it lives.
struct LogLife {
    log: Rc<ServerLog>,
    /// Rung when the replica has posted its last.
    ended: Rc<Notify>,
    _locks: Vec<DirLock>,
}

impl Life {
    /// Recovers, gives everybody what was recovered, and looks after the log from then on.
    async fn start_log(&mut self, ends: LogEnds, is_alone: bool) -> Result<(), RunError> {
        let config = &self.common.config;
        recovery::restored::take_place(config)?;
        // First, as the locks are files.
        recovery::refuse_foreign_data(config, &self.paths)?;
        let locks = recovery::lock(&self.paths, config)?;
        let strategy = recovery::strategy(config.local.storage.strategy);
        let Recovery { tree, epochs, keeper, cost } = recovery::recover(config, &self.paths, strategy).await?;
        tracing::info!(zxid = %tree.last_zxid(), znodes = tree.node_count(), sessions = tree.sessions().len(), took = ?cost.took, "data loaded");
        let epochs = founder::take_marker(config, &keeper, epochs).await?;
        let record_len_max = keeper.log().log().options().record_len_max;
        let (tree, snapshot_dir) = (Arc::new(tree), keeper.paths().snapshots());
        for delivery in ends.deliveries {
            let (tree, snapshot_dir) = (Arc::clone(&tree), snapshot_dir.clone());
            // An executor that has ended wants nothing more.
            drop(delivery.send(Loaded { tree, epochs, snapshot_dir, record_len_max, cost }));
        }
        drop(tree);
        let (log, ended) = (Rc::clone(keeper.log()), Rc::new(Notify::default()));
        let pipeline = self.pipeline(keeper, ends.to_replica, is_alone);
        pipeline.spawn();
        glommio::spawn_local(lend_log(Rc::clone(&pipeline.keeper), self.common.copies.log.clone())).detach();
        let (positions, held_mib) = (self.common.copies.positions.clone(), config.local.storage.backup_log_max_mib);
        glommio::spawn_local(retention::hold_log(Rc::clone(&log), positions, u64::from(held_mib) << 20)).detach();
        glommio::spawn_local(pipeline.take_entries(ends.from_replica, Rc::clone(&ended))).detach();
        self.log = Some(LogLife { log, ended, _locks: locks });
        Ok(())
    }

    fn pipeline(&self, keeper: Keeper<OsDisk>, reports: Outlet<FromLog>, is_alone: bool) -> Pipeline {
        Pipeline {
            log: Rc::clone(keeper.log()),
            keeper: Rc::new(keeper),
            runtime: Glommio,
            reported: Rc::default(),
            reports: Rc::new(reports),
            shared: Arc::clone(&self.common.shared),
            stop: self.common.stop.clone(),
            sync_warning: Duration::from_millis(self.common.config.local.storage.sync_warning_ms.into()),
            wait: Rc::new(RefCell::new(self.wait_rule(is_alone))),
            requests: Rc::clone(&self.requests),
        }
    }

    /// A thread that has nothing but the log waits by itself.
    fn wait_rule(&self, is_alone: bool) -> WaitRule {
        match self.common.config.local.storage.strategy {
            LogStrategy::Blocking => WaitRule::Always(Wait::Blocking),
            LogStrategy::Auto if is_alone => WaitRule::Always(Wait::Blocking),
            LogStrategy::Auto if !self.common.has_peers => WaitRule::ByMoment(Moments::default()),
            _ => WaitRule::Always(Wait::Async),
        }
    }

    /// Takes up the link.
    ///
    /// # Panics
    /// Without settings: a plan has a link only for a server with peers.
    fn start_link(&self, ends: LinkEnds) -> Rc<Links> {
        let settings = self.common.link.clone().expect("whoever has a link has its settings");
        let links = Rc::new(Links::new(settings, ends, self.common.stop.clone()));
        links.spawn();
        links
    }
}
