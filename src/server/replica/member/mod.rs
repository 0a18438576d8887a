//! Member: the replica as one of an ensemble. Drives the protocol (`zab`), which says what to do, and carries it out over
//! the mailboxes to link, log and serving cores.
//!
//! Flow       bytes of a peer -> packet -> `zab::Peer` -> actions -> log, links, tree;  a client's write -> proposal (at the
//!            leader) or forwarded to it -> committed -> announced.
//! Invariant  actions are carried out in the order in which they were asked for, and all of them before the next input.
//!            A client is served only while the member stands in an ensemble that has a leader.
//! Absent     sockets and files. What is here replays from its messages: the simulator runs it.

mod ballots;
mod change;
mod clients;
mod connections;
mod facts;
mod handover;
mod hear;
mod leading;
mod learning;
mod local;
mod news;
mod read_only;
mod receiving;
mod sending;
mod state;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use codec::members::read_config;
use codec::quorum::PeerPacket;
use config::LocalSessions;
use ids::{Millis, Sid, Zxid};
use zab::config::{EnsembleConfig, MemberSpec};
use zab::election::ElectionSettings;
use zab::electorate::ConfigReader;
use zab::message::{LinkId, Packet};
use zab::origin::EnsembleId;
use zab::outbox::{Action, Epochs, News, Outbox, Standing};
use zab::peer::{Peer, Start};
use zab::settings::Limits;
use zab::switchboard::Switchboard;

use super::Replica;
use crate::executor::shared::Room;
use crate::link::messages::{SocketId, ToLink};
use crate::mailbox::Outlet;
use crate::mailbox::messages::{Committed, FromLog, Mode, Stages, ToLog, ToServe};
use crate::process::signals::{Reason, Stop};
use crate::task::clock::Now;
pub use change::seen_members;
use clients::Clients;
use connections::QuorumConnections;
use news::{refusal, tell, tell_closing};

/// Time that passes at most between two looks, as far as the protocol is concerned. When this process was stopped for
/// longer, its peers have not been silent: it has not listened.
const ATTENTION_MS: i64 = 100;

/// Counter at which a leader gives up its epoch for the next one, long before the counter's end.
pub const ROLL_OVER_AT: u32 = 0xf000_0000;

/// What a member is made of.
pub struct MemberParts {
    /// Its id.
    pub me: Sid,
    /// The ensemble.
    pub config: Arc<EnsembleConfig>,
    /// Whether its members may change while it works.
    pub is_dynamic: bool,
    /// How few voters a change may leave.
    pub voters_min: usize,
    /// Time limits of elections.
    pub election: ElectionSettings,
    /// Time limits of terms.
    pub limits: Limits,
    /// What its disk says about epochs.
    pub epochs: Epochs,
    /// `jute.maxbuffer` and what may come on top, bytes.
    pub packet_limits: proto::quorum::Limits,
    /// How long a dial may take, ms.
    pub dial_timeout_ms: u32,
    /// Whether new sessions are known here alone.
    pub local_sessions: LocalSessions,
    /// How long it looks for a leader before it serves read-only, ms; `None`: for ever.
    pub read_only_after_ms: Option<i64>,
    /// Counter with which epochs of this leader begin: 0, but in tests of their end.
    pub first_counter: u32,
    /// What an ensemble is called that this member is the first to lead. Drawn by chance.
    pub new_id: EnsembleId,
    /// Whether it may begin from nothing, unless others have data.
    pub may_begin: bool,
    /// Set when it has to end, since its data are not those of the others.
    pub stop: Stop,
    /// To the sockets.
    pub link: Outlet<ToLink>,
}

/// See the head of the file.
pub struct Member {
    me: Sid,
    peer: Peer,
    config: Arc<EnsembleConfig>,
    /// Where this one listens, whether the others know of it or not.
    own: MemberSpec,
    voters_min: usize,
    /// As it stands in `/zookeeper/config`.
    config_text: Arc<str>,
    /// The calendar at the last look, ms since 1970.
    wall: Millis,
    switchboard: Switchboard,
    todo: VecDeque<Action>,
    link: Outlet<ToLink>,
    connections: QuorumConnections,
    ballots: ballots::ElectionConnections,
    /// Connections whose next packet has to wait.
    blocked: Vec<SocketId>,
    /// What the switchboard was told.
    is_looking: bool,
    dial_timeout_ms: u32,
    hello_ms: i64,
    first_counter: u32,
    stop: Stop,
    standing: Standing,
    /// Leadership is being handed over: clients' requests wait.
    is_paused: bool,
    /// It stands, but not everything that is committed is applied yet: clients are served when this is.
    opens_at: Option<Zxid>,
    /// The protocol's clock, and when it was set.
    clock: Millis,
    looked: Millis,
    pub(super) clients: Clients,
    locals: local::Locals,
    read_only: read_only::ReadOnly,
    to_learners: sending::ToLearners,
    receiving: Option<receiving::Receiving>,
    /// To be said to the log when no snapshot is being written any more.
    deferred: VecDeque<ToLog>,
    /// Decoded from the packet under way: what it has the log append.
    staged: Option<tree::txn::Txn>,
    is_stopping: bool,
    /// Members that were given up because they said or did nothing.
    suspicions: u64,
    /// Learners that this leader has let go because they were too far behind.
    left_behind: u64,
    /// When the operator was last told that observers have to come again.
    crowd_told_at: Option<Millis>,
    record: facts::Record,
}

impl Member {
    /// A member that has just recovered. `last` is the last transaction of its log, `seen` the last configuration in it.
    pub fn new(parts: MemberParts, last: Zxid, seen: Option<Arc<EnsembleConfig>>, now: Millis) -> Member {
        let MemberParts {
            me, config, election, limits, epochs, packet_limits, first_counter, new_id, may_begin, ..
        } = parts;
        let locals = local::Locals::new(parts.local_sessions, limits.tick_ms);
        let read_only = read_only::ReadOnly::new(parts.read_only_after_ms);
        let reader: Option<ConfigReader> = parts.is_dynamic.then_some(read_config);
        let start = Start {
            me,
            config: Arc::clone(&config),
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
            switchboard: ballots::switchboard(me, &config, now),
            own: config.member(me).expect("a server starts with its own line").clone(),
            voters_min: parts.voters_min,
            config,
            todo: VecDeque::new(),
            link: parts.link,
            connections: QuorumConnections::new(packet_limits),
            ballots: ballots::ElectionConnections::new(),
            blocked: Vec::new(),
            is_looking: false,
            dial_timeout_ms: parts.dial_timeout_ms,
            hello_ms: limits.hello_ms,
            first_counter,
            stop: parts.stop,
            standing: Standing::Idle,
            is_paused: false,
            opens_at: None,
            clock: now,
            looked: now,
            clients: Clients::default(),
            locals,
            read_only,
            to_learners: sending::ToLearners::default(),
            receiving: None,
            deferred: VecDeque::new(),
            staged: None,
            is_stopping: false,
            suspicions: 0,
            left_behind: 0,
            crowd_told_at: None,
            record: facts::Record::default(),
        }
    }

    /// The way to the sockets.
    pub fn link(&self) -> &Outlet<ToLink> {
        &self.link
    }

    /// What it is to clients.
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// The protocol, to look at.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The protocol's clock: time in which this member has listened.
    fn now(&mut self, now: Now) -> Millis {
        let passed = now.monotonic.to_i64() - self.looked.to_i64();
        (self.looked, self.wall) = (now.monotonic, now.wall);
        self.clock = self.clock.plus(passed.clamp(0, ATTENTION_MS));
        self.clock
    }
}

impl Replica {
    /// The member that this replica is.
    ///
    /// # Panics
    /// When it is standalone.
    pub(super) fn member_mut(&mut self) -> &mut Member {
        self.member.as_mut().expect("only asked of members")
    }

    /// Tells the protocol something, and does what it wants done.
    fn tell_peer(&mut self, now: Now, input: impl FnOnce(&mut Peer, Millis, &mut Outbox)) {
        let member = self.member_mut();
        let mut out = Outbox::new();
        let clock = member.now(now);
        input(&mut member.peer, clock, &mut out);
        // What an action leads to comes behind what was asked for together with it.
        for action in out.into_iter().rev() {
            member.todo.push_front(action);
        }
        self.carry_out(now);
    }

    fn carry_out(&mut self, now: Now) {
        while let Some(action) = self.member_mut().todo.pop_front() {
            self.act(action, now);
        }
    }

    fn act(&mut self, action: Action, now: Now) {
        match action {
            Action::Notify { to, notification } => self.notify(to, *notification, now),
            Action::ConnectAll => self.connect_all(now),
            Action::Connect { to, link } => self.dial_leader(to, link, now),
            Action::Send { link, packet } => self.send(link, packet),
            Action::Close { link, reason } => self.close_link(link, &reason),
            Action::Append { zxid, entry } => self.append_entry(zxid, entry, now),
            Action::SaveEpochs { epochs, adopt } => self.save_epochs(epochs, adopt),
            Action::Truncate { last } => self.truncate(last),
            Action::ReceiveSnapshot { link, last } => self.receive_state(link, last, now),
            Action::Reload => self.reload(),
            Action::LookUp { link, zxid } => self.log.post(ToLog::Locate { link, zxid }),
            Action::SendHistory { link, after, upto, as_inform } => self.send_history(link, after, upto, as_inform),
            Action::SendSnapshot { link } => self.send_state(link, now),
            Action::Members { committed, proposed } => self.follow_members(committed, proposed, now),
            Action::Deliver { upto } => self.committed = self.committed.max(upto),
            Action::Pause => self.member_mut().is_paused = true,
            Action::Refuse { leader, ours, theirs } => self.refuse_to_join(refusal(leader, ours, theirs)),
            Action::KeepRestoredData { leader } => self.refuse_to_join(news::restored_data_refusal(leader)),
            Action::KeepOldData { leader } => self.refuse_to_join(news::old_data_refusal(leader)),
            Action::Stand(standing) => self.stand(standing),
            Action::Tell(news) => {
                self.note_news(&news);
                tell(&news);
                if let News::Elected { .. } = news {
                    self.end_read_only();
                }
            }
        }
    }

    fn refuse_to_join(&mut self, reason: String) {
        self.member_mut().stop.set(Reason::DataDirectory(reason));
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

    /// Proposed by this leader or by the one that it follows: the log takes it, and it waits for its commit.
    fn append_entry(&mut self, zxid: Zxid, entry: Bytes, now: Now) {
        let staged = self.member_mut().staged.take();
        assert!(staged.is_some() || self.leads(), "a learner's log takes what a packet has brought");
        if let Some(txn) = staged {
            assert_eq!(txn.zxid, zxid, "a packet leads to one entry");
            self.prepared = zxid;
            self.push_outstanding(txn, now);
        }
        let entry_len = entry.len() as u64;
        self.log.post(ToLog::Entry { zxid, bytes: entry });
        self.logged_bytes += entry_len;
        self.count_towards_snapshot(1, entry_len);
    }

    /// The next transaction of this leader.
    pub(super) fn propose(&mut self, zxid: Zxid, entry: Bytes, now: Now) {
        self.metrics.proposed(entry.len());
        self.tell_peer(now, |peer, clock, out| peer.propose(zxid, entry, clock, out));
    }

    /// A transaction of the leader waits for its commit.
    fn push_outstanding(&mut self, txn: tree::txn::Txn, now: Now) {
        self.outstanding.push_back(Arc::new(Committed {
            txn,
            hashes: None,
            asked: None,
            stages: Stages::new(now.instant),
        }));
    }

    /// The log's word about something that only members ask it for.
    pub(super) fn on_log_as_member(&mut self, report: FromLog, now: Now) {
        match report {
            FromLog::Durable { upto, .. } => {
                if upto <= self.member_mut().peer.history().last() {
                    self.tell_peer(now, |peer, clock, out| peer.on_durable(upto, clock, out));
                }
                self.snapshot_control.set_durable(upto);
            }
            FromLog::Room => self.hear_all(now),
            FromLog::Saved { snapshot_dir } => self.on_saved(snapshot_dir, now),
            FromLog::Truncated { kept, tree } => self.on_truncated(kept, tree, now),
            FromLog::Located { link, located } => {
                self.tell_peer(now, |peer, _, out| peer.on_located(link, located, out));
            }
            FromLog::Read { link, entries } => self.on_read(link, entries, now),
            FromLog::StateReady { is_ready } => self.on_state_ready(is_ready, now),
            FromLog::Reloaded { tree } => self.on_reloaded(*tree, now),
            FromLog::Failed => {}
        }
        self.hear_all(now);
    }

    /// How long a member may sleep until its next tick, if `alarm` is not rung.
    pub fn member_pause(&mut self, now: Now) -> Duration {
        let member = self.member_mut();
        let clock = member.now(now);
        Duration::from_millis(member.peer.pause_ms(clock).unsigned_abs())
    }

    /// Time has passed: as much as [`member_pause`](Replica::member_pause) has said.
    pub fn on_member_tick(&mut self, now: Now) {
        self.tick_ballots(now);
        self.tell_peer(now, |peer, clock, out| peer.on_tick(clock, out));
        self.look_whether_read_only();
        self.go_on_with_state(now);
        self.hear_all(now);
        self.look_at_members(now);
        if self.leads() && !self.is_paused() && self.prepared.counter() >= ROLL_OVER_AT {
            tracing::warn!("the epoch's zxids come to their end; another epoch is begun");
            self.tell_peer(now, |peer, clock, out| peer.hand_over(false, clock, out));
        }
    }

    /// The end of a turn: proposals go out, and bytes.
    pub(super) fn end_member_turn(&mut self, now: Now) {
        let Some(member) = self.member.as_mut() else { return };
        let mut out = Outbox::new();
        member.peer.flush(&mut out);
        member.todo.extend(out);
        // Nothing but packets and reading follows from a flush.
        self.carry_out(now);
        let member = self.member_mut();
        member.connections.flush(&member.link);
        member.link.dispatch();
    }

    /// What this member is to its clients has changed. They are served when everything committed is applied.
    fn stand(&mut self, standing: Standing) {
        self.alarm.ring();
        let member = self.member_mut();
        let before = std::mem::replace(&mut member.standing, standing);
        member.record.stand(standing, member.looked);
        match standing {
            Standing::Idle if before == Standing::Idle => {}
            Standing::Idle => {
                member.forget_clients();
                self.owners.clear();
                self.held.clear();
                self.expired.clear();
                self.tell_all(|| ToServe::Stands { mode: Mode::Idle, config: None });
            }
            Standing::Between => self.keep_clients(),
            Standing::Leading { .. } | Standing::Learning { .. } => {
                member.opens_at = Some(member.peer.history().committed());
                self.open_if_applied();
            }
        }
    }

    /// Serves clients as soon as the tree is what was committed when this member took its stand. What is announced may not
    /// be applied yet, where the serving core does that.
    pub(super) fn open_if_applied(&mut self) {
        let applied = self.tree.borrow().last_zxid();
        let Some(member) = self.member.as_mut() else { return };
        if member.opens_at.is_none_or(|at| at > applied) {
            return;
        }
        member.opens_at = None;
        member.is_paused = false;
        let mode = match member.standing {
            Standing::Idle | Standing::Between => return,
            Standing::Leading { epoch } => {
                self.prepared = Zxid::new(epoch, member.first_counter);
                self.begin_to_lead();
                Mode::Leader
            }
            Standing::Learning { .. } if member.peer.is_observer() => Mode::Observer,
            Standing::Learning { .. } => Mode::Follower,
        };
        self.note_serving(mode);
        self.claim_sessions();
        self.serve_as(mode);
    }

    /// Lets serving cores take clients.
    fn serve_as(&mut self, mode: Mode) {
        let member = self.member_mut();
        let version = Zxid::from_u64(member.config.version());
        let config = Some((version, Arc::clone(&member.config_text), member.wall.to_i64()));
        if self.applies {
            let (text, time) = (Arc::clone(&self.member_mut().config_text), self.member_mut().wall.to_i64());
            self.tree.borrow_mut().set_config(&text, version, time);
        }
        self.tell_all(|| ToServe::Stands { mode, config: config.clone() });
    }

    fn tell_all(&self, message: impl Fn() -> ToServe) {
        self.serve.iter().for_each(|core| core.post(message()));
    }

    /// Whether clients' requests are taken at all.
    pub(super) fn stands(&self) -> bool {
        let is_serving = |standing| matches!(standing, Standing::Leading { .. } | Standing::Learning { .. });
        self.member.as_ref().is_none_or(|member| is_serving(member.standing) && member.opens_at.is_none())
    }

    /// Whether this replica gives writes their order.
    pub(super) fn leads(&self) -> bool {
        self.member
            .as_ref()
            .is_none_or(|member| matches!(member.standing, Standing::Leading { .. }) && member.opens_at.is_none())
    }

    /// Takes no part any more: this member stops. A leadership that could not be handed over ends here.
    pub fn resign(&mut self, now: Now) {
        if self.member.is_some() {
            self.member_mut().is_stopping = true;
            self.tell_peer(now, |peer, clock, out| peer.resign(clock, out));
        }
    }

    /// Whether the log takes what a leader proposes.
    fn has_log_room(&self) -> bool {
        self.log.room() == Room::Free && !self.log.is_full()
    }
}

#[cfg(test)]
mod tests;
