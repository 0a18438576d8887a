//! Adapts the *depth*: the limit on the writes in flight.
//!
//! It rises while overlapping writes are about as fast as lone ones, and is halved for three reasons:
//!
//! - **Writes wait for each other.** The disk serves one at a time, or limits their number per second.
//! - **Late writes hold the log for too much of the time.** A late write holds back all later ones, and more writes mean
//!   more late ones. This is certain if the disk serves later writes meanwhile.
//! - **The whole disk stalls too often.** One stall says nothing about the depth. But frequent ones come from a limit
//!   on the operations in each slice of time, or from late writes on a volume that completes its writes in order.
//!
//! Durations are multiples of the usual time of a lone write.

use std::time::{Duration, Instant};

use super::allowance::Allowance;

/// The most writes in flight. Each may occupy a file thread.
pub(super) const DEPTH_MAX: usize = 8;

/// The depth is raised at most once in this time, which lets a volume's allowance for bursts run out.
const RAISE_INTERVAL: Duration = Duration::from_millis(250);

/// After the depth was lowered, it is not raised for a pause. Each lowering within `TRIAL_TIME` of a raise makes that
/// pause the next of these.
const PAUSES: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(16),
    Duration::from_secs(60),
];

/// A load slightly above a volume's limit takes seconds to use up its allowance for bursts.
const TRIAL_TIME: Duration = Duration::from_secs(10);

/// The depth is lowered when late writes have used up the [share](CommitPath::held_share) of this much time in advance.
const HELD_PERIOD: f64 = 1000.0;

/// The disk may stall once in this many write times, or once a second on a usual cloud volume. Stalls that the depth does
/// not cause are rarer. They are counted, because the length of a stall says nothing about its cause.
const STALL_INTERVAL: f64 = 500.0;

/// The depth is lowered when the recent stalls exceed the allowed ones by this number.
const STALLS_IN_ADVANCE: f64 = 5.0;

/// Which disks a commit waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitPath {
    /// This server's disk.
    OwnDisk,
    /// The fastest disks of a quorum.
    Quorum,
}

impl CommitPath {
    /// Returns the share of the time for which the log may be held, so that fewer than 1 % of the commits wait.
    fn held_share(self) -> f64 {
        match self {
            CommitPath::OwnDisk => 0.005,
            // Two of three members may each be held for 5 % of the time. But the start of each hold is not counted, and
            // a share near the limit would take too long to notice.
            CommitPath::Quorum => 0.015,
        }
    }
}

/// What has happened between the ends of two writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The time between them.
    pub elapsed: f64,
    /// Whether a write was in flight for so much of that time that a copy would have ended too.
    pub has_stalled: bool,
    /// Whether the second write's batch has to wait for a late write.
    pub is_held: bool,
}

/// The limit on the writes in flight, and the evidence for changing it.
#[derive(Debug)]
pub(super) struct Depth {
    limit: usize,
    /// The evidence since the limit changed: positive that writes wait for each other, negative that they do not.
    queueing: f64,
    /// The time for which late writes have held the log, while the disk served later ones.
    held: Allowance,
    stalls: Allowance,
    /// When the limit was last raised, unless it has been lowered since.
    raised_at: Option<Instant>,
    next_raise: Option<Instant>,
    /// The index of the current pause in [`PAUSES`].
    failed_trials: usize,
}

impl Depth {
    /// Returns the depth for a disk that has not been measured.
    pub(crate) fn new(path: CommitPath) -> Depth {
        Depth {
            limit: 2,
            queueing: 0.0,
            held: Allowance::new(path.held_share(), path.held_share() * HELD_PERIOD),
            stalls: Allowance::new(1.0 / STALL_INTERVAL, STALLS_IN_ADVANCE),
            raised_at: None,
            next_raise: None,
            failed_trials: 0,
        }
    }

    /// Returns the most writes that may be in flight.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Records a write that `took` this long, and spent `overlap` of that together with the write that ended before it.
    pub(crate) fn on_overlapping_write(&mut self, took: f64, overlap: f64, now: Instant) {
        // A disk that serves one write at a time delays this one by the whole overlap. Random delays cancel out.
        let delay = took - 1.0;
        let evidence = (delay - overlap / 3.0).clamp(-0.5, 0.5);

        // A single stall delays every write in flight, so the proof must span more than two rounds.
        let proof = self.limit as f64 + 1.0;
        self.queueing = (self.queueing + evidence).max(-proof);
        if self.queueing >= proof {
            self.lower(now);
        } else if self.queueing <= -proof && self.held.is_ample() && self.stalls.is_ample() {
            self.raise_if_due(now);
        }
    }

    /// Records the end of any write.
    pub(crate) fn on_progress(&mut self, progress: Progress, now: Instant) {
        // Only writes that overlap can show whether the disk has changed.
        if self.limit == 1 {
            return self.raise_if_due(now);
        }

        // For the rest of a longer time, the disk was idle or stalled.
        let working = progress.elapsed.min(1.0);
        if progress.is_held {
            self.held.spend(working);
        } else {
            self.held.earn(working);
        }
        if progress.has_stalled {
            self.stalls.spend(1.0);
        } else {
            self.stalls.earn(working);
        }

        let is_held_too_long = self.held.take_excess();
        let stalls_too_often = self.stalls.take_excess();
        if is_held_too_long || stalls_too_often {
            self.lower(now);
        }
    }

    fn lower(&mut self, now: Instant) {
        match self.raised_at.take() {
            Some(at) if now < at + TRIAL_TIME => self.failed_trials = (self.failed_trials + 1).min(PAUSES.len() - 1),
            Some(_) => self.failed_trials = 0,
            None => {}
        }
        self.set_limit(self.limit.div_ceil(2));
        self.next_raise = Some(now + PAUSES[self.failed_trials]);
    }

    fn raise_if_due(&mut self, now: Instant) {
        if self.limit == DEPTH_MAX || self.next_raise.is_some_and(|at| now < at) {
            return;
        }
        self.set_limit(self.limit + 1);
        self.raised_at = Some(now);
        self.next_raise = Some(now + RAISE_INTERVAL);
    }

    fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
        self.queueing = 0.0;
    }
}
