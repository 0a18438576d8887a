//! Starts the roles that need a tree: the replica, a frontend, or both.
//!
//! Invariant: the member ports open last, after the client port, so every peer that connects can be served.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use data_dir::host::Host;
use data_dir::recovery::generation::RecoveryStats;
use ids::SessionId;
use metrics::{Metrics, Summary};
use net::buffer::Pool;
use output::outln;
use process::error::RunError;
use runtime::blocking::ThreadPool;
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::sleep;
use tree::tree::Tree;
use zab::config::EnsembleConfig;
use zab::outbox::Epochs;

use super::connections::{Connections, listen};
use super::housekeeping::Housekeeping;
use super::shutdown::DRAIN_PAUSE;
use super::turn::Roles;
use super::wiring::{FrontendEnds, RecoveredData, ReplicaEnds};
use super::{ExecutorContext, ExecutorState, barrier, frontend_tasks, member, saturation};
use crate::frontend::Frontend;
use crate::frontend::connection::incoming::IncomingConnection;
use crate::frontend::connection::tls::ClientTlsAcceptor;
use crate::frontend::context::Context;
use crate::frontend::settings::FrontendSettings;
use crate::link::messages::ToLink;
use crate::mailbox::{Inlet, Outlet};
use crate::replica::log_port::LogPort;
use crate::replica::member::{Member, MemberParts};
use crate::replica::{Replica, ReplicaParts};

/// The id that a standalone server puts into its sessions' top byte, as ZooKeeper's does.
const STANDALONE_SID: u8 = 1;

impl<H: Host> ExecutorState<H> {
    /// Starts the replica, a frontend, or both.
    pub(super) async fn start_roles(
        &mut self,
        loaded: RecoveredData,
        frontend: Option<FrontendEnds>,
        replica: Option<ReplicaEnds>,
        mailbox_room: Rc<Notify>,
    ) -> Result<(), RunError> {
        let RecoveredData {
            tree,
            epochs,
            committed_members,
            snapshot_dir,
            record_len_max,
            cost,
        } = loaded;
        let tree = Rc::new(RefCell::new(own_tree(tree, replica.is_some()).await));
        let now = Now::read();
        let ExecutorContext {
            config,
            added,
            layout,
            shared,
            frontend_count,
            ..
        } = self.context.clone();
        let settings = FrontendSettings::new(config, layout, &self.paths.base, &self.paths.log_base, now.monotonic);
        let result_buffer_bytes = settings.result_buffer_bytes.min(H::limits().result_buffer_bytes_max);
        let settings = Rc::new(FrontendSettings {
            result_buffer_bytes,
            added,
            ..settings
        });
        let replica = replica.map(|ends| {
            let links = ends.to_link;
            let log = self.log.as_ref().filter(|_| !self.context.has_peers);
            let mut prep = settings.prep();
            prep.txn_len_max = prep.txn_len_max.min(record_len_max);
            let log = LogPort::new(
                ends.to_log,
                log.map(|role| Rc::clone(&role.log) as _),
                Arc::clone(&shared),
                prep.txn_len_max,
            );
            let parts = ReplicaParts {
                tree: Rc::clone(&tree),
                applies: frontend.is_none(),
                log: Rc::new(log),
                frontends: ends.to_frontends,
                shared: Arc::clone(&shared),
                settings: prep,
                force_sync: settings.config.local.storage.force_sync,
                // An eighth of a segment. The log itself buffers up to half a segment.
                behind_bytes: u64::from(settings.config.local.storage.segment_size_kib) * 1024 / 8,
                first_session: self.first_session(now),
                tick_ms: settings.tick_time_ms,
                snapshot_dir,
                member: links.and_then(|links| self.member(epochs, committed_members, links)),
            };
            let mut replica = Replica::new(parts, now.monotonic);
            record_recovery_cost(cost, &mut replica.metrics);
            (replica, ends.inlets)
        });
        let orders = replica.is_some();
        let mut sockets = None;
        let frontend = frontend.map(|ends| {
            sockets = Some((ends.number, ends.hand_over, ends.take_over));
            let tree = Rc::clone(&tree);
            let settings = Rc::clone(&settings);
            let context = Context::new((ends.number, frontend_count), settings, tree, ends.to_replica, shared);
            (
                Frontend::new(Context {
                    requests: Rc::clone(&self.requests),
                    ..context
                }),
                ends.from_replica,
            )
        });
        let roles = Roles::start(frontend, replica, self.links.clone(), mailbox_room);
        self.roles = Some(Rc::clone(&roles));
        if orders {
            Housekeeping::<H>::start(&roles, &self.context, cost.records);
            runtime::spawn(barrier::serve(Rc::clone(&roles), self.context.backups.barriers.clone())).detach();
        }
        if let Some((number, hand_over, take_over)) = sockets {
            self.start_serving(&roles, number, hand_over, take_over).await?;
        }
        if orders {
            roles.with_replica(Now::read(), |replica| replica.member().map(Member::open_ports));
        }
        Ok(())
    }

    fn first_session(&self, now: Now) -> SessionId {
        let now_ms = now.wall.to_i64().unsigned_abs();
        match &self.context.config.membership {
            Some(membership) => member::first_session(membership, now_ms),
            None => tree::session::first_session_id(STANDALONE_SID, now_ms),
        }
    }

    fn member(
        &self,
        epochs: Epochs,
        committed: Option<Arc<EnsembleConfig>>,
        links: Outlet<ToLink>,
    ) -> Option<MemberParts> {
        let config = &self.context.config;
        let membership = config.membership.as_ref()?;
        Some(member::parts::<H>(
            config,
            membership,
            &self.paths,
            epochs,
            committed,
            links,
            self.context.stop.clone(),
        ))
    }

    /// Starts accepting connections, from the listening socket or from the frontend that owns it.
    async fn start_serving(
        &mut self,
        roles: &Rc<Roles>,
        number: u16,
        hand_over: Vec<Outlet<IncomingConnection>>,
        take_over: Option<Inlet<IncomingConnection>>,
    ) -> Result<(), RunError> {
        let pool = Pool::new();
        let listener = if take_over.is_none() {
            Some(listen(&self.context.config, &pool).await?)
        } else {
            None
        };
        runtime::spawn(frontend_tasks::step_long_replies(Rc::clone(roles))).detach();
        runtime::spawn(frontend_tasks::flush_rest(Rc::clone(roles))).detach();
        runtime::spawn(frontend_tasks::check_connections(Rc::clone(roles))).detach();
        runtime::spawn(frontend_tasks::time_out_status_queries(Rc::clone(roles))).detach();
        frontend_tasks::reports::start(roles);
        runtime::spawn(frontend_tasks::deliver_kerberos_results(Rc::clone(roles))).detach();
        runtime::spawn(frontend_tasks::apply_reloads(
            Rc::clone(roles),
            self.context.reloads.clone(),
        ))
        .detach();
        let orders = self.context.shared.shedding.orders[usize::from(number)].clone();
        runtime::spawn(frontend_tasks::serve_shed_orders(Rc::clone(roles), orders)).detach();
        runtime::spawn(saturation::hint_when_saturated(Rc::clone(roles), H::cpus())).detach();
        let tls = self
            .context
            .config
            .local
            .tls
            .clone()
            .zip(self.context.certificates.clone());
        let acceptor = tls.map(|(tls, certificates)| ClientTlsAcceptor::new(tls, certificates));
        let connections = Connections::new(
            Rc::clone(roles),
            Arc::clone(&self.context.shared),
            number,
            pool,
            acceptor,
        );
        let connections = Rc::new(connections);
        let timeout_ms = i64::from(self.context.config.local.sessionless_timeout_ms);
        runtime::spawn(Rc::clone(&connections).expire_handshakes(timeout_ms)).detach();
        if let Some(inlet) = take_over {
            runtime::spawn(Rc::clone(&connections).take_over(inlet)).detach();
        }
        if let Some(listener) = listener {
            runtime::spawn(frontend_tasks::serve_status_queries(
                Rc::clone(roles),
                self.context.status_queries.clone(),
            ))
            .detach();
            runtime::spawn(frontend_tasks::serve_node_queries(
                Rc::clone(roles),
                self.context.node_queries.clone(),
            ))
            .detach();
            roles.frontend().open();
            self.accepting = Some(runtime::spawn(connections.accept(listener, hand_over)));
            if let Some(greeting) = self.context.greeting.take() {
                // Print on a separate thread, because a blocked standard output must not stall the executor.
                drop(ThreadPool::serial("greeting").spawn(move || outln!("{greeting}")));
            }
        }
        Ok(())
    }
}

/// Returns this executor's copy of the recovered tree. The replica takes the original, after all others have cloned it.
async fn own_tree(mut shared: Arc<Tree>, is_replica: bool) -> Tree {
    if !is_replica {
        return Tree::clone(&shared);
    }
    loop {
        match Arc::try_unwrap(shared) {
            Ok(tree) => return tree,
            Err(still_shared) => shared = still_shared,
        }
        sleep(DRAIN_PAUSE).await;
    }
}

/// Records the duration of recovery for `mntr`.
fn record_recovery_cost(cost: RecoveryStats, metrics: &mut Metrics) {
    metrics.record(Summary::DbInit, cost.took.as_millis() as u64);
    metrics.record(Summary::SnapLoad, cost.snapshot_took.as_millis() as u64);
    if cost.records > 0 {
        metrics.record(Summary::TxnsLoad, cost.log_took.as_millis() as u64);
        metrics.record(Summary::TxnsLoaded, cost.records);
    }
}
