//! What a member is doing, with the state that exists only while it does that.
//!
//! The modes form a cycle: settling, looking, leading or learning, and settling again.

use alloc::boxed::Box;

use ids::{Epoch, Millis, Sid};

use super::joining::Joining;
use super::support::Support;
use crate::leader::Leader;
use crate::learner::Learner;
use crate::message::LinkId;

/// What a member is doing.
#[derive(Debug)]
pub(super) enum PeerMode {
    /// Waiting for the disk operations of the last term.
    Settling(Settling),
    /// Taking part in an election.
    Looking,
    /// Leading, or elected to lead.
    Leading { leader: Box<Leader>, support: Support },
    /// Following or observing.
    Learning { learner: Box<Learner>, joining: Joining },
}

impl PeerMode {
    /// Returns the leader's state, if this member leads.
    pub(crate) fn leader(&self) -> Option<&Leader> {
        match self {
            PeerMode::Leading { leader, .. } => Some(leader),
            _ => None,
        }
    }

    /// Returns the leader's state for an input, if this member leads.
    pub(crate) fn leader_mut(&mut self) -> Option<&mut Leader> {
        match self {
            PeerMode::Leading { leader, .. } => Some(leader),
            _ => None,
        }
    }

    /// Returns the learner's state, if `link` is this member's link to its leader.
    pub(crate) fn learner_on(&mut self, link: LinkId) -> Option<&mut Learner> {
        match self {
            PeerMode::Learning { learner, .. } if learner.link() == link => Some(learner),
            _ => None,
        }
    }

    /// Returns the epoch in which this member serves clients, if it does.
    pub(crate) fn serving_epoch(&self) -> Option<Epoch> {
        match self {
            PeerMode::Leading { leader, .. } if leader.is_active() => Some(leader.epoch()),
            PeerMode::Learning { learner, .. } if learner.is_serving() => Some(learner.epoch()),
            _ => None,
        }
    }

    /// Returns whether this member serves clients, as the leader or as a learner.
    pub(crate) fn is_serving(&self) -> bool {
        self.serving_epoch().is_some()
    }

    /// Makes a member that is settling hold an election, even if the last leader has named a successor.
    pub(crate) fn forget_successor(&mut self) {
        if let PeerMode::Settling(settling) = self {
            settling.successor = None;
        }
    }
}

/// The time between the end of a term and the next election or handover.
#[derive(Debug, Default)]
pub(super) struct Settling {
    /// The successor that the last leader named.
    successor: Option<Sid>,
    /// The end of an observer's delay before the election.
    not_before: Option<Millis>,
}

impl Settling {
    /// Starts to settle after a term whose leader may have named a `successor`.
    pub(crate) fn new(successor: Option<Sid>) -> Settling {
        Settling {
            successor,
            not_before: None,
        }
    }

    /// Returns the member that leads next without an election, if there is one.
    pub(crate) fn successor(&self) -> Option<Sid> {
        self.successor
    }

    /// Postpones the next election until `not_before`.
    pub(crate) fn delay_until(&mut self, not_before: Millis) {
        self.not_before = Some(not_before);
    }

    /// Returns whether the next election is still postponed.
    pub(crate) fn is_delayed(&self, now: Millis) -> bool {
        self.not_before.is_some_and(|not_before| now < not_before)
    }
}
