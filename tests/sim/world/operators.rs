//! Applies what operators do: they copy and repair the files of members, and start servers outside the ensemble.

use super::{CheckerInput, Node, NodeId, World};
use crate::disk::file_copy;
use crate::faults::operators::{Intervention, Outsider};
use crate::faults::{Crash, Fault, Remedy};

impl<N: Node> World<N> {
    /// Applies an intervention to the files of `node`, if it is possible now. Shrinking may have removed the faults
    /// that prepare it.
    pub(super) fn intervene(&mut self, node: NodeId, intervention: Intervention) {
        let machine = &mut self.machines[node];
        if machine.process.is_some() && intervention != Intervention::Copy {
            return;
        }

        match intervention {
            Intervention::Copy => machine.saved_files = Some(machine.disk.mem().copy()),
            Intervention::PutBack => {
                let Some(files) = &machine.saved_files else { return };
                machine.replace_disk(file_copy(files));
            }
            Intervention::Move => machine.replace_disk(file_copy(machine.disk.mem())),
            Intervention::Repair => machine.remedy = Some(Remedy::Repair),
        }
        let input = CheckerInput::Intervened(intervention);
        self.checker_inputs.push_back((node, input));
    }

    /// Starts `outsider` on `node`. The process finds out what it is from the machine's faults.
    pub(super) fn outsider_begins(&mut self, node: NodeId, outsider: Outsider) {
        self.crash(node, Crash::Process);
        match outsider {
            Outsider::Replaced { member } => {
                let Some(files) = self.machines[member].saved_files.take() else {
                    return;
                };
                self.machines[node].replace_disk(files);
            }
            Outsider::Unrelated { is_restored: true, .. } => self.machines[node].remedy = Some(Remedy::Restore),
            Outsider::Impostor { .. } | Outsider::UnlistedObserver | Outsider::Unrelated { .. } => {}
        }
        self.machines[node].faults.push(Fault::Outsider { node, outsider });
        self.boot(node);
    }

    /// Kills the outsider on `node`.
    pub(super) fn outsider_ends(&mut self, node: NodeId) {
        self.machines[node].faults.clear();
        self.crash(node, Crash::Process);
    }
}
