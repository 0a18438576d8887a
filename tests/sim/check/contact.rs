//! Checks that no member answers a session later than `syncLimit` after its last contact.
//!
//! A member has *contact* when it receives something from a leader or, as the leader, from a quorum. No fault excuses a
//! late answer. The times are those of the member's own monotonic clock, which also runs while its process is paused.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::members::MemberList;
use super::ms;
use crate::network::{NodeId, only, set_of};
use crate::schedule::Micros;

/// What one process has received from the other members.
pub struct Contact {
    member: NodeId,
    sync_limit: Micros,
    /// The member list in effect, once the member has one.
    members: Option<Rc<MemberList>>,
    /// When each member was last heard as a learner.
    learners: BTreeMap<NodeId, Micros>,
    /// The last contact with a leader, or with a quorum of an earlier member list.
    contact_at: Option<Micros>,
}

impl Contact {
    /// Creates the state of a process that has received nothing.
    pub fn new(member: NodeId, sync_limit: Micros) -> Contact {
        Contact {
            member,
            sync_limit,
            members: None,
            learners: BTreeMap::new(),
            contact_at: None,
        }
    }

    /// Records a new member list. Contact with a quorum of the previous one stays valid.
    pub fn on_members(&mut self, now: Micros, members: Rc<MemberList>) {
        self.contact_at = self.last_contact(now);
        self.members = Some(members);
    }

    /// Records that something has arrived from a leader.
    pub fn on_leader(&mut self, now: Micros) {
        self.contact_at = self.contact_at.max(Some(now));
    }

    /// Records that something has arrived from a learner.
    pub fn on_learner(&mut self, now: Micros, learner: NodeId) {
        let heard_at = self.learners.entry(learner).or_default();
        *heard_at = now.max(*heard_at);
    }

    /// Checks an answer to a session that is not read-only.
    ///
    /// # Errors
    /// If it is late.
    pub fn check_answer(&mut self, now: Micros) -> Result<(), String> {
        if self.contact_at.is_none_or(|at| now > at + self.sync_limit) {
            self.contact_at = self.last_contact(now);
        }

        let member = self.member;
        match self.contact_at {
            Some(at) if now <= at + self.sync_limit => Ok(()),
            Some(at) => Err(format!(
                "contact: n{member} answers a client {} after it last heard a leader or a quorum",
                ms(now - at)
            )),
            None => Err(format!(
                "contact: n{member} answers a client before it has heard a leader or a quorum"
            )),
        }
    }

    fn last_contact(&self, now: Micros) -> Option<Micros> {
        let times = self.learners.values().copied().chain([now]);
        let quorum_at = times.filter(|since| self.has_heard_quorum(*since)).max();
        self.contact_at.max(quorum_at)
    }

    /// Returns whether the member and the learners that it has heard from `since` on are a quorum.
    fn has_heard_quorum(&self, since: Micros) -> bool {
        let recent = self.learners.iter().filter(|(_, heard_at)| **heard_at >= since);
        let heard = set_of(recent.map(|(learner, _)| *learner)) | only(self.member);
        self.members.as_ref().is_some_and(|members| members.has_quorum(heard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::SECOND;

    fn among(voters: usize) -> Contact {
        let lines: Vec<String> = (1..=voters).map(|id| format!("server.{id}=host")).collect();
        let mut contact = Contact::new(0, SECOND);
        contact.on_members(0, Rc::new(MemberList::parse(&lines.join("\n"))));
        contact
    }

    #[test]
    fn a_learner_may_answer_for_exactly_sync_limit() {
        let mut contact = among(3);
        assert!(contact.check_answer(0).is_err());
        contact.on_leader(SECOND);
        assert!(contact.check_answer(2 * SECOND).is_ok());
        assert!(contact.check_answer(2 * SECOND + 1).is_err());
    }

    #[test]
    fn a_leader_needs_a_quorum_and_a_single_voter_is_one() {
        let mut contact = among(5);
        contact.on_learner(SECOND, 1);
        contact.on_learner(2 * SECOND, 2);
        assert!(contact.check_answer(2 * SECOND).is_ok());
        assert!(contact.check_answer(2 * SECOND + 1).is_err());

        assert!(among(1).check_answer(9 * SECOND).is_ok());
    }
}
