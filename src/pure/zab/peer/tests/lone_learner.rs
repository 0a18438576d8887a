//! A learner without an ensemble, for tests that play its leader packet by packet.

use super::*;
use crate::learner::{Learner, LearnerInit};
use crate::standing::Occasion;

/// No time passes in these tests.
const NOW: Millis = Millis::new(0);

/// Returns the parameters for member 1 following `leader`.
pub(super) fn learner_init(config: Arc<EnsembleConfig>, leader: u64) -> LearnerInit {
    LearnerInit {
        me: Sid::new(1),
        electorate: Electorate::new(config, None),
        leader: Sid::new(leader),
        link: LinkId(1),
        wants_snapshot: false,
        first_counter: 0,
        standing: Standing::Intact,
        occasion: Occasion::default(),
        connect_delay_ms: 0,
    }
}

/// Member 1 as a learner, with its history and all actions that it has requested.
pub(super) struct LoneLearner {
    pub learner: Learner,
    pub history: History,
    pub out: Outbox,
    /// The epochs with which it began its term.
    epochs: Epochs,
}

impl LoneLearner {
    /// Returns a learner that has sent its hello to `leader`. Its log ends at `last`.
    pub(crate) fn connected(config: Arc<EnsembleConfig>, leader: u64, epochs: Epochs, last: Zxid) -> LoneLearner {
        let mut out = Outbox::new();
        let mut learner = Learner::new(learner_init(config, leader), ZabLimits::default(), NOW, &mut out);
        learner.on_connected(epochs, NOW, &mut out);
        LoneLearner {
            learner,
            history: History::new(last),
            out,
            epochs,
        }
    }

    /// Passes the learner a packet from its leader.
    pub(crate) fn receive(&mut self, packet: Packet) {
        self.learner
            .on_packet(&mut self.history, self.epochs, packet, NOW, &mut self.out);
    }

    /// Completes the save of its promise.
    pub(crate) fn save_promise(&mut self) {
        self.learner.on_saved(&self.history, self.epochs, NOW, &mut self.out);
    }

    /// Completes the transfer of a snapshot that ends at `last`.
    pub(crate) fn load_snapshot(&mut self, last: Zxid) {
        self.learner
            .on_snapshot(&mut self.history, Some(last), NOW, &mut self.out);
    }
}
