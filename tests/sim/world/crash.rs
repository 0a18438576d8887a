//! Crashes: waiting for the exact moment of a planned one, and deciding what survives it.

use storage::MemDisk;

use super::{CheckerInput, Node, NodeId, PendingCrash, Update, World};
use crate::disk::FileChange;
use crate::faults::{Crash, CrashPoint, Fault, Remedy};
use crate::schedule::SECOND;

impl<N: Node> World<N> {
    /// Begins the planned crash with the index `fault`. It happens at once, or waits for the moment `when`.
    pub(super) fn crash_begins(&mut self, fault: usize, node: NodeId, when: CrashPoint) {
        let machine = &mut self.machines[node];
        match when {
            CrashPoint::Now => self.trigger_crash(fault),
            CrashPoint::AtOperation(count) => machine.crash_after_operations(fault, count),
            CrashPoint::MidTurn(count) => {
                let count = count as u64;
                machine.crash_in_turn = Some(PendingCrash { fault, count });
            }
            CrashPoint::Aimed(count) => machine.crash_in_update = Some(PendingCrash { fault, count }),
            CrashPoint::InChange(change, count) => {
                machine.crashes_in_changes.push((change, PendingCrash { fault, count }));
            }
            CrashPoint::InTruncation(_) => machine.truncation_fault = Some(fault),
        }
    }

    /// Ends the planned crash with this index. The node restarts if it has crashed, and is spared otherwise.
    pub(super) fn crash_ends(&mut self, index: usize, node: NodeId) {
        let machine = &mut self.machines[node];
        if self.is_crash_active[index] {
            self.is_crash_active[index] = false;
            machine.down_faults -= 1;
            self.boot(node);
            return;
        }

        // The moment of the crash never came, so disarm it.
        machine.crash_at_operation.take_if(|crash| crash.fault == index);
        machine.crash_in_turn.take_if(|crash| crash.fault == index);
        machine.crash_in_update.take_if(|crash| crash.fault == index);
        machine.crashes_in_changes.retain(|(_, crash)| crash.fault != index);
        machine.truncation_fault.take_if(|fault| *fault == index);
    }

    /// Arms the faults that wait for this update of a node's disk.
    pub(super) fn on_critical_update(&mut self, node: NodeId, update: Update) {
        let machine = &mut self.machines[node];
        if let Some(crash) = machine.crash_in_update.take() {
            machine.crash_after_operations(crash.fault, crash.count);
        }

        if update == Update::Truncation
            && let Some(index) = machine.truncation_fault.take()
        {
            match self.plan.faults[index].fault {
                Fault::Crash {
                    when: CrashPoint::InTruncation(count),
                    ..
                } => machine.crash_after_operations(index, count),
                Fault::FailingTruncation { calls, .. } => machine.disk.set_failing(Some(calls)),
                _ => unreachable!("no other fault waits for a truncation"),
            }
        }
    }

    /// Arms the crash that waits for one of the changes that a node's disk has just started.
    pub(super) fn on_file_changes(&mut self, node: NodeId) {
        let machine = &mut self.machines[node];
        let changes = machine.disk.take_changes();
        let is_started = |(change, _): &(FileChange, PendingCrash)| changes.contains(change);
        if let Some(index) = machine.crashes_in_changes.iter().position(is_started) {
            let (_, crash) = machine.crashes_in_changes.remove(index);
            machine.crash_after_operations(crash.fault, crash.count);
        }
    }

    /// Triggers the planned crash with this index.
    pub(super) fn trigger_crash(&mut self, index: usize) {
        let Fault::Crash { node, how, .. } = self.plan.faults[index].fault else {
            unreachable!("only crash faults are triggered this way")
        };
        self.machines[node].down_faults += 1;
        self.is_crash_active[index] = true;
        self.crash(node, how);
    }

    /// Crashes all servers. Those on which the operator runs a command start again at once.
    pub(super) fn disaster_begins(&mut self, servers: usize, remedy: Remedy) {
        // The survivor and the clients keep their edited lists, so this fault is never removed.
        if matches!(remedy, Remedy::RecoverAlone { .. }) {
            for machine in &mut self.machines {
                machine.faults.push(Fault::Disaster { servers, remedy });
            }
        }

        for node in 0..servers {
            if remedy.survivor() == Some(node) {
                self.crash(node, Crash::Power);
            } else {
                let machine = &mut self.machines[node];
                machine.saved_files = Some(machine.disk.mem().crash());
                self.crash(node, Crash::Wiped);
            }

            if remedy.runs_on(node) {
                self.machines[node].remedy = Some(remedy);
                self.boot(node);
            } else {
                self.machines[node].down_faults += 1;
            }
        }
    }

    /// Starts the servers that have stayed down since a disaster, unless the survivor serves alone.
    pub(super) fn disaster_ends(&mut self, servers: usize, remedy: Remedy) {
        if matches!(remedy, Remedy::RecoverAlone { .. }) {
            return;
        }
        for node in (0..servers).filter(|node| !remedy.runs_on(*node)) {
            self.machines[node].down_faults -= 1;
            self.boot(node);
        }
    }

    /// Crashes a process, and possibly its machine. Only its disk survives.
    pub(super) fn crash(&mut self, node: NodeId, how: Crash) {
        let now = self.schedule.now();
        self.trace.mark(now, &(node, how));
        self.note(node, || format!("crashed ({how:?})"));

        let machine = &mut self.machines[node];
        let was_running = machine.process.take().is_some();
        machine.held_events.clear();
        machine.crash_in_turn = None;
        machine.crash_at_operation = None;
        machine.crash_in_update = None;

        let are_files_changed = std::mem::take(&mut machine.are_files_changed);
        match how {
            // Damage bypasses the disk's record of operations, so a later power failure would undo it. Copying the
            // files makes the damage permanent.
            Crash::Process if are_files_changed => machine.replace_disk(machine.disk.mem().copy()),
            Crash::Process => machine.disk.on_process_death(),
            Crash::Power => machine.replace_disk(machine.disk.mem().crash_by(self.random.bits())),
            Crash::Wiped => machine.replace_disk(MemDisk::without_history()),
        }

        let loses_power = how != Crash::Process;
        if loses_power {
            machine.clock.reboot(now, self.random.bits() % SECOND);
        }
        self.schedule_disk_operations(node);

        if was_running {
            self.streams.on_process_end(&mut self.network, now, node, how);
        } else if loses_power {
            self.streams.host_mut(node).is_off = true;
        }
        if was_running || how == Crash::Wiped {
            self.checker_inputs.push_back((node, CheckerInput::Crash(how)));
        }
    }
}
