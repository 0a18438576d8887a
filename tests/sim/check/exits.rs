//! Checks that a server exits after a failed sync of its log, of a register or of its stored member list.
//!
//! It may go on after a failed sync of a snapshot, of an unused segment or of their directories, because no
//! acknowledged write depends on such a file yet.

use std::collections::BTreeMap;

use super::{Facts, ms};
use crate::faults::Fault;
use crate::network::{NodeId, only};
use crate::schedule::{Micros, SECOND};

/// The time in which a server stops its threads and exits.
pub const EXIT_TIME: Micros = 2 * SECOND;

/// The servers that must exit.
#[derive(Debug, Default)]
pub struct Exits {
    /// When the first sync of each of them failed.
    failed_at: BTreeMap<NodeId, Micros>,
}

impl Exits {
    /// Records that a sync of a server has failed.
    pub fn on_failed_sync(&mut self, now: Micros, server: NodeId) {
        self.failed_at.entry(server).or_insert(now);
    }

    /// Records that a server's process has ended.
    pub fn on_crash(&mut self, server: NodeId) {
        self.failed_at.remove(&server);
    }

    /// Returns whether a server has yet to exit.
    pub fn is_pending(&self) -> bool {
        !self.failed_at.is_empty()
    }

    /// Checks that no exit is overdue.
    ///
    /// # Errors
    /// If a server has had [`EXIT_TIME`] in which its threads and its disk were not delayed.
    pub fn check(&self, facts: Facts<'_>) -> Result<(), String> {
        let Facts { now, rules, .. } = facts;
        let since = now.saturating_sub(EXIT_TIME);
        let delays_no_exit = |fault: &Fault| {
            !matches!(
                fault,
                Fault::Pause { .. } | Fault::Stall { .. } | Fault::SlowDisk { .. }
            )
        };

        for (&server, &failed_at) in &self.failed_at {
            if failed_at < since && rules.plan.is_undisturbed_but(delays_no_exit, only(server), since, now) {
                return Err(format!(
                    "exits: n{server} still runs, although a sync has failed at {}",
                    ms(failed_at)
                ));
            }
        }
        Ok(())
    }
}
