//! The leader's state for one learner, and the logic that decides what to send it next.
//!
//! The exchange is: hello, LEADERINFO, ACKEPOCH, then DIFF, TRUNC or SNAP with the history, NEWLEADER, ACK, UPTODATE,
//! and proposals from then on.
//!
//! Invariant: a learner receives the leader's history in order and without gaps, up to `sent`. The cache or the log on
//! disk can always continue from there. A commit is sent after its proposal.
//!
//! At most one window of bytes (`History::window_bytes`) is queued for a learner until its link drains. A learner that
//! falls behind is later served from disk, and does not slow the others.

use alloc::collections::VecDeque;

use ids::{Epoch, Millis, Sid, Zxid};
use probe::Probe;

use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, Outbox};
use crate::sync::SyncKind;

use super::handover::RequestFlow;
use super::lag::Lag;
use super::priority::Priority;
use super::rounds::PendingRound;

/// The maximum number of unanswered SYNC requests per learner.
const SYNCS_MAX: usize = 1 << 16;

/// The overhead charged per packet, for its header and its queue memory.
const PACKET_COST_BYTES: usize = 64;

/// The leader asks for the link to report that it has drained once a quarter of the window is used.
const WINDOW_REOPEN_DIVISOR: usize = 4;

/// A learner's progress, as seen by the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandlerStage {
    /// It has sent its hello and waits for the epoch.
    Greeted,
    /// LEADERINFO was sent.
    Promising,
    /// It has sent ACKEPOCH and waits for a quorum to do so.
    Promised,
    /// Its last zxid is being looked up in the log on disk.
    Locating,
    /// A snapshot is being sent.
    Snapshot,
    /// The history after `sent` is being sent.
    Streaming,
}

impl HandlerStage {
    /// Describes the stage for the message about an unexpected packet.
    pub(super) const fn name(self) -> &'static str {
        match self {
            HandlerStage::Greeted => "before LEADERINFO",
            HandlerStage::Promising => "instead of ACKEPOCH",
            HandlerStage::Promised | HandlerStage::Locating => "before DIFF, TRUNC or SNAP",
            HandlerStage::Snapshot => "during a snapshot transfer",
            HandlerStage::Streaming => "while receiving the history",
        }
    }
}

/// The leader's state for one learner.
#[derive(Debug)]
pub struct LearnerHandler {
    /// The learner's id.
    pub sid: Sid,
    /// Whether it is an observer.
    pub is_observer: bool,
    /// Whether it runs Ringkeeper.
    pub is_ringkeeper: bool,
    /// Whether it understands DURABLE and SYNCAFTER.
    pub(super) commits_early: bool,
    /// Its progress.
    pub stage: HandlerStage,
    /// Its last zxid, from ACKEPOCH.
    pub last: Zxid,
    /// Its current epoch, from ACKEPOCH.
    pub current_epoch: Option<Epoch>,
    /// Whether it has other transactions than the leader with the same zxids.
    pub(super) has_forked: bool,
    /// The last proposal that it was sent or already had.
    pub sent: Zxid,
    /// The last commit that it was sent, or that it is known to have made early.
    pub sent_commit: Zxid,
    /// The zxid of the last DURABLE on this link, or 0 if there has been none.
    sent_durable: Zxid,
    /// The last proposal that it has acknowledged on this link.
    pub acked: Zxid,
    /// When `acked` or a transfer last advanced, or there was nothing to acknowledge.
    pub progress_at: Millis,
    /// Its lag behind the last proposal.
    proposal_lag: Lag,
    /// Its lag behind the last commit.
    pub(super) commit_lag: Lag,
    /// How it is synchronised, once that is decided.
    pub sync_kind: Option<SyncKind>,
    /// NEWLEADER was sent.
    pub has_sent_new_leader: bool,
    /// NEWLEADER was acknowledged, so the epoch's initial history is on its disk.
    pub has_acked_new_leader: bool,
    /// UPTODATE was sent.
    pub is_serving: bool,
    /// While serving, it fell behind the cache and has not caught up since.
    pub is_lagging: bool,
    /// Whether it still forwards its clients' requests.
    pub requests: RequestFlow,
    /// The leader priority that it last reported.
    pub priority: Priority,
    /// A voter that could not connect to this learner's quorum port at the last probe. That voter could not follow if
    /// this learner became the leader.
    pub unreached_by: Option<Sid>,
    /// Since when it has served without lagging or draining.
    pub(super) steady_since: Option<Millis>,
    /// When a packet last arrived from it, or a transfer to it made progress.
    pub heard: Millis,
    /// When it was last found waiting for the leader. Its silence until then is no fault.
    pub(super) waited_at: Millis,
    /// When it is pinged next.
    pub ping_at: Millis,
    /// Whether the learner has answered a ping. It has then finished joining, and is expected to answer every further
    /// ping.
    pub(super) answers_pings: bool,
    /// When the oldest unanswered heartbeat was sent. `None` if the learner has been heard since the last heartbeat, or
    /// does not answer pings yet.
    pub(super) unanswered_since: Option<Millis>,
    /// The id of the last confirmation round (`rounds`) that was sent to the learner. Ids start at 1, so 0 means none.
    pub(super) round_sent: u64,
    /// The id of the last confirmation round that the learner has answered, or 0 if it has answered none.
    pub(super) round_answered: u64,
    /// Since when a sync has waited for this learner to answer a round. Each confirmed round resets it.
    pub(super) round_waiting_since: Option<Millis>,
    /// The end of the range being read from disk for it. `sent` advances as each part is sent.
    reading_upto: Option<Zxid>,
    /// The bytes that were queued for it since its link last drained.
    window_bytes_used: usize,
    /// Whether `window_bytes_used` has reached the window's size. No more entries are sent until the link drains.
    is_window_full: bool,
    /// The confirmation round that each of the learner's unconfirmed SYNCs waits for, oldest first.
    unconfirmed_syncs: VecDeque<PendingRound>,
    /// For each confirmed, unanswered SYNC, the last proposal at the time of the request.
    confirmed_syncs: VecDeque<Zxid>,
}

impl LearnerHandler {
    /// Creates the handler for a learner that has sent its hello.
    pub fn new(hello: &Hello, now: Millis) -> LearnerHandler {
        LearnerHandler {
            sid: hello.sid,
            is_observer: hello.is_observer,
            is_ringkeeper: hello.is_ringkeeper,
            commits_early: hello.commits_early,
            stage: HandlerStage::Greeted,
            last: Zxid::ZERO,
            current_epoch: None,
            has_forked: false,
            sent: Zxid::ZERO,
            sent_commit: Zxid::ZERO,
            sent_durable: Zxid::ZERO,
            acked: Zxid::ZERO,
            progress_at: now,
            proposal_lag: Lag::default(),
            commit_lag: Lag::default(),
            sync_kind: None,
            has_sent_new_leader: false,
            has_acked_new_leader: false,
            is_serving: false,
            is_lagging: false,
            requests: RequestFlow::Open,
            priority: Priority::DEFAULT,
            unreached_by: None,
            steady_since: None,
            heard: now,
            waited_at: now,
            ping_at: now,
            answers_pings: false,
            unanswered_since: None,
            round_sent: 0,
            round_answered: 0,
            round_waiting_since: None,
            reading_upto: None,
            window_bytes_used: 0,
            is_window_full: false,
            unconfirmed_syncs: VecDeque::new(),
            confirmed_syncs: VecDeque::new(),
        }
    }

    /// Records that the learner is not silent.
    pub(super) fn on_heard(&mut self, now: Millis) {
        self.heard = now;
        self.unanswered_since = None;
    }

    /// Restarts the timeouts for its answers, because those come after data that is still arriving.
    pub(super) fn on_progress(&mut self, now: Millis) {
        self.progress_at = now;
        self.round_waiting_since = None;
        // Until UPTODATE reaches the learner, it has no clients that could read stale data.
        if !self.answers_pings {
            self.commit_lag = Lag::default();
        }
    }

    /// Restarts the timer for its next ACK, if it has nothing to acknowledge.
    pub(super) fn restart_ack_timer_if_idle(&mut self, now: Millis) {
        if self.acked >= self.sent {
            self.progress_at = now;
        }
    }

    /// Starts streaming the history after `after`.
    pub fn stream_from(&mut self, after: Zxid) {
        self.stage = HandlerStage::Streaming;
        self.sent = after;
        self.sent_commit = after;
    }

    /// Records that the range read from disk was sent up to `upto`. The learner may now acknowledge that part.
    ///
    /// # Panics
    /// If no read was requested, or `upto` is outside the remaining range.
    pub fn on_history_sent(&mut self, upto: Zxid) {
        let end = self.reading_upto.expect("a disk read was requested");
        assert!(
            self.sent < upto && upto <= end,
            "sent up to {upto}, outside the range after {} up to {end}",
            self.sent
        );

        self.sent = upto;
        self.sent_commit = upto;
        if upto == end {
            self.reading_upto = None;
        }
    }

    /// Holds a SYNC until `round` is confirmed. Returns false if too many are unanswered.
    pub(super) fn hold_sync(&mut self, round: u64, last: Zxid) -> bool {
        self.unconfirmed_syncs.push_back(PendingRound { id: round, last });
        self.unconfirmed_syncs.len() + self.confirmed_syncs.len() <= SYNCS_MAX
    }

    /// Returns whether a SYNC waits for its confirmation.
    pub(super) fn holds_syncs(&self) -> bool {
        !self.unconfirmed_syncs.is_empty()
    }

    /// Queues the held SYNCs of all rounds up to `confirmed`.
    pub(super) fn release_syncs(&mut self, link: LinkId, confirmed: u64, out: &mut Outbox) {
        while let Some(round) = self.unconfirmed_syncs.pop_front_if(|round| round.id <= confirmed) {
            // The result is ignored, because `hold_sync` has already checked the number of unanswered SYNCs.
            self.queue_sync(link, round.last, out);
        }
    }

    /// Queues a confirmed SYNC, to be answered once `last` is committed. Returns false if too many are unanswered.
    ///
    /// The answer must keep its position among the commits. A Java learner handles answers in request order, so if a
    /// later commit overtook the answer, all of that learner's clients would wait forever.
    pub(crate) fn queue_sync(&mut self, link: LinkId, last: Zxid, out: &mut Outbox) -> bool {
        self.confirmed_syncs.push_back(last);
        self.answer_syncs(link, out);
        self.confirmed_syncs.len() <= SYNCS_MAX
    }

    /// Answers each SYNC whose commit has been sent.
    pub(super) fn answer_syncs(&mut self, link: LinkId, out: &mut Outbox) {
        while self
            .confirmed_syncs
            .front()
            .is_some_and(|last| *last <= self.sent_commit)
        {
            self.confirmed_syncs.pop_front();
            out.push(Action::send(link, Packet::Sync));
        }
    }

    /// Returns whether a confirmed SYNC is unanswered.
    pub(super) fn owes_sync_answer(&self) -> bool {
        !self.confirmed_syncs.is_empty()
    }

    /// Answers each SYNC whose proposals have been sent. The follower waits for their commit itself.
    pub(super) fn answer_syncs_early(&mut self, link: LinkId, out: &mut Outbox) {
        while let Some(zxid) = self.confirmed_syncs.pop_front_if(|last| *last <= self.sent) {
            out.push(Action::send(link, Packet::SyncAfter { zxid }));
        }
    }

    /// Returns the zxid for the next DURABLE, if that would let the follower commit more than it can now.
    ///
    /// There is no report while a SYNC waits for its confirmation, because a later commit must not overtake its answer.
    pub(super) fn next_report(&self, history: &History) -> Option<Zxid> {
        let zxid = history.durable().min(self.sent);
        let is_new = zxid > self.sent_commit.max(self.sent_durable);
        (is_new && !self.holds_syncs()).then_some(zxid)
    }

    /// Sends DURABLE.
    pub(super) fn report_durable(&mut self, link: LinkId, zxid: Zxid, out: &mut Outbox) {
        self.sent_durable = zxid;
        out.push(Action::send(link, Packet::Durable { zxid }));
    }

    /// Limits `upto` to the last commit that may be sent before the next SYNC answer.
    fn sync_bound(&self, upto: Zxid) -> Zxid {
        self.confirmed_syncs.front().map_or(upto, |last| upto.min(*last))
    }

    /// Returns the last zxid that the learner is known to have. Observers do not acknowledge, so for them it is the
    /// last one sent.
    fn last_received(&self) -> Zxid {
        if self.is_observer { self.sent } else { self.acked }
    }

    /// Samples the learner's lag behind the `last` proposal.
    pub(crate) fn measure_lag(&mut self, last: Zxid, now: Millis) {
        self.proposal_lag.sample(self.last_received(), last, now);
    }

    /// Returns how long the learner has lacked a proposal, in ms.
    pub fn behind_ms(&self, now: Millis) -> i64 {
        self.proposal_lag.duration_ms(now)
    }

    /// Samples the learner's lag behind `committed`. Returns how long it has lacked a committed transaction, in ms.
    pub(super) fn measure_staleness(&mut self, committed: Zxid, now: Millis) -> i64 {
        self.commit_lag.sample(self.last_received(), committed, now);
        self.commit_lag.duration_ms(now)
    }

    /// Returns whether the log on disk is being read for this learner.
    pub fn is_reading(&self) -> bool {
        self.reading_upto.is_some()
    }

    /// Reopens the window after the link has drained.
    pub fn on_drained(&mut self) {
        self.window_bytes_used = 0;
        self.is_window_full = false;
    }

    /// Returns whether the window is full.
    pub fn is_window_full(&self) -> bool {
        self.is_window_full
    }

    /// Returns whether the leader must learn when the link has sent the packets that are queued now. A transfer
    /// continues only then. The window is reopened well before it is full, so that a fast learner never waits for it.
    pub fn needs_drained(&self, history: &History) -> bool {
        let is_in_transfer = self.stage != HandlerStage::Streaming || self.is_reading();
        is_in_transfer || self.window_bytes_used >= history.window_bytes() / WINDOW_REOPEN_DIVISOR
    }

    /// Charges a packet with `len` payload bytes to the window.
    fn fill_window(&mut self, history: &History, len: usize) {
        self.window_bytes_used += len + PACKET_COST_BYTES;
        self.is_window_full = self.window_bytes_used >= history.window_bytes();
    }

    /// Sends pending packets while the window has room. `commit_point` is the last zxid that is committed, or will be
    /// once the leader is active. Returns whether the learner has been sent everything.
    pub(crate) fn send_pending(
        &mut self,
        link: LinkId,
        history: &History,
        commit_point: Zxid,
        out: &mut Outbox,
    ) -> bool {
        if self.stage != HandlerStage::Streaming || self.is_reading() {
            return false;
        }
        self.answer_syncs(link, out);

        let is_behind_cache = self.sent < history.before();
        if is_behind_cache {
            if !self.is_window_full() {
                self.read_from_disk(link, history, commit_point, out);
            }
            return false;
        }

        let has_sent_all = if self.is_observer {
            self.send_informs(link, history, commit_point, out)
        } else {
            let has_sent_all = self.send_proposals(link, history, out);
            self.send_commits(link, history, commit_point, out);
            has_sent_all
        };
        has_sent_all && !self.is_window_full()
    }

    /// Asks the caller to send the next committed entries from the log on disk.
    fn read_from_disk(&mut self, link: LinkId, history: &History, commit_point: Zxid, out: &mut Outbox) {
        Probe::LeaderSendsLogFromDisk.reach();
        let committed_on_disk = commit_point.min(history.durable());
        let upto = self.sync_bound(committed_on_disk);
        assert!(upto > self.sent, "evicted entries are committed and on disk");
        self.reading_upto = Some(upto);
        out.push(Action::SendHistory {
            link,
            after: self.sent,
            upto,
            as_inform: self.is_observer,
        });
    }

    /// Sends cached proposals while the window has room. Returns whether all were sent.
    fn send_proposals(&mut self, link: LinkId, history: &History, out: &mut Outbox) -> bool {
        if self.sent >= history.last() {
            return true;
        }
        for (zxid, entry) in history.after(self.sent) {
            if self.is_window_full {
                return false;
            }
            self.fill_window(history, entry.len());
            self.sent = *zxid;
            let packet = Packet::Proposal {
                zxid: *zxid,
                entry: entry.clone(),
            };
            out.push(Action::send(link, packet));
        }
        true
    }

    /// Sends commits for the proposals sent so far, with each SYNC answer in its position.
    fn send_commits(&mut self, link: LinkId, history: &History, commit_point: Zxid, out: &mut Outbox) {
        let limit = commit_point.min(self.sent);
        while self.sent_commit < limit {
            self.commit_upto(link, history, self.sync_bound(limit), out);
            self.answer_syncs(link, out);
        }
    }

    /// Sends commits up to `upto`: at most one cumulative COMMIT to Ringkeeper, or one per proposal to Java.
    fn commit_upto(&mut self, link: LinkId, history: &History, upto: Zxid, out: &mut Outbox) {
        assert!(
            upto > self.sent_commit,
            "syncs up to the last commit sent were already answered"
        );
        // A follower that has these proposals on disk commits them when it reads the DURABLE, before any later packet.
        let has_committed_early = upto <= self.sent_durable && upto <= self.acked;
        if has_committed_early {
            Probe::LeaderOmitsCommit.reach();
        } else if self.is_ringkeeper {
            out.push(Action::send(link, Packet::Commit { zxid: upto }));
        } else {
            assert!(
                self.sent_commit >= history.before(),
                "commits are sent before entries are evicted"
            );
            for (zxid, _) in history.after(self.sent_commit).take_while(|(zxid, _)| *zxid <= upto) {
                let payload_len = 0;
                self.fill_window(history, payload_len);
                out.push(Action::send(link, Packet::Commit { zxid: *zxid }));
            }
        }
        self.sent_commit = upto;
    }

    /// Sends an observer the committed entries while the window has room. Returns whether all were sent.
    fn send_informs(&mut self, link: LinkId, history: &History, commit_point: Zxid, out: &mut Outbox) -> bool {
        for (zxid, entry) in history.after(self.sent).take_while(|(zxid, _)| *zxid <= commit_point) {
            if self.is_window_full {
                return false;
            }
            self.fill_window(history, entry.len());
            self.sent = *zxid;
            self.sent_commit = *zxid;
            let packet = Packet::Inform {
                zxid: *zxid,
                entry: entry.clone(),
            };
            out.push(Action::send(link, packet));
            self.answer_syncs(link, out);
        }
        true
    }
}

#[cfg(test)]
mod tests;
