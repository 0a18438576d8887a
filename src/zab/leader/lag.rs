//! Measures how long a learner takes to reach a moving zxid. Like ZooKeeper's leader, it tracks one zxid at a time.

use ids::{Millis, Zxid};

/// A learner's lag behind one of the leader's positions.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// A zxid that the learner does not have yet, and when that was first observed.
    missing: Option<(Zxid, Millis)>,
}

impl Lag {
    /// Begins to track `target`, once the learner has `reached` the zxid that was tracked before.
    pub(super) fn sample(&mut self, reached: Zxid, target: Zxid, now: Millis) {
        if self.missing.is_none_or(|(zxid, _)| reached >= zxid) {
            self.missing = (reached < target).then_some((target, now));
        }
    }

    /// Returns how long the learner has lacked the tracked zxid.
    pub(super) fn duration_ms(&self, now: Millis) -> i64 {
        self.missing.map_or(0, |(_, since)| now.to_i64() - since.to_i64())
    }
}
