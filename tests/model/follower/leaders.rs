//! The leaders that a member may follow: one for each epoch, with a fixed log.
//!
//! A leader starts with any prefix of an earlier leader's log, and adds proposals of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use ids::{Epoch, Zxid};
use zab::history::History;
use zab::sync::{self, SyncPlan};

const RINGKEEPER_LEARNER: bool = true;
/// The last epoch.
pub(crate) const EPOCH_MAX: u8 = 3;
/// The number of proposals of each leader.
const PROPOSALS: u32 = 2;

/// The log of each epoch's leader. Epoch 0 has an empty one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leaders {
    logs: Arc<Vec<Vec<Zxid>>>,
}

impl Leaders {
    /// Returns every possible succession of leaders.
    pub(crate) fn all() -> Vec<Leaders> {
        let before_first = Leaders {
            logs: Arc::new(vec![Vec::new()]),
        };
        let mut all = vec![before_first];
        for epoch in 1..=EPOCH_MAX {
            all = all.iter().flat_map(|leaders| leaders.successors(epoch)).collect();
        }
        all
    }

    /// Returns the leader's log, including its own proposals.
    pub(crate) fn log(&self, epoch: u8) -> &[Zxid] {
        &self.logs[usize::from(epoch)]
    }

    /// Returns the log with which the leader was elected.
    pub(crate) fn history(&self, epoch: u8) -> &[Zxid] {
        let log = self.log(epoch);
        &log[..log.len().saturating_sub(PROPOSALS as usize)]
    }

    /// Returns how the leader synchronizes a learner whose log ends at `last`, if it has committed `base` entries.
    pub(crate) fn plan(&self, epoch: u8, base: usize, last: Zxid) -> SyncPlan {
        let log = self.log(epoch);
        let mut history = History::new(Zxid::ZERO);
        for zxid in log {
            history.append(*zxid, Vec::new().into());
        }

        let committed = log[..base].last().copied().unwrap_or(Zxid::ZERO);
        sync::decide(last, committed, &history, RINGKEEPER_LEARNER)
    }

    /// Returns these leaders followed by each possible leader of `epoch`.
    fn successors(&self, epoch: u8) -> Vec<Leaders> {
        let mut histories = BTreeSet::new();
        for log in self.logs.iter() {
            histories.extend((0..=log.len()).map(|len| &log[..len]));
        }
        histories
            .into_iter()
            .map(|history| self.followed_by(epoch, history))
            .collect()
    }

    /// Returns these leaders followed by one that is elected for `epoch` with `history`.
    fn followed_by(&self, epoch: u8, history: &[Zxid]) -> Leaders {
        let epoch = Epoch::new(epoch.into());
        let mut log = history.to_vec();
        log.extend((1..=PROPOSALS).map(|counter| Zxid::new(epoch, counter)));

        let mut logs = self.logs.to_vec();
        logs.push(log);
        Leaders { logs: Arc::new(logs) }
    }
}
