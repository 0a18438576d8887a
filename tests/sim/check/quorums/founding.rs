//! Checks what members do after a majority has lost its disks. They found no new ensemble while any member has the
//! data. With `ringkeeper.bootstrapNeedsAll=false` they may, but only if they cannot learn of the old one.
//!
//! Until the founders serve, they may still hear a member with data, and give up. The old history is therefore kept
//! until the first member serves.

use std::collections::BTreeSet;

use super::Quorums;
use crate::check::event::Adoption;
use crate::check::history::History;
use crate::check::{Facts, ms};
use crate::files::Stored;
use crate::network::{NodeId, NodeSet, contains, only, set_of};
use crate::schedule::{Micros, SECOND};

/// The time within which two running members learn what data the other has.
const INTRODUCTION_TIME: Micros = SECOND;
/// Empty members wait this many times `ringkeeper.suspectAfterMs` for a voter that does not answer.
const GRACE_FACTOR: Micros = 6;

/// An attempt to found a new ensemble.
#[derive(Debug)]
pub(super) struct Founding {
    /// The members that had committed transactions when it began.
    survivors: NodeSet,
    /// The epochs that have begun with an empty history.
    epochs: BTreeSet<u32>,
}

impl Quorums {
    /// Returns whether a member holds data of an earlier ensemble, so that its reports are about another history.
    pub fn is_foreign(&self, member: NodeId) -> bool {
        contains(self.foreign, member)
    }

    /// Returns whether wiped members have begun to found an ensemble, and no member has served since.
    pub fn is_founding(&self) -> bool {
        self.founding.is_some()
    }

    /// Checks a member that votes for a candidate.
    ///
    /// # Errors
    /// If it belongs to a wiped majority, and could have learned that another member has data.
    pub fn check_vote(&self, member: NodeId, facts: Facts<'_>) -> Result<(), String> {
        let was_wiped = self.select(|member| member.lost.epochs.current != 0);
        // In other runs, a fault of the network may keep a wiped member from hearing the others.
        let is_majority_wiped = self.initial_list.has_quorum(was_wiped) && !facts.rules.is_dynamic;
        let is_checked = is_majority_wiped && !facts.rules.is_scripted && contains(self.wiped(), member);
        if is_checked && self.could_hear_survivor(member, facts) {
            return Err(format!(
                "lineage: n{member} was wiped, and votes although a member with data is running"
            ));
        }
        Ok(())
    }

    /// Returns whether an adoption begins a new ensemble after a wipe of the majority.
    pub fn is_founding_again(&self, leader: NodeId, adoption: &Adoption, history: &History) -> bool {
        let wiped = self.wiped();
        let has_past = history.last() != 0 || self.members.iter().any(|member| member.lost.epochs.current != 0);
        let is_by_wiped_majority = contains(wiped, leader) && self.initial_list.has_quorum(wiped);
        !self.is_founding() && adoption.last == 0 && has_past && is_by_wiped_majority
    }

    /// Checks that the founders have waited for the other voters, and have met none that has data.
    ///
    /// # Errors
    /// If the founders needed every voter and one has data, were too quick, or could have learned of that data.
    pub fn check_founding(&self, leader: NodeId, epoch: u32, facts: Facts<'_>) -> Result<(), String> {
        if self.could_hear_survivor(leader, facts) {
            return Err(format!(
                "lineage: n{leader} founds a new ensemble, although a member with data is running"
            ));
        }

        let survivors = self.survivors(facts.history);
        if facts.rules.bootstrap_needs_all && survivors != 0 {
            return Err(format!(
                "lineage: n{leader} founds a new ensemble, although {survivors:#b} have data"
            ));
        }

        let promised = set_of(self.promises_to(leader, epoch).iter().map(|promiser| promiser.member));
        let founders = (promised & !survivors) | only(leader);
        let waited = longest_uptime(founders, facts);
        // A clock can be fast by a tenth, so nine tenths of the grace period suffice.
        let grace_min = GRACE_FACTOR * facts.rules.timing.suspect_after * 9 / 10;
        if survivors != 0 && waited < grace_min {
            return Err(format!(
                "lineage: n{leader} founds a new ensemble after only {}",
                ms(waited)
            ));
        }
        Ok(())
    }

    /// Records that wiped members begin to replace the ensemble with this history.
    pub fn begin_founding(&mut self, history: &History) {
        self.founding = Some(Founding {
            survivors: self.survivors(history),
            epochs: BTreeSet::new(),
        });
    }

    /// Checks and records an epoch that a founder begins. The promises of wiped members count for it.
    ///
    /// # Errors
    /// If it lacks the promises of a quorum.
    pub fn check_founders_epoch(&mut self, leader: NodeId, adoption: &Adoption) -> Result<(), String> {
        let epoch = adoption.epoch;
        let supporters = self.support_of(leader, adoption).not_ahead;
        if !self.initial_list.has_quorum(supporters) {
            return Err(format!(
                "election: n{leader} founds an ensemble in epoch {epoch}, with the promises of only {supporters:#b}"
            ));
        }
        if let Some(founding) = &mut self.founding {
            founding.epochs.insert(epoch);
        }
        Ok(())
    }

    /// Records that a member serves in `epoch`. Returns whether a new ensemble has replaced the one with this history.
    pub fn end_founding(&mut self, epoch: u32, history: &History) -> bool {
        let Some(founding) = self.founding.take().filter(|founding| founding.epochs.contains(&epoch)) else {
            return false;
        };
        self.foreign = founding.survivors | self.survivors(history);
        for (node, member) in self.members.iter_mut().enumerate() {
            member.lost = Stored::default();
            member.has_lost_data = contains(self.foreign, node);
            if member.has_lost_data {
                member.stored = Stored::default();
            }
        }
        true
    }

    /// Checks a member that begins to serve.
    ///
    /// # Errors
    /// If it has given up committed transactions of an earlier ensemble.
    pub fn check_lineage(&self, member: NodeId) -> Result<(), String> {
        if self.is_foreign(member) {
            return Err(format!(
                "lineage: n{member} had committed transactions, but has joined an ensemble without them"
            ));
        }
        Ok(())
    }

    /// Returns the members that have lost their disks, and have adopted no epoch since.
    fn wiped(&self) -> NodeSet {
        self.select(|member| member.has_lost_data && member.stored.epochs.current == 0)
    }

    /// Returns the members that have committed transactions.
    fn survivors(&self, history: &History) -> NodeSet {
        self.select(|member| member.stored.epochs.current != 0 && history.last_upto(member.stored.last) != 0)
    }

    /// Returns whether `member` and a member with data have both been running for long enough to hear each other.
    fn could_hear_survivor(&self, member: NodeId, facts: Facts<'_>) -> bool {
        let survivors = self.survivors(facts.history);
        let time_together = longest_uptime(survivors, facts).min(longest_uptime(only(member), facts));
        time_together > INTRODUCTION_TIME + facts.rules.round_trips(1)
    }
}

/// Returns for how long the one of `nodes` that started first has been running.
fn longest_uptime(nodes: NodeSet, facts: Facts<'_>) -> Micros {
    let members = (0..facts.rules.servers).filter(|member| contains(nodes, *member));
    let first_start = members.filter_map(|member| facts.roles.running_since(member)).min();
    first_start.map_or(0, |since| facts.now - since)
}
