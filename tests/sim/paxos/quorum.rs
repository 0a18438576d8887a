//! Quorum rules. Any rule is valid under which every two quorums intersect.

use std::collections::BTreeSet;

use super::Member;

/// A rule that defines which sets of members are quorums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumRule {
    /// Any set of at least this many members.
    AtLeast(usize),
    /// Weighted groups: more than half of the groups, each with more than half of its weight. A member with weight zero
    /// does not vote.
    Groups(Vec<Vec<(Member, u64)>>),
}

impl QuorumRule {
    /// Returns the majority rule for `members` members.
    pub fn majority(members: usize) -> Self {
        Self::AtLeast(members / 2 + 1)
    }

    /// Returns whether `set` is a quorum.
    pub fn is_quorum(&self, set: &BTreeSet<Member>) -> bool {
        match self {
            Self::AtLeast(count) => set.len() >= *count,
            Self::Groups(groups) => wins_most_groups(groups, set),
        }
    }
}

fn wins_most_groups(groups: &[Vec<(Member, u64)>], set: &BTreeSet<Member>) -> bool {
    let mut weighted_groups = 0;
    let mut won_groups = 0;
    for group in groups {
        let total: u64 = group.iter().map(|(_, weight)| weight).sum();
        // A group with total weight zero can never have a majority, so it is ignored.
        if total == 0 {
            continue;
        }
        weighted_groups += 1;

        let voters = group.iter().filter(|(member, _)| set.contains(member));
        let votes: u64 = voters.map(|(_, weight)| weight).sum();
        if 2 * votes > total {
            won_groups += 1;
        }
    }
    2 * won_groups > weighted_groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_won_by_weight_and_counted_by_number() {
        // Each pair is a member and its weight. The last group has no weight, so two of the other three are a quorum.
        let rule = QuorumRule::Groups(vec![
            vec![(0, 1), (1, 1), (2, 1)],
            vec![(3, 3), (4, 1)],
            vec![(5, 1)],
            vec![(6, 0)],
        ]);
        let is_quorum = |members: &[Member]| rule.is_quorum(&members.iter().copied().collect());

        assert!(is_quorum(&[0, 1, 3]));
        assert!(is_quorum(&[3, 5]));
        assert!(!is_quorum(&[0, 3, 4]), "only the second group is won");
        assert!(!is_quorum(&[0, 1, 2, 4, 6]), "only the first group is won");
    }

    #[test]
    fn two_quorums_share_a_member() {
        const MEMBERS: Member = 7;
        let subset = |bits: u32| (0..MEMBERS).filter(|member| bits & (1 << member) != 0).collect();
        let rules = [
            QuorumRule::majority(MEMBERS as usize),
            QuorumRule::Groups(vec![
                vec![(0, 2), (1, 1)],
                vec![(2, 1), (3, 1), (4, 1)],
                vec![(5, 1), (6, 0)],
            ]),
        ];

        for rule in rules {
            let sets = (0..1 << MEMBERS).map(subset);
            let quorums: Vec<BTreeSet<Member>> = sets.filter(|set| rule.is_quorum(set)).collect();
            assert!(!quorums.is_empty());
            for quorum in &quorums {
                assert!(quorums.iter().all(|other| !quorum.is_disjoint(other)));
            }
        }
    }
}
