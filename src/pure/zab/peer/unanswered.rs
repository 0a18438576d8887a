//! Notices which voters have stopped answering this member's votes.
//!
//! Silence alone does not show that, because members send no notifications between elections. It counts only from the
//! start of an election.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};

use super::member::Member;
use crate::settings::ZabLimits;

/// The time within which a voter must answer, as a multiple of `suspect_ms`.
const SILENCE_FACTOR: i64 = 4;

/// The votes that other voters have not answered yet.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    /// For each voter that this member has heard: when the first election since then began, if one has.
    since: BTreeMap<Sid, Option<Millis>>,
}

impl Unanswered {
    /// Records that an election begins.
    pub(crate) fn on_election(&mut self, now: Millis) {
        for since in self.since.values_mut() {
            since.get_or_insert(now);
        }
    }

    /// Records a notification. Only those from other voters are kept.
    pub(crate) fn note_heard(&mut self, from: Sid, member: &Member) {
        self.since.insert(from, None);
        self.since.retain(|sid, _| member.is_other_voter(*sid));
    }

    /// Returns whether `voter` has left this member's votes unanswered for [`SILENCE_FACTOR`] suspect timeouts.
    pub(crate) fn has_stopped_answering(&self, voter: Sid, limits: &ZabLimits, now: Millis) -> bool {
        let silence_ms = limits.suspect_timeouts_ms(SILENCE_FACTOR);
        let since = self.since.get(&voter).copied().flatten();
        since.is_some_and(|since| now >= since.plus(silence_ms))
    }
}
