//! What every part of a frontend may read.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ids::Millis;
use runtime::notify::Notify;
use shared::Shared;
use status::roles::Mode;
use tree::tree::Tree;
use zab::origin::EnsembleId;

use super::pipeline::Backlog;
use super::settings::FrontendSettings;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{ClientConn, ConnId, ToReplica};

/// A frontend's settings, its tree, and the server's mode.
pub(crate) struct Context {
    /// This frontend's number, from 0.
    pub index: u16,
    /// The number of frontends. Server-wide limits such as `globalOutstandingLimit` are divided among them.
    pub count: usize,
    pub settings: Rc<FrontendSettings>,
    pub tree: Rc<RefCell<Tree>>,
    pub to_replica: Outlet<ToReplica>,
    pub shared: Arc<Shared>,
    pub mode: Mode,
    /// The monotonic time at which `mode` began.
    pub mode_since: Millis,
    /// The member has no leader, and its clients wait for the next one.
    pub is_suspended: bool,
    /// The ensemble id at the time when this member last began to serve. `None` on a standalone server, before the
    /// member first serves, or if the members have not agreed on an id.
    pub ensemble_id: Option<EnsembleId>,
    /// Whether the leader under which this member last began to serve is unable to prepare ClickHouse Keeper's writes.
    pub leader_lacks_extensions: bool,
    /// How long the replica has been stalled, or `None` unless the current stall has lasted at least
    /// `ringkeeper.suspectAfterMs`. See `replica_stall.rs`.
    pub replica_stalled_ms: Option<u64>,
    /// Totals over the pipelines of all connections.
    pub backlog: Rc<Cell<Backlog>>,
    /// The number of requests since startup, shared with the other roles on the executor.
    pub requests: Rc<Cell<u64>>,
    pub wakeups: Rc<Wakeups>,
}

/// Wakes the executor's tasks when a frontend has work for them.
#[derive(Default)]
pub(crate) struct Wakeups {
    /// A reply that has waited can continue.
    pub long_reply: Notify,
    /// The connections whose outbox has become empty, for the task that `long_reply` wakes.
    pub drained: RefCell<Vec<ConnId>>,
    /// A turn has ended with replies still unsent.
    pub flush: Notify,
    /// A status query has started, and needs a timeout.
    pub status_query: Notify,
    /// The replica's last message has arrived.
    pub ended: Notify,
}

impl Wakeups {
    /// Reports that a connection's outbox has become empty.
    pub(crate) fn on_drained(&self, id: ConnId) {
        self.drained.borrow_mut().push(id);
        self.long_reply.notify();
    }
}

impl Context {
    /// Creates the context of frontend `index` of `count`. A member of an ensemble serves no clients at first.
    pub(crate) fn new(
        (index, count): (u16, usize),
        settings: Rc<FrontendSettings>,
        tree: Rc<RefCell<Tree>>,
        to_replica: Outlet<ToReplica>,
        shared: Arc<Shared>,
    ) -> Context {
        let mode = if settings.config.membership.is_some() {
            Mode::Idle
        } else {
            Mode::Standalone
        };
        let mode_since = settings.started;

        Context {
            index,
            count,
            settings,
            tree,
            to_replica,
            shared,
            mode,
            mode_since,
            is_suspended: false,
            ensemble_id: None,
            leader_lacks_extensions: false,
            replica_stalled_ms: None,
            backlog: Rc::default(),
            requests: Rc::default(),
            wakeups: Rc::default(),
        }
    }

    /// Returns whether this is frontend 0. It alone logs and counts the events that every frontend sees, such as an
    /// applied transaction, so that they are reported once.
    pub(crate) fn is_first_frontend(&self) -> bool {
        self.index == 0
    }

    /// Returns the last applied zxid, as a reply carries it.
    #[inline]
    pub(crate) fn zxid(&self) -> i64 {
        self.tree.borrow().last_zxid().to_wire()
    }

    /// Returns the name under which the replica knows one of this frontend's connections.
    pub(crate) fn origin(&self, conn: ConnId) -> ClientConn {
        ClientConn {
            frontend: self.index,
            conn,
        }
    }

    /// Returns whether clients are served. They are not without a leader, or on a leader with `leaderServes=no`.
    pub(crate) fn serves_clients(&self) -> bool {
        match self.mode {
            Mode::Idle => false,
            Mode::Leader => {
                let membership = self.settings.config.membership.as_ref();
                membership.is_none_or(|membership| membership.leader_serves)
            }
            Mode::Standalone | Mode::Follower | Mode::Observer | Mode::ReadOnly => true,
        }
    }
}
