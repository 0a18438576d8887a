//! Leader: establishes a new epoch, synchronises learners, orders proposals and commits what a quorum has on disk.
//!
//! 1. After a quorum's hellos, it saves a new accepted epoch and sends LEADERINFO.
//! 2. After a quorum's promises (ACKEPOCH), it saves the epoch as current and sends its history and NEWLEADER.
//! 3. After a quorum's ACKs, it is active: `propose` and `flush` send proposals, and a quorum's ACKs commit them.
//!
//! Invariant: a proposal is committed only when a quorum has it on disk. An ACK is valid only for the link on which it
//! arrived, because a reconnecting learner may have been truncated. The leader's own disk is one vote, given once it
//! has synced. A follower can know of a commit before its leader does (`early_commit`).
//!
//! Requests, sessions and encoding are handled by the caller. There are no retries: a learner that fails reconnects.

mod catch_up;
mod early_commit;
mod epoch_wait;
mod handler;
mod handover;
mod lag;
mod origin;
mod priority;
mod progress;
mod promises;
mod reconfig;
mod rounds;
mod space;
mod stalled_disk;
mod successor;
mod sync_limit;
mod tick;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

pub use handler::{HandlerStage, LearnerHandler};
pub use handover::RequestFlow;
pub use priority::{LAGGING_AFTER_MS, Priority};
pub use progress::ProgressSource;
pub use rounds::ROUND_MARK;
pub use successor::{Rank, StepAside};

use self::origin::Origins;
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::origin::EnsembleId;
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ServingState, ZabEvent};
use crate::settings::ZabLimits;

/// The maximum number of learner links, including voters and observers.
pub(crate) const LEARNERS_MAX: usize = 512;

/// The phase of the leader's term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Phase {
    /// Waiting for a quorum's hellos.
    AwaitingHellos,
    /// Saving the new epoch as accepted.
    SavingAccepted,
    /// Waiting for a quorum's promises.
    AwaitingPromises,
    /// Saving the new epoch as current.
    SavingCurrent,
    /// Sending the history and waiting for a quorum to acknowledge NEWLEADER.
    Syncing,
    /// Accepting proposals.
    Active,
}

/// How far a member's history reaches. A more recent history compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct HistoryEnd {
    current_epoch: Epoch,
    last: Zxid,
}

/// The leader's state for one term.
#[derive(Debug)]
pub struct Leader {
    me: Sid,
    limits: ZabLimits,
    electorate: Electorate,
    phase: Phase,
    /// The epoch of this term. It may still rise while the leader waits for hellos.
    epoch: Epoch,
    /// This member's epoch and last zxid when it was elected. No member of the quorum may be ahead of this.
    elected_with: HistoryEnd,
    /// The voters whose hellos have determined the epoch. Like `promised` and `synced`, it includes this leader.
    hellos: BTreeSet<Sid>,
    /// The voters whose promises count.
    promised: BTreeSet<Sid>,
    /// The voters in `promised` whose history is newer than `elected_with`. Only a *joiner*, which votes only in the
    /// proposed configuration, is accepted with such a history (`promises`).
    joiners_ahead: BTreeSet<Sid>,
    /// The voters whose promise of this epoch was refused or did not arrive, each with the time at which this leader
    /// learned that. They cannot give it again (`promises`).
    lost_promises: BTreeMap<Sid, Millis>,
    /// The voters that have the epoch and its initial history on disk.
    synced: BTreeSet<Sid>,
    handlers: BTreeMap<LinkId, LearnerHandler>,
    origins: Origins,
    /// The last proposal that a quorum is known to have on disk.
    committed: Zxid,
    /// How far each follower may have committed early.
    reports: early_commit::DurableReports,
    /// The deadline of the current phase, until the leader is active.
    deadline: Millis,
    elected_at: Millis,
    /// Voters that reported looking for a leader and have not connected since.
    looking_voters: BTreeSet<Sid>,
    /// When the active leader next checks that a quorum is in sync.
    check_at: Millis,
    /// When this leader became active.
    active_since: Millis,
    /// When the local disk last completed a sync or had nothing to sync.
    disk_progress_at: Millis,
    /// When writes last began to wait for the local disk.
    disk_wait: Option<stalled_disk::DiskWait>,
    rounds: rounds::Rounds,
    handing_over: Option<handover::HandOver>,
    /// The next leader, if a reconfiguration designated one.
    designated: Option<Sid>,
    /// Why this leader has resigned, if it has.
    resigned: Option<&'static str>,
    /// The highest epoch above this term's that a voter has promised to another leader, or 0 if there is none.
    later_promise: Epoch,
}

impl Leader {
    /// Starts the term of a newly elected leader.
    pub fn new(
        me: Sid,
        limits: ZabLimits,
        electorate: Electorate,
        epochs: Epochs,
        history: &History,
        now: Millis,
        out: &mut Outbox,
    ) -> Leader {
        assert_eq!(
            history.durable(),
            history.last(),
            "a member is elected only with its whole log on disk"
        );

        let mut leader = Leader {
            me,
            limits,
            electorate,
            phase: Phase::AwaitingHellos,
            epoch: next_epoch(epochs.accepted),
            elected_with: HistoryEnd {
                current_epoch: epochs.current,
                last: history.last(),
            },
            hellos: BTreeSet::from([me]),
            promised: BTreeSet::new(),
            joiners_ahead: BTreeSet::new(),
            lost_promises: BTreeMap::new(),
            synced: BTreeSet::new(),
            handlers: BTreeMap::new(),
            origins: Origins::new(me, epochs),
            committed: Zxid::ZERO,
            reports: early_commit::DurableReports::new(),
            deadline: now.plus(limits.init_ms),
            elected_at: now,
            looking_voters: BTreeSet::new(),
            check_at: now,
            active_since: now,
            disk_progress_at: now,
            disk_wait: None,
            rounds: rounds::Rounds::default(),
            handing_over: None,
            designated: None,
            resigned: None,
            later_promise: Epoch::default(),
        };

        if leader.origins.is_just_restored() {
            leader.epoch = leader.epoch.max(limits.restored_epoch_min);
        }
        leader.choose_epoch(out);
        leader
    }

    /// Returns why the leader resigned, if it has. The caller checks this after every input.
    pub(crate) fn resigned(&self) -> Option<&'static str> {
        self.resigned
    }

    /// Returns the epoch that the next term must exceed, or 0 if none is known.
    pub(crate) fn later_promise(&self) -> Epoch {
        self.later_promise
    }

    /// Sets the id to give the ensemble if it has none. Call this before any learner promises.
    pub(crate) fn set_new_id(&mut self, id: EnsembleId) {
        self.origins.set_new_id(id);
    }

    /// Makes the new epoch exceed `promised`, which a voter is known to have promised. Otherwise that voter's hello
    /// could end this term and cause another election.
    pub(crate) fn begin_above(&mut self, promised: Epoch) {
        if self.phase == Phase::AwaitingHellos {
            self.epoch = self.epoch.max(next_epoch(promised));
        }
    }

    /// Returns whether the leader accepts proposals.
    pub fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    /// Returns the epoch. It is final once the leader is active.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Shortens the deadline of a designated leader, so that an election follows soon if no quorum joins it.
    pub(crate) fn limit_deadline(&mut self, until: Millis) {
        self.deadline = self.deadline.min(until);
    }

    /// Returns the link and handler of every learner.
    pub fn handlers(&self) -> impl Iterator<Item = (LinkId, &LearnerHandler)> {
        self.handlers.iter().map(|(link, handler)| (*link, handler))
    }

    /// Handles a packet from a learner.
    pub fn on_packet(&mut self, history: &mut History, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        let Some(handler) = self.handlers.get_mut(&link) else {
            return match packet {
                Packet::Hello(hello) => self.on_hello(link, &hello, now, out),
                _ => self.reject(link, &packet, "before FOLLOWERINFO or OBSERVERINFO", out),
            };
        };
        handler.on_heard(now);

        match (packet, handler.stage) {
            (Packet::AckEpoch { last, current_epoch }, HandlerStage::Promising) => {
                self.on_promise(history, link, last, current_epoch, out);
            }
            (Packet::Ack { zxid }, HandlerStage::Streaming) if zxid.counter() == 0 => {
                self.on_new_leader_ack(history, link, zxid.epoch(), now, out);
            }
            (Packet::Ack { zxid }, HandlerStage::Streaming) => self.on_ack(history, link, zxid, now, out),
            (Packet::Pong { last }, HandlerStage::Streaming) if handler.has_acked_new_leader => {
                self.on_pong(link, last, out);
            }
            (Packet::Paused, _) if handler.requests == RequestFlow::Pausing => handler.requests = RequestFlow::Paused,
            (packet, stage) => self.reject(link, &packet, stage.name(), out),
        }
    }

    /// Records that this member is not reading from `link`, so that the learner is not considered silent.
    pub fn on_read_paused(&mut self, link: LinkId, now: Millis) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.on_heard(now);
        }
    }

    /// Handles a closed link. Its learner's acknowledgements are discarded.
    pub fn on_closed(&mut self, link: LinkId, now: Millis) {
        self.handlers.remove(&link);
        self.check_connected_quorum(now);
    }

    fn close(&mut self, link: LinkId, reason: CloseReason, out: &mut Outbox) {
        self.handlers.remove(&link);
        out.push(Action::close(link, reason));
    }

    /// Closes `link`, because `packet` is not allowed at the `stage` that the text describes.
    fn reject(&mut self, link: LinkId, packet: &Packet, stage: &'static str, out: &mut Outbox) {
        let packet = packet.name();
        self.close(link, CloseReason::OutOfTurn { packet, stage }, out);
    }

    /// Returns the handler of the learner `sid`. There is at most one, because a new link replaces an older one.
    fn handler_of(&self, sid: Sid) -> Option<&LearnerHandler> {
        self.handlers.values().find(|handler| handler.sid == sid)
    }

    /// Returns the links of the learners that `is_selected` accepts, for a loop that changes this leader.
    fn links_where(&self, is_selected: impl Fn(&LearnerHandler) -> bool) -> Vec<LinkId> {
        let selected = self.handlers.iter().filter(|(_, handler)| is_selected(handler));
        selected.map(|(link, _)| *link).collect()
    }

    /// Creates the handler for a new learner, unless it must be rejected.
    fn on_hello(&mut self, link: LinkId, hello: &Hello, now: Millis, out: &mut Outbox) {
        let is_admitted = self.origins.admit(link, hello, self.epoch, &self.electorate, out);
        if !is_admitted {
            return;
        }
        let known_version = self
            .limits
            .configured_version
            .max(self.electorate.committed().version());
        if hello.config_version > known_version {
            return out.push(Action::close(link, CloseReason::NewerConfig));
        }
        let earlier = self.handlers().find(|(_, handler)| handler.sid == hello.sid);
        if let Some((old_link, _)) = earlier {
            self.close(old_link, CloseReason::Superseded, out);
        }
        if self.handlers.len() >= LEARNERS_MAX {
            return out.push(Action::close(link, CloseReason::TooMany));
        }

        self.handlers.insert(link, LearnerHandler::new(hello, now));
        let is_connected = |sid| self.handlers.values().any(|handler| handler.sid == sid);
        self.origins.record(hello, is_connected);
        self.looking_voters.remove(&hello.sid);

        // Only the hellos of voters affect the epoch. Otherwise an observer that reports a very high epoch could use up
        // the range of epochs.
        if !hello.is_observer && self.electorate.is_voter(hello.sid) {
            self.on_voter_hello(hello, now, out);
        }
        let is_epoch_saved = self.phase > Phase::SavingAccepted;
        if is_epoch_saved {
            self.send_leader_info(link, out);
        }
    }

    /// Raises the epoch above the one that a voter has promised, or resigns if it is too late for that.
    fn on_voter_hello(&mut self, hello: &Hello, now: Millis, out: &mut Outbox) {
        if self.phase == Phase::AwaitingHellos {
            self.epoch = self.epoch.max(next_epoch(hello.accepted_epoch));
            self.hellos.insert(hello.sid);
            self.choose_epoch(out);
        } else if hello.accepted_epoch > self.epoch {
            // This voter can never follow our epoch: it promised a later one to a leader that failed.
            Probe::VoterPromisedLaterEpoch.reach();
            self.resigned = Some("a voter has promised a later epoch");
            self.later_promise = self.later_promise.max(hello.accepted_epoch);
        } else if hello.accepted_epoch == self.epoch && !self.promised.contains(&hello.sid) {
            self.lost_promises.entry(hello.sid).or_insert(now);
        }
    }

    /// Saves the epoch as accepted, once a quorum has sent its hellos.
    fn choose_epoch(&mut self, out: &mut Outbox) {
        if self.phase == Phase::AwaitingHellos && self.is_quorum(&self.hellos) {
            self.phase = Phase::SavingAccepted;
            let epochs = Epochs {
                accepted: self.epoch,
                current: self.elected_with.current_epoch,
                origin: self.origins.ours(),
            };
            out.push(Action::SaveEpochs { epochs, adopt: false });
        }
    }

    /// Returns whether `set` is a quorum that includes this leader.
    fn is_quorum(&self, set: &BTreeSet<Sid>) -> bool {
        set.contains(&self.me) && self.electorate.is_quorum(|sid| set.contains(&sid))
    }

    fn send_leader_info(&mut self, link: LinkId, out: &mut Outbox) {
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        handler.stage = HandlerStage::Promising;
        let sid = handler.sid;
        let is_ringkeeper = handler.is_ringkeeper;

        self.origins.send_id(link, sid, out);
        let packet = Packet::LeaderInfo {
            epoch: self.epoch,
            is_ringkeeper,
        };
        out.push(Action::send(link, packet));
    }

    /// Called when the epochs are on disk.
    pub fn on_saved(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        match self.phase {
            Phase::SavingAccepted => {
                self.phase = Phase::AwaitingPromises;
                self.deadline = now.plus(self.limits.init_ms);
                self.promised.insert(self.me);
                let links: Vec<LinkId> = self.handlers.keys().copied().collect();
                for link in links {
                    self.send_leader_info(link, out);
                }
                self.adopt_epoch(history, out);
            }
            Phase::SavingCurrent => {
                self.phase = Phase::Syncing;
                self.deadline = now.plus(self.limits.init_ms);
                self.synced.insert(self.me);
                self.activate(history, now, out);
            }
            // This save recorded that the ensemble id is decided.
            Phase::Active => {}
            Phase::AwaitingHellos | Phase::AwaitingPromises | Phase::Syncing => {
                unreachable!("no epoch save is pending in this phase")
            }
        }
    }

    /// Saves the epoch as current, together with the ensemble id.
    fn save_current_epoch(&self, out: &mut Outbox) {
        let epochs = Epochs {
            accepted: self.epoch,
            current: self.epoch,
            origin: self.origins.ours(),
        };
        out.push(Action::SaveEpochs { epochs, adopt: false });
    }

    /// Saves the ensemble id and sends it to all serving learners, once it is decided. The leader must be active.
    fn check_id_decided(&mut self, out: &mut Outbox) {
        if !self.origins.try_decide(&self.synced, &self.electorate) {
            return;
        }
        self.save_current_epoch(out);
        for (link, handler) in self.handlers().filter(|(_, handler)| handler.is_serving) {
            self.origins.send_id(link, handler.sid, out);
        }
    }

    /// Returns the last zxid that is committed, or will be once the leader is active.
    fn commit_point(&self, history: &History) -> Zxid {
        if self.is_active() {
            self.committed
        } else {
            history.last()
        }
    }

    /// Handles an ACK with the counter 0, which shows that the learner has the epoch and its history on disk.
    fn on_new_leader_ack(&mut self, history: &mut History, link: LinkId, epoch: Epoch, now: Millis, out: &mut Outbox) {
        let commit_point = self.commit_point(history);
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        let is_awaited = epoch == self.epoch && handler.has_sent_new_leader && !handler.has_acked_new_leader;
        if !is_awaited {
            return; // This is no error: learners repeat the ACK after UPTODATE.
        }

        handler.has_acked_new_leader = true;
        handler.progress_at = now;
        // This ACK also covers everything that the learner received while synchronising.
        let synced_upto = handler.sent.min(commit_point);
        handler.acked = handler.acked.max(synced_upto);
        if !handler.is_observer && self.electorate.is_voter(handler.sid) {
            self.synced.insert(handler.sid);
        }

        if self.is_active() {
            self.send_up_to_date(link, out);
            self.check_id_decided(out);
            self.commit(history, now, out);
        } else {
            self.activate(history, now, out);
        }
    }

    /// Handles the ACK of the proposals up to `zxid`.
    fn on_ack(&mut self, history: &mut History, link: LinkId, zxid: Zxid, now: Millis, out: &mut Outbox) {
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        if zxid > handler.sent {
            return self.reject(link, &Packet::Ack { zxid }, "for a proposal that it was not sent", out);
        }
        if zxid <= handler.acked {
            return;
        }

        handler.acked = zxid;
        handler.progress_at = now;
        if zxid >= history.last() {
            handler.is_lagging = false;
        }
        self.commit(history, now, out);
    }

    /// Commits the initial history and starts to serve, once a quorum has acknowledged NEWLEADER.
    fn activate(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        if self.phase != Phase::Syncing || !self.is_quorum(&self.synced) {
            return;
        }

        self.phase = Phase::Active;
        self.committed = history.last();
        self.electorate.activate(Zxid::new(self.epoch, 0));
        self.check_at = now.plus(self.limits.tick_ms);
        self.active_since = now;
        self.disk_progress_at = now;

        history.commit(self.committed);
        out.push(Action::Deliver { upto: self.committed });
        out.push(Action::SetServing(ServingState::Leading { epoch: self.epoch }));

        self.check_id_decided(out);
        for link in self.links_where(|handler| handler.has_acked_new_leader) {
            self.send_up_to_date(link, out);
        }
    }

    fn send_up_to_date(&mut self, link: LinkId, out: &mut Outbox) {
        let handler = self.handlers.get_mut(&link).expect("the link has a handler");
        handler.is_serving = true;
        let sid = handler.sid;

        out.push(Action::send(link, Packet::UpToDate));
        if self.origins.ours().decided().is_some() {
            self.origins.send_id(link, sid, out);
        }
        out.push(Action::LogEvent(ZabEvent::Synced { learner: sid }));
    }

    /// Appends a proposal. `flush` sends it.
    ///
    /// # Panics
    /// If the leader is not active, or `zxid` is not a later zxid of its epoch.
    pub fn propose(&mut self, history: &mut History, zxid: Zxid, entry: Bytes, now: Millis, out: &mut Outbox) {
        assert!(self.is_active(), "only an active leader proposes");
        assert_eq!(zxid.epoch(), self.epoch, "a leader proposes in its epoch");

        // An idle disk or learner gets the whole timeout for this proposal.
        if history.durable() == history.last() {
            self.disk_progress_at = now;
        }
        for handler in self.handlers.values_mut() {
            handler.restart_ack_timer_if_idle(now);
        }

        self.electorate.on_logged(&entry);
        history.append(zxid, entry.clone());
        out.push(Action::Append { zxid, entry });
    }

    /// Called when more of the local log is durable.
    pub fn on_durable(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        self.disk_progress_at = now;
        self.commit(history, now, out);
    }

    /// Commits and delivers the proposals up to `upto`.
    fn advance_commit(&mut self, history: &mut History, upto: Zxid, out: &mut Outbox) {
        assert!(upto <= history.last(), "only proposed zxids are acknowledged");
        if upto <= self.committed {
            return;
        }

        self.committed = upto;
        self.confirm_before(upto, out);
        // Send the commits before `history.commit` can evict their entries from the cache. A Java learner needs one
        // COMMIT per entry, and the zxids for those are read from the cache.
        self.flush(history, out);
        history.commit(upto);
        out.push(Action::Deliver { upto });
    }
}

/// Returns the epoch after `accepted`. Real elections never reach the maximum epoch, but a voter could claim it, so the
/// sum saturates.
fn next_epoch(accepted: Epoch) -> Epoch {
    Epoch::new(accepted.to_u32().saturating_add(1))
}
