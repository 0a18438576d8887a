//! Makes a looking member [yield](super::yielding) while it hears other voters, but no quorum.
//!
//! A voter that it reaches passes its vote on. The others adopt that vote, and keep it although the member can never lead. It is
//! not even elected, so no term fails and starts a yield. An open connection is not enough, because a paused process keeps its connections.
//!
//! Invariant: a member that hears no other voter stays a candidate, because it has no sign that its vote spreads. If
//! any two voters are a quorum, this rule therefore never applies.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};
use probe::Probe;

use super::Peer;
use crate::outbox::Outbox;

/// For how many suspect timeouts a voter must be silent. Late in a long election, votes are repeated less often than that.
/// A member may then yield briefly, until the voters have answered its new round.
const SILENCE_FACTOR: i64 = 4;

/// Which voters a member hears while it has no leader.
#[derive(Debug, Default)]
pub(super) struct Minority {
    /// When it last heard each voter.
    heard_at: BTreeMap<Sid, Millis>,
    /// When its current election began.
    pub looking_since: Millis,
    /// While it yields: the start of the period in which it must hear a quorum.
    yields_since: Option<Millis>,
}

impl Minority {
    /// Returns whether the member yields. That lasts through failed terms, until it serves or hears a quorum.
    pub fn yields(&self) -> bool {
        self.yields_since.is_some()
    }
}

impl Peer {
    /// Records a notification.
    pub(super) fn note_heard(&mut self, from: Sid, now: Millis) {
        let heard_at = &mut self.support.minority.heard_at;
        heard_at.insert(from, now);
        heard_at.retain(|sid, _| *sid != self.me && self.electorate.is_voter(*sid));
    }

    /// Starts the election again if this member begins or ceases to yield.
    pub(super) fn update_minority(&mut self, now: Millis, out: &mut Outbox) {
        if self.leader().is_some() {
            self.support.minority.yields_since = None;
        }
        if !self.is_looking() {
            return;
        }
        let minority = &self.support.minority;
        let since = minority
            .yields_since
            .unwrap_or(now.plus(-self.limits.suspect_ms.saturating_mul(SILENCE_FACTOR)));
        let is_heard = |sid: Sid| minority.heard_at.get(&sid).is_some_and(|at| *at >= since);
        let has_waited = minority.yields() || minority.looking_since <= since;
        let should_yield = has_waited
            && minority.heard_at.keys().any(|sid| is_heard(*sid))
            && self.electorate.is_voter(self.me)
            && !self.electorate.is_quorum(|sid| sid == self.me || is_heard(sid))
            && self.may_yield_among(is_heard);
        if should_yield != minority.yields() {
            Probe::MemberYieldsInMinority.reach_if(should_yield);
            self.support.minority.yields_since = should_yield.then_some(since);
            self.start_election(now, out);
        }
    }
}
