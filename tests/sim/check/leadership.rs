//! Checks that each epoch has one leader, and that a leader is elected soon after a quorum is connected.

use std::collections::BTreeMap;

use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};

/// The leader of each epoch, and how long the ensemble has been without one.
#[derive(Debug, Default)]
pub struct Leadership {
    leaders: BTreeMap<u64, NodeId>,
    /// The time within which a leader must be elected, if that is checked.
    bound: Option<Micros>,
    /// The time since which a connected quorum has had no leader.
    leaderless_since: Option<Micros>,
    can_talk: bool,
    has_leader: bool,
}

impl Leadership {
    /// Requires from now on that a connected quorum elects a leader within `bound`.
    pub fn expect_within(&mut self, bound: Micros) {
        self.bound = Some(bound);
    }

    /// Records that a member leads an epoch.
    ///
    /// # Errors
    /// If another member led the same epoch, or if the election took too long.
    pub fn leads(&mut self, at: Micros, member: NodeId, epoch: u64) -> Result<(), String> {
        self.at(at)?;
        self.has_leader = true;
        self.leaderless_since = None;
        let leader = *self.leaders.entry(epoch).or_insert(member);
        if leader != member {
            return Err(format!(
                "one leader per epoch: n{member} leads epoch {epoch}, which n{leader} has already led"
            ));
        }
        Ok(())
    }

    /// Records that there is no leader any more.
    pub fn leader_is_gone(&mut self, at: Micros) {
        self.has_leader = false;
        self.update(at);
    }

    /// Records whether a quorum of members is running and connected in both directions.
    ///
    /// # Errors
    /// If a quorum was connected for longer than the bound without a leader.
    pub fn quorum_can_talk(&mut self, at: Micros, can_talk: bool) -> Result<(), String> {
        self.at(at)?;
        self.can_talk = can_talk;
        self.update(at);
        Ok(())
    }

    /// Checks the election deadline at time `at`.
    ///
    /// # Errors
    /// If a quorum has been connected for longer than the bound without a leader.
    pub fn at(&self, at: Micros) -> Result<(), String> {
        let late = |since: &Micros| self.bound.is_some_and(|bound| at > since + bound);
        match self.leaderless_since.filter(late) {
            Some(since) => {
                Err(format!("leadership: a quorum has been connected since {} ms but has no leader", since / MILLI))
            }
            None => Ok(()),
        }
    }

    fn update(&mut self, at: Micros) {
        if !self.can_talk || self.has_leader {
            self.leaderless_since = None;
        } else if self.leaderless_since.is_none() {
            self.leaderless_since = Some(at);
        }
    }
}
