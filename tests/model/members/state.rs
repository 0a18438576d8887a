//! The state of the ensemble, and the effect of each step on it.
//!
//! The model has no messages: a step reads the other members' states directly. Any member may be left out of a step,
//! which covers lost messages and partitions.

use super::lists::{Change, List, Lists, MEMBERS, MemberSet, Position, set_of};
use super::log::{Entry, Log};

/// What a member does.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Looking,
    /// Receives the history, and has not acknowledged NEWLEADER.
    Copying {
        leader: u8,
    },
    Following {
        leader: u8,
    },
    /// Has a quorum's promises, and waits for a quorum to acknowledge NEWLEADER.
    Elected,
    Active {
        committed: u8,
    },
}

/// Whether a member has the data that it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Data {
    Intact,
    /// It has lost its log, but has its epochs and its stored list.
    Damaged,
    /// It has lost everything.
    Wiped,
}

/// The ensemble to which a member's data belongs, which stands for the ensemble id. It has no meaning while the member
/// is wiped.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Origin {
    Original,
    /// `recover` has run on the member, and the member has not been elected since. Its next election founds the
    /// recovered ensemble.
    Seed,
    Recovered,
}

/// The longest history that a leader has committed in each ensemble. Only the properties depend on them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Histories {
    pub original: Log,
    pub recovered: Log,
}

/// One member. Only `role` and `lists` are lost in a restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Member {
    pub role: Role,
    pub lists: Lists,
    pub accepted_epoch: u8,
    pub current_epoch: u8,
    pub log: Log,
    /// The committed list that is certainly on disk. The member may postpone storing a list, so `lists` can have a
    /// newer one.
    pub stored_list: List,
    pub data: Data,
    pub origin: Origin,
}

/// All members, and what they have committed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Ensemble {
    pub members: [Member; MEMBERS as usize],
    pub histories: Histories,
    /// Whether `recover` has run.
    pub has_recovered: bool,
}

impl Member {
    /// Returns a member that starts for the first time, with the list of its configuration file.
    pub(crate) fn new(configured: List) -> Member {
        Member {
            role: Role::Looking,
            lists: Lists::only(configured),
            accepted_epoch: 0,
            current_epoch: 0,
            log: Log::default(),
            stored_list: configured,
            data: Data::Intact,
            origin: Origin::Original,
        }
    }

    /// Returns the current epoch and the last zxid, which an election and ACKEPOCH compare in that order.
    pub(crate) fn vote(&self) -> (u8, Position) {
        (self.current_epoch, self.log.last())
    }

    /// Returns whether this member may accept `leader`, as far as their ensemble ids are concerned.
    pub(crate) fn shares_ensemble_with(&self, leader: &Member) -> bool {
        self.data == Data::Wiped || self.origin == leader.origin
    }

    /// Returns whether this member is a leader, elected or active.
    pub(crate) fn leads(&self) -> bool {
        matches!(self.role, Role::Elected | Role::Active { .. })
    }

    /// Returns the leader of this member, if it is a learner.
    pub(crate) fn leader(&self) -> Option<u8> {
        if let Role::Copying { leader } | Role::Following { leader } = self.role {
            Some(leader)
        } else {
            None
        }
    }

    /// Returns the history that this leader sends before NEWLEADER.
    pub(crate) fn base(&self) -> Log {
        if let Role::Active { committed } = self.role {
            self.log.prefix(committed)
        } else {
            self.log
        }
    }

    /// Logs an entry. The committed list is stored before a later one is logged.
    pub(crate) fn append(&mut self, entry: Entry) {
        self.log.push(entry);
        if let Some(list) = self.log.list_at(self.log.len() - 1) {
            self.lists.apply(Change::OnLogged(list));
            self.stored_list = self.lists.committed;
        }
    }

    /// Handles DIFF or TRUNC.
    pub(crate) fn truncate(&mut self, leader: &Member) {
        self.log = self.log.prefix(self.log.common_len(&leader.base()));
        self.lists.apply(Change::Truncate(self.log.last()));
    }

    /// Handles SNAP and NEWLEADER, which take effect together.
    pub(crate) fn adopt_snapshot(&mut self, leader: &Member) {
        self.log = leader.base();
        self.data = Data::Intact;
        self.lists.apply(Change::Propose(None));
        self.adopt_epoch(leader);
        self.stored_list = self.lists.committed;
    }

    /// Handles NEWLEADER.
    pub(crate) fn adopt_epoch(&mut self, leader: &Member) {
        let list = match leader.lists.proposed {
            Some(proposed) if leader.role == Role::Elected => proposed,
            _ => leader.lists.committed,
        };
        self.lists.apply(Change::OnNewLeader(list));
        self.current_epoch = leader.current_epoch;
        self.origin = leader.origin;
    }

    /// Handles UPTODATE or COMMITANDACTIVATE from an active leader.
    pub(crate) fn activate_list(&mut self, leader: &Member) {
        let epoch_start = Position {
            epoch: leader.current_epoch,
            counter: 0,
        };
        let committed = leader.base().last().max(epoch_start);
        self.lists.apply(Change::Activate(committed));
    }

    /// Rebuilds the lists at startup, from the one that is known to be committed and the last one in the data.
    pub(crate) fn load_lists(&mut self, committed: List) {
        self.lists = Lists::only(committed);
        self.lists.apply(Change::Propose(self.log.lists().next()));
    }
}

impl Ensemble {
    /// Returns the member with this `id`.
    pub(crate) fn member(&self, id: u8) -> &Member {
        &self.members[usize::from(id)]
    }

    /// Returns the member with this `id`, for a step that changes it.
    pub(crate) fn member_mut(&mut self, id: u8) -> &mut Member {
        &mut self.members[usize::from(id)]
    }

    /// Returns what the ensemble of `member` has committed.
    pub(crate) fn history_of(&self, member: &Member) -> &Log {
        match member.origin {
            Origin::Original => &self.histories.original,
            Origin::Seed | Origin::Recovered => &self.histories.recovered,
        }
    }

    /// Returns `leader` and those of its followers that have at least `len` entries.
    pub(crate) fn holders(&self, leader: u8, len: u8) -> MemberSet {
        let holds = |member: &Member| member.role == Role::Following { leader } && member.log.len() >= len;
        set_of(|id| id == leader || holds(self.member(id)))
    }

    /// Ends the term of a member, and those of its learners. Returns that member.
    pub(crate) fn end_term(&mut self, id: u8) -> &mut Member {
        for learner in self.members.iter_mut().filter(|member| member.leader() == Some(id)) {
            learner.role = Role::Looking;
        }
        let member = self.member_mut(id);
        member.role = Role::Looking;
        member
    }

    /// Makes `leader` commit its first `len` entries.
    pub(crate) fn commit(&mut self, leader: u8, len: u8) {
        let member = self.member_mut(leader);
        member.role = Role::Active { committed: len };
        let leader = *member;
        member.activate_list(&leader);
        if leader.base().starts_with(self.history_of(&leader)) {
            match leader.origin {
                Origin::Original => self.histories.original = leader.base(),
                Origin::Seed | Origin::Recovered => self.histories.recovered = leader.base(),
            }
        }
    }
}
