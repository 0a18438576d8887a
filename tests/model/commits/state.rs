//! The state of the ensemble. Places in a log are lengths: 2 stands for the zxid of the second entry.
//!
//! Each direction of a link is stored at its receiver. Packets therefore still arrive after their sender has crashed.

use std::collections::VecDeque;

use super::quorums::ListStage;
use crate::members::lists::{MEMBERS, MemberSet, Position};
use crate::members::log::{Entry, Log};

/// Whether a member has the data that it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Data {
    Intact,
    /// It has lost its log, but has its epochs and its stored list.
    Damaged,
    /// It has lost everything.
    Wiped,
}

/// How often each kind of step may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Budget {
    pub proposals: u8,
    /// Connections to a leader, besides those of the voters that elect it.
    pub joins: u8,
    pub losses: u8,
    pub syncs: u8,
    /// Changes of [`Ensemble::withholds_reports`].
    pub switches: u8,
}

/// A client's sync.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Request {
    /// Distinguishes the syncs of a search.
    pub id: u8,
    /// The member of the client.
    pub member: u8,
    /// What any member had committed when the sync began. Only the properties depend on it.
    pub must_cover: u8,
}

/// A confirmed sync that waits at its follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct WaitingSync {
    pub request: Request,
    /// What must be committed before the answer.
    pub upto: u8,
}

/// A packet from a leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ToLearner {
    Proposal(Entry),
    NewLeader,
    /// UPTODATE, with the COMMITs that precede it.
    UpToDate {
        committed: u8,
    },
    /// The leader's report: the follower may commit up to here, as far as its own log is durable.
    Durable(Position),
    /// COMMIT, or COMMITANDACTIVATE for a list.
    Commit(u8),
    Ping {
        sync: u8,
    },
    /// The answer to a sync, after the commits that it covers.
    Sync(Request),
    /// The answer to a sync, which the follower completes once it has committed enough.
    SyncAfter(WaitingSync),
}

/// A packet from a learner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ToLeader {
    AckNewLeader,
    Ack(u8),
    Pong { sync: u8 },
    Sync(Request),
}

/// How far a learner has joined, in its own view or in its leader's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Unconnected,
    Copying,
    /// It has the epoch and its history on disk.
    Acked,
    Serving,
}

/// A leader's state for one learner. It lasts until that learner connects again.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Handler {
    pub stage: Stage,
    pub acked: u8,
    /// The last report on this link.
    pub reported: u8,
    pub inbox: VecDeque<ToLeader>,
}

/// A sync that has reached the leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HeldSync {
    pub request: Request,
    /// What must be committed before the answer.
    pub upto: u8,
    /// The members that have confirmed the leader, or `None` once they have been a quorum.
    pub partly_confirmed_by: Option<MemberSet>,
}

/// A leader's state for one term.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Leader {
    pub is_active: bool,
    pub handlers: [Handler; MEMBERS as usize],
    /// The last report that each member was sent in this term, on any link.
    pub reports: [u8; MEMBERS as usize],
    pub syncs: Vec<HeldSync>,
}

/// A learner's state for one link.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Learner {
    pub leader: u8,
    pub stage: Stage,
    pub inbox: VecDeque<ToLearner>,
    pub syncs: Vec<WaitingSync>,
}

/// What a member does.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Looking,
    Leader(Leader),
    Learner(Learner),
}

/// One member.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Member {
    pub role: Role,
    pub accepted_epoch: u8,
    pub current_epoch: u8,
    pub log: Log,
    pub durable: u8,
    /// What it has committed in this term.
    pub committed: u8,
    /// The last report from its leader.
    pub report: Position,
    /// Whether it knows that the second list is committed.
    pub has_second_list: bool,
    pub data: Data,
}

/// All members, and what they have committed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Ensemble {
    pub members: [Member; MEMBERS as usize],
    pub budget: Budget,
    /// Whether leaders send no DURABLE, as while an observer is connected under `ringkeeper.earlyCommit=auto`.
    pub withholds_reports: bool,
    /// The longest history that any member has committed. Only the properties depend on it and on the next two fields.
    pub history: Log,
    /// The latest epoch in which `history` has grown.
    pub history_epoch: u8,
    pub has_answered_stale_sync: bool,
}

impl Leader {
    /// Returns the handler of the member `id`.
    pub(crate) fn handler(&self, id: u8) -> &Handler {
        &self.handlers[usize::from(id)]
    }

    /// Returns the handler of the member `id`, for a step that changes it.
    pub(crate) fn handler_mut(&mut self, id: u8) -> &mut Handler {
        &mut self.handlers[usize::from(id)]
    }
}

impl Learner {
    /// Returns a learner whose link is empty.
    pub(crate) fn new(leader: u8, stage: Stage) -> Learner {
        Learner {
            leader,
            stage,
            inbox: VecDeque::new(),
            syncs: Vec::new(),
        }
    }
}

impl Member {
    /// Returns a member with an empty log.
    pub(crate) fn new(role: Role, epoch: u8) -> Member {
        Member {
            role,
            accepted_epoch: epoch,
            current_epoch: epoch,
            log: Log::default(),
            durable: 0,
            committed: 0,
            report: Position::default(),
            has_second_list: false,
            data: Data::Intact,
        }
    }

    /// Returns this member as it is after a crash. A snapshot that it has not adopted is lost too.
    pub(crate) fn restarted(&self) -> Member {
        let kept = if self.data == Data::Intact { self.durable } else { 0 };
        Member {
            role: Role::Looking,
            log: self.log.prefix(kept),
            durable: kept,
            committed: 0,
            report: Position::default(),
            ..*self
        }
    }

    /// Returns its state as a leader, if it leads.
    pub(crate) fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Returns its state as a learner, if it is one.
    pub(crate) fn learner(&self) -> Option<&Learner> {
        match &self.role {
            Role::Learner(learner) => Some(learner),
            _ => None,
        }
    }

    /// Returns whether it serves clients.
    pub(crate) fn serves(&self) -> bool {
        match &self.role {
            Role::Looking => false,
            Role::Leader(leader) => leader.is_active,
            Role::Learner(learner) => learner.stage == Stage::Serving,
        }
    }

    /// Returns the current epoch and the last zxid, which an election and ACKEPOCH compare in that order.
    pub(crate) fn vote(&self) -> (u8, Position) {
        (self.current_epoch, self.log.last())
    }

    /// Returns the lists that it counts with.
    pub(crate) fn lists(&self) -> ListStage {
        if self.has_second_list {
            ListStage::Second
        } else if self.log.lists().next().is_some() {
            ListStage::Changing
        } else {
            ListStage::First
        }
    }
}

impl Ensemble {
    /// Returns an ensemble in epoch 1, in which member 0 leads and the others follow.
    pub(crate) fn new(budget: Budget) -> Ensemble {
        let mut leader = Leader {
            is_active: true,
            ..Leader::default()
        };
        for follower in 1..MEMBERS {
            leader.handler_mut(follower).stage = Stage::Serving;
        }
        let follower = Role::Learner(Learner::new(0, Stage::Serving));

        Ensemble {
            members: [Role::Leader(leader), follower.clone(), follower].map(|role| Member::new(role, 1)),
            budget,
            withholds_reports: false,
            history: Log::default(),
            history_epoch: 1,
            has_answered_stale_sync: false,
        }
    }

    /// Returns the member with this `id`.
    pub(crate) fn member(&self, id: u8) -> &Member {
        &self.members[usize::from(id)]
    }

    /// Returns the member with this `id`, for a step that changes it.
    pub(crate) fn member_mut(&mut self, id: u8) -> &mut Member {
        &mut self.members[usize::from(id)]
    }

    /// Returns the state of the member `id`, which must be a leader.
    pub(crate) fn leader_mut(&mut self, id: u8) -> &mut Leader {
        match &mut self.member_mut(id).role {
            Role::Leader(leader) => leader,
            _ => unreachable!("member {id} leads"),
        }
    }

    /// Returns the state of the member `id`, which must be a learner.
    pub(crate) fn learner_mut(&mut self, id: u8) -> &mut Learner {
        match &mut self.member_mut(id).role {
            Role::Learner(learner) => learner,
            _ => unreachable!("member {id} is a learner"),
        }
    }

    /// Returns the members as an election would find them.
    pub(crate) fn restarted_members(&self) -> [Member; MEMBERS as usize] {
        self.members.each_ref().map(Member::restarted)
    }

    /// Returns the leader of the member `id`, if both are still in the term in which they connected.
    pub(crate) fn connected_leader(&self, id: u8) -> Option<u8> {
        let member = self.member(id);
        let leader_id = member.learner()?.leader;
        let leader = self.member(leader_id);
        let is_same_term = leader.leader().is_some() && leader.current_epoch == member.accepted_epoch;
        is_same_term.then_some(leader_id)
    }

    /// Sends a packet from `leader` to the member `id`. It is lost if that member has left.
    pub(crate) fn send_to_learner(&mut self, leader: u8, id: u8, packet: ToLearner) {
        if self.connected_leader(id) == Some(leader) {
            self.learner_mut(id).inbox.push_back(packet);
        }
    }

    /// Sends a packet from the member `id` to its leader. It is lost if that leader has left.
    pub(crate) fn send_to_leader(&mut self, id: u8, packet: ToLeader) {
        if let Some(leader) = self.connected_leader(id) {
            self.leader_mut(leader).handler_mut(id).inbox.push_back(packet);
        }
    }

    /// Makes the member `id` commit its first `len` entries, unless it has done so. Its clients may then see them.
    pub(crate) fn commit(&mut self, id: u8, len: u8) {
        let member = self.member_mut(id);
        member.committed = member.committed.max(len);
        let committed = member.log.prefix(member.committed);
        let epoch = member.accepted_epoch;
        if committed.len() > self.history.len() && committed.starts_with(&self.history) {
            self.history = committed;
            self.history_epoch = self.history_epoch.max(epoch);
        }
    }

    /// Commits as `commit` does, by the leader's decision. Only that makes a member list take effect.
    pub(crate) fn commit_and_activate(&mut self, id: u8, len: u8) {
        self.commit(id, len);
        let member = self.member_mut(id);
        member.has_second_list |= member.log.prefix(len).lists().next().is_some();
    }
}
