//! Counts the progress of a transfer as contact with its learner, so that no timeout limits how long a transfer takes.
//!
//! Invariant: only the leader's data causes progress, and pings never do. A learner that is stuck therefore still times
//! out, and so does a leader that needs it.

use ids::Millis;

use super::lag::Lag;
use super::{HandlerStage, Leader, LearnerHandler, Phase};
use crate::message::LinkId;

/// How the leader knows that its data is reaching a learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProgressSource {
    /// The learner has sent PROGRESS. This also covers bytes that were in a socket's buffer or in a relay.
    Learner,
    /// The link has accepted more data. This is the only source for a learner that runs ZooKeeper or an older release.
    Link,
    /// The learner's answers may be among its packets that the leader cannot handle yet. This excuses no silence.
    Unread,
}

impl Leader {
    /// Restarts the timeouts that wait for the learner on `link`.
    pub(crate) fn on_progress(&mut self, link: LinkId, source: ProgressSource, now: Millis) {
        let Some(handler) = self.handlers.get_mut(&link) else {
            return;
        };
        // A learner that has finished joining must answer. It could keep reading while its disk is stalled.
        if source == ProgressSource::Link && handler.answers_pings {
            return;
        }
        handler.on_progress(now);
        if source == ProgressSource::Unread {
            handler.commit_lag = Lag::default();
            return;
        }
        handler.on_heard(now);

        if self.phase == Phase::Syncing && self.advances_quorum(link) {
            self.deadline = now.plus(self.limits.init_ms);
        }
    }

    /// Returns whether a voter waits for the transfer on `link`. Snapshots are sent one at a time, so a voter may also
    /// wait for that of an observer.
    fn advances_quorum(&self, link: LinkId) -> bool {
        let is_voter = |handler: &LearnerHandler| !handler.is_observer && self.electorate.is_voter(handler.sid);
        let mut voters = self.handlers().filter(|(_, handler)| is_voter(handler));
        voters.any(|(other, handler)| other == link || handler.stage == HandlerStage::Snapshot)
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use ids::{Epoch, Sid, Zxid};

    use super::*;
    use crate::config::EnsembleConfig;
    use crate::electorate::Electorate;
    use crate::history::History;
    use crate::message::Hello;
    use crate::outbox::{Epochs, Outbox};
    use crate::settings::ZabLimits;

    const VOTER: LinkId = LinkId(2);
    const OBSERVER: LinkId = LinkId(3);

    /// Returns the second in which a new leader gives up, if the transfer on `advancing` stalls after 50 s.
    fn resigns_at_s(voter_stage: HandlerStage, advancing: LinkId) -> Option<i64> {
        let config = EnsembleConfig::parse("server.1=a:1:2\nserver.2=b:1:2\nversion=0").unwrap();
        let electorate = Electorate::new(Arc::new(config), None);
        let history = History::new(Zxid::ZERO);
        let limits = ZabLimits::default();
        let start = Millis::new(0);
        let out = &mut Outbox::new();
        let mut leader = Leader::new(Sid::new(1), limits, electorate, Epochs::default(), &history, start, out);
        leader.phase = Phase::Syncing;
        for (link, stage) in [(VOTER, voter_stage), (OBSERVER, HandlerStage::Snapshot)] {
            let hello = Hello {
                sid: Sid::new(link.0),
                is_observer: link == OBSERVER,
                accepted_epoch: Epoch::default(),
                config_version: 0,
                is_ringkeeper: false,
                commits_early: false,
                origin: None,
            };
            let mut handler = LearnerHandler::new(&hello, start);
            handler.stage = stage;
            leader.handlers.insert(link, handler);
        }

        for second in 0..100 {
            let now = start.plus(second * 1000);
            if second <= 50 {
                leader.on_progress(advancing, ProgressSource::Link, now);
            }
            leader.on_tick(&history, now, out);
            if leader.resigned().is_some() {
                return Some(second);
            }
        }
        None
    }

    #[test]
    fn a_new_leader_resigns_init_limit_after_the_last_progress_that_helps_a_voter() {
        assert_eq!(resigns_at_s(HandlerStage::Streaming, VOTER), Some(70));
        assert_eq!(resigns_at_s(HandlerStage::Snapshot, OBSERVER), Some(70));
        assert_eq!(resigns_at_s(HandlerStage::Streaming, OBSERVER), Some(20));
    }
}
