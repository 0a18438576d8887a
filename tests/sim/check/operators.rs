//! Tells the checks what an operator has done to the members' files and to their list.

use std::rc::Rc;

use super::Checks;
use super::members::MemberList;
use super::roles::Role;
use crate::faults::operators::Intervention;
use crate::network::{NodeId, NodeSet, only, set_of};

impl Checks {
    /// Records what an operator has done with the files of `member`.
    pub fn on_intervention(&mut self, member: NodeId, intervention: Intervention) {
        match intervention {
            Intervention::Copy => {
                self.quorums.on_copied(member);
                self.promises.on_copied(member);
            }
            Intervention::PutBack => {
                let is_down = |node: &NodeId| self.roles.current(*node) == Role::Down;
                let down = set_of((0..self.rules.servers).filter(is_down));
                self.quorums.on_put_back(member, down);
                self.promises.on_put_back(member);
                self.outsiders.on_files_changed(member);
            }
            // The member has lost nothing, but cannot know that.
            Intervention::Move => self.outsiders.on_files_changed(member),
            // A repair excuses nothing that the damage before it does not.
            Intervention::Repair => {}
        }
    }

    /// Returns the servers that must serve at the end of the run.
    pub fn servers_in_use(&self) -> NodeSet {
        self.sole_survivor().map_or(self.rules.all_servers(), only)
    }

    /// Continues with a list of only the survivor, if the operator edits it so after `recover`.
    pub(super) fn keep_only_sole_survivor(&mut self) {
        if let Some(survivor) = self.sole_survivor() {
            self.rules.members = Rc::new(MemberList::of_one(survivor));
            self.quorums.on_list_edited(Rc::clone(&self.rules.members));
        }
    }

    fn sole_survivor(&self) -> Option<NodeId> {
        let mut faults = self.rules.plan.faults.iter();
        faults.find_map(|planned| planned.fault.sole_survivor())
    }
}
