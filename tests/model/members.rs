//! Model of the members: elections, replication, changes of the member list, restarts, lost data and `recover`.
//!
//! Any voter may try to lead at any time, so the model also covers handovers and does not depend on how votes are
//! exchanged. The configuration file always has the first list, as in a container that generates it at each start.
//!
//! Every write to a disk is durable at once here. `follower` models the order of those writes.
//!
//! A function that takes a step returns `None` if that step is not possible in the given state.

pub(crate) mod lists;
pub(crate) mod log;
mod properties;
pub(crate) mod state;
mod tests;

use stateright::{Model, Property};

use lists::{Change, List, Lists, MEMBERS, MemberSet, ORDINARY_WRITE, Position, members_of};
use log::{Entry, Log};
use state::{Data, Ensemble, Histories, Member, Origin, Role};

const ONE_HISTORY: &str = "all leaders of an ensemble commit the same history";
const CURRENT_SYNC: &str = "a sync covers every committed write";

/// The number of epochs that `recover` skips. Skipped epochs do not count towards `epoch_max`, so epochs are compared
/// with that bound modulo this number.
const EPOCH_GAP: u8 = 16;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
struct Members {
    /// The configured list.
    first_list: MemberSet,
    /// The lists that a leader may propose. `ORDINARY_WRITE` changes no list.
    proposals: &'static [MemberSet],
    epoch_max: u8,
    log_len_max: u8,
    /// Whether members may be damaged or wiped.
    loses_data: bool,
    /// Whether an operator may run `recover`, once and on any member.
    recovers: bool,
    bug: Option<Bug>,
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
    /// A leader counts the promise of a member whose data is in this state.
    PromiseCounts(Data),
    /// A leader answers a sync without a round of confirmations.
    UnconfirmedSync,
    /// A recovered survivor leads with its old ensemble id.
    RecoveryKeepsId,
    /// The promises of wiped members still count after the survivor's first term.
    SeedNeverEnds,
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
        let members = [Member::new(self.configured()); _];
        vec![Ensemble {
            members,
            histories: Histories::default(),
            has_recovered: false,
        }]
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
            } => join(&mut next, id, leader, by_snapshot)?,
            Step::Copy { id } => copy_entry(&mut next, id)?,
            Step::AckNewLeader { id } => ack_new_leader(&mut next, id)?,
            Step::Commit { leader } => self.commit(&mut next, leader)?,
            Step::Propose { leader, voters } => self.propose(next.member_mut(leader), leader, voters)?,
            Step::LearnList { id, from } => learn_list(next.member_mut(id), from, state.member(from))?,
            Step::Restart { id, source } => self.restart(next.end_term(id), source),
            Step::Damage { id } => damage(next.end_term(id))?,
            Step::Wipe { id } => self.wipe(&mut next, id)?,
            Step::Recover { id } => recover(&mut next, id),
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
        if member.accepted_epoch % EPOCH_GAP < self.epoch_max {
            let all_sets = 0..1 << MEMBERS;
            let sets_with_member = all_sets.filter(|set| lists::contains(*set, id));
            steps.extend(sets_with_member.map(|voters| Step::Elect { leader: id, voters }));
        }

        for other in (0..MEMBERS).filter(|other| *other != id) {
            steps.push(Step::LearnList { id, from: other });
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
        steps.extend([Step::Copy { id }, Step::AckNewLeader { id }]);
    }

    /// Adds the restarts, losses and recoveries that may happen to the member `id`.
    fn fault_steps(&self, state: &Ensemble, id: u8, steps: &mut Vec<Step>) {
        let member = state.member(id);
        let restart = |source| Step::Restart { id, source };
        steps.push(restart(ListSource::CurrentList));
        if member.lists != Lists::only(self.configured()) {
            steps.extend([restart(ListSource::Log), restart(ListSource::Snapshot)]);
        }

        if self.loses_data {
            steps.extend([Step::Damage { id }, Step::Wipe { id }]);
        }
        if self.recovers && !state.has_recovered && member.data == Data::Intact {
            steps.push(Step::Recover { id });
        }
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

    /// Makes `voters` promise the member `id` a new epoch, as in `Leader::on_hello` and `Leader::on_promise`.
    fn elect(&self, state: &mut Ensemble, id: u8, voters: MemberSet) -> Option<()> {
        let leader = *state.member(id);
        let may_lead = leader.data == Data::Intact && leader.lists.committed.contains(id);
        if !may_lead || !members_of(voters).all(|voter| self.promise_counts(state.member(voter), &leader)) {
            return None;
        }
        let last_promise = members_of(voters)
            .map(|voter| state.member(voter).accepted_epoch)
            .max()?;
        let epoch = last_promise + 1;
        if epoch % EPOCH_GAP > self.epoch_max || !self.is_quorum(leader.lists, voters) {
            return None;
        }

        for voter in members_of(voters) {
            state.end_term(voter).accepted_epoch = epoch;
        }
        let leader = state.member_mut(id);
        leader.role = Role::Elected;
        leader.current_epoch = epoch;
        if leader.origin == Origin::Seed {
            leader.origin = if self.has(Bug::RecoveryKeepsId) {
                Origin::Original
            } else {
                Origin::Recovered
            };
        }
        Some(())
    }

    /// Returns whether `leader` may count the promise of `voter` toward its quorum.
    fn promise_counts(&self, voter: &Member, leader: &Member) -> bool {
        let is_survivor =
            leader.origin == Origin::Seed || (leader.origin == Origin::Recovered && self.has(Bug::SeedNeverEnds));
        let data_allows_promise = match voter.data {
            Data::Intact => voter.vote() <= leader.vote(),
            Data::Wiped if is_survivor => true,
            data => self.has(Bug::PromiseCounts(data)),
        };
        let has_no_newer_list = voter.lists.committed.version <= leader.lists.committed.version;
        data_allows_promise && voter.shares_ensemble_with(leader) && has_no_newer_list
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
            epoch: leader.current_epoch,
            leader: id,
            voters,
        });
        Some(())
    }

    /// Rebuilds the lists of a restarted member from what it finds in `source`.
    fn restart(&self, member: &mut Member, source: ListSource) {
        if source == ListSource::CurrentList {
            member.stored_list = member.lists.committed;
        }
        let replayed = match source {
            ListSource::CurrentList | ListSource::Log => member.log.last_known_committed_list(),
            ListSource::Snapshot => None,
        };
        let committed = match self.bug {
            Some(Bug::TrustsConfiguration) => None,
            Some(Bug::ListNotStored) => replayed,
            // The newer of the two lists wins. `None` compares as the oldest.
            _ => replayed.max(Some(member.stored_list)),
        };
        member.load_lists(committed.unwrap_or(self.configured()));
        member.stored_list = member.lists.committed;
    }

    /// Makes a member lose all of its state.
    fn wipe(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        // A wiped member forgets its promise. That is safe only if no other member still has an older epoch, so the
        // model allows a wipe only then.
        let promised = state.member(id).accepted_epoch;
        if state.members.iter().any(|member| member.accepted_epoch < promised) {
            return None;
        }
        *state.end_term(id) = Member {
            data: Data::Wiped,
            ..Member::new(self.configured())
        };
        Some(())
    }
}

/// Runs `ringkeeper recover` on a member.
fn recover(state: &mut Ensemble, id: u8) {
    let survivor = state.end_term(id);
    survivor.origin = Origin::Seed;
    survivor.accepted_epoch += EPOCH_GAP;
    state.has_recovered = true;
}

/// Makes an intact member lose its log.
fn damage(member: &mut Member) -> Option<()> {
    if member.data != Data::Intact {
        return None;
    }
    member.log = Log::default();
    member.data = Data::Damaged;
    member.load_lists(member.stored_list);
    Some(())
}

/// Makes a learner log its leader's next entry.
fn copy_entry(state: &mut Ensemble, id: u8) -> Option<()> {
    let learner = state.member(id);
    let leader = state.member(learner.leader()?);
    let entry = *leader.log.entries().get(usize::from(learner.log.len()))?;
    state.member_mut(id).append(entry);
    Some(())
}

/// Makes a member accept the epoch of a leader, and truncate its log or adopt a snapshot.
fn join(state: &mut Ensemble, id: u8, leader_id: u8, by_snapshot: bool) -> Option<()> {
    let leader = *state.member(leader_id);
    let member = state.end_term(id);
    let is_admitted = member.shares_ensemble_with(&leader)
        && member.accepted_epoch <= leader.current_epoch
        && member.lists.committed.version <= leader.lists.committed.version;
    let needs_snapshot = member.data != Data::Intact;
    if !is_admitted || (needs_snapshot && !by_snapshot) {
        return None;
    }

    // The notifications that name a leader also carry the committed list.
    member.lists.apply(Change::Adopt(leader.lists.committed));
    member.accepted_epoch = leader.current_epoch;
    if by_snapshot {
        member.adopt_snapshot(&leader);
        member.role = Role::Following { leader: leader_id };
    } else {
        member.truncate(&leader);
        member.role = Role::Copying { leader: leader_id };
    }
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
    if source.lists.committed <= member.lists.committed {
        return None;
    }
    match (member.role, source.role) {
        (Role::Looking, _) => member.lists.apply(Change::Adopt(source.lists.committed)),
        (Role::Following { leader }, Role::Active { .. }) if leader == from => member.activate_list(source),
        _ => return None,
    }
    Some(())
}
