//! The periods in which a server's log refuses writes for lack of space. Only these excuse a refusal or a delay, however
//! small the volume is.

use crate::network::{NodeId, NodeSet, set_of};
use crate::schedule::{MILLI, Micros};

/// How long the effects of a shortage outlast it. A follower has to catch up, and the leader to close the sessions that
/// have expired meanwhile.
const AFTERMATH: Micros = 1200 * MILLI;

/// The shortages of all servers.
#[derive(Debug, Default)]
pub struct Shortages {
    periods: Vec<Shortage>,
}

#[derive(Debug)]
struct Shortage {
    server: NodeId,
    begin: Micros,
    /// `None` while it lasts.
    end: Option<Micros>,
}

impl Shortages {
    /// Records that a server begins to lack space.
    pub fn begin(&mut self, server: NodeId, now: Micros) {
        self.periods.push(Shortage {
            server,
            begin: now,
            end: None,
        });
    }

    /// Records that a server has space, or that its process has ended.
    pub fn end(&mut self, server: NodeId, now: Micros) {
        for period in self.periods.iter_mut().filter(|period| period.server == server) {
            period.end.get_or_insert(now);
        }
    }

    /// Returns since when a server lacks space, if it does now.
    pub fn ongoing_since(&self, server: NodeId) -> Option<Micros> {
        let mut ongoing = self.periods.iter().filter(|period| period.end.is_none());
        ongoing
            .find(|period| period.server == server)
            .map(|period| period.begin)
    }

    /// Returns the servers that a shortage has affected at any time from `from` to `to`.
    pub fn during(&self, from: Micros, to: Micros) -> NodeSet {
        let overlaps = |period: &&Shortage| period.begin <= to && period.end.is_none_or(|end| from < end + AFTERMATH);
        set_of(self.periods.iter().filter(overlaps).map(|period| period.server))
    }

    /// Returns when the effects of all shortages are over, or `None` while one lasts.
    pub fn effects_end(&self) -> Option<Micros> {
        let mut periods = self.periods.iter();
        periods.try_fold(0, |latest: Micros, period| Some(latest.max(period.end? + AFTERMATH)))
    }
}
