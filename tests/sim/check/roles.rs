//! The role of each member at every time. It checks that each epoch has one leader.

use std::collections::BTreeMap;

use super::Facts;
use super::shortages::Shortages;
use crate::network::{NodeId, NodeSet, only, set_of};
use crate::schedule::Micros;

/// What a member is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its process does not run, or has not loaded its state.
    Down,
    /// It has just loaded a tree, and does not serve yet.
    Loading,
    /// It has no leader.
    Idle,
    /// It serves clients.
    Serving {
        /// Its epoch.
        epoch: u32,
        /// Whether it is the leader, or standalone.
        leads: bool,
    },
}

/// The roles of all members.
#[derive(Debug)]
pub struct Roles {
    /// For each member, its roles with the times at which they began.
    changes: Vec<Vec<(Micros, Role)>>,
    leaders: BTreeMap<u32, NodeId>,
    /// When each learner last confirmed its leader.
    confirmed_at: BTreeMap<NodeId, Micros>,
    shortages: Shortages,
}

impl Role {
    /// Returns the epoch in which the member serves.
    pub fn epoch(self) -> Option<u32> {
        if let Role::Serving { epoch, .. } = self {
            Some(epoch)
        } else {
            None
        }
    }

    /// Returns whether the member acts as leader. A deposed one may still do so.
    pub fn leads(self) -> bool {
        matches!(self, Role::Serving { leads: true, .. })
    }
}

impl Roles {
    /// Creates the roles of servers that have not started.
    pub fn new(servers: usize) -> Roles {
        Roles {
            changes: vec![vec![(0, Role::Down)]; servers],
            leaders: BTreeMap::new(),
            confirmed_at: BTreeMap::new(),
            shortages: Shortages::default(),
        }
    }

    /// Records a member's new role.
    ///
    /// # Errors
    /// If it leads an epoch that another member has led.
    pub fn set(&mut self, now: Micros, member: NodeId, role: Role) -> Result<(), String> {
        self.changes[member].push((now, role));
        let Role::Serving { epoch, leads: true } = role else {
            return Ok(());
        };
        let other = *self.leaders.entry(epoch).or_insert(member);
        if other != member {
            return Err(format!(
                "one leader per epoch: n{member} leads epoch {epoch}, which n{other} has already led"
            ));
        }
        Ok(())
    }

    /// Returns when the members have lacked disk space.
    pub fn shortages(&self) -> &Shortages {
        &self.shortages
    }

    /// Like [`shortages`](Roles::shortages), for recording one.
    pub fn shortages_mut(&mut self) -> &mut Shortages {
        &mut self.shortages
    }

    /// Records that a learner acknowledges a proposal, or confirms its leader.
    pub fn on_confirmation(&mut self, now: Micros, member: NodeId) {
        self.confirmed_at.insert(member, now);
    }

    /// Returns the members that count as confirming a leader: the leaders of `epoch` and of later epochs, and the
    /// learners that have sent an ACK or a confirmation since `time`.
    pub fn confirming_since(&self, time: Micros, epoch: u32) -> NodeSet {
        let mut confirming = set_of(self.leaders.range(epoch..).map(|(_, leader)| *leader));
        for (learner, confirmed_at) in &self.confirmed_at {
            if *confirmed_at >= time {
                confirming |= only(*learner);
            }
        }
        confirming
    }

    /// Forgets the leaders of `first` and of later epochs, because those epochs are used again after a wipe.
    pub fn forget_epochs_from(&mut self, first: u32) {
        self.leaders.retain(|epoch, _| *epoch < first);
    }

    /// Returns whether a leader has served in an epoch.
    pub fn has_had_leader(&self, epoch: u32) -> bool {
        self.leaders.contains_key(&epoch)
    }

    /// Returns the leader of an epoch.
    pub fn leader_of(&self, epoch: u32) -> Option<NodeId> {
        self.leaders.get(&epoch).copied()
    }

    /// Returns the latest epoch in which a leader has served.
    pub fn newest_epoch(&self) -> u32 {
        self.leaders.last_key_value().map_or(0, |(epoch, _)| *epoch)
    }

    /// Returns a member's roles, each with the time at which it began.
    pub fn of(&self, member: NodeId) -> &[(Micros, Role)] {
        &self.changes[member]
    }

    /// Returns the role that a member had at a time.
    pub fn at(&self, member: NodeId, time: Micros) -> Role {
        let begun = self.count_changes_upto(member, time);
        let (_, role) = self.of(member)[begun - 1];
        role
    }

    /// Returns a member's current role.
    pub fn current(&self, member: NodeId) -> Role {
        self.at(member, Micros::MAX)
    }

    /// Returns when a member's current role began.
    pub fn last_change_of(&self, member: NodeId) -> Micros {
        self.of(member).last().map_or(0, |(since, _)| *since)
    }

    /// Returns when any member last changed its role.
    pub fn last_change(&self) -> Micros {
        let members = 0..self.changes.len();
        members.map(|member| self.last_change_of(member)).max().unwrap_or(0)
    }

    /// Returns when a member's process last ended.
    pub fn last_stop_of(&self, member: NodeId) -> Option<Micros> {
        // Every member is down before its first start.
        let since_first_start = &self.of(member)[1..];
        let (stopped_at, _) = since_first_start.iter().rfind(|(_, role)| *role == Role::Down)?;
        Some(*stopped_at)
    }

    /// Returns when a member's process loaded its state, if it is running.
    pub fn running_since(&self, member: NodeId) -> Option<Micros> {
        self.continuously_since(member, |role| role != Role::Down)
    }

    /// Returns since when a member has been without a leader, if it is now.
    pub fn idle_since(&self, member: NodeId) -> Option<Micros> {
        self.continuously_since(member, |role| role == Role::Idle)
    }

    /// Returns the epoch in which a member has served most recently.
    pub fn last_epoch_of(&self, member: NodeId) -> Option<u32> {
        self.of(member).iter().rev().find_map(|(_, role)| role.epoch())
    }

    /// Returns the epoch in which a member served without a change from `from` to `to`.
    pub fn steady_epoch(&self, member: NodeId, from: Micros, to: Micros) -> Option<u32> {
        if self.count_changes_upto(member, from) != self.count_changes_upto(member, to) {
            return None;
        }
        self.at(member, from).epoch()
    }

    /// Returns the longest time without a leader from `from` to `to`.
    pub fn leaderless_longest(&self, from: Micros, to: Micros) -> Micros {
        // Leadership can begin or end only when a member changes its role, so only those times are examined.
        let changes = self.changes.iter().flatten();
        let mut times: Vec<Micros> = changes.map(|(since, _)| from.max(*since)).collect();
        times.sort_unstable();
        times.push(to);

        let mut longest = 0;
        let mut leaderless_since = None;
        for time in times {
            let since = *leaderless_since.get_or_insert(time);
            longest = longest.max(time.saturating_sub(since));
            if (0..self.changes.len()).any(|member| self.at(member, time).leads()) {
                leaderless_since = None;
            }
        }
        longest
    }

    fn count_changes_upto(&self, member: NodeId, time: Micros) -> usize {
        self.of(member).partition_point(|(since, _)| *since <= time)
    }

    /// Returns since when a member has only had roles that satisfy `matches`, or `None` if its current role does not.
    fn continuously_since(&self, member: NodeId, matches: impl Fn(Role) -> bool) -> Option<Micros> {
        let latest_first = self.of(member).iter().rev();
        let (since, _) = latest_first.take_while(|(_, role)| matches(*role)).last()?;
        Some(*since)
    }
}

impl Facts<'_> {
    /// Returns since when all members have served in their current roles, and no fault has affected any node. Returns
    /// `None` if a member does not serve or lacks space, or if the run has overload.
    pub fn healthy_since(self) -> Option<Micros> {
        let Facts { now, rules, roles, .. } = self;
        let do_all_serve = (0..rules.servers).all(|member| roles.current(member).epoch().is_some());
        if !do_all_serve || rules.is_overloaded {
            return None;
        }

        let disturbed_until = rules.plan.disturbed_until(NodeSet::MAX, now);
        let short_until = roles.shortages().effects_end()?;
        Some(roles.last_change().max(disturbed_until).max(short_until))
    }
}
