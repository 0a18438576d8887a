//! A member's place in its ensemble: its id, its limits, and the voters that it knows of.

use ids::Sid;

use crate::electorate::Electorate;
use crate::learner::is_observer;
use crate::settings::ZabLimits;

/// This member's id, limits and electorate. Only the electorate changes.
#[derive(Debug)]
pub(super) struct Member {
    id: Sid,
    limits: ZabLimits,
    electorate: Electorate,
}

impl Member {
    /// Creates a member with the configurations that it found at startup.
    pub(crate) fn new(id: Sid, limits: ZabLimits, electorate: Electorate) -> Member {
        Member { id, limits, electorate }
    }

    /// Returns this member's server id.
    pub(crate) fn id(&self) -> Sid {
        self.id
    }

    /// Returns the timeouts and limits that this member enforces.
    pub(crate) fn limits(&self) -> &ZabLimits {
        &self.limits
    }

    /// Returns the committed configuration and any proposed one.
    pub(crate) fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns the electorate for a change, which the caller must then publish.
    pub(crate) fn electorate_mut(&mut self) -> &mut Electorate {
        &mut self.electorate
    }

    /// Returns whether this member is an observer in the committed configuration.
    pub(crate) fn is_observer(&self) -> bool {
        is_observer(&self.electorate, self.id)
    }

    /// Returns whether this member is a voter in either configuration.
    pub(crate) fn votes(&self) -> bool {
        self.electorate.is_voter(self.id)
    }

    /// Returns whether `sid` is another voter, in either configuration.
    pub(crate) fn is_other_voter(&self, sid: Sid) -> bool {
        sid != self.id && self.electorate.is_voter(sid)
    }

    /// Returns whether `sid` is another voter or observer of the committed configuration.
    pub(crate) fn is_other_member(&self, sid: Sid) -> bool {
        sid != self.id && self.electorate.committed().member(sid).is_some()
    }

    /// Returns whether this member and the servers selected by `others` are a quorum.
    pub(crate) fn is_quorum_with(&self, others: impl Fn(Sid) -> bool) -> bool {
        self.electorate.is_quorum(|sid| sid == self.id || others(sid))
    }
}
