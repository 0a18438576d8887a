//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use alloc::sync::Arc;

use ids::{Millis, Sid, Zxid};

use crate::config::EnsembleConfig;
use crate::electorate::{ConfigReader, Electorate};
use crate::history::History;
use crate::leader::{Leader, LearnerHandler, RequestFlow};
use crate::learner::Learner;
use crate::message::LinkId;
use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::{CloseReason, Outbox, ServingState};
use crate::peer::Peer;

#[doc(hidden)]
impl Electorate {
    /// The old name of [`Self::with_reader`].
    pub fn reading(self, reader: Option<ConfigReader>) -> Electorate {
        self.with_reader(reader)
    }

    /// The old name of [`Self::on_new_leader`].
    pub fn be_told(&mut self, config: Arc<EnsembleConfig>) {
        self.on_new_leader(config);
    }
}

#[doc(hidden)]
impl History {
    /// The old name of [`Self::with_cache_bytes`].
    pub fn keeping(self, bytes_max: usize) -> History {
        self.with_cache_bytes(bytes_max)
    }
}

#[doc(hidden)]
impl Leader {
    /// The old name of [`Self::set_new_id`].
    pub fn call_new(&mut self, id: EnsembleId) {
        self.set_new_id(id);
    }

    /// The old name of [`Self::limit_deadline`].
    pub fn hurry(&mut self, until: Millis) {
        self.limit_deadline(until);
    }

    /// The old name of [`Self::on_read_paused`].
    pub fn on_deaf(&mut self, link: LinkId, now: Millis) {
        self.on_read_paused(link, now);
    }

    /// The old name of [`Self::close_learners`].
    pub fn part(&self, successor: Option<Sid>, out: &mut Outbox) {
        self.close_learners(successor, out);
    }
}

#[doc(hidden)]
impl LearnerHandler {
    /// The old name of [`Self::measure_lag`].
    pub fn measure(&mut self, last: Zxid, now: Millis) {
        self.measure_lag(last, now);
    }

    /// The old name of [`Self::is_window_full`].
    pub fn is_stopped(&self) -> bool {
        self.is_window_full()
    }
}

#[doc(hidden)]
impl RequestFlow {
    pub const Flow: RequestFlow = RequestFlow::Open;

    pub const Ending: RequestFlow = RequestFlow::Pausing;

    pub const Ended: RequestFlow = RequestFlow::Paused;
}

#[doc(hidden)]
impl Learner {
    /// The old name of [`Self::limit_deadline`].
    pub fn hurry(&mut self, until: Millis) {
        self.limit_deadline(until);
    }

    /// The old name of [`Self::on_read_paused`].
    pub fn on_deaf(&mut self, now: Millis) {
        self.on_read_paused(now);
    }
}

#[doc(hidden)]
impl DataOrigin {
    /// The old name of [`Self::to_tentative`].
    pub const fn doubted(self) -> DataOrigin {
        self.to_tentative()
    }
}

#[doc(hidden)]
impl ServingState {
    pub const Between: ServingState = ServingState::HandingOver;
}

#[doc(hidden)]
impl CloseReason {
    pub const PartEnded: CloseReason = CloseReason::TermEnded;
}

#[doc(hidden)]
impl Peer {
    /// The old name of [`Self::state_name`].
    pub fn part_name(&self) -> &'static str {
        self.state_name()
    }

    /// The old name of [`Self::on_read_paused`].
    pub fn on_deaf(&mut self, link: LinkId, now: Millis) {
        self.on_read_paused(link, now);
    }

    /// The old name of [`Self::on_config_reloaded`].
    pub fn on_seen(&mut self, config: Option<Arc<EnsembleConfig>>, now: Millis, out: &mut Outbox) {
        self.on_config_reloaded(config, now, out);
    }
}
