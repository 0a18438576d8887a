//! Measures how long a write takes on the idle disk.

use std::time::Duration;

use super::AppendTotals;

/// Writes overlap only if a lone one takes at least this long. On a faster disk, their spacing leaves nothing to gain.
const SLOW_TIME: Duration = Duration::from_micros(600);

/// Only a batch up to this size measures the disk. A larger one also measures its bandwidth, or a busy executor.
const SAMPLE_MAX: AppendTotals = AppendTotals {
    entries: 64,
    bytes: 64 << 10,
};

/// Each sample contributes `1 / SAMPLES` to the usual time. A disk counts as slow after as many slow samples in a row:
/// a busy host delays only some writes of a fast disk, and thus does not change the format of its log.
pub(super) const SAMPLES: u32 = 16;

/// A write is late after this many times the usual time.
const LATE_FACTOR: f64 = 2.5;

/// What the writes that have started on the idle disk show about it.
#[derive(Debug, Default)]
pub(super) struct WriteTime {
    /// A moving average. It is zero before the first sample.
    usual: Duration,
    /// The slow samples since the disk last seemed fast.
    slow_samples: u32,
}

impl WriteTime {
    /// Returns the usual duration of a write.
    pub(crate) fn usual(&self) -> Duration {
        self.usual
    }

    /// Returns the time after which a write is late, or `None` before the first sample.
    pub(crate) fn late(&self) -> Option<Duration> {
        (!self.usual.is_zero()).then(|| self.usual.mul_f64(LATE_FACTOR))
    }

    /// Returns whether the disk is slow enough for writes to overlap.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_samples >= SAMPLES
    }

    /// Records a write that has started on the idle disk.
    pub(crate) fn add_sample(&mut self, size: AppendTotals, took: Duration) {
        if size.entries > SAMPLE_MAX.entries || size.bytes > SAMPLE_MAX.bytes {
            return;
        }
        let stays_slow = self.is_slow() && self.usual >= SLOW_TIME;
        if took >= SLOW_TIME {
            self.slow_samples = self.slow_samples.saturating_add(1);
        } else if !stays_slow {
            self.slow_samples = 0;
        }

        // A late write must not make the others look fast, nor a fast disk slow.
        let sample = took.min(self.late().unwrap_or(SLOW_TIME.mul_f64(LATE_FACTOR)));
        self.usual = match self.usual {
            Duration::ZERO => sample,
            usual => (usual * (SAMPLES - 1) + sample) / SAMPLES,
        };
    }
}
