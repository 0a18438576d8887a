//! Makes the replica a member of an ensemble. It drives the Zab state machine and executes its actions through the
//! mailboxes to the link, the log and the frontends.
//!
//! Bytes from peers are decoded to packets and passed to `zab::Peer`, which returns actions. A client's write is
//! proposed if this member is the leader, and forwarded to the leader otherwise. It is announced once it commits.
//!
//! Invariant: actions are executed in order, and all of them before the next input. Except in read-only mode, clients
//! are served only while the member is in sync with a leader.
//!
//! This module uses no sockets or files, so the simulator can run and replay it.

mod clients;
mod connections;
mod digests;
mod election_port;
mod event_log;
pub(super) mod fence;
mod handover;
mod heartbeats;
mod incoming;
mod leading;
mod learning;
mod local;
mod persistence;
mod read_only;
mod receiving;
mod reconfig;
mod redial;
mod relay;
mod sending;
mod stats;
mod suspension;
mod sync;
mod transfer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use codec::members::read_config;
use codec::quorum::PeerPacket;
use config::LocalSessions;
use ids::{Epoch, Millis, Sid, Zxid};
use process::shared::{LogRoom, Shared};
use process::signals::{Stop, StopReason};
use runtime::clock::Now;
use status::roles::Mode;
use zab::config::{EnsembleConfig, MemberSpec};
use zab::election::ElectionSettings;
use zab::election_conns::ElectionConnManager;
use zab::electorate::ConfigReader;
use zab::message::{LinkId, Packet};
use zab::origin::EnsembleId;
use zab::outbox::{Action, Epochs, Outbox, ServingState, ZabEvent};
use zab::peer::{Peer, PeerInit};
use zab::settings::ZabLimits;

use super::Replica;
use crate::link::messages::{SocketId, ToLink};
use crate::mailbox::Outlet;
use crate::mailbox::messages::{Committed, FromLog, ToFrontend, ToLog};
use clients::Clients;
use connections::QuorumConnections;
use event_log::{log_close, log_event, refusal};

/// The most that the protocol's clock advances between two readings. If this process was paused for longer, it was not
/// listening, so that time must not count as silence of its peers.
const CLOCK_STEP_MAX_MS: i64 = 100;

/// The zxid counter at which a leader starts a new epoch, long before the counter overflows.
pub const ROLL_OVER_AT: u32 = 0xf000_0000;

/// The arguments of [`Member::new`].
pub struct MemberParts {
    /// This member's server id.
    pub me: Sid,
    /// The configured member list, which contains this server.
    pub config: Arc<EnsembleConfig>,
    /// The newest list that the data shows to be committed. It applies if it is newer than `config`.
    pub committed: Option<Arc<EnsembleConfig>>,
    /// Whether dynamic reconfiguration is enabled.
    pub is_dynamic: bool,
    /// The minimum number of voters after a reconfiguration.
    pub voters_min: usize,
    /// Election timeouts.
    pub election: ElectionSettings,
    /// Timeouts and limits for leading and following.
    pub limits: ZabLimits,
    /// The epochs recovered from disk.
    pub epochs: Epochs,
    /// The maximum packet size: `jute.maxbuffer` plus overhead.
    pub packet_limits: proto::quorum::Limits,
    /// The connect timeout in ms.
    pub dial_timeout_ms: u32,
    /// Whether new sessions are local sessions.
    pub local_sessions: LocalSessions,
    /// How long to look for a leader before serving read-only, in ms. `None` disables read-only mode.
    pub read_only_after_ms: Option<i64>,
    /// The first zxid counter of this leader's epochs. Always 0, except in rollover tests.
    pub first_counter: u32,
    /// A random ensemble id, used if this member is the first to lead the ensemble.
    pub new_id: EnsembleId,
    /// Whether this member may vote without data, as long as no other member has any.
    pub may_begin: bool,
    /// Stops the server if its data belongs to a different ensemble.
    pub stop: Stop,
    /// The mailbox to the link role.
    pub link: Outlet<ToLink>,
}

/// The replica's state as a member of an ensemble: the Zab peer, its connections, and the requests in progress.
pub struct Member {
    me: Sid,
    peer: Peer,
    config: Arc<EnsembleConfig>,
    /// This member's entry in the last configuration that had one. It listens on these addresses.
    own: MemberSpec,
    voters_min: usize,
    /// Whether `config` and the connections have been updated to the lists with which the peer started.
    has_applied_first_config: bool,
    /// The configuration as stored in `/zookeeper/config`.
    config_text: Arc<str>,
    /// The wall clock at the last reading, in ms since 1970.
    wall: Millis,
    manager: ElectionConnManager,
    todo: VecDeque<Action>,
    link: Outlet<ToLink>,
    connections: QuorumConnections,
    election_connections: election_port::ElectionConnections,
    heartbeats: heartbeats::Heartbeats,
    redial: redial::Redial,
    /// Connections whose next packet cannot be handled yet.
    blocked: Vec<SocketId>,
    /// The election state last reported to the switchboard.
    is_looking: bool,
    dial_timeout_ms: u32,
    hello_ms: i64,
    first_counter: u32,
    stop: Stop,
    standing: ServingState,
    /// Whether client requests are held during a leadership handover.
    is_paused: bool,
    /// Whether a handover began before this member had opened, so that it must go on holding requests.
    opens_paused: bool,
    /// The zxid that must be applied before clients are served. Set from joining an epoch until then.
    opens_at: Option<Zxid>,
    /// The protocol's clock, and the monotonic time at which it was last advanced.
    clock: Millis,
    clock_read_at: Millis,
    pub(super) clients: Clients,
    /// The epoch in which clients were last served.
    served_epoch: Epoch,
    suspension: Option<suspension::Suspension>,
    fenced: fence::FencedReplies,
    syncs: sync::PendingSyncs,
    locals: local::LocalSessionState,
    read_only: read_only::ReadOnly,
    to_learners: sending::LearnerTransfers,
    receiving: Option<receiving::IncomingSnapshot>,
    /// Messages for the log that wait until no snapshot is being written.
    deferred: VecDeque<ToLog>,
    /// The transaction decoded from the packet being handled, for the `Append` action that may follow.
    staged: Option<tree::txn::Txn>,
    is_stopping: bool,
    /// Whether it has left the ensemble for shutdown. It then handles no more packets, because its log is about to end.
    has_resigned: bool,
    /// The number of links closed because the peer was silent or made no progress.
    suspicions: u64,
    /// The number of learners that this leader dropped for lagging.
    left_behind: u64,
    /// When the warning about too many concurrent observer syncs was last logged.
    sync_limit_logged_at: Option<Millis>,
    digests: digests::DigestPoll,
    stats: stats::MemberStats,
}

impl Member {
    /// Creates a member after recovery. `last` is the last zxid in its log, and `seen` the last configuration in it.
    pub fn new(parts: MemberParts, last: Zxid, seen: Option<Arc<EnsembleConfig>>, now: Millis) -> Member {
        let MemberParts {
            me, config, election, limits, epochs, packet_limits, first_counter, new_id, may_begin, ..
        } = parts;
        let locals = local::LocalSessionState::new(parts.local_sessions, limits.tick_ms);
        let read_only = read_only::ReadOnly::new(parts.read_only_after_ms);
        let reader: Option<ConfigReader> = parts.is_dynamic.then_some(read_config);
        let committed = parts.committed.filter(|committed| committed.version() > config.version());
        let start = PeerInit {
            me,
            config: committed.unwrap_or_else(|| Arc::clone(&config)),
            seen,
            reader,
            election,
            limits,
            epochs,
            last,
            first_counter,
            new_id,
            may_begin,
        };
        Member {
            me,
            peer: Peer::new(start),
            config_text: config.to_text().into(),
            wall: Millis::default(),
            manager: election_port::manager(me, &config, now),
            own: config.member(me).expect("the initial configuration contains this server").clone(),
            voters_min: parts.voters_min,
            has_applied_first_config: false,
            config,
            todo: VecDeque::new(),
            link: parts.link,
            connections: QuorumConnections::new(packet_limits),
            election_connections: election_port::ElectionConnections::new(),
            heartbeats: heartbeats::Heartbeats::new(&limits, now),
            redial: redial::Redial::default(),
            blocked: Vec::new(),
            is_looking: false,
            dial_timeout_ms: parts.dial_timeout_ms,
            hello_ms: limits.hello_ms,
            first_counter,
            stop: parts.stop,
            standing: ServingState::Idle,
            is_paused: false,
            opens_paused: false,
            opens_at: None,
            clock: now,
            clock_read_at: now,
            clients: Clients::default(),
            served_epoch: Epoch::default(),
            suspension: None,
            fenced: fence::FencedReplies::default(),
            syncs: sync::PendingSyncs::default(),
            locals,
            read_only,
            to_learners: sending::LearnerTransfers::default(),
            receiving: None,
            deferred: VecDeque::new(),
            staged: None,
            is_stopping: false,
            has_resigned: false,
            suspicions: 0,
            left_behind: 0,
            sync_limit_logged_at: None,
            digests: digests::DigestPoll::default(),
            stats: stats::MemberStats::default(),
        }
    }

    /// Applies what recovery has published about the stored state.
    pub(super) fn with_state_of(mut self, shared: &Shared) -> Member {
        if shared.is_damaged() {
            self.peer.start_damaged();
        }
        self
    }

    /// Returns the mailbox to the link role.
    pub fn link(&self) -> &Outlet<ToLink> {
        &self.link
    }

    /// Returns whether the member is leading, learning, or without a leader.
    pub fn standing(&self) -> ServingState {
        self.standing
    }

    /// Returns the Zab state machine.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Advances and returns the protocol's clock, which counts only time in which this member was running.
    fn now(&mut self, now: Now) -> Millis {
        let passed = now.monotonic.to_i64() - self.clock_read_at.to_i64();
        (self.clock_read_at, self.wall) = (now.monotonic, now.wall);
        self.clock = self.clock.plus(passed.clamp(0, CLOCK_STEP_MAX_MS));
        self.clock
    }
}

impl Replica {
    /// Returns the ensemble state.
    ///
    /// # Panics
    /// On a standalone server.
    pub(super) fn member_mut(&mut self) -> &mut Member {
        self.member.as_mut().expect("only called on a member of an ensemble")
    }

    /// Passes an input to the Zab peer and executes the resulting actions.
    fn drive_peer(&mut self, now: Now, input: impl FnOnce(&mut Peer, Millis, &mut Outbox)) {
        // A notification can arrive before the first tick, and elect this member at once.
        self.apply_first_config(now);
        let member = self.member_mut();
        let mut out = Outbox::new();
        let clock = member.now(now);
        input(&mut member.peer, clock, &mut out);
        // Run the new actions, in order, before those still queued from an outer input.
        for action in out.into_iter().rev() {
            member.todo.push_front(action);
        }
        self.run_actions(now);
    }

    fn run_actions(&mut self, now: Now) {
        while let Some(action) = self.member_mut().todo.pop_front() {
            self.run_action(action, now);
        }
    }

    fn run_action(&mut self, action: Action, now: Now) {
        match action {
            Action::Notify { to, notification } => self.send_notification(to, *notification, now),
            Action::ConnectAll => self.connect_all(now),
            Action::Connect { to, link } => self.dial_leader(to, link, now),
            Action::Send { link, packet } => self.send(link, packet),
            Action::Close { link, reason } => self.close_link(link, &reason),
            Action::Append { zxid, entry } => self.append_entry(zxid, entry, now),
            Action::SaveEpochs { epochs, adopt } => self.save_epochs(epochs, adopt),
            Action::Truncate { last } => self.truncate(last),
            Action::ReceiveSnapshot { link, last } => self.receive_snapshot(link, last, now),
            Action::Reload => self.reload(),
            Action::LookUp { link, zxid } => self.log.post(ToLog::Locate { link, zxid }),
            Action::SendHistory { link, after, upto, as_inform } => self.send_history(link, after, upto, as_inform),
            Action::SendSnapshot { link } => self.send_snapshot(link, now),
            Action::Members { committed, proposed } => self.on_config_change(committed, proposed, now),
            Action::Deliver { upto } => self.deliver(upto),
            Action::Confirmed { round } => self.on_confirmed(round),
            Action::Pause => self.pause_requests(),
            Action::Refuse { leader, ours, theirs } => self.refuse_to_join(refusal(leader, ours, theirs)),
            Action::KeepRestoredData { leader } => self.refuse_to_join(event_log::restored_data_refusal(leader)),
            Action::KeepOldData { leader } => self.refuse_to_join(event_log::old_data_refusal(leader)),
            Action::Stand(standing) => self.set_standing(standing, now),
            Action::Tell(event) => {
                self.note_news(&event);
                log_event(&event);
                if let ZabEvent::Elected { .. } = event {
                    self.end_read_only();
                }
            }
        }
    }

    fn refuse_to_join(&mut self, reason: String) {
        self.member_mut().stop.set(StopReason::DataDirectory(reason));
    }

    fn send(&mut self, link: LinkId, packet: Packet) {
        let member = self.member_mut();
        let packet = match packet {
            Packet::Sync => PeerPacket::Sync,
            Packet::Pong { last } => PeerPacket::Pong { last, touched: member.clients.take_touched() },
            packet => PeerPacket::Zab(packet),
        };
        member.connections.send(link, &packet);
    }

    /// Appends a proposal to the log, whether it is our own or the leader's. It then waits for its commit.
    fn append_entry(&mut self, zxid: Zxid, entry: Bytes, now: Now) {
        let staged = self.member_mut().staged.take();
        assert!(staged.is_some() || self.leads(), "a learner appends only transactions that it received in a packet");
        if let Some(txn) = staged {
            assert_eq!(txn.zxid, zxid, "a packet leads to one entry");
            self.prepared = zxid;
            self.push_outstanding(txn, now);
        }
        if read_config(&entry).is_some() {
            self.save_committed_config(true);
        }
        let entry_len = entry.len() as u64;
        self.log.post(ToLog::Entry { zxid, bytes: entry });
        self.logged_bytes += entry_len;
        self.count_towards_snapshot(1, entry_len);
    }

    /// Proposes this leader's next transaction.
    pub(super) fn propose(&mut self, zxid: Zxid, entry: Bytes, now: Now) {
        self.metrics.proposed(entry.len());
        self.drive_peer(now, |peer, clock, out| peer.propose(zxid, entry, clock, out));
    }

    /// Queues a transaction from the leader until it commits.
    fn push_outstanding(&mut self, txn: tree::txn::Txn, now: Now) {
        self.add_outstanding(Committed::new(txn, None, None, now.instant));
    }

    /// Handles the parts of a message from the log that concern only members.
    pub(super) fn on_log_as_member(&mut self, report: FromLog, now: Now) {
        match report {
            FromLog::Durable { upto, .. } => {
                if upto <= self.member_mut().peer.history().last() {
                    self.drive_peer(now, |peer, clock, out| peer.on_durable(upto, clock, out));
                }
                self.snapshot_control.set_durable(upto);
            }
            FromLog::Room => self.retry_blocked(now),
            FromLog::Saved { snapshot_dir } => self.on_saved(snapshot_dir, now),
            FromLog::Truncated { kept, tree } => self.on_truncated(kept, tree, now),
            FromLog::Located { link, located } => {
                self.drive_peer(now, |peer, _, out| peer.on_located(link, located, out));
            }
            FromLog::Read { link, entries } => self.on_read(link, entries, now),
            FromLog::StateReady { is_ready } => self.on_state_ready(is_ready, now),
            FromLog::Reloaded { tree } => self.on_reloaded(*tree, now),
            FromLog::Failed => {}
        }
        self.retry_blocked(now);
    }

    /// Returns how long the member may sleep before its next tick, unless `alarm` is notified.
    pub fn time_to_next_tick(&mut self, now: Now) -> Duration {
        let member = self.member_mut();
        let clock = member.now(now);
        Duration::from_millis(member.peer.pause_ms(clock).unsigned_abs())
    }

    /// Runs the member's timers. Call this after [`time_to_next_tick`](Replica::time_to_next_tick) has elapsed.
    pub fn on_member_tick(&mut self, now: Now) {
        self.apply_first_config(now);
        self.tick_election_port(now);
        self.tick_heartbeats(now);
        self.dial_leader_if_due(now);
        self.drive_peer(now, |peer, clock, out| peer.on_tick(clock, out));
        self.expire_suspended(now);
        self.expire_controls(now);
        self.start_read_only_if_due();
        self.advance_transfers(now);
        self.retry_blocked(now);
        self.log_member_changes(now);
        self.check_digest(now);
        self.hand_over_if_draining(now);
        if self.leads() && !self.is_paused() && self.prepared.counter() >= ROLL_OVER_AT {
            tracing::warn!("the zxid counter is about to overflow; starting a new epoch");
            self.drive_peer(now, |peer, clock, out| peer.hand_over(false, clock, out));
        }
    }

    /// Ends a turn: flushes the proposals, and sends the encoded packets to the link.
    pub(super) fn end_member_turn(&mut self, now: Now) {
        let Some(member) = self.member.as_mut() else { return };
        let mut out = Outbox::new();
        member.peer.flush(&mut out);
        member.todo.extend(out);
        // A flush produces only packets and log reads.
        self.run_actions(now);
        let member = self.member_mut();
        member.connections.flush(&member.link);
        member.link.dispatch();
    }

    /// Handles a change of this member's standing. Clients are served once all committed transactions are applied.
    fn set_standing(&mut self, standing: ServingState, now: Now) {
        self.alarm.notify();
        let member = self.member_mut();
        let before = std::mem::replace(&mut member.standing, standing);
        member.opens_paused = false;
        member.stats.stand(standing, member.clock_read_at);
        match standing {
            ServingState::Idle if before == ServingState::Idle => {}
            ServingState::Idle => {
                member.opens_at = None;
                let has_led = matches!(before, ServingState::Leading { .. }) && member.suspension.is_none();
                let leaves = member.is_stopping || member.config.member(member.me).is_none();
                if has_led || leaves || member.peer.is_damaged() {
                    self.drop_clients();
                } else {
                    self.suspend_clients(now);
                }
            }
            ServingState::HandingOver => self.keep_clients(),
            ServingState::Leading { .. } | ServingState::Learning { .. } => {
                self.release_withheld();
                let member = self.member_mut();
                member.opens_at = Some(member.peer.history().committed());
                self.open_if_applied();
            }
        }
    }

    /// Starts serving clients once the tree has every transaction that was committed when this member joined the epoch.
    /// It checks the tree, because the frontend may not have applied an announced transaction yet.
    pub(super) fn open_if_applied(&mut self) {
        let applied = self.tree.borrow().last_zxid();
        let Some(member) = self.member.as_mut() else { return };
        if member.opens_at.is_none_or(|at| at > applied) {
            return;
        }
        member.opens_at = None;
        member.is_paused = std::mem::take(&mut member.opens_paused);
        member.served_epoch = member.peer.epochs().current;
        let now = Now { wall: member.wall, monotonic: member.clock_read_at, instant: runtime::now() };
        let mode = match member.standing {
            ServingState::Idle | ServingState::HandingOver => return,
            ServingState::Leading { epoch } => {
                self.prepared = Zxid::new(epoch, member.first_counter);
                self.begin_to_lead();
                Mode::Leader
            }
            ServingState::Learning { .. } if member.peer.is_observer() => Mode::Observer,
            ServingState::Learning { .. } => Mode::Follower,
        };
        self.note_serving(mode);
        self.claim_sessions();
        self.serve_as(mode);
        self.resume_clients(now);
    }

    /// Tells the frontends to accept clients in `mode`.
    fn serve_as(&mut self, mode: Mode) {
        let member = self.member_mut();
        let version = Zxid::from_u64(member.config.version());
        let config = Some((version, Arc::clone(&member.config_text), member.wall.to_i64()));
        if self.applies {
            let (text, time) = (Arc::clone(&self.member_mut().config_text), self.member_mut().wall.to_i64());
            self.tree.borrow_mut().set_config(&text, version, time);
        }
        self.post_to_all_cores(|| ToFrontend::SetMode { mode, config: config.clone() });
    }

    fn post_to_all_cores(&self, message: impl Fn() -> ToFrontend) {
        crate::monitor::notify(|monitor| monitor.on_broadcast(&message()));
        self.frontends.iter().for_each(|frontend| frontend.post(message()));
    }

    /// Whether the server accepts client requests: it is standalone, or in sync with a leader.
    pub(super) fn is_serving(&self) -> bool {
        let is_serving = |standing| matches!(standing, ServingState::Leading { .. } | ServingState::Learning { .. });
        self.member.as_ref().is_none_or(|member| is_serving(member.standing) && member.opens_at.is_none())
    }

    /// Whether this replica orders writes: it is standalone or the active leader.
    pub(super) fn leads(&self) -> bool {
        self.member
            .as_ref()
            .is_none_or(|member| matches!(member.standing, ServingState::Leading { .. }) && member.opens_at.is_none())
    }

    /// Leaves the ensemble for shutdown. If leadership could not be handed over, it ends here.
    pub fn resign(&mut self, now: Now) {
        if self.member.is_some() {
            self.member_mut().is_stopping = true;
            self.abandon_suspension("the server is stopping");
            self.drive_peer(now, |peer, clock, out| peer.resign(clock, out));
            self.member_mut().has_resigned = true;
        }
    }

    /// Whether the log has room for the leader's proposals.
    fn has_log_room(&self) -> bool {
        self.log.room() == LogRoom::Free && !self.log.is_full()
    }
}

#[cfg(test)]
mod tests;
