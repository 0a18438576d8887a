//! The learners that are connected to a leader, with their pings and timeouts.
//!
//! Invariant: each learner has at most one link. Its handler is removed when that link is closed, and with it everything
//! that the learner has acknowledged. Learners are always served in the order of their links.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};

use super::LEARNERS_MAX;
use super::handler::LearnerHandler;
use super::term::{Offer, Term};
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};
use crate::settings::ZabLimits;

/// The handlers of all learners, by link.
#[derive(Debug, Default)]
pub(super) struct Learners {
    handlers: BTreeMap<LinkId, LearnerHandler>,
}

impl Learners {
    /// Adds a learner, and closes its earlier link. Returns false, and closes `link`, if there are too many learners.
    pub(super) fn add(&mut self, link: LinkId, hello: &Hello, now: Millis, out: &mut Outbox) -> bool {
        if let Some(earlier) = self.with_id(hello.sid) {
            self.close(earlier.link, CloseReason::Superseded, out);
        }
        if self.handlers.len() >= LEARNERS_MAX {
            out.push(Action::close(link, CloseReason::TooMany));
            return false;
        }
        self.handlers.insert(link, LearnerHandler::new(link, hello, now));
        true
    }

    /// Forgets the learner of a link that is already closed.
    pub(super) fn remove(&mut self, link: LinkId) {
        self.handlers.remove(&link);
    }

    /// Closes `link`.
    pub(super) fn close(&mut self, link: LinkId, reason: CloseReason, out: &mut Outbox) {
        self.remove(link);
        out.push(Action::close(link, reason));
    }

    /// Closes the link of each learner for which `check` returns a reason.
    pub(super) fn close_if(
        &mut self,
        mut check: impl FnMut(&mut LearnerHandler) -> Option<CloseReason>,
        out: &mut Outbox,
    ) {
        self.handlers.retain(|link, handler| {
            let Some(reason) = check(handler) else { return true };
            out.push(Action::close(*link, reason));
            false
        });
    }

    /// Returns the handler of `link`, unless that link is closed or has not sent its hello.
    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut LearnerHandler> {
        self.handlers.get_mut(&link)
    }

    /// Returns the handler of a link that is known to have one.
    pub(super) fn on(&mut self, link: LinkId) -> &mut LearnerHandler {
        self.get_mut(link).expect("the link has a handler")
    }

    /// Returns the handler of the learner `sid`.
    pub(super) fn with_id(&self, sid: Sid) -> Option<&LearnerHandler> {
        self.iter().find(|handler| handler.sid == sid)
    }

    /// Returns all handlers.
    pub(super) fn iter(&self) -> impl Iterator<Item = &LearnerHandler> + Clone {
        self.handlers.values()
    }

    /// Returns all handlers.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LearnerHandler> {
        self.handlers.values_mut()
    }

    /// Returns whether the leader and the followers selected by `is_counted` are a quorum.
    pub(super) fn has_quorum(&self, term: &Term, is_counted: impl Fn(&LearnerHandler) -> bool) -> bool {
        let is_present = |handler: &LearnerHandler| !handler.is_observer && is_counted(handler);
        term.electorate
            .is_quorum(|sid| sid == term.me || self.with_id(sid).is_some_and(is_present))
    }

    /// Sends each learner its pending proposals and commits.
    pub(super) fn flush(&mut self, offer: &Offer, out: &mut Outbox) {
        for handler in self.iter_mut().filter(|handler| handler.lacks_packets(offer)) {
            handler.send_pending(offer, out);
        }
    }

    /// Disconnects the learners that are silent, stuck or stale, and pings the others.
    pub(super) fn on_tick(&mut self, offer: &Offer, now: Millis, out: &mut Outbox) {
        self.close_if(|handler| handler.check_timeouts(&offer.term.limits, now), out);
        for handler in self.iter_mut() {
            handler.sample_lag(offer, now);
        }
        self.drop_laggards(offer.term, now, out);
        self.ping(offer, now, out);
    }

    /// Returns when the next ping is due or a follower is lost, if any learner is connected.
    pub(super) fn next_timer(&self, limits: &ZabLimits, now: Millis) -> Option<Millis> {
        let pings = self.iter().map(|handler| handler.heartbeat.due_at());
        let losses = self.iter().filter_map(|handler| handler.lost_at(limits));
        pings.chain(losses.filter(|at| *at > now)).min()
    }

    /// Disconnects learners that have lacked a committed transaction for syncLimit, because they serve stale data.
    /// Their clients move to other members, and they rejoin after catching up.
    ///
    /// If all learners are slow, as on one shared busy disk, commits are just as slow, so none of them falls behind. No
    /// learner is disconnected unless the remaining members are a quorum.
    fn drop_laggards(&mut self, term: &Term, now: Millis, out: &mut Outbox) {
        let limit_ms = term.limits.sync_ms;
        let is_late = |handler: &LearnerHandler| handler.check_staleness(limit_ms, now).is_some();
        if self.iter().any(is_late) && self.has_quorum(term, |handler| handler.is_serving() && !is_late(handler)) {
            self.close_if(|handler| handler.check_staleness(limit_ms, now), out);
        }
    }

    /// Sends the pings that are due. All Ringkeeper learners get theirs together, so that this leader wakes up only once.
    fn ping(&mut self, offer: &Offer, now: Millis, out: &mut Outbox) {
        let limits = &offer.term.limits;
        let is_due = |handler: &LearnerHandler| now >= handler.heartbeat.due_at();
        let is_any_due = self
            .iter()
            .any(|handler| handler.is_ringkeeper && is_due(handler) && handler.takes_pings(limits, now));

        let last = offer.history.last();
        for handler in self.iter_mut().filter(|handler| handler.takes_pings(limits, now)) {
            if is_due(handler) || (handler.is_ringkeeper && is_any_due) {
                handler.heartbeat.on_sent(limits, now);
                out.push(Action::send(handler.link, Packet::Ping { last }));
            }
        }
    }
}
