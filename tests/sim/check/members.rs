//! Member lists and their quorums. This module shares no code with the server, so that it cannot share a bug either.

use std::collections::BTreeMap;

use crate::network::{NodeId, NodeSet, contains, only, set_of};

/// A member list. A server's id is its node plus one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberList {
    /// The members that vote.
    pub voters: NodeSet,
    /// The members that do not.
    pub observers: NodeSet,
    groups: Vec<NodeSet>,
    weights: BTreeMap<NodeId, u64>,
}

impl MemberList {
    /// Parses the lines of a dynamic configuration file.
    ///
    /// # Panics
    /// If one is invalid.
    pub fn parse(text: &str) -> MemberList {
        let mut list = MemberList::default();
        for line in text.lines() {
            list.add(line);
        }
        list
    }

    /// Returns the list that has only this voter.
    pub fn of_one(voter: NodeId) -> MemberList {
        MemberList {
            voters: only(voter),
            ..MemberList::default()
        }
    }

    /// Returns the list that a reconfig request makes of this one.
    pub fn reconfigured(&self, joining: Option<&str>, leaving: Option<&str>) -> MemberList {
        let mut list = self.clone();
        if let Some(ids) = leaving {
            for id in ids.split(',') {
                list.remove(node_of(id));
            }
        }
        if let Some(lines) = joining {
            for line in lines.split(',') {
                list.add(line);
            }
        }
        list
    }

    /// Returns whether `nodes` contain more than half of the voters. With groups, `nodes` must instead win more than
    /// half of the groups, each with more than half of its weight. Groups without weight are ignored.
    pub fn has_quorum(&self, nodes: NodeSet) -> bool {
        if self.groups.is_empty() {
            return 2 * (nodes & self.voters).count_ones() > self.voters.count_ones();
        }

        let mut weighted_groups = 0;
        let mut won_groups = 0;
        for &group in &self.groups {
            let total = self.weight(group);
            if total > 0 {
                weighted_groups += 1;
            }
            if 2 * self.weight(group & nodes) > total {
                won_groups += 1;
            }
        }
        2 * won_groups > weighted_groups
    }

    /// Returns the total weight of the voters among `nodes`. The default weight is 1.
    fn weight(&self, nodes: NodeSet) -> u64 {
        let members = (0..NodeSet::BITS as usize).filter(|node| contains(nodes & self.voters, *node));
        members.map(|node| self.weights.get(&node).copied().unwrap_or(1)).sum()
    }

    fn add(&mut self, line: &str) {
        let (key, value) = line.split_once('=').expect("a line has a key");
        match key.split_once('.') {
            Some(("server", id)) => {
                let node = node_of(id);
                self.remove(node);
                if value.contains(":observer") {
                    self.observers |= only(node);
                } else {
                    self.voters |= only(node);
                }
            }
            Some(("group", _)) => {
                let group = set_of(value.split(':').map(node_of));
                self.groups.push(group);
            }
            Some(("weight", id)) => {
                let weight = value.parse().expect("it is a number");
                self.weights.insert(node_of(id), weight);
            }
            _ => assert_eq!(key, "version"),
        }
    }

    fn remove(&mut self, node: NodeId) {
        self.voters &= !only(node);
        self.observers &= !only(node);
    }
}

fn node_of(id: &str) -> NodeId {
    id.parse::<NodeId>().expect("an id is a number") - 1
}
