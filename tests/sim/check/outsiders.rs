//! Checks the servers that do not belong to the ensemble, and what they do to it.
//!
//! | Who | Must not |
//! |---|---|
//! | Any outsider | promise an epoch to a member. A leader sends data only after that promise. |
//! | An impostor or an unlisted observer | adopt an epoch. An impostor must not vote either. |
//! | A member that `recover` has replaced | serve, once it can hear a member that has served since then |
//! | A member | promise an epoch to an outsider |
//! | A quorum of healthy members | lack a leader while outsiders run |

use std::collections::BTreeMap;

use super::event::CheckEvent;
use super::{Facts, ms};
use crate::faults::Fault;
use crate::faults::operators::Outsider;
use crate::network::{NodeId, NodeSet, contains, nodes_of, only, set_of};
use crate::schedule::{Micros, SECOND};

/// The time within which a replaced member that serves must hear a reachable member, and stop. A member without a
/// leader dials the others at least once per second.
pub const NOTICE_TIME: Micros = 2 * SECOND;
/// The same time if the survivor serves alone, and so dials nobody. The replaced leader looks for it every 10 s.
pub const SEARCH_TIME: Micros = 11 * SECOND;
/// The longest time for which a healthy quorum may lack a leader. A leader without enough learners gives up after 2 s.
pub const LEADERLESS_MAX: Micros = 3 * SECOND;

/// The outsiders that run, and the members that can be relied on.
#[derive(Debug, Default)]
pub struct Outsiders {
    running: BTreeMap<NodeId, Running>,
    /// For each member that has served since its files were last replaced, damaged or recovered: when it began to.
    settled_since: BTreeMap<NodeId, Micros>,
}

/// The process of an outsider.
#[derive(Debug)]
struct Running {
    outsider: Outsider,
    started_at: Micros,
    is_serving: bool,
}

impl Outsiders {
    /// Handles the report of an outsider.
    ///
    /// # Errors
    /// If the outsider takes part in the ensemble, or serves although it has been replaced.
    pub fn on_outsider_event(&mut self, node: NodeId, event: &CheckEvent, facts: Facts<'_>) -> Result<(), String> {
        let process = self.running.entry(node).or_insert_with(|| Running {
            outsider: outsider_on(node, facts),
            started_at: facts.now,
            is_serving: false,
        });

        let outsider = process.outsider;
        let offence = match (event, outsider) {
            (CheckEvent::Promised(promise), _) if promise.leader < facts.rules.servers => "joins a member",
            (CheckEvent::AdoptsEpoch(_), Outsider::Impostor { .. } | Outsider::UnlistedObserver) => "gets data",
            (CheckEvent::SendsVote, Outsider::Impostor { .. }) => "votes",
            (CheckEvent::Serving { .. }, _) => {
                process.is_serving = true;
                return self.check_replaced(node, facts);
            }
            (CheckEvent::Idle, _) => {
                process.is_serving = false;
                return Ok(());
            }
            _ => return Ok(()),
        };
        Err(format!("strangers: n{node} {offence}, but is {outsider:?}"))
    }

    /// Handles the report of a member.
    ///
    /// # Errors
    /// If the member follows an outsider.
    pub fn on_member_event(&mut self, member: NodeId, event: &CheckEvent, facts: Facts<'_>) -> Result<(), String> {
        match event {
            CheckEvent::Promised(promise) if contains(facts.rules.outsiders, promise.leader) => {
                return Err(format!("strangers: n{member} joins the outsider n{}", promise.leader));
            }
            CheckEvent::Serving { .. } => _ = self.settled_since.entry(member).or_insert(facts.now),
            CheckEvent::FoundDamage => self.on_files_changed(member),
            CheckEvent::Rewound(_) => self.settled_since.clear(),
            _ => {}
        }
        Ok(())
    }

    /// Records that a member may not count until it has served again.
    pub fn on_files_changed(&mut self, member: NodeId) {
        self.settled_since.remove(&member);
    }

    /// Records the end of an outsider's process.
    pub fn on_crash(&mut self, node: NodeId) {
        self.running.remove(&node);
    }

    /// Checks that the replaced members have stopped in time, and that no outsider has stopped the ensemble.
    ///
    /// # Errors
    /// If a replaced member still serves, or a healthy quorum has no leader.
    pub fn check(&self, facts: Facts<'_>) -> Result<(), String> {
        for node in self.running.keys() {
            self.check_replaced(*node, facts)?;
        }
        match self.running.keys().next() {
            Some(node) => self.check_leader(*node, facts),
            None => Ok(()),
        }
    }

    /// Checks that a replaced member does not serve if it could hear a member since its start, or for long enough.
    fn check_replaced(&self, node: NodeId, facts: Facts<'_>) -> Result<(), String> {
        let process = &self.running[&node];
        // A restore may be a rehearsal, so it does not stop the original members.
        let must_stop =
            matches!(process.outsider, Outsider::Replaced { .. }) && !facts.rules.plan.has(Fault::is_restore);
        if !process.is_serving || !must_stop {
            return Ok(());
        }

        let is_survivor_alone = facts.rules.plan.has(|fault| fault.sole_survivor().is_some());
        let time_allowed = if is_survivor_alone { SEARCH_TIME } else { NOTICE_TIME };
        let since = process.started_at.max(facts.now.saturating_sub(time_allowed));
        let is_heard = |member: &NodeId| {
            facts
                .rules
                .plan
                .is_undisturbed(set_of([node, *member]), since, facts.now)
        };
        match nodes_of(self.steady_members(since, facts)).find(is_heard) {
            Some(member) => Err(format!(
                "replaced members: n{node} serves, although it could hear n{member} since {}",
                ms(since)
            )),
            None => Ok(()),
        }
    }

    /// Checks that a quorum of healthy members has had a leader within [`LEADERLESS_MAX`].
    fn check_leader(&self, outsider: NodeId, facts: Facts<'_>) -> Result<(), String> {
        let Facts { now, rules, roles, .. } = facts;
        let Some(since) = now.checked_sub(LEADERLESS_MAX) else {
            return Ok(());
        };
        let healthy = self.steady_members(since, facts);
        let is_idle = |member| roles.current(member).epoch().is_none() && roles.last_change_of(member) <= since;
        let lacks_leader = nodes_of(healthy).all(is_idle);
        if lacks_leader && rules.members.has_quorum(healthy) && rules.plan.is_undisturbed(healthy, since, now) {
            return Err(format!(
                "strangers: {healthy:#b} have had no leader since {}, while the outsider n{outsider} runs",
                ms(since)
            ));
        }
        Ok(())
    }

    /// Returns the members that have been settled, running and without a fault of their own `since` then.
    fn steady_members(&self, since: Micros, facts: Facts<'_>) -> NodeSet {
        let is_steady = |member: &NodeId| {
            let has_run = facts.roles.running_since(*member).is_some_and(|start| start <= since);
            let is_undisturbed = facts.rules.plan.is_undisturbed(only(*member), since, facts.now);
            has_run && is_undisturbed && self.settled_since[member] <= since
        };
        set_of(self.settled_since.keys().copied().filter(is_steady))
    }
}

/// Returns the outsider that the plan starts on `node`. Each machine has only one.
fn outsider_on(node: NodeId, facts: Facts<'_>) -> Outsider {
    let found = facts.rules.plan.faults.iter().find_map(|planned| match planned.fault {
        Fault::Outsider { node: host, outsider } if host == node => Some(outsider),
        _ => None,
    });
    found.expect("only a planned outsider runs")
}
