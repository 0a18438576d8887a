//! Measures how long a learner takes to reach a moving zxid. Like ZooKeeper's leader, it tracks one zxid at a time.

use ids::{Millis, Zxid};

/// How long a member may lack a proposal before it is lagging, in ms.
pub const LAGGING_AFTER_MS: i64 = 500;

/// A learner's lag behind one of the leader's positions.
#[derive(Debug, Default)]
pub(super) struct Lag {
    missing: Option<Missing>,
}

/// A zxid that the learner does not have yet.
#[derive(Clone, Copy, Debug)]
struct Missing {
    zxid: Zxid,
    /// When that was first observed.
    since: Millis,
}

impl Lag {
    /// Begins to track `target`, once the learner has `reached` the zxid that was tracked before.
    pub(super) fn sample(&mut self, reached: Zxid, target: Zxid, now: Millis) {
        if self.missing.is_none_or(|missing| reached >= missing.zxid) {
            self.missing = (reached < target).then_some(Missing {
                zxid: target,
                since: now,
            });
        }
    }

    /// Returns how long the learner has lacked the tracked zxid.
    pub(super) fn duration_ms(&self, now: Millis) -> i64 {
        self.missing.map_or(0, |missing| now.to_i64() - missing.since.to_i64())
    }
}
