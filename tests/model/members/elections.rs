//! How a member gets a leader: by a promise in an election, or by joining one that is already elected.

use ids::Epoch;
use zab::origin::{DataOrigin, EnsembleId};
use zab::outbox::Epochs;
use zab::standing::{Occasion, Standing};

use super::lists::{Change, MemberSet, contains, members_of, set_of};
use super::state::{Ensemble, Member, ORIGINAL, Role, terms_until};
use super::{Bug, Members};

impl Members {
    /// Makes `voters` promise the member `id` a new epoch, as in `Leader::on_hello` and `Leader::on_promise`.
    pub(super) fn elect(&self, state: &mut Ensemble, id: u8, voters: MemberSet) -> Option<()> {
        let leader = *state.member(id);
        let last_promise = members_of(voters)
            .map(|voter| state.member(voter).accepted_epoch)
            .max()?;
        let mut epoch = Epoch::new(last_promise.to_u32() + 1);
        if leader.standing.is_seed() {
            epoch = epoch.max(state.operator.restored_epoch_min);
        }
        let may_lead = leader.lists.committed.contains(id) && terms_until(epoch) <= self.epoch_max;
        if !may_lead || !self.is_quorum(leader.lists, voters) {
            return None;
        }

        let occasion = Occasion {
            is_unopposed: self.is_unopposed(state, &leader, voters),
            ..leader.occasion()
        };
        let promise_counts = |voter: &Member| {
            let has_no_newer_list = voter.lists.committed.version <= leader.lists.committed.version;
            let is_not_ahead = voter.vote() <= leader.vote() && has_no_newer_list;
            is_not_ahead && self.counts(voter.standing, occasion) && voter.may_follow(&leader, epoch)
        };
        if !leader.standing.counts(occasion) || !members_of(voters).all(|voter| promise_counts(state.member(voter))) {
            return None;
        }

        let origin = self.choose_id(state, &leader, voters);
        for voter in members_of(voters) {
            let voter = state.end_term(voter);
            if !(voter.standing.is_seed() && self.has(Bug::SeedForgetsPromise)) {
                voter.promise(epoch, leader.origin);
            }
        }
        for voter in members_of(voters) {
            if state.member(voter).standing == Standing::Copied {
                state.member_mut(voter).role = Role::Promised { leader: id };
            }
        }
        let leader = state.member_mut(id);
        leader.role = Role::Elected;
        leader.save(Epochs {
            accepted: epoch,
            current: epoch,
            origin,
        });
        Some(())
    }

    /// Returns whether a member with `standing` counts. Only a planted bug changes the product's answer.
    fn counts(&self, standing: Standing, occasion: Occasion) -> bool {
        let is_planted = match (self.bug, standing) {
            (Some(Bug::DamagedCounts), Standing::Damaged(_))
            | (Some(Bug::WipedCounts), Standing::Blank)
            | (Some(Bug::CopyCounts), Standing::Copied)
            | (Some(Bug::SeedAlwaysCounts), Standing::Seed(_)) => true,
            (Some(Bug::SeedNeverEnds), Standing::Blank) => occasion.leader.id().is_some_and(EnsembleId::is_recovered),
            _ => false,
        };
        is_planted || standing.counts(occasion)
    }

    /// Returns whether every voter has voted for `leader`, as in `Election::is_unopposed`. A member that has
    /// voted need not be one of the `promisers`, but has ended its term.
    fn is_unopposed(&self, state: &Ensemble, leader: &Member, promisers: MemberSet) -> bool {
        members_of(leader.lists.committed.voters).all(|id| {
            let voter = state.member(id);
            let is_looking = contains(promisers, id) || voter.role == Role::Looking;
            let is_ignored = self.has(Bug::EmptyDoesNotOppose) && voter.is_empty();
            is_looking && (is_ignored || voter.may_vote_for(leader))
        })
    }

    /// Returns the ensemble id of the term that `voters` have promised, as in `Origins::choose`.
    fn choose_id(&self, state: &mut Ensemble, leader: &Member, voters: MemberSet) -> DataOrigin {
        let Standing::Seed(seed) = leader.standing else {
            let is_decided = |origin: &DataOrigin| origin.decided().is_some_and(|id| !id.is_seed());
            let mut origins = members_of(voters).map(|voter| state.member(voter).origin);
            return origins.find(is_decided).unwrap_or(leader.origin);
        };
        if self.has(Bug::RecoveryKeepsId) {
            return DataOrigin::Decided(ORIGINAL);
        }
        state.new_ids = if self.has(Bug::RestoresShareId) {
            1
        } else {
            state.new_ids + 1
        };
        DataOrigin::Tentative(seed.with_random_bits(EnsembleId::new(state.new_ids.into())))
    }

    /// Makes a member accept the epoch of a leader, and truncate its log or adopt a snapshot.
    pub(super) fn join(&self, state: &mut Ensemble, id: u8, leader_id: u8, by_snapshot: bool) -> Option<()> {
        let leader = *state.member(leader_id);
        let member = state.member(id);
        let is_admitted = member.accepted_epoch <= leader.current_epoch
            && member.lists.committed.version <= leader.lists.committed.version
            && member.may_follow(&leader, leader.current_epoch);
        let needs_snapshot = member.standing.is_damaged() || member.is_empty();
        if !is_admitted || (needs_snapshot && !by_snapshot) || !self.accepts_leader(state, id, leader_id) {
            return None;
        }

        let member = state.end_term(id);
        // The notifications that name a leader also carry the committed list.
        member.lists.apply(Change::Adopt(leader.lists.committed));
        member.promise(leader.current_epoch, leader.origin);
        if self.has(Bug::PromiseEndsCopy) {
            member.standing = Standing::of(member.epochs());
        }
        if by_snapshot {
            member.adopt_snapshot(&leader);
            member.role = Role::Following { leader: leader_id };
        } else {
            member.truncate(&leader);
            member.role = Role::Copying { leader: leader_id };
        }
        Some(())
    }

    /// Returns whether the election of the member `id` can end with a leader that is already elected.
    ///
    /// A member that does not count needs to see a quorum of others with that leader (`Election::count_established`).
    /// The model requires that only where a copy or a restore may have removed a later promise.
    fn accepts_leader(&self, state: &Ensemble, id: u8, leader_id: u8) -> bool {
        let member = state.member(id);
        let leader = state.member(leader_id);
        let promised = Role::Promised { leader: leader_id };
        let may_have_forgotten = member.standing.is_seed() || self.moves_files || contains(self.copied, id);
        if !may_have_forgotten
            || member.role == promised
            || member.counts_for(leader)
            || self.has(Bug::JoinsWithoutQuorum)
        {
            return true;
        }
        let supports = |other: &Member| {
            let could_join = other.accepted_epoch <= leader.current_epoch
                && other.counts_for(leader)
                && other.may_follow(leader, leader.current_epoch);
            could_join || other.role == promised || other.leader() == Some(leader_id)
        };
        let others = set_of(|other| other != id && supports(state.member(other)));
        leader.lists.is_quorum(others)
    }
}

/// Makes a member save the id that its active leader has reported as decided.
pub(super) fn learn_id(state: &mut Ensemble, id: u8) -> Option<()> {
    let Role::Following { leader } = state.member(id).role else {
        return None;
    };
    let leader = *state.member(leader);
    state.member_mut(id).save(leader.epochs());
    Some(())
}

/// Makes an active leader save its id as decided. It serves while that write is in progress.
pub(super) fn decide_id(leader: &mut Member) -> Option<()> {
    let (Role::Active { .. }, DataOrigin::Tentative(id)) = (leader.role, leader.origin) else {
        return None;
    };
    leader.save(Epochs {
        origin: DataOrigin::Decided(id),
        ..leader.epochs()
    });
    Some(())
}
