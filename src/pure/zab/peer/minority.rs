//! Makes a looking member [yield](super::yielding) while it hears other voters, but no quorum.
//! Without this rule, a voter that the member reaches would pass the member's vote on. The others would adopt that vote
//! and keep it, although the member can never lead. The member would not even be elected, so no failed term would start
//! a yield.
//!
//! A voter counts as heard only through its notifications, because a paused process keeps its connections open.
//!
//! Invariant: a member that hears no other voter stays a candidate, because it has no sign that its vote spreads. If
//! any two voters are a quorum, this rule therefore never applies.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};

use super::member::Member;
use crate::settings::ZabLimits;

/// The period in which a member must hear a quorum, as a multiple of `suspect_ms`. Late in a long election, votes are
/// repeated less often than that. A member may then yield briefly, until the voters have answered its new round.
const SILENCE_FACTOR: i64 = 4;

/// Which voters a member hears while it has no leader.
#[derive(Debug, Default)]
pub(super) struct Minority {
    /// When it last heard each voter.
    heard_at: BTreeMap<Sid, Millis>,
    /// When its current election began.
    looking_since: Millis,
    /// While it yields: the start of the period in which it must hear a quorum.
    yields_since: Option<Millis>,
}

impl Minority {
    /// Returns whether the member yields. That lasts through failed terms, until it serves or hears a quorum.
    pub(crate) fn yields(&self) -> bool {
        self.yields_since.is_some()
    }

    /// Records that an election begins.
    pub(crate) fn on_election(&mut self, now: Millis) {
        self.looking_since = now;
    }

    /// Records a notification. Only those from other voters are kept.
    pub(crate) fn note_heard(&mut self, from: Sid, member: &Member, now: Millis) {
        self.heard_at.insert(from, now);
        self.heard_at.retain(|sid, _| member.is_other_voter(*sid));
    }

    /// Returns the start of the period in which the member must have heard a quorum.
    pub(crate) fn period_start(&self, limits: &ZabLimits, now: Millis) -> Millis {
        let silence_ms = limits.suspect_timeouts_ms(SILENCE_FACTOR);
        self.yields_since.unwrap_or(now.plus(-silence_ms))
    }

    /// Returns whether `voter` was heard at or after `since`.
    pub(crate) fn has_heard(&self, voter: Sid, since: Millis) -> bool {
        self.heard_at.get(&voter).is_some_and(|heard_at| *heard_at >= since)
    }

    /// Returns whether the member is a voter that has been without a leader since `since`, and has heard other voters
    /// in that time, but no quorum.
    pub(crate) fn hears_only_minority(&self, member: &Member, since: Millis) -> bool {
        let has_waited = self.yields() || self.looking_since <= since;
        let hears_any = self.heard_at.values().any(|heard_at| *heard_at >= since);
        let hears_quorum = member.is_quorum_with(|sid| self.has_heard(sid, since));
        member.votes() && has_waited && hears_any && !hears_quorum
    }

    /// Begins a yield, which lasts until the voters heard from `since` on are a quorum.
    pub(crate) fn begin_yield(&mut self, since: Millis) {
        self.yields_since = Some(since);
    }

    /// Ends the yield, if there is one.
    pub(crate) fn end_yield(&mut self) {
        self.yields_since = None;
    }
}
