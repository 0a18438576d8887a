//! Majority and hierarchical quorums.
//!
//! Invariant: any two quorums share a server, which is all that Zab's safety requires. Any superset of a quorum is also
//! a quorum.
//!
//! ZooKeeper's oracle for ensembles of two is not supported.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use ids::Sid;

/// Decides which sets of servers are a quorum of one configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumVerifier {
    voters: BTreeSet<Sid>,
    rule: Rule,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Rule {
    /// More than half of the voters.
    Majority,
    /// More than half of the weight in more than half of the groups. Groups with zero weight are omitted.
    Hierarchical {
        groups: Box<[Group]>,
        weights: BTreeMap<Sid, u64>,
    },
}

/// A group of a hierarchical quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Group {
    /// Each member with its weight.
    members: Box<[(Sid, u64)]>,
    /// The total weight of all members, including non-voters. It is a `u128` so that the sum cannot overflow.
    weight: u128,
}

impl Group {
    /// Returns whether the members selected by `votes` have more than half of the group's weight.
    fn is_won(&self, votes: impl Fn(Sid) -> bool) -> bool {
        let selected = self.members.iter().filter(|(sid, _)| votes(*sid));
        let weight: u128 = selected.map(|(_, weight)| u128::from(*weight)).sum();
        weight > self.weight / 2
    }
}

impl QuorumVerifier {
    /// Creates a verifier that requires more than half of `voters`. Without voters, there is no quorum.
    pub fn majority(voters: BTreeSet<Sid>) -> QuorumVerifier {
        QuorumVerifier {
            voters,
            rule: Rule::Majority,
        }
    }

    /// Creates a verifier for weighted groups. A server missing from `weights` has weight 1. Voters outside all groups
    /// are not counted.
    pub fn hierarchical(
        voters: BTreeSet<Sid>,
        groups: &BTreeMap<u64, BTreeSet<Sid>>,
        weights: &BTreeMap<Sid, u64>,
    ) -> QuorumVerifier {
        let weigh = |sid: &Sid| (*sid, weights.get(sid).copied().unwrap_or(1));
        let group = |members: &BTreeSet<Sid>| {
            let members: Box<[(Sid, u64)]> = members.iter().map(weigh).collect();
            let weight = members.iter().map(|(_, weight)| u128::from(*weight)).sum();
            Group { members, weight }
        };

        let groups: Vec<Group> = groups.values().map(group).filter(|group| group.weight > 0).collect();
        let weights = voters.iter().map(weigh).collect();
        QuorumVerifier {
            voters,
            rule: Rule::Hierarchical {
                groups: groups.into(),
                weights,
            },
        }
    }

    /// Returns whether `sids` contains a quorum. Order, duplicates and non-voters are ignored.
    pub(crate) fn contains_quorum(&self, sids: impl IntoIterator<Item = Sid>) -> bool {
        let sids: BTreeSet<Sid> = sids.into_iter().collect();
        self.is_quorum(|sid| sids.contains(&sid))
    }

    /// Returns whether the voters selected by `contains` are a quorum. Does not allocate, and calls `contains` at most
    /// once per voter.
    pub fn is_quorum(&self, contains: impl Fn(Sid) -> bool) -> bool {
        match &self.rule {
            Rule::Majority => {
                let selected = self.voters.iter().filter(|sid| contains(**sid)).count();
                selected > self.voters.len() / 2
            }
            Rule::Hierarchical { groups, .. } => {
                let votes = |sid: Sid| self.voters.contains(&sid) && contains(sid);
                let won = groups.iter().filter(|group| group.is_won(votes)).count();
                won > groups.len() / 2
            }
        }
    }

    /// Returns the weight of `sid`. With majority quorums it is always 1, even for non-voters. Other servers never vote
    /// for a server of weight 0.
    pub fn weight(&self, sid: Sid) -> u64 {
        match &self.rule {
            Rule::Majority => 1,
            Rule::Hierarchical { weights, .. } => weights.get(&sid).copied().unwrap_or(0),
        }
    }

    /// Returns whether `sid` is a voter.
    pub fn is_voter(&self, sid: Sid) -> bool {
        self.voters.contains(&sid)
    }

    /// Returns the voters.
    pub fn voters(&self) -> &BTreeSet<Sid> {
        &self.voters
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, btree_set};
    use proptest::prelude::*;

    use super::*;

    fn sids(ids: impl IntoIterator<Item = u64>) -> BTreeSet<Sid> {
        ids.into_iter().map(Sid::new).collect()
    }

    fn contains(verifier: &QuorumVerifier, ids: impl IntoIterator<Item = u64>) -> bool {
        verifier.contains_quorum(ids.into_iter().map(Sid::new))
    }

    /// Returns a verifier for `groups` of sids. Each of the `weights` is a sid with its weight, which is otherwise 1.
    fn grouped(groups: &[&[u64]], weights: &[(u64, u64)]) -> QuorumVerifier {
        let voters = sids(groups.iter().copied().flatten().copied());
        let groups = groups
            .iter()
            .zip(1..)
            .map(|(group, id)| (id, sids(group.iter().copied())))
            .collect();
        let weights = weights.iter().map(|(sid, weight)| (Sid::new(*sid), *weight)).collect();
        QuorumVerifier::hierarchical(voters, &groups, &weights)
    }

    #[test]
    fn a_majority_is_more_than_half() {
        let four = QuorumVerifier::majority(sids(1..=4));
        assert!(!contains(&four, [1, 2]));
        assert!(contains(&four, [1, 2, 4]));
        assert!(
            !contains(&QuorumVerifier::majority(sids([])), []),
            "there is no quorum without voters"
        );
    }

    #[test]
    fn non_voters_and_duplicates_are_not_counted() {
        let three = QuorumVerifier::majority(sids(1..=3));
        assert!(!contains(&three, [1, 1, 1]));
        assert!(!contains(&three, [1, 8, 9]));
        assert_eq!(three.weight(Sid::new(9)), 1, "with majority quorums every weight is 1");
    }

    #[test]
    fn a_hierarchical_quorum_needs_a_majority_in_most_groups() {
        let nine = grouped(&[&[1, 2, 3], &[4, 5, 6], &[7, 8, 9]], &[]);
        assert!(contains(&nine, [1, 2, 4, 5]));
        assert!(!contains(&nine, [1, 2, 4, 7]), "one group is not enough");
        assert!(!contains(&nine, 1..=3));
    }

    #[test]
    fn groups_without_weight_do_not_count() {
        let light = grouped(&[&[1, 2, 3], &[4, 5]], &[(4, 0), (5, 0)]);
        assert!(contains(&light, [1, 2]));
        assert!(!contains(&light, [4, 5]));
        assert_eq!(light.weight(Sid::new(4)), 0);
        assert_eq!(light.weight(Sid::new(1)), 1);
    }

    #[test]
    fn weights_outweigh_numbers() {
        let heavy = grouped(&[&[1, 2, 3]], &[(1, u64::MAX), (2, u64::MAX), (3, u64::MAX - 1)]);
        assert!(contains(&heavy, [1, 2]));
        assert!(!contains(&heavy, [1]));

        let one = grouped(&[&[1, 2, 3]], &[(1, 3)]);
        assert!(contains(&one, [1]));
        assert!(!contains(&one, [2, 3]));
    }

    #[test]
    fn observers_add_to_a_groups_weight_but_do_not_vote() {
        let groups = [(1, sids(1..=3))].into();
        let two_voters = QuorumVerifier::hierarchical(sids([1, 2]), &groups, &[(Sid::new(3), 2)].into());
        assert!(!contains(&two_voters, [1, 2, 3]), "two of four are not more than half");
    }

    fn verifiers() -> impl Strategy<Value = QuorumVerifier> {
        let majority = btree_set(0u64..8, 0..8).prop_map(|voters| QuorumVerifier::majority(sids(voters)));
        // Each sid is in at most one group. Few groups and weights make ties frequent.
        let group_of = btree_map(0u64..8, 0u64..3, 0..8);
        let weights = btree_map(0u64..8, 0u64..4, 0..8);
        let voters = btree_set(0u64..8, 0..9);
        let hierarchical = (group_of, weights, voters).prop_map(|(group_of, weights, voters)| {
            let mut groups = BTreeMap::<u64, BTreeSet<Sid>>::new();
            for (sid, group) in group_of {
                groups.entry(group).or_default().insert(Sid::new(sid));
            }
            let weights = weights
                .into_iter()
                .map(|(sid, weight)| (Sid::new(sid), weight))
                .collect();
            QuorumVerifier::hierarchical(sids(voters), &groups, &weights)
        });
        prop_oneof![majority, hierarchical]
    }

    /// Returns the sids in 0..8 whose bits are set.
    fn subset(bits: u8) -> impl Iterator<Item = u64> + Clone {
        (0..8).filter(move |sid| bits & (1 << sid) != 0)
    }

    proptest! {
        #[test]
        fn two_quorums_share_a_voter(verifier in verifiers()) {
            // Two disjoint quorums exist only if some set and its complement are both quorums, so try every set.
            for bits in 0..=u8::MAX {
                let is_quorum = contains(&verifier, subset(bits));
                let is_rest_quorum = contains(&verifier, subset(!bits));
                prop_assert!(!(is_quorum && is_rest_quorum), "{bits:b}");
            }
        }

        #[test]
        fn a_superset_of_a_quorum_is_a_quorum(verifier in verifiers(), bits: u8, more: u8) {
            if contains(&verifier, subset(bits)) {
                prop_assert!(contains(&verifier, subset(bits | more)));
            }
        }
    }
}
