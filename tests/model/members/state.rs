//! The state of the ensemble, and the effect of each step on it.
//!
//! The model has no messages: a step reads the other members' states directly. Any member may be left out of a step,
//! which covers lost messages and partitions.

use ids::Epoch;
use zab::origin::{DataOrigin, EnsembleId};
use zab::outbox::Epochs;
use zab::standing::Standing;

use super::lists::{Change, List, Lists, MEMBERS, MemberSet, Position, set_of};
use super::log::{Entry, Log};

/// The id of the ensemble with which every search starts.
pub(crate) const ORIGINAL: EnsembleId = EnsembleId::new(0x0123_4567_89ab_cdef);

/// The most ensemble ids in a search: the original one, and one for each first term after `restore` or `recover`.
const IDS_MAX: usize = 5;

/// `restore` and `recover` skip a multiple of this many epochs.
const SKIP_UNIT: u32 = zab::restored::EPOCH_GAP / 8;
/// What [`SKIP_UNIT`] is in the epoch of a log entry. It exceeds every search's `epoch_max`.
const SHORT_SKIP_UNIT: u32 = 8;

/// What a member does.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Looking,
    /// Is a copy, and has seen every voter vote for this leader. Other members need not remember their election.
    Promised {
        leader: u8,
    },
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

/// One member. Only `role` and `lists` are lost in a restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Member {
    pub role: Role,
    pub lists: Lists,
    pub accepted_epoch: Epoch,
    pub current_epoch: Epoch,
    pub origin: DataOrigin,
    pub standing: Standing,
    pub log: Log,
    /// The committed list that is certainly on disk. The member may postpone storing a list, so `lists` can have a
    /// newer one.
    pub stored_list: List,
}

/// All members, and what they have committed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Ensemble {
    pub members: [Member; MEMBERS as usize],
    /// The longest history that a leader has committed under each ensemble id, or `None` before the first leader is
    /// active. The original ensemble comes first.
    pub histories: [Option<Log>; IDS_MAX],
    /// The number of ids that leaders have made from a seed.
    pub new_ids: u8,
    pub operator: Operator,
}

/// What the operator has done and kept.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Operator {
    pub has_recovered: bool,
    /// The members on which `restore` has run.
    pub restored: MemberSet,
    /// Whether `restore` has run on a member for the second time.
    pub has_restored_again: bool,
    /// The lowest epoch of a first leader. The product derives it from the clock.
    pub restored_epoch_min: Epoch,
    /// The copy of each member's files.
    pub copies: [Option<Member>; MEMBERS as usize],
}

/// Returns the number of epochs up to `epoch` that were not skipped.
pub(crate) fn terms_until(epoch: Epoch) -> u8 {
    (epoch.to_u32() % SKIP_UNIT) as u8
}

/// Returns `epoch` as a log entry stores it. This keeps the order of epochs, and changes none before the first skip.
pub(crate) fn shorten(epoch: Epoch) -> u8 {
    let skipped = epoch.to_u32() / SKIP_UNIT * SHORT_SKIP_UNIT;
    u8::try_from(skipped).expect("a search skips epochs only once") + terms_until(epoch)
}

impl Member {
    /// Returns a member with `epochs` and an empty log, and with the list of its configuration file.
    pub(crate) fn new(configured: List, epochs: Epochs) -> Member {
        Member {
            role: Role::Looking,
            lists: Lists::only(configured),
            accepted_epoch: epochs.accepted,
            current_epoch: epochs.current,
            origin: epochs.origin,
            standing: Standing::of(epochs),
            log: Log::default(),
            stored_list: configured,
        }
    }

    /// Returns the current epoch and the last zxid, which an election and ACKEPOCH compare in that order.
    pub(crate) fn vote(&self) -> (Epoch, Position) {
        (self.current_epoch, self.log.last())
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
        self.save_with_new_state(leader.epochs());
        self.lists.apply(Change::Propose(None));
        self.adopt_list(leader);
        self.stored_list = self.lists.committed;
    }

    /// Handles NEWLEADER.
    pub(crate) fn adopt_epoch(&mut self, leader: &Member) {
        self.save(leader.epochs());
        self.adopt_list(leader);
    }

    /// Handles the list in NEWLEADER.
    fn adopt_list(&mut self, leader: &Member) {
        let list = match leader.lists.proposed {
            Some(proposed) if leader.role == Role::Elected => proposed,
            _ => leader.lists.committed,
        };
        self.lists.apply(Change::OnNewLeader(list));
    }

    /// Handles UPTODATE or COMMITANDACTIVATE from an active leader.
    pub(crate) fn activate_list(&mut self, leader: &Member) {
        let epoch_start = Position {
            epoch: shorten(leader.current_epoch),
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

    /// Returns what the ensemble of `leader` has committed.
    pub(crate) fn history_of(&self, leader: &Member) -> Log {
        self.histories[history_index(leader)].unwrap_or_default()
    }

    /// Returns what the original ensemble has committed.
    pub(crate) fn original_history(&self) -> Log {
        self.histories[0].unwrap_or_default()
    }

    /// Returns the histories of the restored or recovered ensembles that have had an active leader.
    pub(crate) fn later_histories(&self) -> impl Iterator<Item = &Log> {
        self.histories[1..].iter().flatten()
    }

    /// Returns `leader` and those of its followers that have at least `len` entries.
    pub(crate) fn holders(&self, leader: u8, len: u8) -> MemberSet {
        let holds = |member: &Member| member.role == Role::Following { leader } && member.log.len() >= len;
        set_of(|id| id == leader || holds(self.member(id)))
    }

    /// Ends the term of a member, and those of its learners. Returns that member.
    pub(crate) fn end_term(&mut self, id: u8) -> &mut Member {
        let is_learner = |member: &Member| member.leader() == Some(id) || member.role == Role::Promised { leader: id };
        for learner in self.members.iter_mut().filter(|member| is_learner(member)) {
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
        if leader.base().starts_with(&self.history_of(&leader)) {
            self.histories[history_index(&leader)] = Some(leader.base());
        }
    }
}

/// Returns the index of the history of `leader`. The model numbers new ids in the bits that the product makes random.
fn history_index(leader: &Member) -> usize {
    let id = leader.origin.id().expect("a leader has an id");
    id.seed().map_or(0, |seed| (id.to_u64() - seed.to_u64()) as usize)
}
