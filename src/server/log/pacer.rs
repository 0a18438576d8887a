//! Decides how many writes of the log are in flight, and when each one starts.
//!
//! A cloud volume serves many writes at once, up to a number of operations per second. Other disks serve one at a time.
//! The pacer tells them apart by comparing each overlapping write with a lone one. It raises the *depth*, the number of
//! writes in flight, while they are about as fast, and halves it when they wait for each other.
//!
//! The code is pure: the caller supplies the time.

use std::time::{Duration, Instant};

use data_dir::server_log::AppendTotals;

/// The shortest time between two starts. It keeps the log below 3,000 operations per second, the limit of common small
/// volumes.
const SPACING_MIN: Duration = Duration::from_micros(350);

/// Writes overlap only if a lone one takes at least this long. On a faster disk, the spacing leaves nothing to gain.
const LONE_TIME_MIN: Duration = Duration::from_micros(600);

/// The most writes in flight. Each may occupy a file thread.
const DEPTH_MAX: usize = 8;

/// Only a batch up to this size measures the disk. A larger one also measures its bandwidth, or a busy executor.
const SAMPLE_MAX: AppendTotals = AppendTotals {
    entries: 64,
    bytes: 64 << 10,
};

/// Each sample contributes `1 / SMOOTHING` to the time of a lone write.
const SMOOTHING: u32 = 8;

/// A disk counts as slow after this many slow samples in a row. A busy host delays only some writes of a fast disk, and
/// thus does not change the format of its log.
const SLOW_SAMPLES_MIN: u32 = 16;

/// The first sample counts with at most this time.
const FIRST_SAMPLE_MAX: Duration = Duration::from_millis(2);

/// The depth is raised after this many fast writes, and at most once in this time. The time lets a volume's allowance
/// for bursts run out.
const FAST_WRITES_PER_RAISE: usize = 16;
const RAISE_INTERVAL: Duration = Duration::from_millis(250);

/// After the depth was lowered, it is not raised for a pause between these. The pause grows by `PAUSE_FACTOR` if the
/// disk was slow within `TRIAL_TIME` of a raise.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_FACTOR: u32 = 4;

/// A load slightly above a volume's limit takes seconds to use up its allowance for bursts.
const TRIAL_TIME: Duration = Duration::from_secs(10);

/// The pace of the log's writes.
#[derive(Debug)]
pub(crate) enum Pacer {
    /// Follows the disk's behaviour.
    Adaptive(Measurements),
    /// Starts each write at once, up to this depth. The simulator uses it.
    Fixed(usize),
}

/// What is known about the disk.
#[derive(Debug)]
pub(crate) struct Measurements {
    /// The usual duration of a write to the idle disk. It is zero before the first.
    lone_time: Duration,
    /// The slow samples since the disk last seemed fast.
    slow_samples: u32,
    last_start: Option<Instant>,
    last_end: Option<Instant>,
    depth: Depth,
}

/// The limit on the writes in flight, and the evidence for changing it.
#[derive(Debug)]
struct Depth {
    limit: usize,
    /// By how many the slow writes have recently outnumbered the fast ones.
    slow_lead: usize,
    /// The fast writes since the limit changed.
    fast_writes: usize,
    /// When the limit was last raised, unless it has been lowered since.
    raised_at: Option<Instant>,
    next_raise: Option<Instant>,
    pause: Duration,
}

impl Pacer {
    /// Creates a pacer with a fixed depth, or one that adapts.
    pub fn new(fixed_depth: Option<usize>) -> Pacer {
        match fixed_depth {
            Some(depth) => Pacer::Fixed(depth),
            None => Pacer::Adaptive(Measurements {
                lone_time: Duration::ZERO,
                slow_samples: 0,
                last_start: None,
                last_end: None,
                depth: Depth::new(),
            }),
        }
    }

    /// Returns whether more than one write may be in flight.
    pub fn allows_overlap(&self) -> bool {
        match self {
            Pacer::Adaptive(disk) => disk.is_slow() && disk.depth.limit > 1,
            Pacer::Fixed(depth) => *depth > 1,
        }
    }

    /// Returns when a write may start while `in_flight` others are, or `None` if one of them must end first.
    pub fn next_start(&self, in_flight: usize, now: Instant) -> Option<Instant> {
        match self {
            _ if in_flight == 0 => Some(now),
            Pacer::Adaptive(disk) if in_flight < disk.depth.limit => {
                let spacing = SPACING_MIN.max(disk.lone_time / disk.depth.limit as u32);
                Some(disk.last_start.map_or(now, |last| last + spacing))
            }
            Pacer::Fixed(depth) if in_flight < *depth => Some(now),
            Pacer::Adaptive(_) | Pacer::Fixed(_) => None,
        }
    }

    /// Records the start of a write that others may overlap.
    pub fn on_start(&mut self, now: Instant) {
        if let Pacer::Adaptive(disk) = self {
            disk.last_start = Some(now);
        }
    }

    /// Records the end of a write that started on an idle disk.
    pub fn on_lone_write(&mut self, batch: AppendTotals, took: Duration, now: Instant) {
        let Pacer::Adaptive(disk) = self else { return };
        disk.last_end = Some(now);
        if batch.entries <= SAMPLE_MAX.entries && batch.bytes <= SAMPLE_MAX.bytes {
            disk.add_sample(took);
        }
        // Only a write that overlaps can show whether the disk has changed.
        if disk.depth.limit == 1 {
            disk.depth.raise_if_due(now);
        }
    }

    /// Records the end of a write that started while others were in flight. Those have been recorded.
    pub fn on_overlapping_write(&mut self, took: Duration, now: Instant) {
        let Pacer::Adaptive(disk) = self else { return };
        let previous_end = disk.last_end.replace(now).unwrap_or(now);
        let overlap = took.saturating_sub(now.saturating_duration_since(previous_end));
        // The effect of a short overlap is lost in the disk's own variation.
        if overlap < disk.lone_time / 4 {
            return;
        }

        // A disk that serves one write at a time delays this one by the whole overlap.
        let delay = took.saturating_sub(disk.lone_time);
        if delay > overlap / 3 {
            disk.depth.on_slow_write(now);
        } else {
            disk.depth.on_fast_write(now);
        }
    }
}

impl Measurements {
    fn is_slow(&self) -> bool {
        self.slow_samples >= SLOW_SAMPLES_MIN
    }

    fn add_sample(&mut self, took: Duration) {
        let stays_slow = self.is_slow() && self.lone_time >= LONE_TIME_MIN;
        if took >= LONE_TIME_MIN {
            self.slow_samples = self.slow_samples.saturating_add(1);
        } else if !stays_slow {
            self.slow_samples = 0;
        }

        if self.lone_time.is_zero() {
            self.lone_time = took.min(FIRST_SAMPLE_MAX);
            return;
        }
        // One stall must not make a fast disk look slow.
        let sample = took.min(2 * self.lone_time);
        self.lone_time = (self.lone_time * (SMOOTHING - 1) + sample) / SMOOTHING;
    }
}

impl Depth {
    fn new() -> Depth {
        Depth {
            limit: 2,
            slow_lead: 0,
            fast_writes: 0,
            raised_at: None,
            next_raise: None,
            pause: PAUSE_MIN,
        }
    }

    fn on_fast_write(&mut self, now: Instant) {
        self.slow_lead = self.slow_lead.saturating_sub(1);
        self.fast_writes += 1;
        if self.fast_writes >= FAST_WRITES_PER_RAISE && self.slow_lead == 0 {
            self.raise_if_due(now);
        }
    }

    fn on_slow_write(&mut self, now: Instant) {
        self.slow_lead += 1;
        // A single stall delays every write in flight, so the evidence must span more than two rounds.
        if self.slow_lead <= 2 * self.limit || self.limit == 1 {
            return;
        }

        match self.raised_at.take() {
            Some(at) if now < at + TRIAL_TIME => self.pause = PAUSE_MAX.min(self.pause * PAUSE_FACTOR),
            Some(_) => self.pause = PAUSE_MIN,
            None => {}
        }
        self.set_limit(self.limit.div_ceil(2));
        self.next_raise = Some(now + self.pause);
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
        self.slow_lead = 0;
        self.fast_writes = 0;
    }
}

#[cfg(test)]
mod tests;
