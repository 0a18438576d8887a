//! Votes, and the notifications that carry them during elections.
//!
//! Numbers are signed, as on Java's wire. Observers vote with `i64::MIN` in every field, and an abstaining server sends
//! zxid -1. Both lose every comparison because they are negative.

use alloc::sync::Arc;

use ids::{Epoch, Sid, Zxid};

use crate::origin::HeldData;

/// The value of each field in a non-voter's vote.
const NOTHING: i64 = i64::MIN;
/// The zxid of an abstaining server, which has no data and is not allowed to start empty.
pub(crate) const ABSTAINING: i64 = -1;
/// The epoch in a query of `recover`, with which its vote loses to every other one.
pub const QUERY_EPOCH: i64 = -1;

/// A proposed leader and the end of its history. Votes are ordered by preference: epoch, then zxid, then sid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Vote {
    /// The last epoch whose history the proposed leader adopted (peerEpoch).
    pub epoch: i64,
    /// The last zxid of its history.
    pub zxid: i64,
    /// Its sid.
    pub leader: i64,
}

impl Vote {
    /// The vote that non-voters send.
    pub const NONE: Vote = Vote {
        epoch: NOTHING,
        zxid: NOTHING,
        leader: NOTHING,
    };

    /// Creates a vote for `leader`, whose history ends at `zxid` and whose current epoch is `epoch`.
    pub fn new(leader: Sid, zxid: Zxid, epoch: Epoch) -> Vote {
        Vote {
            epoch: epoch.to_u32().into(),
            zxid: zxid.to_wire(),
            leader: sid_to_wire(leader),
        }
    }

    /// Returns the proposed leader, or `None` for an empty vote.
    pub fn leader(&self) -> Option<Sid> {
        u64::try_from(self.leader).ok().map(Sid::new)
    }

    /// Returns whether the vote is for `sid`.
    pub fn is_for(&self, sid: Sid) -> bool {
        self.leader() == Some(sid)
    }

    /// Returns whether the sender abstains, instead of voting for a history.
    pub(crate) fn is_abstention(&self) -> bool {
        self.zxid == ABSTAINING
    }
}

/// Converts a sid to its form in a vote.
///
/// # Panics
/// If it exceeds `i64::MAX`, which the configuration parser rejects.
pub(crate) fn sid_to_wire(sid: Sid) -> i64 {
    i64::try_from(sid.to_u64()).expect("sids are not negative on the wire")
}

/// The history with which this server enters an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidacy {
    /// The last zxid in its log; after a term, the epoch's first zxid. `None` if it has lost its data and abstains.
    pub last: Option<Zxid>,
    /// The last epoch whose history it adopted.
    pub current_epoch: Epoch,
}

/// What a server is doing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerState {
    /// It is looking for a leader.
    Looking,
    /// It follows a leader and votes.
    Following,
    /// It is the leader.
    Leading,
    /// It follows a leader without voting.
    Observing,
}

impl PeerState {
    /// Converts from the wire value. Returns `None` for an unknown state.
    pub const fn from_wire(raw: i32) -> Option<PeerState> {
        match raw {
            0 => Some(PeerState::Looking),
            1 => Some(PeerState::Following),
            2 => Some(PeerState::Leading),
            3 => Some(PeerState::Observing),
            _ => None,
        }
    }

    /// Returns the wire value.
    pub const fn to_wire(self) -> i32 {
        match self {
            PeerState::Looking => 0,
            PeerState::Following => 1,
            PeerState::Leading => 2,
            PeerState::Observing => 3,
        }
    }
}

/// The only election message: a server's state and vote. Receiving it twice has no further effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notification {
    /// The sender's state.
    pub state: PeerState,
    /// The sender's proposed or current leader.
    pub vote: Vote,
    /// The election round of the vote (electionEpoch).
    pub round: i64,
    /// The message format: 2, or 0 for old servers, which omit some fields.
    pub version: i32,
    /// The sender's committed configuration as text. It is shared because every recipient gets the same text.
    pub config: Option<Arc<str>>,
    /// Whether the sender runs Ringkeeper. Java neither sends nor reads this marker.
    pub is_ringkeeper: bool,
    /// The data that the sender has. Only Ringkeeper members report this.
    pub holds: HeldData,
}

/// The notification format that this server sends.
pub const NOTIFICATION_VERSION: i32 = 2;
/// The notification format of old servers, which has no epoch.
pub(crate) const VERSION_WITHOUT_EPOCH: i32 = 0;

/// A received vote, with the round and state in which it was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CountedVote {
    pub vote: Vote,
    pub round: i64,
    pub state: PeerState,
    pub version: i32,
    pub is_ringkeeper: bool,
}

impl CountedVote {
    /// Returns the vote of `notification`.
    pub(crate) fn new(notification: &Notification) -> CountedVote {
        CountedVote {
            vote: notification.vote,
            round: notification.round,
            state: notification.state,
            version: notification.version,
            is_ringkeeper: notification.is_ringkeeper,
        }
    }

    /// Returns the vote of `notification` as if an old server had sent it, for the tally of the current round.
    pub(crate) fn without_version(notification: &Notification) -> CountedVote {
        CountedVote {
            version: VERSION_WITHOUT_EPOCH,
            ..CountedVote::new(notification)
        }
    }

    /// Returns whether two votes match.
    ///
    /// If either sender is looking, the whole vote and the round must be equal. If both have a leader, only the leader
    /// and its epoch must be, since they may have joined in different rounds and with different zxids. Old servers do
    /// not report their epoch, so for them only the leader is compared.
    pub(crate) fn agrees(&self, other: &CountedVote) -> bool {
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            return self.vote == other.vote && self.round == other.round;
        }
        let only_one_has_epoch = self.reports_epoch() != other.reports_epoch();
        self.vote.leader == other.vote.leader && (only_one_has_epoch || self.vote.epoch == other.vote.epoch)
    }

    /// Returns whether the sender's message format includes the epoch.
    fn reports_epoch(&self) -> bool {
        self.version > VERSION_WITHOUT_EPOCH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: i64 = 2;
    /// The vote from which the tests derive others.
    const VOTE: Vote = Vote {
        epoch: 1,
        zxid: 5,
        leader: 3,
    };

    fn vote(epoch: u32, zxid: u64, leader: u64) -> Vote {
        Vote::new(Sid::new(leader), Zxid::from_u64(zxid), Epoch::new(epoch))
    }

    fn counted(state: PeerState, vote: Vote, round: i64) -> CountedVote {
        CountedVote {
            vote,
            round,
            state,
            version: NOTIFICATION_VERSION,
            is_ringkeeper: false,
        }
    }

    #[test]
    fn epoch_goes_before_zxid_and_zxid_before_sid() {
        assert!(vote(2, 0, 1) > vote(1, 9, 9));
        assert!(vote(1, 2, 1) > vote(1, 1, 9));
        assert!(vote(1, 1, 2) > vote(1, 1, 1));
    }

    #[test]
    fn empty_and_abstaining_votes_lose_to_all_others() {
        let abstaining = Vote {
            zxid: ABSTAINING,
            ..vote(0, 0, 9)
        };
        assert!(vote(0, 0, 0) > abstaining);
        assert!(abstaining > Vote::NONE);
        assert_eq!(Vote::NONE.leader(), None);
        assert_eq!(abstaining.leader(), Some(Sid::new(9)));
    }

    #[test]
    fn states_round_trip_through_the_wire_format() {
        for raw in 0..4 {
            assert_eq!(PeerState::from_wire(raw).unwrap().to_wire(), raw);
        }
        assert_eq!(PeerState::from_wire(4), None);
        assert_eq!(PeerState::from_wire(-1), None);
    }

    #[test]
    fn looking_votes_must_match_in_every_field() {
        let mine = counted(PeerState::Looking, VOTE, ROUND);
        assert!(mine.agrees(&counted(PeerState::Following, VOTE, ROUND)));
        assert!(!mine.agrees(&counted(PeerState::Following, Vote { zxid: 6, ..VOTE }, ROUND)));
        assert!(!mine.agrees(&counted(PeerState::Looking, VOTE, ROUND + 1)));
    }

    #[test]
    fn established_votes_must_match_in_leader_and_epoch() {
        let mine = counted(PeerState::Leading, VOTE, ROUND);
        assert!(mine.agrees(&counted(PeerState::Following, Vote { zxid: 6, ..VOTE }, ROUND + 7)));
        assert!(!mine.agrees(&counted(PeerState::Following, Vote { epoch: 2, ..VOTE }, ROUND)));
        assert!(!mine.agrees(&counted(PeerState::Following, Vote { leader: 4, ..VOTE }, ROUND)));

        let from_old_server = CountedVote {
            version: VERSION_WITHOUT_EPOCH,
            ..counted(PeerState::Following, Vote { epoch: 2, ..VOTE }, ROUND)
        };
        assert!(mine.agrees(&from_old_server), "old servers do not know their epoch");
    }
}
