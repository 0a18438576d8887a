//! The replica role: orders all writes and tracks sessions.
//!
//! A write takes this path:
//!
//! 1. [`Replica::handle`] receives it from a frontend. A follower or observer forwards it to the leader
//!    (`member/learning.rs`), where it arrives in `member/leading.rs`.
//! 2. `write.rs` checks it against the tree and the outstanding changes, and turns it into a transaction.
//! 3. `log_port.rs` passes the transaction to the log role. A leader also proposes it to its followers (`member/mod.rs`).
//! 4. `announce.rs` learns that it is committed, and sends it to every frontend, in order.
//!
//! The other files are not on this path: `sessions.rs` opens and expires sessions, `snapshots.rs` and `housekeeping.rs` do
//! background work, and the rest of `member/` handles elections, catching up and reconfiguration.
//!
//! Invariant on a standalone server: applied <= announced <= durable <= prepared, by zxid. A member announces what a
//! quorum has on disk.
//!
//! Client connections belong to the serve role, and disk I/O to the log role.

mod announce;
mod control;
pub mod housekeeping;
pub mod log_port;
pub mod member;
#[cfg(test)]
mod replay_tests;
mod sessions;
pub mod snapshots;
mod status;
mod syncs;
mod write;

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use ::status::command::FourLetterCommand;
use ::status::roles::{ReplicaStatus, RoleStatus, StatusQueryId};
use data_dir::snapshot::config_in_tree;
use ids::{Millis, SessionId, Xid, Zxid};
use metrics::Metrics;
use process::shared::{LogRoom, Shared};
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::work::{self, Slice};
use tree::acl::Identity;
use tree::code::Code;
use tree::effects::Effects;
use tree::prep::{Prep, PrepSettings};
use tree::reaper::ReaperSweep;
use tree::request::Request;
use tree::session::SessionTracker;
use tree::tree::Tree;
use zab::message::LinkId;

use crate::link::messages::ToLink;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{ClientConn, Committed, ReplyTo, ToFrontend, ToReplica};
use crate::monitor;
use log_port::LogPort;
use member::{Member, MemberParts};
use snapshots::SnapshotControl;
use syncs::SyncHistory;

/// The arguments of [`Replica::new`].
pub struct ReplicaParts {
    /// The recovered tree. Shared with the frontend on this executor, if there is one.
    pub tree: Rc<RefCell<Tree>>,
    /// Whether the replica applies transactions to `tree` itself, because no frontend shares it.
    pub applies: bool,
    /// The connection to the log.
    pub log: Rc<LogPort>,
    /// The mailboxes to the frontends, by core index.
    pub frontends: Vec<Outlet<ToFrontend>>,
    /// Flags and counters shared by all executors.
    pub shared: Arc<Shared>,
    /// The settings used to check writes.
    pub settings: PrepSettings,
    /// Whether replies wait for the disk. `forceSync=no` disables this, and durability with it.
    pub force_sync: bool,
    /// The number of unsynced log bytes above which the server stops reading from clients.
    pub behind_bytes: u64,
    /// An empty session tracker.
    pub sessions: SessionTracker,
    /// The id of the first new session.
    pub first_session: SessionId,
    /// The granularity of session expiry in ms.
    pub tick_ms: i64,
    /// The snapshot directory.
    pub snapshot_dir: PathBuf,
    /// The ensemble settings. `None` for a standalone server.
    pub member: Option<MemberParts>,
}

/// A request to resume a session.
#[derive(Clone, Copy, Debug)]
struct Resumption {
    session: SessionId,
    timeout_ms: i32,
    /// Set if a proxy moves the session: the last zxid on its connection.
    moved_after: Option<Zxid>,
}

/// The current owner of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SessionOwner {
    /// A client connection on this server.
    Here(ClientConn),
    /// A learner of this leader, identified by its link.
    There(LinkId),
}

/// A snapshot threshold that is never reached.
const NOT_DUE: (u64, u64) = (u64::MAX, u64::MAX);

/// The replica role: orders writes and tracks sessions.
pub struct Replica {
    tree: Rc<RefCell<Tree>>,
    /// Whether the replica applies announced transactions itself. Otherwise the frontend on this executor does.
    applies: bool,
    effects: Effects,
    prep: Prep,
    settings: PrepSettings,
    sessions: SessionTracker,
    owners: HashMap<SessionId, SessionOwner>,
    /// Sessions that have expired and are marked as closing, but whose close is not logged yet. Bounded by the number
    /// of sessions.
    expired: VecDeque<SessionId>,
    /// Connections that resume a session once its fence or its last write, with this zxid, is announced. At most one entry
    /// per session.
    attaching: Vec<(Zxid, SessionId, ClientConn)>,
    /// The connection to the log.
    pub log: Rc<LogPort>,
    /// Requests that wait for room in the log or for a new leader, in order. Bounded, because clients are not read
    /// meanwhile.
    held: VecDeque<ToReplica>,
    frontends: Vec<Outlet<ToFrontend>>,
    shared: Arc<Shared>,
    /// Transactions that are prepared but not yet announced, in zxid order.
    outstanding: VecDeque<Committed>,
    /// The transactions announced in this turn that have not been posted yet. They are posted as one message.
    /// It is empty outside `announce`. Code that `announce` calls must use `post_to_frontend`, or it would overtake them.
    gathered: RefCell<Vec<Committed>>,
    prepared: Zxid,
    durable: Zxid,
    syncs: SyncHistory,
    controls: control::PendingControls,
    /// The last zxid that may be announced: durable here on a standalone server, or on a quorum in an ensemble.
    committed: Zxid,
    announced: Zxid,
    /// The number of unsynced bytes above which clients are not read. It is a quarter of the log's own limit, so that
    /// requests already received always fit.
    behind_bytes: u64,
    /// The total size of all entries given to the log, and of those it has synced.
    logged_bytes: u64,
    synced_bytes: u64,
    force_sync: bool,
    next_session: i64,
    tick_ms: i64,
    /// The snapshot directory. It changes when a new generation is adopted.
    pub snapshot_dir: Rc<RefCell<PathBuf>>,
    /// Controls whether snapshots may be written.
    pub snapshot_control: Rc<SnapshotControl>,
    member: Option<Box<Member>>,
    accepting: bool,
    /// When a write was last logged as rejected to protect Java members.
    java_warning_at: Option<Millis>,
    /// Transactions and log bytes since the last snapshot began, and the thresholds for the next one.
    since_snapshot: (u64, u64),
    snapshot_at: (u64, u64),
    /// Notified when a snapshot is due.
    pub snapshot_due: Rc<Notify>,
    /// Notified when a new ensemble configuration takes effect.
    pub members_changed: Rc<Notify>,
    /// Notified when [`announce`](Replica::announce) has work that no event will trigger: the rest of a backlog, or
    /// transactions that need not wait for a sync (`forceSync=no`).
    pub unsynced_work: Rc<Notify>,
    /// Notified when a member's next tick must run immediately.
    pub alarm: Rc<Notify>,
    /// The replica's metrics.
    pub metrics: Metrics,
}

impl Replica {
    /// Creates a replica that continues after the tree's last zxid. All recovered sessions get their full timeout,
    /// starting at `now`.
    pub fn new(parts: ReplicaParts, now: Millis) -> Replica {
        let ReplicaParts {
            tree,
            applies,
            log,
            frontends,
            shared,
            settings,
            force_sync,
            behind_bytes,
            mut sessions,
            first_session,
            tick_ms,
            snapshot_dir,
            member,
        } = parts;
        let snapshot_control = Rc::new(SnapshotControl::default());
        let last = tree.borrow().last_zxid();
        let seen = config_in_tree(&tree.borrow());
        if member.is_some() {
            snapshot_control.set_durable(last);
        }
        // A member tracks sessions only while it is the leader.
        if member.is_none() {
            for (session, timeout_ms) in tree.borrow().sessions() {
                sessions.track(session, timeout_ms, now);
            }
        }
        let member = member.map(|parts| Box::new(Member::new(parts, last, seen, now).with_state_of(&shared)));
        Replica {
            tree,
            applies,
            effects: Effects::without_changes(),
            prep: Prep::new(),
            settings,
            sessions,
            owners: HashMap::new(),
            expired: VecDeque::new(),
            attaching: Vec::new(),
            log,
            held: VecDeque::new(),
            frontends,
            shared,
            outstanding: VecDeque::new(),
            gathered: RefCell::default(),
            prepared: last,
            durable: last,
            syncs: SyncHistory::default(),
            controls: control::PendingControls::default(),
            committed: last,
            announced: last,
            behind_bytes,
            logged_bytes: 0,
            synced_bytes: 0,
            force_sync,
            next_session: first_session.to_i64(),
            tick_ms,
            snapshot_dir: Rc::new(RefCell::new(snapshot_dir)),
            snapshot_control,
            member,
            members_changed: Rc::new(Notify::default()),
            accepting: true,
            java_warning_at: None,
            since_snapshot: (0, 0),
            snapshot_at: NOT_DUE,
            snapshot_due: Rc::new(Notify::default()),
            unsynced_work: Rc::new(Notify::default()),
            alarm: Rc::new(Notify::default()),
            metrics: Metrics::new(),
        }
    }

    /// Returns the replica's tree.
    pub fn tree(&self) -> &Rc<RefCell<Tree>> {
        &self.tree
    }

    /// Handles a message from a frontend, or holds it until the log has room.
    ///
    /// Heartbeats, surveys and control requests need no ordering and are handled immediately, so they still work while writes wait.
    pub fn handle(&mut self, message: ToReplica, now: Now) {
        monitor::notify(|monitor| monitor.on_request(&message));
        match message {
            ToReplica::Touch(session) if self.leads() || self.is_local(session) => self.touch(session, now),
            ToReplica::Touch(session) => self.note_touch(session),
            ToReplica::QueryStatus(query, word) => self.start_status_query(query, word, now),
            ToReplica::Status(query, status) => {
                self.post_to_frontend(query.frontend, ToFrontend::Status(query, status))
            }
            ToReplica::Control(call) => self.on_control(call, now),
            ToReplica::Described(envelope) => self.route_control(*envelope, now),
            message if self.is_suspended() => self.hold_while_suspended(message),
            message if !self.held.is_empty() || self.must_wait() => self.held.push_back(message),
            message => self.handle_in_order(message, now),
        }
    }

    /// Whether held requests wait only for their slice.
    pub fn can_resume_held(&self) -> bool {
        !self.held.is_empty() && !self.must_wait()
    }

    /// Resumes one slice of the held requests.
    fn handle_held(&mut self, now: Now) {
        let slice = Slice::begin();
        while !self.must_wait()
            && !slice.is_used_up()
            && let Some(message) = self.held.pop_front()
        {
            work::charge(1);
            self.handle_in_order(message, now);
        }
    }

    fn handle_in_order(&mut self, message: ToReplica, now: Now) {
        let Some(message) = self.handle_as_local(message, now) else { return };
        match message {
            ToReplica::Resume { origin, session, seen, is_password_right: true, .. } if self.is_lost(seen) => {
                self.expire_after_loss(origin, session, seen, now);
            }
            // The proxy may have seen more than its client, which reconnects and is then judged by its own zxid.
            ToReplica::Resume { origin, session, moved_after: Some(seen), .. } if self.is_lost(seen) => {
                self.post_to_frontend(origin.frontend, ToFrontend::Unknown { conn: origin.conn, session });
            }
            message if !self.leads() => self.forward(message),
            ToReplica::Write(write) => self.write(&write, now),
            ToReplica::Open { reply_to, timeout_ms, seen } => self.open(reply_to, timeout_ms, seen, now),
            ToReplica::Resume { origin, session, timeout_ms, seen, is_password_right, moved_after } => {
                self.attach(origin, Resumption { session, timeout_ms, moved_after }, is_password_right, seen, now);
            }
            ToReplica::Close { reply_to, session, cxid } => self.close_session(reply_to, session, cxid, now),
            ToReplica::Sync { reply_to, .. } if self.member.is_some() => self.sync_here(reply_to, now),
            ToReplica::Sync { reply_to: ReplyTo { origin, request_id }, .. } => {
                self.post_to_frontend(origin.frontend, ToFrontend::Synced { conn: origin.conn, request_id });
            }
            // The leader keeps the session's last owner, so that it can reject stale requests that a learner forwards
            // late.
            ToReplica::Release { .. } if self.member.is_some() => {}
            ToReplica::Release { origin, session } => self.detach(origin, session),
            ToReplica::Touch(_)
            | ToReplica::QueryStatus(..)
            | ToReplica::Status(..)
            | ToReplica::Control(_)
            | ToReplica::Described(_) => {
                unreachable!("these messages are handled in `handle`")
            }
        }
    }

    /// Opens the election and quorum ports, if this server is a member of an ensemble.
    pub fn open_member_ports(&self) {
        if let Some(member) = &self.member {
            member.send_hosts_to_link();
            member.link().post(ToLink::Listen);
        }
    }

    /// Deletes a container or TTL node that `sweep` has found, unless it has been written or replaced in the meantime.
    pub fn delete_container(&mut self, path: &str, sweep: &ReaperSweep, now: Now) {
        if self.has_room() && sweep.is_still_due(&self.tree.borrow(), &self.prep, path) {
            let request = Request::DeleteContainer { path };
            self.order(&request, &RequestSource::by_server(SessionId::NONE), now);
        }
    }

    /// Collects the data for a four-letter command from the replica and all frontends. The results go to the frontend
    /// that received the command.
    fn start_status_query(&mut self, query: StatusQueryId, word: FourLetterCommand, now: Now) {
        let by_expiry = |sessions: &SessionTracker| {
            let buckets = sessions.buckets().filter(|_| word == FourLetterCommand::Dump);
            buckets.map(|(due, ids)| (due, ids.collect())).collect()
        };
        let ensemble = self.ensemble_status(now.monotonic);
        if let Some(ensemble) = ensemble.as_ref().filter(|_| word == FourLetterCommand::Mntr) {
            // The timer may not have sampled a learner since it joined, or since a reset: its series would be missing.
            self.note_lag(&ensemble.members);
        }
        let status = ReplicaStatus {
            metrics: word.needs_metrics().then(|| self.metrics.clone()),
            local_sessions: self.local_sessions().map_or(0, SessionTracker::len),
            outstanding: self.outstanding.len(),
            has_room: self.log.room() != LogRoom::Out,
            ensemble,
            expiries: self.leads().then(|| by_expiry(&self.sessions)),
            local_expiries: self.local_sessions().map(by_expiry),
        };
        if word == FourLetterCommand::Srst {
            self.metrics.reset();
        }
        for frontend in &self.frontends {
            frontend.post(ToFrontend::QueryStatus(query, word));
        }
        self.post_to_frontend(query.frontend, ToFrontend::Status(query, Box::new(RoleStatus::Replica(status))));
    }

    /// Posts a message to one frontend, after all transactions announced so far.
    fn post_to_frontend(&self, frontend: u16, message: ToFrontend) {
        self.post_gathered();
        self.frontends[usize::from(frontend)].post(message);
    }

    fn refuse(&self, reply_to: ReplyTo, code: Code) {
        self.post_to_frontend(
            reply_to.origin.frontend,
            ToFrontend::Refused { conn: reply_to.origin.conn, request_id: reply_to.request_id, code },
        );
    }

    /// Closes a connection that no longer owns its session, and releases one of its requests.
    fn reject_former_owner(&self, ReplyTo { origin, request_id }: ReplyTo) {
        self.post_to_frontend(origin.frontend, ToFrontend::Disconnect(origin.conn));
        self.post_to_frontend(origin.frontend, ToFrontend::Dropped { conn: origin.conn, request_id });
    }

    /// Returns the ensemble state, or `None` on a standalone server.
    pub fn member(&self) -> Option<&Member> {
        self.member.as_deref()
    }

    /// Returns the number of transactions that are prepared but not yet announced.
    pub fn outstanding(&self) -> usize {
        self.outstanding.len()
    }

    /// Whether local clients are waiting for commits that are expected soon. False for a member that lost its leader,
    /// because its logged transactions may never commit.
    pub fn awaits_commits(&self) -> bool {
        if self.leads() {
            return !self.outstanding.is_empty();
        }
        self.member.as_ref().is_some_and(|member| member.awaits_leader())
    }

    /// Sets the number of transactions and of log bytes, counted from the start of the last snapshot, at which the next
    /// one is due.
    pub fn set_snapshot_at(&mut self, txns: u64, bytes: u64) {
        self.snapshot_at = (txns, bytes);
        self.count_towards_snapshot(0, 0);
    }

    /// Resets the snapshot counters when a snapshot begins.
    pub fn snapshot_begins(&mut self) {
        self.since_snapshot = (0, 0);
        self.snapshot_at = NOT_DUE;
    }

    /// Adds to the snapshot counters, and notifies `snapshot_due` if a threshold is reached.
    pub fn count_towards_snapshot(&mut self, txns: u64, bytes: u64) {
        self.since_snapshot.0 += txns;
        self.since_snapshot.1 += bytes;
        if self.since_snapshot.0 >= self.snapshot_at.0 || self.since_snapshot.1 >= self.snapshot_at.1 {
            self.snapshot_at = NOT_DUE;
            self.snapshot_due.notify();
        }
    }

    /// Stops accepting writes for shutdown. Held writes are refused too, in slices.
    pub fn stop_accepting(&mut self, now: Now) {
        self.accepting = false;
        self.handle_held(now);
        self.unsynced_work.notify();
    }

    /// Whether client requests must be held, for room in the log or for a new leader.
    fn must_wait(&self) -> bool {
        self.is_paused() || (self.leads() && self.lacks_room())
    }

    /// Whether the log is temporarily unable to take writes.
    fn lacks_room(&self) -> bool {
        self.accepting && self.log.room() == LogRoom::Soon
    }

    /// Whether writes must be rejected. A log on another executor may have become temporarily full since `must_wait`
    /// was checked; the write is then ordered anyway and waits at the log.
    fn refuses_writes(&self) -> bool {
        !self.accepting || self.log.room() == LogRoom::Out
    }

    /// Whether the server may order a write of its own now. If not, it can retry later.
    fn has_room(&self) -> bool {
        self.accepting && self.leads() && !self.is_paused() && self.log.room() == LogRoom::Free
    }

    /// Returns a new session id. The top byte is this member's id, so members do not collide.
    fn new_session_id(&mut self) -> SessionId {
        let session = SessionId::new(self.next_session);
        self.next_session = self.next_session.wrapping_add(1);
        session
    }

    /// Whether `origin` does not own the session. A held request can outlive its connection's ownership.
    fn is_not_owner(&self, session: SessionId, origin: ClientConn) -> bool {
        self.owners.get(&session) != Some(&SessionOwner::Here(origin))
    }
}

/// The sender of a request being ordered, and where to reply.
struct RequestSource<'a> {
    reply_to: Option<ReplyTo>,
    session: SessionId,
    cxid: Xid,
    identities: &'a [Identity],
    frame: Option<&'a bytes::Bytes>,
}

impl RequestSource<'_> {
    /// For a request that the server itself issues.
    fn by_server(session: SessionId) -> RequestSource<'static> {
        RequestSource { reply_to: None, session, cxid: Xid::new(0), identities: &[], frame: None }
    }
}

#[cfg(test)]
mod tests;
