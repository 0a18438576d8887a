//! Applies each planned fault to the world when it begins, and reverts it when it ends.

use std::io;

use storage::MemDisk;
use storage::mem::Call;

use super::{CheckerInput, Machine, Node, NodeId, ScheduledEvent, Update, World};
use crate::faults::{Crash, CrashPoint, Fault, Remedy};
use crate::schedule::{Micros, SECOND};
use crate::trace::Detail;

/// How often a fault that waits for a leader looks for one. It is less than a packet's latency.
const LEADER_POLL: Micros = 40;

impl<N: Node> Machine<N> {
    /// Gives the machine a disk with other contents, and with the same faults.
    fn replace_disk(&mut self, mem: MemDisk) {
        if self.full > 0 {
            mem.set_free(Some(0));
        }
        self.disk.replace(mem);
    }

    /// Calls `change` with the machine's files.
    pub(super) fn change_files<T>(&mut self, change: impl FnOnce(&MemDisk) -> T) -> T {
        let result = change(self.disk.mem());
        self.are_files_changed = self.node.is_some();
        if self.node.is_none() {
            // Otherwise a power failure would restore the files, like a change that was never synced.
            self.replace_disk(self.disk.mem().copy());
        }
        result
    }
}

impl<N: Node> World<N> {
    pub(super) fn fault_begins(&mut self, index: usize) {
        if let Fault::OnLeader { servers, fault } = self.plan.faults[index].fault {
            let leads = |node: &NodeId| self.machines[*node].node.as_ref().is_some_and(N::leads);
            let leader = (0..servers).find(leads);
            let has_time = self.schedule.now() + LEADER_POLL < self.plan.faults[index].end;
            if leader.is_none() && fault.waits_for_leader() && has_time {
                return self.schedule.after(LEADER_POLL, ScheduledEvent::FaultBegins(index));
            }
            let leader = leader.unwrap_or(servers - 1);
            self.plan.faults[index].fault = fault.aim(leader, servers);
            self.reports
                .push_back((leader, CheckerInput::Aimed(index, fault.aim(leader, servers))));
        }
        let planned = &self.plan.faults[index];
        let now = self.schedule.now();
        let fault = planned.fault.clone();
        self.trace.mark(now, &fault);
        self.trace.note(Detail::Notes, now, None, || format!("FAULT {fault}"));
        match fault {
            Fault::OnLeader { .. } => unreachable!("it has been aimed"),
            Fault::Crash { node, when, .. } => self.plan_crash(index, node, when),
            Fault::Pause { node } => self.machines[node].paused += 1,
            Fault::Stall { node, .. }
            | Fault::NoDns { node }
            | Fault::StaleDns { node, .. }
            | Fault::CorruptTree { node } => {
                self.notify_process(node, &fault, true);
                self.machines[node].faults.push(fault);
            }
            Fault::Stop { node } => self.notify_process(node, &fault, true),
            Fault::Damage { node, damage } => {
                let files = self.machines[node].change_files(|disk| damage.apply_or_substitute(disk, &mut self.random));
                self.trace
                    .note(Detail::Notes, now, Some(node), || format!("damaged {files:?}"));
                self.notify_process(node, &fault, true);
            }
            Fault::Disaster { servers, remedy } => {
                for node in 0..servers {
                    self.apply_disaster(node, remedy);
                }
            }
            Fault::OneWay { from, to } => self.network.cut(from, to),
            Fault::Partition { one, other } => {
                self.network.cut(one, other);
                self.network.cut(other, one);
            }
            Fault::Loss { percent } => self.network.set_extra_loss(percent),
            Fault::SlowLink { from, to, extra_us } => self.network.set_extra(from, to, extra_us),
            Fault::Break { one, other } => self.streams.break_between(one, other),
            Fault::NewAddress { node } => {
                self.network.move_to_next_subnet(node);
                for other in 0..self.machines.len() {
                    self.streams.break_between(node, other);
                }
            }
            Fault::SlowDisk { node, times } => self.machines[node].disk.set_slowness(times),
            Fault::FailingSync { node, skip } => {
                self.machines[node]
                    .disk
                    .mem()
                    .fail(Call::Sync, skip, 1, io::ErrorKind::Other);
            }
            Fault::FailingWrite { node, skip } => {
                self.machines[node]
                    .disk
                    .mem()
                    .fail(Call::Write, skip, 1, io::ErrorKind::Other);
            }
            Fault::FailingCall { node, calls } => self.machines[node].disk.set_failing(Some(calls)),
            Fault::FailingTruncation { node, .. } => self.machines[node].in_truncation = Some(index),
            Fault::FullDisk { node } => {
                self.machines[node].full += 1;
                self.machines[node].disk.mem().set_free(Some(0));
            }
            Fault::WallJump { node, by_ms } => self.machines[node].clock.jump(by_ms),
            Fault::Drift { node, ppm } => self.machines[node].clock.set_drift(now, ppm),
        }
    }

    pub(super) fn fault_ends(&mut self, index: usize) {
        let planned = &self.plan.faults[index];
        let now = self.schedule.now();
        let fault = planned.fault.clone();
        self.trace.mark(now, &(index, &fault));
        self.trace.note(Detail::Notes, now, None, || format!("over  {fault}"));
        match fault {
            Fault::OnLeader { .. } => unreachable!("it was aimed when it began"),
            Fault::Crash { node, .. } => self.crash_ends(index, node),
            Fault::Pause { node } => self.pause_ends(node),
            Fault::Stall { node, .. }
            | Fault::NoDns { node }
            | Fault::StaleDns { node, .. }
            | Fault::CorruptTree { node } => {
                let faults = &mut self.machines[node].faults;
                faults.remove(
                    faults
                        .iter()
                        .position(|active| *active == fault)
                        .expect("the fault has begun"),
                );
                self.notify_process(node, &fault, false);
            }
            Fault::Disaster { servers, remedy } => {
                for node in (0..servers).filter(|node| !remedy.runs_on(*node)) {
                    self.machines[node].down -= 1;
                    self.boot(node);
                }
            }
            Fault::OneWay { from, to } => self.network.heal(from, to),
            Fault::Partition { one, other } => {
                self.network.heal(one, other);
                self.network.heal(other, one);
            }
            Fault::Loss { .. } => self.network.set_extra_loss(0),
            Fault::SlowLink { from, to, .. } => self.network.set_extra(from, to, 0),
            Fault::Break { .. } | Fault::Stop { .. } | Fault::Damage { .. } | Fault::NewAddress { .. } => {}
            Fault::SlowDisk { node, .. } => self.machines[node].disk.set_slowness(1),
            Fault::FailingSync { node, .. } | Fault::FailingWrite { node, .. } => {
                self.machines[node].disk.mem().clear_faults()
            }
            Fault::FailingCall { node, .. } | Fault::FailingTruncation { node, .. } => {
                let machine = &mut self.machines[node];
                machine.in_truncation.take_if(|fault| *fault == index);
                machine.disk.set_failing(None);
            }
            Fault::FullDisk { node } => {
                let machine = &mut self.machines[node];
                machine.full -= 1;
                if machine.full == 0 {
                    machine.disk.mem().set_free(None);
                }
            }
            Fault::WallJump { node, by_ms } => self.machines[node].clock.jump(-by_ms),
            Fault::Drift { node, .. } => self.machines[node].clock.set_drift(now, 0),
        }
        self.streams.resume();
    }

    pub(super) fn notify_process(&mut self, node: NodeId, fault: &Fault, begins: bool) {
        self.in_context(node, |process, _, context| {
            for it in process.iter_mut() {
                it.on_fault(fault, begins, context);
            }
        });
    }

    /// Applies a disaster to one server. It starts again at once if the operator runs a command on it.
    fn apply_disaster(&mut self, node: NodeId, remedy: Remedy) {
        self.crash(
            node,
            if remedy == (Remedy::Recover { survivor: node }) {
                Crash::Power
            } else {
                Crash::Wiped
            },
        );
        if remedy.runs_on(node) {
            self.machines[node].remedy = Some(remedy);
            self.boot(node);
        } else {
            self.machines[node].down += 1;
        }
    }

    fn plan_crash(&mut self, index: usize, node: NodeId, when: CrashPoint) {
        let machine = &mut self.machines[node];
        match when {
            CrashPoint::Now => self.trigger_crash(index),
            CrashPoint::AtOperation(count) => machine.at_operation = Some((index, machine.disk.operations() + count)),
            CrashPoint::MidTurn(output_count) => machine.mid_turn = Some((index, output_count)),
            CrashPoint::Aimed(count) => machine.aimed = Some((index, count)),
            CrashPoint::InTruncation(_) => machine.in_truncation = Some(index),
        }
    }

    /// Arms the faults that wait for this update of a node's disk.
    pub(super) fn on_critical_update(&mut self, node: NodeId, update: Update) {
        let machine = &mut self.machines[node];
        if let Some((fault, count)) = machine.aimed.take() {
            machine.at_operation = Some((fault, machine.disk.operations() + count));
        }
        let Some(index) = machine.in_truncation.take_if(|_| update == Update::Truncation) else {
            return;
        };
        match self.plan.faults[index].fault {
            Fault::Crash {
                when: CrashPoint::InTruncation(count),
                ..
            } => {
                machine.at_operation = Some((index, machine.disk.operations() + count));
            }
            Fault::FailingTruncation { calls, .. } => machine.disk.set_failing(Some(calls)),
            _ => unreachable!("no other fault waits for a truncation"),
        }
    }

    /// Triggers the planned crash with this index.
    pub(super) fn trigger_crash(&mut self, index: usize) {
        let Fault::Crash { node, how, .. } = self.plan.faults[index].fault else {
            unreachable!("only crash faults are triggered this way")
        };
        self.machines[node].down += 1;
        self.has_struck[index] = true;
        self.crash(node, how);
    }

    fn crash_ends(&mut self, index: usize, node: NodeId) {
        let machine = &mut self.machines[node];
        if std::mem::take(&mut self.has_struck[index]) {
            machine.down -= 1;
            self.boot(node);
            return;
        }
        // The crash was never triggered, so cancel it.
        machine.at_operation = machine.at_operation.filter(|(fault, _)| *fault != index);
        machine.mid_turn = machine.mid_turn.filter(|(fault, _)| *fault != index);
        machine.aimed = machine.aimed.filter(|(fault, _)| *fault != index);
        machine.in_truncation = machine.in_truncation.filter(|fault| *fault != index);
    }

    /// Crashes a process, and possibly its machine. Only its disk survives.
    pub(super) fn crash(&mut self, node: NodeId, how: Crash) {
        let now = self.schedule.now();
        self.trace.mark(now, &(node, how));
        self.trace
            .note(Detail::Notes, now, Some(node), || format!("crashed ({how:?})"));
        let machine = &mut self.machines[node];
        let was_running = machine.node.take().is_some();
        machine.held.clear();
        machine.mid_turn = None;
        machine.at_operation = None;
        machine.aimed = None;
        let is_changed = std::mem::take(&mut machine.are_files_changed);
        match how {
            // Damage bypasses the record of operations, so a power failure would undo it after a server has found it.
            Crash::Process if is_changed => machine.replace_disk(machine.disk.mem().copy()),
            Crash::Process => machine.disk.on_process_death(),
            Crash::Power => machine.replace_disk(machine.disk.mem().crash_by(self.random.bits())),
            Crash::Wiped => machine.replace_disk(MemDisk::without_history()),
        }
        if how != Crash::Process {
            machine.clock.reboot(now, self.random.bits() % SECOND);
        }
        self.schedule_disk_operations(node);
        let goes_off = how != Crash::Process;
        if was_running {
            self.streams.process_ends(&mut self.network, now, node, goes_off);
        } else {
            self.streams.host_mut(node).is_off |= goes_off;
        }
        if was_running || how == Crash::Wiped {
            self.reports.push_back((node, CheckerInput::Crash(how)));
        }
    }

    fn pause_ends(&mut self, node: NodeId) {
        self.machines[node].paused -= 1;
        if self.machines[node].paused > 0 {
            return;
        }
        self.streams.open_windows(node);
        let held = std::mem::take(&mut self.machines[node].held);
        for event in held {
            // If the node crashes on one of these events, the rest are dropped.
            self.deliver(node, event);
        }
    }
}
