//! Assigns closed connections to the delayed handshakes that may have taken their sessions away.
//!
//! A handshake takes effect in two steps. The member that receives it closes its own connection of the session, and
//! the leader then has the session's connection on another member closed. Each step happens once, and so explains at
//! most one closed connection. The leader takes both steps at once for the handshakes that it receives itself, and a
//! learner in a healthy ensemble passes a handshake on promptly.

use std::collections::BTreeMap;

use super::closures::{CLOSE_TIME, Summary};
use crate::check::Facts;
use crate::model::Session;
use crate::network::{NodeId, NodeSet};
use crate::schedule::Micros;

/// A handshake that resumes a session and has no known outcome, so that a member may still execute it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rival {
    /// The member that may receive it.
    pub member: NodeId,
    /// When the client sent it.
    pub sent_at: Micros,
}

/// The steps of a handshake, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    AtMember,
    AtLeader,
}

/// The handshakes that have explained a closed connection.
#[derive(Debug, Default)]
pub struct Takeovers {
    /// The last step of each, and when it closed a connection.
    last_steps: BTreeMap<(Session, Rival), (Step, Micros)>,
}

impl Takeovers {
    /// Assigns a connection that was closed at the time `at` to one of its rivals. Returns whether any could still
    /// have closed it. Call it in the order in which the connections ended.
    pub fn assign(&mut self, summary: &Summary, at: Micros, facts: Facts<'_>) -> bool {
        let mut choices = Vec::new();
        for &rival in &summary.rivals {
            let is_local = summary.route.server == Some(rival.member);
            let step = if is_local { Step::AtMember } else { Step::AtLeader };
            let last_step = self.last_steps.get(&(summary.session, rival)).copied();
            let deadline = match last_step {
                None => deadline(rival.sent_at, summary, facts),
                Some((Step::AtMember, taken_at))
                    if step == Step::AtLeader && !rival.has_met_leader(taken_at, facts) =>
                {
                    deadline(taken_at, summary, facts).min(deadline(rival.sent_at, summary, facts))
                }
                Some(_) => continue,
            };
            if at <= deadline {
                let is_unused = last_step.is_none();
                choices.push((deadline, step, is_unused, rival));
            }
        }

        // The first choice in this order leaves the most for later connections.
        let Some((_, step, _, rival)) = choices.into_iter().min() else {
            return false;
        };
        self.last_steps.insert((summary.session, rival), (step, at));
        true
    }
}

impl Rival {
    /// Returns whether the handshake's member was the leader when it closed a connection at the time `at`.
    fn has_met_leader(self, at: Micros, facts: Facts<'_>) -> bool {
        let Facts { rules, roles, .. } = facts;
        let from = at.saturating_sub(CLOSE_TIME + rules.round_trips(1));
        roles.steady_epoch(self.member, from, at).is_some() && roles.at(self.member, at).leads()
    }
}

/// Returns the latest time at which a handshake that was on its way at `since` can close a connection. In a healthy
/// ensemble a handshake arrives promptly. A fault, an election or a proxy can delay it for any time.
fn deadline(since: Micros, summary: &Summary, facts: Facts<'_>) -> Micros {
    let Facts { rules, roles, .. } = facts;
    let due = since + CLOSE_TIME + rules.round_trips(2);
    let is_steady = |member| roles.steady_epoch(member, since, due).is_some();
    let is_undisturbed = rules.plan.is_undisturbed(NodeSet::MAX, since, due);
    let is_prompt = is_undisturbed && (0..rules.servers).all(is_steady) && summary.route.server.is_some();
    if is_prompt { due } else { Micros::MAX }
}
