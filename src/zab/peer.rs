//! One ensemble member's state machine. It elects a leader, then leads, follows or observes until the term ends.
//!
//! After each term it first settles, by waiting for all disk operations to finish, and then starts the next election.
//!
//! Invariant: a member votes with exactly what is on its disk. No operation of an earlier term is pending when an
//! election starts (ZOOKEEPER-2845, 4712). At most one epoch save, truncation or snapshot load runs at a time.
//!
//! Inputs are the `on_*` methods, and outputs are `Action`s. The caller passes a packet only while `takes_packets` is
//! true. It also handles clients, sessions, encoding and election connections (`election_conns`).

mod damage;
mod early_learners;
mod fetch_backoff;
mod first_contact;
mod founding;
mod minority;
mod newcomer;
mod observer_delay;
mod priority;
mod reconfig;
mod support;
mod sync;
mod tick;
mod voting;
mod yielding;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

use crate::config::EnsembleConfig;
use crate::election::{Candidacy, Election, ElectionSettings};
use crate::electorate::{ConfigReader, Electorate};
use crate::history::History;
use crate::leader::{Leader, LearnerHandler};
use crate::learner::Learner;
use crate::message::{LinkId, Packet};
use crate::origin::EnsembleId;
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ServingState, ZabEvent};
use crate::settings::ZabLimits;
use crate::sync::LogLookup;
use crate::vote::{Notification, PeerState};

/// What a member is doing.
#[derive(Debug)]
enum PeerMode {
    /// Waiting for pending disk operations.
    Settling,
    /// Taking part in an election.
    Looking,
    /// Leading.
    Leading(Box<Leader>),
    /// Following or observing.
    Learning(Box<Learner>),
}

/// A member's initial state and settings.
#[derive(Debug)]
pub struct PeerInit {
    /// This member's id.
    pub me: Sid,
    /// The committed configuration.
    pub config: Arc<EnsembleConfig>,
    /// The last configuration in the log, committed or not.
    pub seen: Option<Arc<EnsembleConfig>>,
    /// Extracts configurations from log entries. `None` if reconfiguration is disabled.
    pub reader: Option<ConfigReader>,
    /// Election settings.
    pub election: ElectionSettings,
    /// Timeouts and limits during a term.
    pub limits: ZabLimits,
    /// The epochs stored on disk.
    pub epochs: Epochs,
    /// The last transaction on disk. All transactions up to it are applied.
    pub last: Zxid,
    /// The counter at which epochs start; the first proposal gets the next value. 0, except in rollover tests.
    pub first_counter: u32,
    /// A random id for the ensemble, used if this member becomes its first leader.
    pub new_id: EnsembleId,
    /// Whether this member may start empty if no other has data (`db.autocreate`).
    pub may_begin: bool,
}

/// The Zab state machine of one ensemble member.
#[derive(Debug)]
pub struct Peer {
    me: Sid,
    electorate: Electorate,
    limits: ZabLimits,
    epochs: Epochs,
    history: History,
    election: Election,
    mode: PeerMode,
    /// This and the next four fields track pending disk operations other than appends.
    saving: Option<Epochs>,
    /// Whether that save adopts a snapshot.
    is_adopting: bool,
    is_truncating: bool,
    is_loading: bool,
    is_reloading: bool,
    /// The in-memory state is corrupt, or comes from a snapshot that was not adopted.
    must_reload: bool,
    /// The last term could not truncate the log. This applies to the next term only.
    wants_snapshot: bool,
    fetch_backoff: fetch_backoff::FetchBackoff,
    first_contact: first_contact::FirstContact,
    handover_backoff: priority::HandoverBackoff,
    is_damaged: bool,
    /// The latest epoch that a voter is known to have promised.
    promised_elsewhere: Epoch,
    /// The successor that the last leader named.
    successor: Option<Sid>,
    first_counter: u32,
    newcomer: newcomer::Newcomer,
    founding: founding::Founding,
    support: support::Support,
    next_link: u64,
    early: early_learners::EarlyLearners,
    delay: observer_delay::ObserverDelay,
}

impl Peer {
    /// Creates a member that has just started. It begins an election at the first tick.
    pub fn new(start: PeerInit) -> Peer {
        let PeerInit {
            me,
            config,
            seen,
            reader,
            election,
            limits,
            epochs,
            last,
            first_counter,
            new_id,
            may_begin,
        } = start;
        let electorate = Electorate::new(config, seen.filter(|_| reader.is_some())).with_reader(reader);
        let committed = Arc::clone(electorate.committed());
        let proposed = electorate.proposed().cloned();
        let candidacy = Candidacy {
            last: Some(last),
            current_epoch: epochs.current,
        };
        let mut election = Election::new(me, committed, proposed, candidacy, election);
        election.set_holds(epochs.holds(last));
        election.set_epochs(epochs);
        Peer {
            me,
            electorate,
            limits,
            epochs,
            history: History::new(last).with_cache_bytes(limits.kept_bytes),
            election,
            mode: PeerMode::Settling,
            saving: None,
            is_adopting: false,
            is_truncating: false,
            is_loading: false,
            is_reloading: false,
            must_reload: false,
            wants_snapshot: false,
            fetch_backoff: fetch_backoff::FetchBackoff::default(),
            first_contact: first_contact::FirstContact::default(),
            handover_backoff: priority::HandoverBackoff::default(),
            is_damaged: false,
            promised_elsewhere: Epoch::default(),
            successor: None,
            first_counter,
            newcomer: newcomer::Newcomer::new(new_id, may_begin),
            founding: founding::Founding::default(),
            support: support::Support::default(),
            next_link: 1,
            early: early_learners::EarlyLearners::new(),
            delay: observer_delay::ObserverDelay::new(me, new_id),
        }
    }

    /// Returns this member's id.
    pub fn me(&self) -> Sid {
        self.me
    }

    /// Returns the epochs stored on disk.
    pub fn epochs(&self) -> Epochs {
        self.epochs
    }

    /// Returns the logged history.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the election state.
    pub fn election(&self) -> &Election {
        &self.election
    }

    /// Returns whether this member is in an election, which implies that its whole log is on disk.
    pub fn is_looking(&self) -> bool {
        matches!(self.mode, PeerMode::Looking)
    }

    /// Returns the leader, which may be this member, once this member serves clients.
    pub fn leader(&self) -> Option<Sid> {
        match &self.mode {
            PeerMode::Leading(leader) if leader.is_active() => Some(self.me),
            PeerMode::Learning(learner) if learner.is_serving() => Some(learner.leader()),
            _ => None,
        }
    }

    /// Returns the handler of each learner. Empty unless this member leads.
    pub fn handlers(&self) -> impl Iterator<Item = (LinkId, &LearnerHandler)> {
        let leader = if let PeerMode::Leading(leader) = &self.mode {
            Some(leader)
        } else {
            None
        };
        leader.into_iter().flat_map(|leader| leader.handlers())
    }

    /// Returns the name of the current state, as ZooKeeper reports it to operators.
    pub fn state_name(&self) -> &'static str {
        match &self.mode {
            PeerMode::Settling | PeerMode::Looking => "leaderelection",
            PeerMode::Leading(leader) if leader.is_active() => "leading",
            PeerMode::Leading(_) => "leading - discovery or synchronization",
            PeerMode::Learning(learner) => match (self.is_observer(), learner.is_serving()) {
                (false, true) => "following - broadcast",
                (false, false) => "following - discovery or synchronization",
                (true, true) => "observing - broadcast",
                (true, false) => "observing - discovery or synchronization",
            },
        }
    }

    /// Allocates an id for a new link.
    pub fn new_link(&mut self) -> LinkId {
        let link = LinkId(self.next_link);
        self.next_link += 1;
        link
    }

    /// Returns whether the next packet from `link` can be handled.
    pub fn takes_packets(&self, link: LinkId) -> bool {
        match &self.mode {
            PeerMode::Learning(learner) if learner.link() == link => learner.takes_packets(),
            _ => true,
        }
    }

    /// Handles a packet from the quorum port.
    pub fn on_packet(&mut self, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        if let Packet::Hello(hello) = &packet {
            self.note_support(hello);
            self.skip_lost_epochs(hello);
        }
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_packet(&mut self.history, link, packet, now, out),
            PeerMode::Learning(learner) if learner.link() == link => {
                self.first_contact.cancel();
                learner.on_packet(&mut self.history, self.epochs, packet, now, out);
            }
            PeerMode::Learning(learner) if !learner.is_paused() => {
                out.push(Action::Close {
                    link,
                    reason: CloseReason::TermEnded,
                });
            }
            PeerMode::Learning(_) | PeerMode::Settling | PeerMode::Looking => self.keep_early(link, packet, now, out),
        }
        self.after_input(now, out);
    }

    /// Records that `link` is not being read because the local log is full, so that the peer is not considered silent.
    pub fn on_read_paused(&mut self, link: LinkId, now: Millis) {
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_read_paused(link, now),
            PeerMode::Learning(learner) if learner.link() == link => learner.on_read_paused(now),
            PeerMode::Learning(_) | PeerMode::Settling | PeerMode::Looking => {}
        }
    }

    /// Called when a requested connection to the leader is established.
    pub fn on_connected(&mut self, link: LinkId, now: Millis, out: &mut Outbox) {
        match &mut self.mode {
            PeerMode::Learning(learner) if learner.link() == link => learner.on_connected(self.epochs, now, out),
            _ => out.push(Action::Close {
                link,
                reason: CloseReason::TermEnded,
            }),
        }
    }

    /// Called when a link closes or fails to connect.
    pub fn on_closed(&mut self, link: LinkId, now: Millis, out: &mut Outbox) {
        self.early.remove(&link);
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_closed(link, now),
            PeerMode::Learning(learner) if learner.link() == link => learner.on_closed(now),
            _ => {}
        }
        self.resign_if_abandoned(now, out);
        self.after_input(now, out);
    }

    /// Called when a link's send queue has drained.
    pub fn on_drained(&mut self, link: LinkId, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_drained(&mut self.history, link, out);
        }
    }

    /// Called when the log is durable up to `upto`.
    pub fn on_durable(&mut self, upto: Zxid, now: Millis, out: &mut Outbox) {
        self.history.on_durable(upto);
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_durable(&mut self.history, now, out),
            PeerMode::Learning(learner) => learner.on_durable(&self.history, self.epochs, out),
            PeerMode::Settling | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when the epochs are on disk.
    ///
    /// # Panics
    /// If no save was requested.
    pub fn on_saved(&mut self, now: Millis, out: &mut Outbox) {
        let before = self.epochs;
        self.epochs = self.saving.take().expect("an epoch save was requested");
        if self.is_adopting && core::mem::take(&mut self.is_damaged) {
            Probe::MemberHealed.reach();
            out.push(Action::Tell(ZabEvent::Healed));
        }
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_saved(&mut self.history, now, out),
            PeerMode::Learning(learner) => learner.on_saved(&self.history, before, now, out),
            PeerMode::Settling | PeerMode::Looking => {}
        }
        self.after_input(now, out);
    }

    /// Called when truncation has finished. `kept` is the log's new end, or `None` if truncation failed.
    pub fn on_truncated(&mut self, kept: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.is_truncating = false;
        match &mut self.mode {
            PeerMode::Learning(learner) => learner.on_truncated(&mut self.history, kept, now, out),
            _ => {
                if let Some(kept) = kept {
                    self.history.truncate(kept);
                    self.electorate.truncate(kept);
                    self.publish_config(now, out);
                }
            }
        }
        self.after_input(now, out);
    }

    /// Called when a snapshot has been loaded up to `last`, or with `None` if loading failed.
    pub fn on_snapshot(&mut self, last: Option<Zxid>, now: Millis, out: &mut Outbox) {
        self.is_loading = false;
        if let PeerMode::Learning(learner) = &mut self.mode {
            learner.on_snapshot(&mut self.history, last, now, out);
        }
        self.after_input(now, out);
    }

    /// Called when the state has been reloaded from disk, where the log ends at `last`.
    pub fn on_reloaded(&mut self, last: Zxid, now: Millis, out: &mut Outbox) {
        self.is_reloading = false;
        self.history.replace(last);
        self.after_input(now, out);
    }

    /// Handles the result of a lookup in the log on disk.
    pub fn on_located(&mut self, link: LinkId, located: LogLookup, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_located(&mut self.history, link, located, out);
        }
    }

    /// Called when a snapshot of the state at `zxid` has been sent.
    pub fn on_snapshot_sent(&mut self, link: LinkId, zxid: Zxid, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_snapshot_sent(&mut self.history, link, zxid, out);
        }
    }

    /// Called when the log on disk has been sent up to `upto`.
    pub fn on_history_sent(&mut self, link: LinkId, upto: Zxid, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_history_sent(&mut self.history, link, upto, out);
        }
    }

    /// Appends the leader's next proposal. `flush` sends the proposals of a turn.
    ///
    /// # Panics
    /// If this member is not an active leader, or `zxid` is not a later zxid of its epoch.
    pub fn propose(&mut self, zxid: Zxid, entry: Bytes, now: Millis, out: &mut Outbox) {
        let PeerMode::Leading(leader) = &mut self.mode else {
            panic!("only a leader proposes")
        };
        leader.propose(&mut self.history, zxid, entry, now, out);
        // The next request of this turn must already see a proposed configuration.
        self.sync_electorate(now, out);
    }

    /// Sends pending proposals to the learners.
    pub fn flush(&mut self, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.flush(&self.history, out);
        }
    }

    /// Handles a notification from the election port.
    pub fn on_notification(&mut self, from: Sid, notification: &Notification, now: Millis, out: &mut Outbox) {
        self.note_unrelated(from, notification, out);
        self.note_held_data(from, notification.holds, now, out);
        self.note_answer(from, notification);
        // End the term first, so that the notification is counted in the next election.
        self.note_stance(from, notification, now, out);
        if let (PeerMode::Leading(leader), PeerState::Looking) = (&mut self.mode, notification.state) {
            leader.on_looking(from);
        }
        let mut votes = Vec::new();
        self.election.on_notification(from, notification, now, &mut votes);
        if matches!(self.mode, PeerMode::Settling) && self.election.state() == PeerState::Leading {
            // The reply would say that this member still leads, and the others would keep joining it while its disk stalls.
            votes.clear();
        }
        self.run_election_actions(votes, now, out);
        self.note_progress(from, notification, now);
        self.note_heard(from, now);
        self.update_minority(now, out);
        self.update_grace(now, out);
        self.after_input(now, out);
    }

    /// Records whether the election port of `sid` is reachable.
    pub fn on_reachable(&mut self, sid: Sid, is_reachable: bool, now: Millis, out: &mut Outbox) {
        let mut votes = Vec::new();
        self.election.on_reachable(sid, is_reachable, now, &mut votes);
        self.run_election_actions(votes, now, out);
        self.resign_if_abandoned(now, out);
        self.after_input(now, out);
    }

    /// Starts a handover if this member leads. `leaves` is set if this member is about to stop.
    pub fn hand_over(&mut self, leaves: bool, now: Millis, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.hand_over(leaves, now, out);
            self.after_input(now, out);
        }
    }

    /// Starts a handover to the best of `candidates` that can lead, if this member leads and there is one.
    pub fn hand_over_to(&mut self, candidates: &[Sid], now: Millis, out: &mut Outbox) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.hand_over_to(candidates, now, out);
            self.after_input(now, out);
        }
    }

    /// Resigns immediately. The learners notice when their connections close.
    pub fn resign(&mut self, now: Millis, out: &mut Outbox) {
        if matches!(self.mode, PeerMode::Leading(_)) {
            self.end_term(None, out);
            self.after_input(now, out);
        }
    }

    /// Runs after every input. Records requested disk operations, ends a finished term, and starts an election once
    /// settled.
    fn after_input(&mut self, now: Millis, out: &mut Outbox) {
        self.note_saves(out);
        self.sync_electorate(now, out);
        let mut suspect = None;
        let mut successor = None;
        let reason = "this member must reload its state from disk";
        let ended = match &mut self.mode {
            PeerMode::Leading(_) if self.must_reload => Some(ZabEvent::Resigns { reason }),
            PeerMode::Learning(learner) if self.must_reload => {
                self.wants_snapshot |= learner.failure().is_some_and(|failure| failure.wants_all);
                Some(ZabEvent::LeftLeader {
                    leader: learner.leader(),
                    reason,
                })
            }
            PeerMode::Leading(leader) => {
                self.handover_backoff.named_at.take_if(|_| leader.is_active());
                successor = leader.successor(&self.history, now, out);
                let handed = successor.map(|successor| ZabEvent::HandsOver { successor });
                handed.or(leader.resigned().map(|reason| ZabEvent::Resigns { reason }))
            }
            PeerMode::Learning(learner) => {
                let failure = learner.failure();
                if let Some(failure) = failure {
                    self.wants_snapshot = failure.wants_all;
                    suspect = failure.is_suspect.then(|| learner.leader());
                    successor = failure
                        .successor
                        .filter(|successor| learner.electorate().is_voter(*successor));
                    if learner.is_adopting() {
                        self.fetch_backoff.on_failure(learner.leader(), now);
                    }
                }
                failure.map(|failure| ZabEvent::LeftLeader {
                    leader: learner.leader(),
                    reason: failure.reason,
                })
            }
            PeerMode::Settling | PeerMode::Looking => None,
        };
        if let Some(suspect) = suspect {
            let mut votes = Vec::new();
            self.election.on_suspect(suspect, now, &mut votes);
            assert!(votes.is_empty(), "no election is running");
        }
        if let Some(news) = ended {
            out.push(Action::Tell(news));
            self.end_term(successor, out);
            self.delay_election(now);
        }
        self.refresh_vote();
        self.election.set_holds(self.holds());
        self.election.set_epochs(self.epochs);
        self.settle(now, out);
        self.check();
    }

    /// Records the disk operations that the last input requested. No election starts until they finish.
    fn note_saves(&mut self, out: &Outbox) {
        for action in out {
            match action {
                Action::SaveEpochs { epochs, adopt } => (self.saving, self.is_adopting) = (Some(*epochs), *adopt),
                Action::Truncate { .. } => self.is_truncating = true,
                Action::ReceiveSnapshot { .. } => self.is_loading = true,
                _ => {}
            }
        }
    }

    fn end_term(&mut self, successor: Option<Sid>, out: &mut Outbox) {
        // If the same input has activated the term, the caller must not begin to serve: it could no longer propose.
        out.retain(|action| {
            !matches!(
                action,
                Action::Stand(ServingState::Leading { .. } | ServingState::Learning { .. })
            )
        });
        self.successor = successor;
        self.first_contact.cancel();
        // Without a PAUSE, forwarded client requests may have been lost.
        let mut keeps_clients = successor.is_some();
        match core::mem::replace(&mut self.mode, PeerMode::Settling) {
            PeerMode::Leading(leader) => {
                self.promised_elsewhere = self.promised_elsewhere.max(leader.later_promise());
                self.support.on_term_ended(&leader);
                leader.close_learners(successor, out);
            }
            PeerMode::Learning(learner) => {
                Probe::SnapshotNotAdopted.reach_if(learner.is_adopting());
                self.must_reload |= learner.is_adopting();
                keeps_clients &= learner.is_paused();
                out.push(Action::Close {
                    link: learner.link(),
                    reason: CloseReason::TermEnded,
                });
            }
            PeerMode::Settling | PeerMode::Looking => {}
        }
        out.push(Action::Stand(if keeps_clients {
            ServingState::HandingOver
        } else {
            ServingState::Idle
        }));
    }

    /// Makes votes report the epoch in which the ensemble is running (ZOOKEEPER-1732), once this member serves.
    fn refresh_vote(&mut self) {
        let epoch = match &self.mode {
            PeerMode::Leading(leader) if leader.is_active() => leader.epoch(),
            PeerMode::Learning(learner) if learner.is_serving() => learner.epoch(),
            _ => return,
        };
        self.election.refresh_epoch(epoch);
        self.election.on_serving();
        self.founding.on_serving(epoch);
    }

    fn settle(&mut self, now: Millis, out: &mut Outbox) {
        let is_busy = self.saving.is_some() || self.is_truncating || self.is_loading || self.is_reloading;
        if !matches!(self.mode, PeerMode::Settling) || is_busy {
            return;
        }
        if core::mem::take(&mut self.must_reload) {
            Probe::MemberReloadsState.reach();
            self.is_reloading = true;
            return out.push(Action::Reload);
        }
        if self.history.durable() < self.history.last() || self.delay.is_running(now) {
            return;
        }
        self.mode = PeerMode::Looking;
        if let Some(successor) = self.successor.take() {
            return self.on_successor(successor, now, out);
        }
        let last = self.history.last();
        let epoch = self.epochs.current;
        out.push(Action::Tell(ZabEvent::Looking { last, epoch }));
        self.start_election(now, out);
    }

    fn check(&self) {
        assert!(
            self.epochs.current <= self.epochs.accepted,
            "an epoch is accepted before it is current"
        );
        assert!(self.history.durable() <= self.history.last() && self.history.committed() <= self.history.last());
        if let PeerMode::Leading(leader) = &self.mode {
            assert!(
                !leader.is_active() || leader.epoch() == self.epochs.current,
                "a leader leads in its epoch"
            );
        }
    }
}

#[cfg(test)]
mod tests;

// Names from earlier releases.
#[doc(hidden)]
pub use self::PeerInit as Start;
