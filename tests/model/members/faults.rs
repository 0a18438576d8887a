//! What happens to the files of a stopped member: damage, wipes, copies, `recover` and `restore`.

use ids::Epoch;
use zab::origin::DataOrigin;
use zab::outbox::Epochs;
use zab::standing::{Damage, Evidence};

use super::lists::{Lists, ORDINARY_WRITE, contains};
use super::log::{Entry, Log};
use super::state::{Ensemble, Member, ORIGINAL, Role, shorten};
use super::{Bug, Limit, ListSource, Members, Restores, Step};

/// The hash of the backup's state, and the random number of `recover`. The value does not matter.
const SEED_BITS: u32 = 7;

/// Returns the state in the backup, which has one write of epoch 1.
pub(super) fn backup() -> Log {
    let mut log = Log::default();
    log.push(Entry {
        epoch: 1,
        leader: 0,
        voters: ORDINARY_WRITE,
    });
    log
}

impl Members {
    /// Adds the restarts, losses and operator's actions that may happen to the member `id`.
    pub(super) fn fault_steps(&self, state: &Ensemble, id: u8, steps: &mut Vec<Step>) {
        let member = state.member(id);
        let restart = |source| Step::Restart { id, source };
        steps.push(restart(ListSource::CurrentList));
        if member.lists != Lists::only(self.configured()) {
            steps.extend([restart(ListSource::Log), restart(ListSource::Snapshot)]);
        }
        if self.loses_data {
            steps.extend([Step::Damage { id }, Step::Wipe { id }]);
        }

        let operator = &state.operator;
        let has_usable_data = !member.is_empty() && member.standing.has_usable_state();
        if self.recovers && !operator.has_recovered && has_usable_data {
            steps.push(Step::Recover { id });
        }
        let may_restore = match self.restores {
            Restores::Never => false,
            Restores::Once => !contains(operator.restored, id),
            Restores::Again => !operator.has_restored_again && self.may_restore_again(state),
        };
        if may_restore {
            steps.push(Step::Restore { id });
        }

        if self.moves_files {
            steps.push(Step::MoveFiles { id });
        }
        if operator.copies[usize::from(id)].is_some() {
            steps.push(Step::PutBackFiles { id });
        } else if contains(self.copied, id) && !member.is_empty() {
            // To put back an empty directory is to wipe the member.
            steps.push(Step::CopyFiles { id });
        }
    }

    /// Rebuilds the lists of the restarted member `id` from what it finds in `source`.
    pub(super) fn restart(&self, member: &mut Member, id: u8, source: ListSource) -> Option<()> {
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
        member.start(member.evidence(id))
    }

    /// Makes a member lose all of its state.
    pub(super) fn wipe(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        // A wiped member forgets its promise. That is safe only if no other member still has an older epoch, so the
        // model allows a wipe only then.
        let promised = state.member(id).accepted_epoch;
        if state.members.iter().any(|member| member.accepted_epoch < promised) {
            return None;
        }
        let member = state.end_term(id);
        *member = Member::new(self.configured(), Epochs::default());
        member.start(member.evidence(id))
    }

    /// Runs `ringkeeper restore` on a member, after its files were moved away.
    pub(super) fn restore(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        state.operator.has_restored_again |= contains(state.operator.restored, id);
        if state.operator.has_restored_again && !self.exceeds(Limit::ClockAdvances) {
            let used = state.members.iter().map(|member| member.accepted_epoch).max()?;
            state.operator.restored_epoch_min = Epoch::new(used.to_u32() + 1);
        }
        state.operator.restored |= 1 << id;

        let log = backup();
        let last = log.last().to_zxid();
        let mut epochs = Epochs::restored(last, SEED_BITS, last.epoch());
        if self.has(Bug::RestoreKeepsId) {
            epochs.origin = DataOrigin::Decided(ORIGINAL);
        }
        let member = state.end_term(id);
        *member = Member {
            log,
            ..Member::new(self.configured(), epochs)
        };
        member.start(member.evidence(id))
    }

    /// Replaces the files of a member with the copy that the operator has kept.
    pub(super) fn put_back_files(&self, state: &mut Ensemble, id: u8) -> Option<()> {
        let copy = state.operator.copies[usize::from(id)]?;
        *state.end_term(id) = copy;
        self.may_have_put_back(state).then_some(())
    }

    /// Returns whether the search includes `state`, in which an older copy has just replaced a member's files. Copies
    /// that have all lost a committed write look like members that were moved to new disks.
    fn may_have_put_back(&self, state: &Ensemble) -> bool {
        if self.copied.count_ones() == 1 || self.exceeds(Limit::OneMemberKeepsEachWrite) {
            return true;
        }
        let history = state.original_history();
        let has_epoch = |member: &Member| shorten(member.current_epoch) >= history.last().epoch;
        let mut members = state.members.iter();
        members.any(|member| member.log.starts_with(&history) && has_epoch(member))
    }

    /// Returns whether the search includes a second restore in `state`. A restored member counts for a leader with a
    /// tentative id, because it cannot tell that leader from one whose first term was interrupted.
    fn may_restore_again(&self, state: &Ensemble) -> bool {
        let is_decided = state.members.iter().all(|member| member.origin.decided().is_some());
        is_decided || self.exceeds(Limit::IdIsDecidedBeforeSecondRestore)
    }
}

/// Makes a member lose its log.
pub(super) fn damage(member: &mut Member, id: u8) -> Option<()> {
    if member.standing.is_damaged() {
        return None;
    }
    member.log = Log::default();
    member.load_lists(member.stored_list);
    member.start(Evidence {
        damage: Some(Damage::Unreadable),
        ..member.evidence(id)
    })
}

/// Runs `ringkeeper recover` on a member.
pub(super) fn recover(state: &mut Ensemble, id: u8) -> Option<()> {
    state.operator.has_recovered = true;
    let survivor = state.end_term(id);
    let used = survivor.accepted_epoch;
    survivor.save(survivor.epochs().recovered(used, SEED_BITS));
    survivor.start(survivor.evidence(id))
}

/// Returns the member `id` as it would start from a copy of its current files.
pub(super) fn copy_of(member: &Member, id: u8) -> Option<Member> {
    let mut copy = Member {
        role: Role::Looking,
        ..*member
    };
    copy.start(Evidence {
        is_copy: true,
        ..member.evidence(id)
    })?;
    Some(copy)
}
