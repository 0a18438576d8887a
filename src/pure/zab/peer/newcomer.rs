//! Election rules for a member without data. It may be new or wiped, and cannot tell which, so it defers to members
//! with data.
//!
//! Notifications report whether their sender has data. Once an empty member learns of data, it abstains until it has
//! adopted a history. If no member has data, all of them vote, which is how an ensemble first starts (`founding`).
//!
//! Invariant: members that have lost their data cannot outvote a history that the ensemble acknowledged.
//!
//! Java members do not report whether they have data. With them, an empty member votes as it does in ZooKeeper.

use ids::Sid;

use super::local_state::LocalState;

/// Why a member abstains.
#[derive(Clone, Copy, Debug)]
pub(super) enum Abstention {
    /// Its state is damaged.
    Damaged,
    /// It has no data, and either knows of a member that has, or may not start empty.
    Empty { data_holder: Option<Sid> },
    /// It has no data, and has promised an epoch to a recovered survivor, which has (`restored`).
    AwaitsSurvivor,
}

/// The state that decides whether a member without data may vote.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// Whether this member may start empty if no other has data.
    may_start_empty: bool,
    /// The first member known to have data. It is kept if that member disconnects, because its data still exists.
    data_holder: Option<Sid>,
}

impl Newcomer {
    /// Creates the state of a member that knows of no data yet.
    pub(crate) fn new(may_start_empty: bool) -> Newcomer {
        Newcomer {
            may_start_empty,
            data_holder: None,
        }
    }

    /// Records that `holder` has data, unless another member is already known to.
    pub(crate) fn note_data_holder(&mut self, holder: Sid) {
        self.data_holder.get_or_insert(holder);
    }

    /// Returns why a member with the state `local` abstains, if it does.
    pub(crate) fn abstention(&self, local: &LocalState) -> Option<Abstention> {
        let data_holder = self.data_holder;
        let may_vote_empty = self.may_start_empty && data_holder.is_none();
        if local.is_damaged() {
            Some(Abstention::Damaged)
        } else if local.epochs().promised_seed().is_some() {
            Some(Abstention::AwaitsSurvivor)
        } else if local.is_new() && !may_vote_empty {
            Some(Abstention::Empty { data_holder })
        } else {
            None
        }
    }
}
