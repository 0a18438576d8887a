//! Status queries: collect the state of every frontend and of the replica, for a four-letter command or the admin
//! port.
//!
//! The query goes to the replica, which forwards it to every frontend. Each frontend's part comes back through the
//! replica. The result is built when all parts have arrived, or from the available parts after
//! [`STATUS_QUERY_TIMEOUT`]. With one executor, all of this happens in one turn.
//!
//! Each part has a bounded size. A command whose output grows with the data waits in a `Lane` instead, and a task in
//! `executor/frontend_tasks/reports.rs` builds its report page by page.
//!
//! Invariant: the requesting connection waits in `Closing`. Nothing more is read from it, and the output is its last
//! reply.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use metrics::Metrics;
use proto::record::ControlEnvelope;
use runtime::clock::Now;
use runtime::notify::Notify;
use status::command::FourLetterCommand;
use status::roles::{FrontendStatus, ReplicaStatus, RoleStatus, StatusQueryId};
use status::status_report::StatusReport;

use crate::frontend::context::Context;
use crate::mailbox::messages::{ConnId, ToReplica};

/// How long a query waits for its parts. A responsive frontend should need less than 1% of this time.
pub(crate) const STATUS_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The most requests that wait in one lane. Further ones are refused.
pub(crate) const WAITING_MAX: usize = 1024;

/// A queue of requests for large reports. A lane's reports are built one at a time, which bounds their memory.
#[derive(Default)]
pub(crate) struct Lane {
    waiting: RefCell<VecDeque<(Requester, FourLetterCommand)>>,
    added: Notify,
}

impl Lane {
    /// Waits for the oldest request.
    pub(crate) async fn next(&self) -> (Requester, FourLetterCommand) {
        loop {
            if let Some(request) = self.waiting.borrow_mut().pop_front() {
                return request;
            }
            self.added.wait().await;
        }
    }

    /// Removes the waiting requests for `command`.
    pub(crate) fn take_all(&self, command: FourLetterCommand) -> Vec<Requester> {
        let mut taken = Vec::new();
        let mut others = VecDeque::new();
        for (requester, requested) in self.waiting.take() {
            if requested == command {
                taken.push(requester);
            } else {
                others.push_back((requester, requested));
            }
        }
        self.waiting.replace(others);
        taken
    }
}

/// The status queries in progress on this frontend.
#[derive(Default)]
pub(crate) struct StatusQueries {
    /// The number of the last query.
    last_number: u32,
    open: Vec<(Requester, StatusQuery)>,
    /// The lanes for metrics, for lists of connections, for the sizes of directories, and for all other scans. They are
    /// separate so that the first two wait neither for a list of a million watches nor for a disk.
    pub lanes: [Rc<Lane>; 4],
}

/// A status query and the parts collected so far.
#[derive(Debug)]
pub(crate) struct StatusQuery {
    number: u32,
    began: Instant,
    pub command: FourLetterCommand,
    /// The number of parts that have not arrived.
    pub missing: usize,
    /// The merged metrics of all roles.
    pub metrics: Metrics,
    pub frontends: Vec<FrontendStatus>,
    pub replica: ReplicaStatus,
}

/// The origin of a query.
#[derive(Debug)]
pub(crate) enum Requester {
    /// A connection, which gets the command's text output.
    Client(ConnId),
    /// Another thread or task, which formats the result itself.
    Thread(oneshot::Sender<StatusReport>),
    /// A control request, which may come from another member.
    Control(Box<ControlEnvelope>),
}

impl StatusQueries {
    /// Returns whether no query waits for parts. Requests in a lane do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Begins a query, or queues the request in its lane. Returns the requester as the error if the lane is full.
    pub(crate) fn submit(
        &mut self,
        requester: Requester,
        command: FourLetterCommand,
        context: &Context,
        now: Now,
    ) -> Result<(), Requester> {
        let [metrics, connections, directories, others] = &self.lanes;
        let lane = match command {
            FourLetterCommand::Mntr => metrics,
            // A single frontend knows the totals of its watches without a scan.
            FourLetterCommand::Wchs if context.count == 1 => metrics,
            FourLetterCommand::Cons | FourLetterCommand::Stat | FourLetterCommand::Crst => connections,
            FourLetterCommand::Conf | FourLetterCommand::Dirs => directories,
            _ if command.scans_clients() => others,
            _ => {
                self.begin(requester, command, context, now);
                return Ok(());
            }
        };
        if lane.waiting.borrow().len() == WAITING_MAX {
            return Err(requester);
        }
        lane.waiting.borrow_mut().push_back((requester, command));
        lane.added.notify();
        Ok(())
    }

    /// Asks every role for its part of a new query.
    pub(crate) fn begin(&mut self, requester: Requester, command: FourLetterCommand, context: &Context, now: Now) {
        self.last_number = self.last_number.wrapping_add(1);
        let query = StatusQuery {
            number: self.last_number,
            began: now.instant,
            command,
            // One part comes from each frontend, and one from the replica.
            missing: context.count + 1,
            metrics: context.shared.admin_metrics(),
            frontends: Vec::new(),
            replica: ReplicaStatus::default(),
        };
        self.open.push((requester, query));

        let id = StatusQueryId {
            frontend: context.index,
            number: self.last_number,
        };
        context.to_replica.post(ToReplica::QueryStatus(id, command));
        context.wakeups.status_query.notify();
    }

    /// Adds a part, unless its query has timed out. Returns the query if it is now complete.
    pub(crate) fn on_part(&mut self, id: StatusQueryId, mut part: RoleStatus) -> Option<(Requester, StatusQuery)> {
        let at = self.open.iter().position(|(_, query)| query.number == id.number)?;
        let (_, query) = &mut self.open[at];
        let metrics = match &mut part {
            RoleStatus::Frontend(status) => status.metrics.take(),
            RoleStatus::Replica(status) => status.metrics.take(),
        };
        // Most commands need no metrics, and merging even empty ones is slow.
        if let Some(metrics) = &metrics {
            query.metrics.merge(metrics);
        }
        match part {
            RoleStatus::Frontend(status) => query.frontends.push(status),
            RoleStatus::Replica(status) => query.replica = status,
        }

        query.missing -= 1;
        if query.missing > 0 {
            return None;
        }
        Some(self.open.swap_remove(at))
    }

    /// Removes a query that has timed out, if there is one, and logs that.
    pub(crate) fn take_expired(&mut self, now: Now) -> Option<(Requester, StatusQuery)> {
        let is_expired = |query: &StatusQuery| now.instant >= query.began + STATUS_QUERY_TIMEOUT;
        let at = self.open.iter().position(|(_, query)| is_expired(query))?;
        let (requester, query) = self.open.swap_remove(at);
        // The key `word` is the four-letter command, and is part of the log format.
        tracing::warn!(
            word = ?query.command, missing = query.missing,
            "status query timed out: the result lacks the data of some cores"
        );
        Some((requester, query))
    }
}
