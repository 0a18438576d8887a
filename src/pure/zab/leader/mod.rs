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
//!
//! [`Leader`] only passes each input to the parts that own the state: `Term`, `Learners`, and either `EpochStart` or
//! `Broadcast`. `joining` has the inputs that lead to UPTODATE, and `leading` those for an active leader.

mod broadcast;
mod early_commit;
mod echo;
mod feed;
mod handler;
mod handover;
mod heartbeat;
mod joining;
mod lag;
mod leading;
mod learners;
mod origin;
mod priority;
mod promises;
mod quorum_check;
mod rounds;
mod space;
mod stage;
mod stalled_disk;
mod start;
mod successor;
mod sync_limit;
mod term;

use alloc::collections::BTreeSet;

use ids::{Epoch, Millis, Sid, Zxid};

pub use echo::ROUND_MARK;
pub use feed::Feed;
pub use handler::{LearnerHandler, ProgressSource};
pub use heartbeat::Heartbeat;
pub use lag::LAGGING_AFTER_MS;
pub use priority::Priority;
pub use stage::RequestFlow;
pub use successor::{Rank, StepAside};

use self::broadcast::Broadcast;
use self::learners::Learners;
use self::origin::Origins;
use self::promises::HistoryEnd;
use self::stage::HandlerStage;
use self::start::{EpochStart, next_epoch};
use self::term::{Offer, Term};
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Epochs, Outbox};
use crate::settings::ZabLimits;

/// The maximum number of learner links, including voters and observers.
pub(crate) const LEARNERS_MAX: usize = 512;

/// Why a leader ends its term, for the log.
type Resignation = &'static str;

/// The leader's state for one term.
#[derive(Debug)]
pub struct Leader {
    term: Term,
    phase: Phase,
    learners: Learners,
    /// The voters that have the epoch and its initial history on disk, including this leader.
    synced: BTreeSet<Sid>,
    resigned: Option<Resignation>,
    /// The highest epoch above this term's that a voter has promised to another leader, or 0 if there is none.
    later_promise: Epoch,
}

/// The phase of the leader's term.
#[derive(Debug)]
enum Phase {
    /// Establishing the epoch.
    Starting(EpochStart),
    /// Accepting proposals.
    Active(Broadcast),
}

impl Phase {
    /// Returns the state to which learners are brought now.
    fn offer<'a>(&self, term: &'a Term, history: &'a History) -> Offer<'a> {
        match self {
            Phase::Starting(_) => term.initial_offer(history),
            Phase::Active(broadcast) => term.offer(history, broadcast.committed()),
        }
    }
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

        let mut term = Term {
            me,
            limits,
            epoch: next_epoch(epochs.accepted),
            electorate,
            origins: Origins::new(me, epochs),
        };
        if term.origins.is_just_restored() {
            term.epoch = term.epoch.max(limits.restored_epoch_min);
        }
        let elected_with = HistoryEnd {
            current_epoch: epochs.current,
            last: history.last(),
        };
        Leader {
            phase: Phase::Starting(EpochStart::new(&term, elected_with, now, out)),
            term,
            learners: Learners::default(),
            synced: BTreeSet::new(),
            resigned: None,
            later_promise: Epoch::default(),
        }
    }

    /// Returns why the leader resigned, if it has. The caller checks this after every input.
    pub(crate) fn resigned(&self) -> Option<&'static str> {
        self.resigned
    }

    /// Returns the epoch that the next term must exceed, or 0 if none is known.
    pub(crate) fn later_promise(&self) -> Epoch {
        self.later_promise
    }

    /// Returns whether the leader accepts proposals.
    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active(_))
    }

    /// Returns whether the leader is active, and has not started a handover.
    fn is_staying(&self) -> bool {
        matches!(&self.phase, Phase::Active(broadcast) if broadcast.handover().is_none())
    }

    /// Returns the epoch. It is final once the leader is active.
    pub fn epoch(&self) -> Epoch {
        self.term.epoch
    }

    /// Returns the voting configurations.
    pub fn electorate(&self) -> &Electorate {
        &self.term.electorate
    }

    /// Returns the link and handler of every learner.
    pub fn handlers(&self) -> impl Iterator<Item = (LinkId, &LearnerHandler)> {
        self.learners.iter().map(|handler| (handler.link, handler))
    }

    /// Handles a packet from a learner.
    pub fn on_packet(&mut self, history: &mut History, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        let Some(handler) = self.learners.get_mut(link) else {
            return match packet {
                Packet::Hello(hello) => self.on_hello(link, &hello, now, out),
                _ => self.reject(link, &packet, "before FOLLOWERINFO or OBSERVERINFO", out),
            };
        };
        handler.heartbeat.on_heard(now);

        let stage = handler.stage();
        match packet {
            Packet::AckEpoch { last, current_epoch } if stage == HandlerStage::Promising => {
                self.on_promise(history, link, last, current_epoch, out);
            }
            Packet::Ack { zxid } if stage.takes_entries() => {
                if zxid.counter() == 0 {
                    self.on_new_leader_ack(history, link, zxid.epoch(), now, out);
                } else if zxid > handler.feed.sent() {
                    self.reject(link, &packet, "for a proposal that it was not sent", out);
                } else if zxid > handler.feed.acked() {
                    handler.on_ack(history, zxid, now);
                    self.commit(history, now, out);
                }
            }
            Packet::Pong { last } if stage.has_acked_new_leader() => self.on_pong(link, last, out),
            Packet::Paused if handler.requests() == Some(RequestFlow::Pausing) => {
                handler.set_requests(RequestFlow::Paused);
            }
            _ => self.reject(link, &packet, stage.name(), out),
        }
    }

    /// Closes `link`, because `packet` is not allowed at the `stage` that the text describes.
    fn reject(&mut self, link: LinkId, packet: &Packet, stage: &'static str, out: &mut Outbox) {
        let packet = packet.name();
        self.learners.close(link, CloseReason::OutOfTurn { packet, stage }, out);
    }

    /// Handles a learner's PING, which is a confirmation only if it echoes the round that the learner was sent.
    fn on_pong(&mut self, link: LinkId, echoed: Zxid, out: &mut Outbox) {
        let handler = self.learners.on(link);
        handler.heartbeat.on_pong();
        let is_answer = handler.echo.on_pong(echoed);
        if is_answer && let Phase::Active(broadcast) = &mut self.phase {
            broadcast.rounds.confirm_answered(&self.term, &mut self.learners, out);
        }
    }

    /// Records that this member is not reading from `link`, so that the learner is not considered silent.
    pub fn on_read_paused(&mut self, link: LinkId, now: Millis) {
        if let Some(handler) = self.learners.get_mut(link) {
            handler.heartbeat.on_heard(now);
        }
    }

    /// Restarts the timeouts that wait for the learner on `link`.
    pub(crate) fn on_progress(&mut self, link: LinkId, source: ProgressSource, now: Millis) {
        let Some(handler) = self.learners.get_mut(link) else {
            return;
        };
        let is_contact = handler.on_progress(source, now);
        if is_contact && let Phase::Starting(start) = &mut self.phase {
            start.on_progress(&self.term, &self.learners, link, now);
        }
    }

    /// Handles a closed link. Its learner's acknowledgements are discarded.
    pub fn on_closed(&mut self, link: LinkId, now: Millis) {
        self.learners.remove(link);
        if let Phase::Active(broadcast) = &self.phase
            && broadcast.handover().is_none()
            && let Some(reason) = broadcast.quorum.check_connected(&self.term, &self.learners, now)
        {
            self.resigned = Some(reason);
        }
    }

    /// Returns how long the next tick can wait, in ms. The result is 0 until this leader is active, during a handover,
    /// and while a learner is joining.
    pub fn pause_ms(&self, now: Millis) -> i64 {
        if !self.is_staying() || !self.learners.iter().all(LearnerHandler::is_serving) {
            return 0;
        }
        let next_timer = self.learners.next_timer(&self.term.limits, now);
        next_timer.map_or(i64::MAX, |at| at.ms_since(now))
    }

    /// Handles timers: the deadline of a step, pings, and the checks of the learners, the disk and the quorum.
    pub fn on_tick(&mut self, history: &History, now: Millis, out: &mut Outbox) {
        let offer = self.phase.offer(&self.term, history);
        let fault = match &mut self.phase {
            Phase::Starting(start) => {
                let fault = start.check(&self.term, &self.learners, now);
                if fault.is_none() {
                    self.learners.on_tick(&offer, now, out);
                }
                fault
            }
            Phase::Active(broadcast) => {
                broadcast.rounds.start_timers(&mut self.learners, now);
                self.learners.on_tick(&offer, now, out);
                broadcast.on_tick(&self.term, &mut self.learners, history, now, out)
            }
        };
        self.resigned = fault.or(self.resigned);
    }

    /// Ends the term. Closes all learner links, and sends HANDOVER to the learners that are ready for it.
    pub(crate) fn close_learners(&self, successor: Option<Sid>, out: &mut Outbox) {
        self.term.origins.close_excluded(out);
        if let Phase::Active(broadcast) = &self.phase
            && let Some(handover) = broadcast.handover()
        {
            return handover.finish(successor, &self.learners, broadcast.committed(), out);
        }
        for handler in self.learners.iter() {
            out.push(Action::close(handler.link, CloseReason::TermEnded));
        }
    }
}
