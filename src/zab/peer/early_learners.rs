//! Holds learners that connect before this member knows that it leads, because they finished the election slightly
//! earlier.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ids::Millis;

use super::Peer;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, CloseReason, Outbox};

/// The maximum number of waiting learners.
const EARLY_MAX: usize = 64;

/// How long a learner is kept waiting.
const EARLY_MS: i64 = 1000;

/// Each waiting learner's packets and arrival time.
pub(super) type EarlyLearners = BTreeMap<LinkId, (Vec<Packet>, Millis)>;

impl Peer {
    /// Stores an early learner's hello. Closes the link for any other packet, or if too many are waiting.
    pub(super) fn keep_early(&mut self, link: LinkId, packet: Packet, now: Millis, out: &mut Outbox) {
        let is_first = !self.early.contains_key(&link);
        if !matches!(packet, Packet::Hello(_)) || !is_first || self.early.len() >= EARLY_MAX {
            self.early.remove(&link);
            return out.push(Action::Close {
                link,
                reason: CloseReason::TermEnded,
            });
        }
        self.early.insert(link, (Vec::from([packet]), now));
    }

    /// Closes all waiting links, because this member was not elected.
    pub(super) fn close_early(&mut self, out: &mut Outbox) {
        for (link, _) in core::mem::take(&mut self.early) {
            out.push(Action::Close {
                link,
                reason: CloseReason::TermEnded,
            });
        }
    }

    /// Closes the links that have waited too long.
    pub(super) fn close_expired_early(&mut self, now: Millis, out: &mut Outbox) {
        self.early.retain(|link, (_, since)| {
            let is_late = now.to_i64() - since.to_i64() > EARLY_MS;
            if is_late {
                out.push(Action::Close {
                    link: *link,
                    reason: CloseReason::TermEnded,
                });
            }
            !is_late
        });
    }
}
