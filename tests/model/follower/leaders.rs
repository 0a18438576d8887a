//! The leaders that a member may follow: one for each epoch, with a fixed log.
//!
//! A leader starts with any prefix of an earlier leader's log, and adds proposals of its own.

use std::sync::Arc;

use ids::{Epoch, Zxid};
use zab::history::History;
use zab::sync::{self, SyncPlan};

/// The last epoch.
pub const EPOCH_MAX: u8 = 3;
/// The number of proposals of each leader.
const PROPOSALS: u32 = 2;

/// The log of each epoch's leader. Epoch 0 has an empty one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Leaders {
    logs: Arc<Vec<Vec<Zxid>>>,
}

impl Leaders {
    /// Returns every possible succession of leaders.
    pub fn all() -> Vec<Leaders> {
        let first = vec![Leaders {
            logs: Arc::new(vec![Vec::new()]),
        }];
        (1..=EPOCH_MAX).fold(first, |all, epoch| {
            all.iter().flat_map(|leaders| leaders.successors(epoch)).collect()
        })
    }

    /// Returns the leader's log, including its own proposals.
    pub fn log(&self, epoch: u8) -> &[Zxid] {
        &self.logs[usize::from(epoch)]
    }

    /// Returns the log with which the leader was elected.
    pub fn history(&self, epoch: u8) -> &[Zxid] {
        let log = self.log(epoch);
        &log[..log.len().saturating_sub(PROPOSALS as usize)]
    }

    /// Returns how the leader synchronizes a learner whose log ends at `last`, if it has committed `base` entries.
    pub fn plan(&self, epoch: u8, base: usize, last: Zxid) -> SyncPlan {
        let log = self.log(epoch);
        let mut history = History::new(Zxid::ZERO);
        for zxid in log.iter() {
            history.append(*zxid, Vec::new().into());
        }
        sync::decide(last, log[..base].last().copied().unwrap_or(Zxid::ZERO), &history, true)
    }

    fn successors(&self, epoch: u8) -> Vec<Leaders> {
        let mut histories: Vec<&[Zxid]> = self
            .logs
            .iter()
            .flat_map(|log| (0..=log.len()).map(|len| &log[..len]))
            .collect();
        histories.sort_unstable();
        histories.dedup();
        let extend = |history: &[Zxid]| {
            let proposals = (1..=PROPOSALS).map(|counter| Zxid::new(Epoch::new(epoch.into()), counter));
            let log = history.iter().copied().chain(proposals).collect();
            Leaders {
                logs: Arc::new(self.logs.iter().cloned().chain([log]).collect()),
            }
        };
        histories.into_iter().map(extend).collect()
    }
}
