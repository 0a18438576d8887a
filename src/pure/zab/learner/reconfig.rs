//! A learner's handling of reconfiguration, including a change of leader.
//!
//! Invariant: a configuration takes effect only when the leader reports that its entry is committed, or that a quorum
//! has adopted the history containing it. Being in the local log is not enough.

use alloc::sync::Arc;

use ids::{Sid, Zxid};
use probe::Probe;

use super::{Learner, RECONFIG_CHANGED_LEADER, RECONFIG_CHANGED_ROLE};
use crate::config::{ConfigTextError, EnsembleConfig};
use crate::electorate::Electorate;
use crate::history::History;
use crate::outbox::Outbox;

impl Learner {
    /// Returns the voting configurations, as this member knows them.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Takes the configuration from NEWLEADER, if there is one and reconfiguration is enabled.
    pub(super) fn learn_config(&mut self, text: Option<&str>) -> Result<(), ConfigTextError> {
        if let Some(text) = text
            && self.electorate.is_dynamic()
        {
            let config = EnsembleConfig::parse(text)?;
            self.electorate.on_new_leader(Arc::new(config));
        }
        Ok(())
    }

    /// Handles the activation of the configuration at `zxid`, under which `designated` leads.
    pub(super) fn on_activated(&mut self, history: &mut History, zxid: Zxid, designated: Sid, out: &mut Outbox) {
        self.on_commit(history, zxid, out);
        if self.failure.is_some() {
            return;
        }
        let is_activated = self.electorate.activate(zxid);
        if !is_activated {
            return;
        }

        if designated != self.leader {
            let exit = self.fail(RECONFIG_CHANGED_LEADER);
            exit.successor = Some(designated);
        } else {
            self.leave_if_role_changed();
        }
    }

    /// Ends the term if this member has become a voter or an observer. The leader learns the role only from a hello.
    pub(super) fn leave_if_role_changed(&mut self) {
        if is_observer(&self.electorate, self.me) != self.is_observer {
            Probe::ReconfigChangesLearnerRole.reach();
            self.fail(RECONFIG_CHANGED_ROLE);
        }
    }
}

/// Returns whether `me` is an observer. A server that is not a member acts as a follower, but its vote is not counted.
pub fn is_observer(electorate: &Electorate, me: Sid) -> bool {
    electorate
        .committed()
        .member(me)
        .is_some_and(|member| member.is_observer)
}
