//! The replica role: orders all writes and tracks sessions.
//!
//! A write takes this path:
//!
//! 1. `requests.rs` receives it from a frontend. A follower or observer forwards it to the leader (`learning.rs`).
//! 2. `leading.rs` checks it against the tree and the outstanding changes, and turns it into a transaction.
//! 3. `database.rs` passes the transaction to the log role. A leader also proposes it to its followers (`member.rs`).
//! 4. A follower receives it (`zab_handler/packets.rs`), logs it and acknowledges it (`zab_handler.rs`). A quorum commits it.
//! 5. On every member, `announce.rs` then sends it to every frontend, in order.
//!
//! `requests/resume.rs` has all steps of a session that resumes on another connection.
//!
//! The state is divided by its lifetime. The `ReplicaState` ends with its term, the `Clients` survive an election, and the
//! `Database` lasts as long as the process. A *handler*, such as `Leading`, borrows the parts that it needs for one event.
//! Only the `ZabHandler`, which executes Zab's actions, changes the state.

mod announce;
mod clients;
mod control;
mod database;
mod digests;
mod frontends;
mod leading;
mod learning;
pub mod log_port;
mod looking;
pub mod member;
#[cfg(test)]
mod replay_tests;
mod requests;
mod sessions;
pub mod snapshots;
mod state;
mod zab_handler;

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::LocalSessions;
use futures_channel::oneshot;
use ids::{Millis, SessionId, Zxid};
use metrics::{Counter, Metrics};
use process::shared::{LogRoom, Shared};
use runtime::clock::Now;
use runtime::notify::Notify;
use status::command::FourLetterCommand;
use status::roles::{ReplicaStatus, RoleStatus, StatusQueryId};
use status::scan::{Page, Scan, SessionScope};
use tree::prep::PrepSettings;
use tree::reaper::ReaperSweep;
use tree::session::SessionTracker;
use tree::tree::Tree;

use crate::link::messages::{FromLink, ToLink};
use crate::mailbox::Outlet;
use crate::mailbox::messages::{FromLog, PageRequest, ToFrontend, ToLog, ToReplica};
use crate::monitor;
use announce::Announcer;
use clients::Clients;
use clients::syncs::SyncWaiter;
use control::Controls;
use database::Database;
use frontends::Frontends;
use leading::{Leading, Sequencer};
use log_port::LogPort;
use looking::Looking;
use member::{Member, MemberParts};
use requests::Requests;
use sessions::local::LocalSessionSet;
use snapshots::SnapshotControl;
use state::ReplicaState;
use zab_handler::{ZabHandler, ZabState};

/// The arguments of [`Replica::new`].
pub struct ReplicaParts {
    /// The recovered tree. Shared with the frontend on this executor, if there is one.
    pub tree: Rc<RefCell<Tree>>,
    /// Whether the replica applies transactions to `tree` itself, because no frontend shares it.
    pub applies: bool,
    /// The connection to the log.
    pub log: Rc<LogPort>,
    /// The mailboxes to the frontends, by their index.
    pub frontends: Vec<Outlet<ToFrontend>>,
    /// Flags and counters shared by all executors.
    pub shared: Arc<Shared>,
    /// The settings used to check writes.
    pub settings: PrepSettings,
    /// Whether replies wait for the disk. `forceSync=no` disables this, and durability with it.
    pub force_sync: bool,
    /// The number of unsynced log bytes above which the server stops reading from clients.
    pub behind_bytes: u64,

    /// The id of the first new session.
    pub first_session: SessionId,
    /// The granularity of session expiry in ms.
    pub tick_ms: i64,
    /// The snapshot directory.
    pub snapshot_dir: PathBuf,
    /// The ensemble settings. `None` for a standalone server.
    pub member: Option<MemberParts>,
}

/// The replica role: orders writes and tracks sessions.
pub struct Replica {
    state: ReplicaState,
    clients: Clients,
    db: Database,
    announcer: Announcer,
    controls: Controls,
    /// `None` on a standalone server.
    member: Option<Box<(Member, ZabState)>>,
    shared: Arc<Shared>,
    /// The replica's metrics.
    pub metrics: Metrics,
}

impl Replica {
    /// Creates a replica that continues after the tree's last zxid. All recovered sessions get their full timeout,
    /// starting at `now`.
    pub fn new(parts: ReplicaParts, now: Millis) -> Replica {
        let db = Database::new(&parts);
        let ReplicaParts {
            frontends,
            shared,
            first_session,
            tick_ms,
            member,
            ..
        } = parts;
        let (state, rule) = match &member {
            Some(member) => (ReplicaState::Looking(Looking::default()), member.local_sessions),
            None => (
                ReplicaState::Standalone(Sequencer::new(&db, tick_ms, now)),
                LocalSessions::Never,
            ),
        };
        let member = member.map(|parts| {
            db.snapshots().set_durable(db.announced());
            let zab = ZabState::new(&parts, Arc::clone(&shared), now);
            Box::new((Member::new(parts, &db.tree().borrow(), &shared, now), zab))
        });
        let clients = Clients::new(
            Frontends::new(frontends),
            first_session,
            LocalSessionSet::new(rule, tick_ms),
        );
        let (announcer, controls) = Default::default();
        Replica {
            state,
            clients,
            db,
            announcer,
            controls,
            member,
            shared,
            metrics: Metrics::new(),
        }
    }

    /// Returns the replica's tree.
    pub fn tree(&self) -> &Rc<RefCell<Tree>> {
        self.db.tree()
    }

    /// Returns the state that the replica shares with the task that writes snapshots.
    pub fn snapshots(&self) -> &Rc<SnapshotControl> {
        self.db.snapshots()
    }

    /// Returns the ensemble state, or `None` on a standalone server.
    pub fn member(&self) -> Option<&Member> {
        self.member.as_deref().map(|(member, _)| member)
    }

    /// Is notified when [`announce`](Replica::announce) has work that no event will trigger.
    pub(crate) fn backlog(&self) -> &Rc<Notify> {
        self.db.backlog()
    }

    /// Returns the number of transactions that are prepared but not yet announced.
    pub fn outstanding(&self) -> usize {
        self.db.outstanding().len()
    }

    /// Prefetches the nodes that `messages` will access. See [`Tree::prefetch`].
    pub fn prefetch_requests(&self, messages: &[ToReplica]) {
        self.tree()
            .borrow()
            .prefetch(messages.iter().filter_map(|message| match message {
                ToReplica::Write(write) => codec::request::peek_path(&write.body),
                _ => None,
            }));
    }

    /// Handles a message from a frontend. Heartbeats, status queries and control requests need no ordering, so they still
    /// work while writes wait.
    pub fn handle(&mut self, message: ToReplica, now: Now) {
        monitor::notify(|monitor| monitor.on_request(&message));
        match message {
            ToReplica::Touch(session) => self.with_requests(now, |requests, _| requests.touch(session)),
            ToReplica::QueryStatus(query, command) => self.start_status_query(query, command, now),
            ToReplica::Status(id, status) => self.clients.frontends.post(id.frontend, ToFrontend::Status(id, status)),
            ToReplica::ReadPage(request) => self.read_page(request),
            ToReplica::Control(call) => self.with_requests(now, |requests, controls| controls.start(requests, call)),
            ToReplica::Described(reply) => {
                self.with_requests(now, |requests, controls| controls.route(requests, *reply))
            }
            message => self.with_requests(now, |requests, _| requests.handle(message)),
        }
    }

    /// Handles a message from the log role.
    pub fn on_log(&mut self, report: FromLog, now: Now) {
        self.announcer.on_log(&report, &mut self.metrics, now);
        if let FromLog::Durable { upto, synced_bytes, .. } = report {
            self.db.on_synced(synced_bytes);
            if self.member.is_none() {
                self.db.commit_durable(upto);
            }
        }
        self.with_zab(now, |zab| zab.on_log(report));
    }

    /// Handles messages from the link role, with at most one slice of work per connection. The rest is left for
    /// [`announce`](Replica::announce).
    pub fn on_link(&mut self, messages: impl Iterator<Item = FromLink>, now: Now) {
        self.with_zab(now, |zab| messages.for_each(|message| zab.on_link(message)));
    }

    /// Returns how long a member may sleep before its next tick, unless its alarm is notified.
    pub fn time_to_next_tick(&mut self, now: Now) -> Duration {
        self.member
            .as_deref_mut()
            .map_or(Duration::MAX, |(member, _)| member.time_to_next_tick(now))
    }

    /// Runs a member's timers.
    pub fn on_member_tick(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.on_tick());
    }

    /// Marks every session that has timed out as closing, and closes the first of them. [`announce`](Replica::announce)
    /// closes the rest. Expiry is postponed while the log has no room, and during and shortly after a stall.
    pub fn expire(&mut self, now: Now) {
        let horizon = self.with_zab(now, |zab| zab.expiry_horizon()).unwrap_or(now.monotonic);
        self.metrics.count(
            Counter::StaleSessionsExpired,
            self.clients.sessions.expire_local(horizon),
        );
        self.shared
            .client_limits
            .set_local_sessions(self.clients.sessions.locals().tracker().len());
        self.lead(now, |leading| leading.expire(horizon));
    }

    /// Deletes a container or TTL node that `sweep` has found, unless it has been written or replaced in the meantime.
    pub fn delete_container(&mut self, path: &str, sweep: &ReaperSweep, now: Now) {
        self.lead(now, |leading| leading.delete_container(path, sweep));
    }

    /// Starts a sync for a backup. The receiver gets the last applied zxid, or is cancelled if this member has or gets no leader.
    ///
    /// Returns `None` if the caller has to try again, because leadership is being handed over.
    pub(crate) fn begin_backup_sync(&mut self, now: Now) -> Option<oneshot::Receiver<Zxid>> {
        let (sender, receiver) = (!self.state.is_paused()).then(oneshot::channel)?;
        self.with_requests(now, |requests, _| requests.sync(SyncWaiter::Backup(sender)));
        Some(receiver)
    }

    /// Makes a member stop serving and reload its tree from disk, because a snapshot has found the tree corrupt.
    pub fn reload_corrupt_tree(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.reload_corrupt_tree());
    }

    /// Makes a member stop serving, and fetch the state from a leader that the other members elect or keep.
    pub fn replace_diverged_tree(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.replace_diverged_tree());
    }

    /// Whether [`announce`](Replica::announce) may have anything to do. Between terms, it may begin the next one.
    pub(crate) fn may_announce(&self) -> bool {
        !self.state.is_serving() || self.has_backlog()
    }

    /// Continues with the work that earlier turns have left over, and announces committed transactions. It does at most
    /// one slice of each kind of work. Returns whether there is more.
    pub fn announce(&mut self, now: Now) -> bool {
        if self.state.is_preparing() {
            self.continue_write(now);
        } else {
            self.resume_input(now);
            self.lead(now, |leading| leading.close_expired());
        }
        self.announce_committed(now)
    }

    /// Like [`announce`](Replica::announce), but closes no expired sessions. Closing a slice of them after every tick and every
    /// message from another member would delay acknowledgements and heartbeats.
    pub(crate) fn announce_without_expiry(&mut self, now: Now) -> bool {
        self.resume_input(now);
        self.announce_committed(now)
    }

    /// Called when the frontend on this executor has applied all announced transactions.
    pub fn on_applied(&mut self, upto: Zxid, now: Now) {
        assert_eq!(
            upto,
            self.db.announced(),
            "what is announced is applied in the same turn"
        );
        self.state.on_applied(upto, &mut self.metrics);
        self.with_zab(now, |zab| zab.begin_term_if_applied());
    }

    /// Sends the messages posted in this turn.
    pub fn dispatch(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.end_turn());
        self.db.dispatch();
        self.update_backpressure();
        self.clients.frontends.outlets().for_each(Outlet::dispatch);
        monitor::notify(|_| self.state.check(&self.clients, &self.db));
    }

    /// Whether the log or a mailbox is so far behind that requests from frontends must wait.
    pub fn is_congested(&self) -> bool {
        self.is_behind()
            || self.db.log().is_full()
            || self.member().is_some_and(|member| member.link().is_full())
            || self.clients.frontends.outlets().any(Outlet::is_full)
    }

    /// Gives up leadership before a planned stop, handing it over if another member can take it. Local requests are
    /// held meanwhile, and then forwarded to the new leader.
    pub fn leave(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.leave());
    }

    /// Whether client requests are waiting for a new leader.
    pub fn is_handing_over(&self) -> bool {
        self.state.is_paused() || (!self.state.leads() && !self.clients.held.is_empty())
    }

    /// Stops accepting writes for shutdown. Held writes are refused too, in slices.
    pub fn stop_accepting(&mut self, now: Now) {
        self.db.stop_accepting();
        self.with_requests(now, |requests, _| requests.handle_held());
        self.backlog().notify();
    }

    /// Whether local clients are waiting for results that are expected soon. False for a member that lost its leader,
    /// because its logged transactions may never commit.
    pub fn is_busy(&self) -> bool {
        let has_left = self.member.as_deref().is_some_and(|(_, zab)| zab.is_stopping());
        let awaits_leader = has_left && (!self.clients.forwarded.is_empty() || self.clients.syncs.len() > 0);
        self.can_resume_held()
            || if self.state.leads() {
                self.outstanding() > 0 || self.state.is_preparing()
            } else {
                awaits_leader
            }
    }

    /// Leaves the ensemble, and sends `End` to every frontend, the link and the log, after all other messages.
    pub fn end(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.resign());
        self.clients.frontends.post_to_all(|| ToFrontend::End);
        for member in self.member().iter() {
            member.link().post(ToLink::End);
        }
        self.dispatch(now);
        self.db.log().post(ToLog::End);
        self.db.log().dispatch();
    }

    /// Whether all posted messages have been sent.
    pub fn is_drained(&self) -> bool {
        self.db.log().is_drained()
            && self.clients.frontends.outlets().all(Outlet::is_drained)
            && self.member().is_none_or(|member| member.link().is_drained())
    }

    /// Returns the replica's state and the progress of its writes in one line, for the thread dump.
    pub fn status_line(&self) -> String {
        let state = self.member().map_or("alone", |member| member.peer().state_name());
        let txns = self.outstanding();
        let held = self.clients.held.len();
        let progress = self.db.progress();
        format!("{state}, {txns} transactions in flight, {held} messages waiting for room in the log, {progress}")
    }

    /// Runs `act` on the handler of requests, and then executes the resulting actions of Zab.
    #[inline]
    fn with_requests(&mut self, now: Now, act: impl FnOnce(&mut Requests<'_>, &mut Controls)) {
        let Replica {
            state,
            clients,
            db,
            controls,
            member,
            metrics,
            ..
        } = self;
        let member = member.as_deref_mut().map(|(member, _)| member);
        act(
            &mut Requests {
                state,
                clients,
                db,
                member,
                metrics,
                now,
            },
            controls,
        );
        self.with_zab(now, |zab| zab.run_actions());
    }

    /// Runs `act` if this server orders writes.
    fn lead(&mut self, now: Now, act: impl FnOnce(&mut Leading<'_>)) {
        self.with_requests(now, |requests, _| _ = requests.leading().as_mut().map(act));
    }

    /// Runs `act` if this server is a member of an ensemble.
    #[inline]
    fn with_zab<R>(&mut self, now: Now, act: impl FnOnce(&mut ZabHandler<'_>) -> R) -> Option<R> {
        let Replica {
            state,
            clients,
            db,
            controls,
            member,
            metrics,
            ..
        } = self;
        let (member, zab) = member.as_deref_mut()?;
        Some(act(&mut ZabHandler {
            zab,
            member,
            state,
            clients,
            db,
            controls,
            metrics,
            now,
        }))
    }

    /// Whether held requests wait only for their slice.
    fn can_resume_held(&self) -> bool {
        !self.clients.held.is_empty() && !self.state.must_hold(&self.db)
    }

    /// Prepares the next slice of a write. Once it is ordered, expired sessions go first, because the next write may be as long.
    fn continue_write(&mut self, now: Now) {
        self.lead(now, |leading| leading.continue_write());
        if !self.state.is_preparing() {
            self.lead(now, |leading| leading.close_expired());
            self.with_zab(now, |zab| zab.resume_learners_in_turn());
        }
    }

    /// Handles one slice of the packets and one of the requests that had to wait.
    fn resume_input(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.resume_deferred());
        if self.can_resume_held() {
            self.with_requests(now, |requests, _| requests.handle_held());
            if self.clients.held.is_empty() && self.state.leads() {
                self.with_zab(now, |zab| zab.resume_learners());
            }
        }
    }

    /// Announces one slice of the committed transactions. Returns whether work of any kind is left.
    fn announce_committed(&mut self, now: Now) -> bool {
        self.update_backpressure();
        let Replica {
            state,
            clients,
            db,
            announcer,
            member,
            metrics,
            ..
        } = self;
        let member = member.as_deref_mut().map(|(member, _)| member);
        announcer.announce_slice(&mut Requests {
            state,
            clients,
            db,
            member,
            metrics,
            now,
        });
        self.with_zab(now, |zab| zab.begin_term_if_applied());
        self.has_backlog()
    }

    fn has_backlog(&self) -> bool {
        self.db.committed_txns().next().is_some()
            || self.state.is_preparing()
            || self.can_resume_held()
            || (self.state.sequencer().is_some_and(Sequencer::has_expired)
                && !self.state.is_paused()
                && self.db.has_room())
            || self.member().is_some_and(|member| member.connections.has_deferred())
    }

    /// Whether the log must catch up before more is read from clients.
    fn is_behind(&self) -> bool {
        self.db.is_behind() || !self.clients.held.is_empty()
    }

    /// Publishes whether the log is behind, and notifies the frontends when it has caught up.
    fn update_backpressure(&self) {
        let is_behind = self.is_behind();
        if self.shared.log_is_behind() != is_behind {
            self.shared.set_log_is_behind(is_behind);
            if !is_behind {
                self.clients.frontends.post_to_all(|| ToFrontend::LogCaughtUp);
            }
        }
    }

    /// Sends the replica's part of a status query to the frontend that started it, and asks every frontend for its own.
    fn start_status_query(&mut self, query: StatusQueryId, command: FourLetterCommand, now: Now) {
        let ensemble = self.with_zab(now, |zab| zab.status(command));
        let locals = self.tracker(SessionScope::Local);
        let status = RoleStatus::Replica(ReplicaStatus {
            metrics: command.needs_metrics().then(|| self.metrics.clone()),
            local_sessions: locals.map_or(0, SessionTracker::len),
            outstanding: self.outstanding(),
            has_room: self.db.log().room() != LogRoom::Out,
            ensemble,
            expiries: self.tracker(SessionScope::Global).map(|_| Vec::new()),
            local_expiries: locals.map(|_| Vec::new()),
        });
        if command == FourLetterCommand::Srst {
            self.metrics.reset();
        }
        self.clients
            .frontends
            .post_to_all(|| ToFrontend::QueryStatus(query, command));
        self.clients
            .frontends
            .post(query.frontend, ToFrontend::Status(query, Box::new(status)));
    }

    fn read_page(&self, request: Box<PageRequest>) {
        let Scan::Expiries(scope, first) = request.scan else {
            return self
                .clients
                .frontends
                .post(request.frontend, ToFrontend::ReadPage(request));
        };
        if let Some(tracker) = self.tracker(scope) {
            drop(request.reply.send(Page::of_expiries(tracker, scope, first)));
        }
    }

    /// Returns a session tracker, if this server uses it in its current state.
    fn tracker(&self, scope: SessionScope) -> Option<&SessionTracker> {
        let locals = self.clients.sessions.locals();
        match scope {
            SessionScope::Global => self.state.sequencer().map(Sequencer::tracker),
            SessionScope::Local => (locals.are_enabled() || self.state.is_read_only()).then(|| locals.tracker()),
        }
    }
}

#[cfg(test)]
mod tests;
