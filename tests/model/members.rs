//! Model of the members: elections, replication, changes of the member list, restarts, lost data, older copies,
//! `recover` and `restore`.
//!
//! Any voter may try to lead at any time, so the model also covers handovers and does not depend on how votes are
//! exchanged. The configuration file always has the first list, as in a container that generates it at each start.
//!
//! Every write to a disk is durable at once here. `follower` models the order of those writes.
//!
//! A function that takes a step returns `None` if that step is not possible in the given state.

mod elections;
mod faults;
pub(crate) mod lists;
pub(crate) mod log;
mod properties;
mod standing;
mod state;
mod tests;

use ids::Epoch;
use stateright::{Model, Property};
use zab::origin::DataOrigin;
use zab::outbox::Epochs;

use lists::{Change, List, Lists, MEMBERS, MemberSet, ORDINARY_WRITE, Position};
use log::{Entry, Log};
use state::{Ensemble, Member, ORIGINAL, Operator, Role, shorten, terms_until};

const ONE_HISTORY: &str = "all leaders of an ensemble commit the same history";
const CURRENT_SYNC: &str = "a sync covers every committed write";
const ONE_NEW_ENSEMBLE: &str = "one restore or recovery starts one ensemble";

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
struct Members {
    /// The configured list.
    first_list: MemberSet,
    /// The lists that a leader may propose. `ORDINARY_WRITE` changes no list.
    proposals: &'static [MemberSet],
    /// The last epoch, without those that `restore` and `recover` skip.
    epoch_max: u8,
    log_len_max: u8,
    /// Whether members may be damaged or wiped.
    loses_data: bool,
    /// Whether an operator may run `recover`, once and on any member.
    recovers: bool,
    restores: Restores,
    /// The members of whose files an operator may keep one copy, and put it back at any later time.
    copied: MemberSet,
    /// Whether any member may be moved to a new disk, which makes it a copy that lacks nothing.
    moves_files: bool,
    exceeded: Option<Limit>,
    bug: Option<Bug>,
}

/// How often an operator may run `restore`. There is one backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Restores {
    Never,
    /// Once on each member, at any time.
    Once,
    /// The search starts with all members restored, and one may be restored a second time.
    Again,
}

/// A condition that the product needs for its guarantees. A search stays within it, unless it is to show the violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Limit {
    /// If several members get older copies, one member keeps each committed write together with its epoch.
    OneMemberKeepsEachWrite,
    /// A member is restored a second time only while no member has a tentative id.
    IdIsDecidedBeforeSecondRestore,
    /// At a second restore, the clock has passed the epochs that were used since the first.
    ClockAdvances,
}

/// A deliberate deviation from the code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// A proposed list needs only a quorum of the committed one.
    NoJointQuorum,
    /// A member starts with the configured list as the committed one.
    TrustsConfiguration,
    /// A member finds the committed list in its log, but does not store it.
    ListNotStored,
    /// The promise of a damaged member counts.
    DamagedCounts,
    /// The promise of a wiped member counts.
    WipedCounts,
    /// A leader answers a sync without a round of confirmations.
    UnconfirmedSync,
    /// A recovered survivor leads with its old ensemble id.
    RecoveryKeepsId,
    /// The promises of wiped members still count after the survivor's first term.
    SeedNeverEnds,
    /// A restored member keeps the id of the original ensemble.
    RestoreKeepsId,
    /// Every first leader makes the same id from a seed.
    RestoresShareId,
    /// The promise of a restored member still counts once the id is decided.
    SeedAlwaysCounts,
    /// The promise of a copy counts although a voter is absent.
    CopyCounts,
    /// A copy counts although a voter is empty.
    EmptyDoesNotOppose,
    /// A copy is intact once it has promised an epoch.
    PromiseEndsCopy,
    /// A restored member forgets which epoch it has promised.
    SeedForgetsPromise,
    /// A member that does not count joins a leader that has no quorum without it.
    JoinsWithoutQuorum,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// `voters`, which include `leader`, promise it a new epoch.
    Elect {
        leader: u8,
        voters: MemberSet,
    },
    /// A member accepts a leader's epoch, and is truncated or adopts a snapshot.
    Join {
        id: u8,
        leader: u8,
        by_snapshot: bool,
    },
    /// A learner logs its leader's next entry.
    Copy {
        id: u8,
    },
    AckNewLeader {
        id: u8,
    },
    /// A leader becomes active, or commits its next entry.
    Commit {
        leader: u8,
    },
    Propose {
        leader: u8,
        voters: MemberSet,
    },
    /// A member learns that a list is committed, from its leader or in an election.
    LearnList {
        id: u8,
        from: u8,
    },
    /// An active leader saves its ensemble id as decided.
    DecideId {
        leader: u8,
    },
    /// A follower saves its leader's id as decided.
    LearnId {
        id: u8,
    },
    Restart {
        id: u8,
        source: ListSource,
    },
    Damage {
        id: u8,
    },
    Wipe {
        id: u8,
    },
    Recover {
        id: u8,
    },
    Restore {
        id: u8,
    },
    /// An operator keeps a copy of a member's files.
    CopyFiles {
        id: u8,
    },
    /// That copy replaces the files of the stopped member.
    PutBackFiles {
        id: u8,
    },
    /// A member restarts from a copy of its current files.
    MoveFiles {
        id: u8,
    },
}

/// Where a restarted member finds the committed list. This depends on whether the member stored the list at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ListSource {
    /// The list was stored when it took effect.
    CurrentList,
    /// The member postponed storing the list, and replays its whole log to find it.
    Log,
    /// The member postponed storing the list, and a snapshot hides all lists of the log except the last.
    Snapshot,
}

impl Model for Members {
    type State = Ensemble;
    type Action = Step;

    fn init_states(&self) -> Vec<Ensemble> {
        // A search with `restore` starts when the backup is taken.
        let log = if self.restores == Restores::Never {
            Log::default()
        } else {
            faults::backup()
        };
        let epoch = Epoch::new(log.last().epoch.into());
        let epochs = Epochs {
            accepted: epoch,
            current: epoch,
            origin: DataOrigin::Decided(ORIGINAL),
        };
        let member = Member {
            log,
            ..Member::new(self.configured(), epochs)
        };
        let mut state = Ensemble {
            members: [member; _],
            histories: [None; _],
            new_ids: 0,
            operator: Operator::default(),
        };
        state.histories[0] = Some(log);
        if self.restores == Restores::Again {
            for id in 0..MEMBERS {
                self.restore(&mut state, id).expect("a restored member starts");
            }
        }
        vec![state]
    }

    fn actions(&self, state: &Ensemble, steps: &mut Vec<Step>) {
        for id in 0..MEMBERS {
            self.protocol_steps(state, id, steps);
            self.fault_steps(state, id, steps);
        }
    }

    fn next_state(&self, state: &Ensemble, step: Step) -> Option<Ensemble> {
        let mut next = state.clone();
        match step {
            Step::Elect { leader, voters } => self.elect(&mut next, leader, voters)?,
            Step::Join {
                id,
                leader,
                by_snapshot,
            } => self.join(&mut next, id, leader, by_snapshot)?,
            Step::Copy { id } => copy_entry(&mut next, id)?,
            Step::AckNewLeader { id } => ack_new_leader(&mut next, id)?,
            Step::Commit { leader } => self.commit(&mut next, leader)?,
            Step::Propose { leader, voters } => self.propose(next.member_mut(leader), leader, voters)?,
            Step::LearnList { id, from } => learn_list(next.member_mut(id), from, state.member(from))?,
            Step::DecideId { leader } => elections::decide_id(next.member_mut(leader))?,
            Step::LearnId { id } => elections::learn_id(&mut next, id)?,
            Step::Restart { id, source } => self.restart(next.end_term(id), id, source)?,
            Step::Damage { id } => faults::damage(next.end_term(id), id)?,
            Step::Wipe { id } => self.wipe(&mut next, id)?,
            Step::Recover { id } => faults::recover(&mut next, id)?,
            Step::Restore { id } => self.restore(&mut next, id)?,
            Step::CopyFiles { id } => next.operator.copies[usize::from(id)] = faults::copy_of(state.member(id), id),
            Step::PutBackFiles { id } => self.put_back_files(&mut next, id)?,
            Step::MoveFiles { id } => *next.end_term(id) = faults::copy_of(state.member(id), id)?,
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Members>> {
        properties::of(self)
    }
}

impl Members {
    /// Adds the steps that the member `id` may take in elections, replication and changes of the list.
    fn protocol_steps(&self, state: &Ensemble, id: u8, steps: &mut Vec<Step>) {
        let member = state.member(id);
        if terms_until(member.accepted_epoch) < self.epoch_max {
            let all_sets = 0..1 << MEMBERS;
            let sets_with_member = all_sets.filter(|set| lists::contains(*set, id));
            steps.extend(sets_with_member.map(|voters| Step::Elect { leader: id, voters }));
        }

        for other in (0..MEMBERS).filter(|other| *other != id) {
            if state.member(other).lists.committed > member.lists.committed {
                steps.push(Step::LearnList { id, from: other });
            }
            if state.member(other).leads() {
                for by_snapshot in [false, true] {
                    steps.push(Step::Join {
                        id,
                        leader: other,
                        by_snapshot,
                    });
                }
            }
        }

        if member.leads() {
            steps.push(Step::Commit { leader: id });
            for &voters in self.proposals {
                steps.push(Step::Propose { leader: id, voters });
            }
        }
        if member.leader().is_some() {
            steps.extend([Step::Copy { id }, Step::AckNewLeader { id }]);
        }
        if matches!(member.origin, DataOrigin::Tentative(_)) {
            steps.extend([Step::DecideId { leader: id }, Step::LearnId { id }]);
        }
    }

    fn exceeds(&self, limit: Limit) -> bool {
        self.exceeded == Some(limit)
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn configured(&self) -> List {
        List {
            version: Position::default(),
            voters: self.first_list,
        }
    }

    fn is_quorum(&self, lists: Lists, members: MemberSet) -> bool {
        let lists = if self.has(Bug::NoJointQuorum) {
            Lists::only(lists.committed)
        } else {
            lists
        };
        lists.is_quorum(members)
    }

    /// Activates the leader `id` or commits its next entry, as in `Leader::activate` and `Leader::commit`.
    fn commit(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        let leader = state.member(id);
        // The leader commits its first `len` entries, once a quorum of `lists` holds them.
        let (len, lists) = match leader.role {
            Role::Active { committed } if committed == leader.log.len() => return None,
            // An ordinary write needs only a quorum of the committed list.
            Role::Active { committed } if leader.log.list_at(committed).is_none() => {
                (committed + 1, Lists::only(leader.lists.committed))
            }
            Role::Active { committed } => (committed + 1, leader.lists),
            _ => (leader.log.len(), leader.lists),
        };
        if !self.is_quorum(lists, state.holders(id, len)) {
            return None;
        }
        state.commit(id, len);
        Some(())
    }

    /// Makes an active leader log a write or a new list, if it may.
    fn propose(&self, leader: &mut Member, id: u8, voters: MemberSet) -> Option<()> {
        let has_room = matches!(leader.role, Role::Active { .. }) && leader.log.len() < self.log_len_max;
        let may_change = leader.lists.proposed.is_none() && voters != leader.lists.committed.voters;
        let is_allowed = voters == ORDINARY_WRITE || may_change;
        if !has_room || !is_allowed {
            return None;
        }
        leader.append(Entry {
            epoch: shorten(leader.current_epoch),
            leader: id,
            voters,
        });
        Some(())
    }
}

/// Makes a learner log its leader's next entry.
fn copy_entry(state: &mut Ensemble, id: u8) -> Option<()> {
    let learner = state.member(id);
    let leader = state.member(learner.leader()?);
    let entry = *leader.log.entries().get(usize::from(learner.log.len()))?;
    state.member_mut(id).append(entry);
    Some(())
}

/// Makes a learner adopt the epoch, once it has the leader's initial history.
fn ack_new_leader(state: &mut Ensemble, id: u8) -> Option<()> {
    let Role::Copying { leader: leader_id } = state.member(id).role else {
        return None;
    };
    let leader = *state.member(leader_id);
    let member = state.member_mut(id);
    if !member.log.starts_with(&leader.base()) {
        return None;
    }
    member.adopt_epoch(&leader);
    member.role = Role::Following { leader: leader_id };
    Some(())
}

/// Gives `member` the newer committed list of `source`, whose id is `from`.
fn learn_list(member: &mut Member, from: u8, source: &Member) -> Option<()> {
    match (member.role, source.role) {
        (Role::Looking, _) if member.relation_to(source).may_adopt() => {
            member.lists.apply(Change::Adopt(source.lists.committed));
        }
        (Role::Following { leader }, Role::Active { .. }) if leader == from => member.activate_list(source),
        _ => return None,
    }
    Some(())
}
