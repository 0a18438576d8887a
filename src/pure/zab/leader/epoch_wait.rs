//! Limits how long an elected leader waits for a quorum. Its voters may have changed their votes, or may be unable to
//! reach it.
//!
//! Normally it waits for `init_ms`. If a voter reports that it is looking for a leader and has not connected since, it
//! waits only for `epoch_timeout_ms` (ZooKeeper's `leader.maxTimeToWaitForEpoch`). Regardless of both limits, it
//! resigns as soon as too few voters support it (`peer::support`).

use ids::{Millis, Sid};

use super::{Leader, Phase};

impl Leader {
    /// Records that `voter` is looking for a leader, and so does not follow this one.
    pub fn on_looking(&mut self, voter: Sid) {
        if self.phase == Phase::AwaitingHellos && self.electorate.is_voter(voter) {
            self.looking_voters.insert(voter);
        }
    }

    /// Returns whether too few voters have connected so far.
    pub(crate) fn awaits_hellos(&self) -> bool {
        self.phase == Phase::AwaitingHellos
    }

    /// Returns whether waiting longer would only delay the next election.
    pub(super) fn is_epoch_wait_over(&self, now: Millis) -> bool {
        self.phase == Phase::AwaitingHellos
            && !self.looking_voters.is_empty()
            && now >= self.elected_at.plus(self.limits.epoch_timeout_ms)
    }
}

#[cfg(test)]
mod tests;
