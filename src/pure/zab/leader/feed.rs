//! Sends one learner the leader's history, its commits, and the answers to its SYNCs.
//!
//! Invariant: a learner receives the history in order and without gaps, up to `sent`. The cache or the log on disk can
//! always continue from there. A commit is sent after its proposal.
//!
//! The answer to a SYNC keeps its position among the commits. A Java learner handles answers in request order, so if a
//! later commit overtook the answer, all of that learner's clients would wait forever.
//!
//! At most one window of bytes (`History::window_bytes`) is queued for a learner until its link drains. A learner that
//! falls behind is later served from disk, and does not slow the others.

use alloc::collections::VecDeque;

use ids::{Sid, Zxid};
use probe::Probe;

use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, Outbox};

/// The maximum number of unanswered SYNC requests per learner.
const SYNCS_MAX: usize = 1 << 16;

/// The overhead charged per packet, for its header and its queue memory.
const PACKET_COST_BYTES: usize = 64;

/// The leader asks for the link to report that it has drained once a quarter of the window is used.
const WINDOW_REOPEN_DIVISOR: usize = 4;

/// What one learner was sent on its link, and has acknowledged.
#[derive(Debug)]
pub struct Feed {
    link: LinkId,
    is_observer: bool,
    is_ringkeeper: bool,
    sent: Zxid,
    sent_commit: Zxid,
    /// The zxid of the last DURABLE, or 0 if there has been none.
    sent_durable: Zxid,
    acked: Zxid,
    /// The end of the range being read from disk. `sent` advances as each part is sent.
    reading_upto: Option<Zxid>,
    window: Window,
    /// The SYNCs that wait for their confirmation round, oldest first.
    held_syncs: VecDeque<PendingRound>,
    /// For each confirmed, unanswered SYNC, the last proposal at the time of the request.
    confirmed_syncs: VecDeque<Zxid>,
}

/// A confirmation round that is not confirmed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRound {
    pub(super) id: u64,
    /// The last proposal at the time when its syncs arrived.
    pub(super) last: Zxid,
}

/// The bytes that were queued on a link since it last drained.
#[derive(Debug, Default)]
struct Window {
    used_bytes: usize,
    is_full: bool,
}

impl Window {
    /// Charges a packet with `len` payload bytes.
    fn fill(&mut self, history: &History, len: usize) {
        self.used_bytes += len + PACKET_COST_BYTES;
        self.is_full = self.used_bytes >= history.window_bytes();
    }
}

impl Feed {
    /// Creates the feed of a learner that has sent its hello.
    pub(super) fn new(link: LinkId, hello: &Hello) -> Feed {
        Feed {
            link,
            is_observer: hello.is_observer,
            is_ringkeeper: hello.is_ringkeeper,
            sent: Zxid::ZERO,
            sent_commit: Zxid::ZERO,
            sent_durable: Zxid::ZERO,
            acked: Zxid::ZERO,
            reading_upto: None,
            window: Window::default(),
            held_syncs: VecDeque::new(),
            confirmed_syncs: VecDeque::new(),
        }
    }

    /// Returns the last proposal that the learner was sent or already had.
    pub fn sent(&self) -> Zxid {
        self.sent
    }

    /// Returns the last commit that the learner was sent, or that it is known to have made early.
    pub fn sent_commit(&self) -> Zxid {
        self.sent_commit
    }

    /// Returns the last proposal that the learner has acknowledged on this link.
    pub fn acked(&self) -> Zxid {
        self.acked
    }

    /// Returns the last zxid that the learner is known to have. Observers do not acknowledge, so for them it is the
    /// last one sent.
    pub(super) fn received(&self) -> Zxid {
        if self.is_observer { self.sent } else { self.acked }
    }

    /// Returns whether no more entries are sent until the link drains.
    pub fn is_window_full(&self) -> bool {
        self.window.is_full
    }

    /// Returns whether the log on disk is being read for this learner.
    pub(super) fn is_reading(&self) -> bool {
        self.reading_upto.is_some()
    }

    /// Returns whether the feed must learn when the link has drained. The window is reopened well before it is full, so
    /// that a fast learner never waits for it.
    pub(super) fn needs_drained(&self, history: &History) -> bool {
        self.is_reading() || self.window.used_bytes >= history.window_bytes() / WINDOW_REOPEN_DIVISOR
    }

    /// Records that the learner has the history up to `upto`, and has committed it.
    pub(super) fn continue_after(&mut self, upto: Zxid) {
        self.sent = upto;
        self.sent_commit = upto;
    }

    /// Records that the learner has the proposals up to `upto` on disk.
    pub(super) fn on_ack(&mut self, upto: Zxid) {
        self.acked = self.acked.max(upto);
    }

    /// Reopens the window after the link has drained.
    pub(super) fn on_drained(&mut self) {
        self.window = Window::default();
    }

    /// Records that the range read from disk was sent up to `upto`. The learner may now acknowledge that part.
    ///
    /// # Panics
    /// If no read was requested, or `upto` is outside the remaining range.
    pub(super) fn on_history_sent(&mut self, upto: Zxid) {
        let end = self.reading_upto.expect("a disk read was requested");
        assert!(
            self.sent < upto && upto <= end,
            "sent up to {upto}, outside the range after {} up to {end}",
            self.sent
        );

        self.continue_after(upto);
        if upto == end {
            self.reading_upto = None;
        }
    }

    /// Sends pending packets while the window has room. `commit_point` is the last zxid that is committed, or will be
    /// once the leader is active. Returns whether the learner has been sent everything.
    pub(super) fn send_pending(&mut self, history: &History, commit_point: Zxid, out: &mut Outbox) -> bool {
        if self.is_reading() {
            return false;
        }
        self.answer_syncs(out);

        let is_behind_cache = self.sent < history.before();
        if is_behind_cache {
            if !self.window.is_full {
                self.read_from_disk(history, commit_point, out);
            }
            return false;
        }

        if self.is_observer {
            self.send_informs(history, commit_point, out);
        } else {
            self.send_proposals(history, out);
            self.send_commits(history, commit_point, out);
        }
        // Only a full window stops the entries early.
        !self.window.is_full
    }

    /// Asks the caller to send the next committed entries from the log on disk.
    fn read_from_disk(&mut self, history: &History, commit_point: Zxid, out: &mut Outbox) {
        Probe::LeaderSendsLogFromDisk.reach();
        let committed_on_disk = commit_point.min(history.durable());
        let upto = self.sync_bound(committed_on_disk);
        assert!(upto > self.sent, "evicted entries are committed and on disk");
        self.reading_upto = Some(upto);
        out.push(Action::SendHistory {
            link: self.link,
            after: self.sent,
            upto,
            as_inform: self.is_observer,
        });
    }

    /// Sends cached proposals while the window has room.
    fn send_proposals(&mut self, history: &History, out: &mut Outbox) {
        if self.sent >= history.last() {
            return;
        }
        for &(zxid, ref entry) in history.after(self.sent) {
            if self.window.is_full {
                return;
            }
            self.window.fill(history, entry.len());
            self.sent = zxid;
            let entry = entry.clone();
            out.push(Action::send(self.link, Packet::Proposal { zxid, entry }));
        }
    }

    /// Sends commits for the proposals sent so far, with each SYNC answer in its position.
    fn send_commits(&mut self, history: &History, commit_point: Zxid, out: &mut Outbox) {
        let limit = commit_point.min(self.sent);
        while self.sent_commit < limit {
            self.commit_upto(history, self.sync_bound(limit), out);
            self.answer_syncs(out);
        }
    }

    /// Sends commits up to `upto`: at most one cumulative COMMIT to Ringkeeper, or one per proposal to Java.
    fn commit_upto(&mut self, history: &History, upto: Zxid, out: &mut Outbox) {
        assert!(
            upto > self.sent_commit,
            "syncs up to the last commit sent were already answered"
        );
        // A follower that has these proposals on disk commits them when it reads the DURABLE, before any later packet.
        let has_committed_early = upto <= self.sent_durable && upto <= self.acked;
        if has_committed_early {
            Probe::LeaderOmitsCommit.reach();
        } else if self.is_ringkeeper {
            out.push(Action::send(self.link, Packet::Commit { zxid: upto }));
        } else {
            assert!(
                self.sent_commit >= history.before(),
                "commits are sent before entries are evicted"
            );
            for (zxid, _) in history.after(self.sent_commit).take_while(|(zxid, _)| *zxid <= upto) {
                let payload_len = 0;
                self.window.fill(history, payload_len);
                out.push(Action::send(self.link, Packet::Commit { zxid: *zxid }));
            }
        }
        self.sent_commit = upto;
    }

    /// Sends an observer the committed entries while the window has room.
    fn send_informs(&mut self, history: &History, commit_point: Zxid, out: &mut Outbox) {
        for &(zxid, ref entry) in history.after(self.sent).take_while(|(zxid, _)| *zxid <= commit_point) {
            if self.window.is_full {
                return;
            }
            self.window.fill(history, entry.len());
            self.continue_after(zxid);
            let entry = entry.clone();
            out.push(Action::send(self.link, Packet::Inform { zxid, entry }));
            self.answer_syncs(out);
        }
    }

    /// Sends the commit of the configuration at `at`. Returns false if the learner is too far behind to receive it now.
    pub(super) fn send_activation(&mut self, history: &History, at: Zxid, designated: Sid, out: &mut Outbox) -> bool {
        if self.is_reading() || self.sent_commit < history.before() {
            return false;
        }
        // The configuration must be the next entry to commit for this learner.
        let entry = match history.after(self.sent_commit).next() {
            Some((next, entry)) if *next == at => entry,
            _ => return false,
        };

        let packet = if self.is_observer {
            Packet::InformAndActivate {
                zxid: at,
                designated,
                entry: entry.clone(),
            }
        } else if self.sent >= at {
            Packet::CommitAndActivate { zxid: at, designated }
        } else {
            return false;
        };

        out.push(Action::send(self.link, packet));
        self.sent = self.sent.max(at);
        self.sent_commit = at;
        self.answer_syncs(out);
        true
    }
}

/// The learner's SYNCs.
impl Feed {
    /// Holds a SYNC until its `round` is confirmed. Returns false if too many are unanswered.
    pub(super) fn hold_sync(&mut self, round: PendingRound) -> bool {
        self.held_syncs.push_back(round);
        self.held_syncs.len() + self.confirmed_syncs.len() <= SYNCS_MAX
    }

    /// Returns whether a SYNC waits for its confirmation.
    pub(super) fn holds_syncs(&self) -> bool {
        !self.held_syncs.is_empty()
    }

    /// Queues the held SYNCs of all rounds up to `confirmed`.
    pub(super) fn release_syncs(&mut self, confirmed: u64, out: &mut Outbox) {
        while let Some(round) = self.held_syncs.pop_front_if(|round| round.id <= confirmed) {
            // The result is ignored, because `hold_sync` has already checked the number of unanswered SYNCs.
            self.queue_sync(round.last, out);
        }
    }

    /// Queues a confirmed SYNC, to be answered once `last` is committed. Returns false if too many are unanswered.
    pub(super) fn queue_sync(&mut self, last: Zxid, out: &mut Outbox) -> bool {
        self.confirmed_syncs.push_back(last);
        self.answer_syncs(out);
        self.confirmed_syncs.len() <= SYNCS_MAX
    }

    /// Answers each SYNC whose commit has been sent.
    fn answer_syncs(&mut self, out: &mut Outbox) {
        let sent_commit = self.sent_commit;
        while self.confirmed_syncs.pop_front_if(|last| *last <= sent_commit).is_some() {
            out.push(Action::send(self.link, Packet::Sync));
        }
    }

    /// Limits `upto` to the last commit that may be sent before the next SYNC answer.
    fn sync_bound(&self, upto: Zxid) -> Zxid {
        self.confirmed_syncs.front().map_or(upto, |last| upto.min(*last))
    }
}

/// The packets for a follower that may commit early (`early_commit`).
impl Feed {
    /// Returns whether a confirmed SYNC is unanswered.
    pub(super) fn owes_sync_answer(&self) -> bool {
        !self.confirmed_syncs.is_empty()
    }

    /// Answers each SYNC whose proposals have been sent. The follower waits for their commit itself.
    pub(super) fn answer_syncs_early(&mut self, out: &mut Outbox) {
        while let Some(zxid) = self.confirmed_syncs.pop_front_if(|last| *last <= self.sent) {
            out.push(Action::send(self.link, Packet::SyncAfter { zxid }));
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
    pub(super) fn report_durable(&mut self, zxid: Zxid, out: &mut Outbox) {
        self.sent_durable = zxid;
        out.push(Action::send(self.link, Packet::Durable { zxid }));
    }
}
