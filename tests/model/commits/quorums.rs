//! The quorums of the two member lists of a search. The product's [`Electorate`] decides each of them, once.

use std::sync::Arc;

use ids::Sid;
use zab::config::EnsembleConfig;
use zab::electorate::Electorate;

use crate::members::lists::{MEMBERS, MemberSet, contains, members_of, set_of};

/// A member list, as the weight of each member. A member with 0 does not vote: it is an observer, or not listed.
pub(crate) type Weights = [u8; MEMBERS as usize];

/// The lists that a member counts with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ListStage {
    First,
    /// The first list is committed, and the second is proposed.
    Changing,
    Second,
}

/// The answers of the electorate in each [`ListStage`].
#[derive(Debug)]
pub(crate) struct Quorums {
    stages: [Answers; 3],
}

/// The answers of one electorate. The arrays have an element for each set of members.
#[derive(Debug)]
struct Answers {
    is_quorum: [bool; 1 << MEMBERS],
    may_be_quorum: [bool; 1 << MEMBERS],
    voters: MemberSet,
    candidates: MemberSet,
}

impl ListStage {
    /// Returns this stage without its proposed list.
    pub(crate) fn committed(self) -> ListStage {
        match self {
            ListStage::First | ListStage::Changing => ListStage::First,
            ListStage::Second => ListStage::Second,
        }
    }

    /// Returns the stage in which the newest list of this one is committed.
    pub(crate) fn newest(self) -> ListStage {
        match self {
            ListStage::First => ListStage::First,
            ListStage::Changing | ListStage::Second => ListStage::Second,
        }
    }
}

impl Quorums {
    /// Asks the electorate about every set of members.
    pub(crate) fn new(first: Weights, second: Option<Weights>) -> Quorums {
        let second = to_config(second.unwrap_or(first), 2);
        let first = to_config(first, 1);
        let electorates = [
            Electorate::new(Arc::clone(&first), None),
            Electorate::new(first, Some(Arc::clone(&second))),
            Electorate::new(second, None),
        ];
        Quorums {
            stages: electorates.each_ref().map(Answers::new),
        }
    }

    /// Returns whether `members` are a quorum of every list of `stage`.
    pub(crate) fn is_quorum(&self, stage: ListStage, members: MemberSet) -> bool {
        self.stages[stage as usize].is_quorum[usize::from(members)]
    }

    /// Returns whether `members` are a quorum of any list of `stage`.
    pub(crate) fn may_be_quorum(&self, stage: ListStage, members: MemberSet) -> bool {
        self.stages[stage as usize].may_be_quorum[usize::from(members)]
    }

    /// Returns the voters of all lists of `stage`.
    pub(crate) fn voters(&self, stage: ListStage) -> MemberSet {
        self.stages[stage as usize].voters
    }

    /// Returns whether the member `id` may be elected.
    pub(crate) fn may_lead(&self, stage: ListStage, id: u8) -> bool {
        contains(self.stages[stage as usize].candidates, id)
    }
}

impl Answers {
    fn new(electorate: &Electorate) -> Answers {
        let is_in = |set: usize| move |sid: Sid| contains(set as MemberSet, sid.to_u64() as u8);
        Answers {
            is_quorum: std::array::from_fn(|set| electorate.is_quorum(is_in(set))),
            may_be_quorum: std::array::from_fn(|set| electorate.may_be_quorum(is_in(set))),
            voters: set_of(|id| electorate.is_voter(Sid::new(id.into()))),
            candidates: set_of(|id| electorate.may_lead(Sid::new(id.into()))),
        }
    }
}

/// Returns the set of the two members.
pub(crate) fn pair(leader: u8, follower: u8) -> MemberSet {
    set_of(|id| id == leader || id == follower)
}

fn to_config(weights: Weights, version: u64) -> Arc<EnsembleConfig> {
    let voters = set_of(|id| weights[usize::from(id)] > 0);
    let mut lines: Vec<String> = members_of(voters)
        .map(|id| format!("server.{id}=host{id}:1:2"))
        .collect();

    let is_weighted = weights.iter().any(|weight| *weight > 1);
    if is_weighted {
        let group: Vec<String> = members_of(voters).map(|id| id.to_string()).collect();
        lines.push(format!("group.1={}", group.join(":")));
        lines.extend(members_of(voters).map(|id| format!("weight.{id}={}", weights[usize::from(id)])));
    }

    let config = EnsembleConfig::parse(&lines.join("\n")).expect("the list is valid");
    Arc::new(config.with_version(version))
}
