//! Holds learners that connect before this member knows that it leads, because they finished the election slightly
//! earlier.
//!
//! Invariant: a waiting learner has sent its hello and nothing else. At most [`WAITING_MAX`] wait.

use alloc::collections::BTreeMap;

use ids::Millis;

use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// The maximum number of waiting learners.
const WAITING_MAX: usize = 64;

/// How long a learner is kept waiting.
const WAIT_MAX_MS: i64 = 1000;

/// The learners that wait for this member to lead.
#[derive(Debug, Default)]
pub(super) struct EarlyLearners {
    waiting: BTreeMap<LinkId, EarlyLearner>,
}

#[derive(Debug)]
struct EarlyLearner {
    hello: Hello,
    since: Millis,
}

impl EarlyLearners {
    /// Stores an early learner's hello. Closes the link for any other packet, or if too many are waiting.
    pub(crate) fn on_packet(&mut self, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        let is_first_packet = !self.waiting.contains_key(&link);
        let has_room = self.waiting.len() < WAITING_MAX;
        match packet {
            Packet::Hello(hello) if is_first_packet && has_room => {
                self.waiting.insert(link, EarlyLearner { hello, since: now });
            }
            _ => {
                self.waiting.remove(&link);
                out.push(Action::close(link, CloseReason::TermEnded));
            }
        }
    }

    /// Forgets the learner on `link`, if one was waiting there.
    pub(crate) fn on_closed(&mut self, link: LinkId) {
        self.waiting.remove(&link);
    }

    /// Removes all waiting learners, and returns their hellos in the order of their links.
    pub(crate) fn take_hellos(&mut self) -> impl Iterator<Item = (LinkId, Hello)> + use<> {
        let waiting = core::mem::take(&mut self.waiting);
        waiting.into_iter().map(|(link, learner)| (link, learner.hello))
    }

    /// Closes all waiting links, because this member was not elected.
    pub(crate) fn close_all(&mut self, out: &mut Outbox) {
        for (link, _) in self.take_hellos() {
            out.push(Action::close(link, CloseReason::TermEnded));
        }
    }

    /// Closes the links that have waited too long.
    pub(crate) fn close_expired(&mut self, now: Millis, out: &mut Outbox) {
        let is_expired = |_: &LinkId, learner: &mut EarlyLearner| now > learner.since.plus(WAIT_MAX_MS);
        for (link, _) in self.waiting.extract_if(.., is_expired) {
            out.push(Action::close(link, CloseReason::TermEnded));
        }
    }
}
