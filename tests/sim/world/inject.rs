//! Applies each planned fault to the world when it begins, and reverts it when it ends.

use std::io;

use storage::MemDisk;
use storage::mem::Call;

use super::{CheckerInput, Machine, Node, NodeId, PendingCrash, ScheduledEvent, World};
use crate::faults::Fault;
use crate::schedule::Micros;
use crate::trace::Detail;

/// The interval at which a fault that targets the leader checks whether there is a leader yet. It is less than a
/// packet's latency.
const LEADER_POLL: Micros = 40;

impl<N: Node> Machine<N> {
    /// Gives the machine a disk with other contents, and with the same faults.
    pub(super) fn replace_disk(&mut self, mem: MemDisk) {
        if self.full_disk_faults > 0 {
            mem.set_free(Some(0));
        }
        self.disk.replace(mem);
    }

    /// Calls `change` with the machine's files.
    pub(super) fn change_files<T>(&mut self, change: impl FnOnce(&MemDisk) -> T) -> T {
        let result = change(self.disk.mem());
        self.are_files_changed = self.process.is_some();
        if self.process.is_none() {
            // Copying the files makes the change durable. Otherwise a power failure would undo the change, like a write
            // that was never synced.
            self.replace_disk(self.disk.mem().copy());
        }
        result
    }

    /// Arms the planned crash with the index `fault`, for `count` disk operations from now.
    pub(super) fn crash_after_operations(&mut self, fault: usize, count: u64) {
        let count = self.disk.operations() + count;
        self.crash_at_operation = Some(PendingCrash { fault, count });
    }

    /// Makes one `call` of the disk fail, after `skip` successful ones.
    fn fail_call(&self, call: Call, skip: usize) {
        let failures = 1;
        self.disk.mem().fail(call, skip, failures, io::ErrorKind::Other);
    }

    /// Begins a fault that keeps the disk full.
    fn begin_full_disk(&mut self) {
        self.full_disk_faults += 1;
        self.disk.mem().set_free(Some(0));
    }

    /// Ends a fault that keeps the disk full. The disk has space again after the last one.
    fn end_full_disk(&mut self) {
        self.full_disk_faults -= 1;
        if self.full_disk_faults == 0 {
            self.disk.mem().set_free(None);
        }
    }

    /// Ends the fault with this index that makes one call fail, whether that call has happened or not.
    fn end_failing_call(&mut self, index: usize) {
        self.truncation_fault.take_if(|fault| *fault == index);
        self.disk.set_failing(None);
    }

    /// Removes an active fault that the process models.
    fn remove_fault(&mut self, fault: &Fault) {
        let position = self.faults.iter().position(|active| active == fault);
        self.faults.remove(position.expect("the fault has begun"));
    }
}

impl<N: Node> World<N> {
    /// Begins the planned fault with this index. One that is aimed at the leader finds its target now, or waits for
    /// one.
    pub(super) fn fault_begins(&mut self, index: usize) {
        let now = self.schedule.now();
        if let Fault::OnLeader { servers, fault } = self.plan.faults[index].fault {
            let leader = (0..servers).find(|&node| self.node(node).is_some_and(N::leads));
            let has_time = now + LEADER_POLL < self.plan.faults[index].end;
            if leader.is_none() && fault.waits_for_leader() && has_time {
                self.schedule.after(LEADER_POLL, ScheduledEvent::FaultBegins(index));
                return;
            }

            let target = leader.unwrap_or(servers - 1);
            let aimed = fault.aim(target, servers);
            self.plan.faults[index].fault = aimed.clone();
            self.checker_inputs
                .push_back((target, CheckerInput::Aimed(index, aimed)));
        }

        let fault = self.plan.faults[index].fault.clone();
        self.trace.mark(now, &fault);
        self.trace.note(Detail::Notes, now, None, || format!("FAULT {fault}"));
        self.apply_fault(index, fault);
    }

    fn apply_fault(&mut self, index: usize, fault: Fault) {
        let now = self.schedule.now();
        match fault {
            Fault::OnLeader { .. } => unreachable!("it has been aimed"),
            Fault::Crash { node, when, .. } => self.crash_begins(index, node, when),
            Fault::Pause { node } => self.machines[node].pause_faults += 1,
            Fault::Stall { node, .. }
            | Fault::NoDns { node }
            | Fault::StaleDns { node, .. }
            | Fault::StopWhileJoining { node }
            | Fault::CorruptTree { node } => {
                self.notify_fault_begins(node, &fault);
                self.machines[node].faults.push(fault);
            }
            Fault::Stop { node } => self.notify_fault_begins(node, &fault),
            Fault::Damage { node, damage } => {
                let files = self.machines[node].change_files(|disk| damage.apply_or_substitute(disk, &mut self.random));
                self.note(node, || format!("damaged {files:?}"));
                self.checker_inputs.push_back((node, CheckerInput::Damaged(files)));
                self.notify_fault_begins(node, &fault);
            }
            Fault::Disaster { servers, remedy } => self.disaster_begins(servers, remedy),
            Fault::OneWay { from, to } => self.network.cut(from, to),
            Fault::Partition { one, other } => {
                self.network.cut(one, other);
                self.network.cut(other, one);
            }
            Fault::Loss { percent } => self.network.set_extra_loss(percent),
            Fault::SlowLink { from, to, extra_us } => self.network.set_extra(from, to, extra_us),
            Fault::NarrowLink { from, to, byte_us } => self.network.set_byte_time(from, to, byte_us),
            Fault::Break { one, other } => self.streams.break_between(one, other),
            Fault::CachedAddress { node } => self.network.cache_address(node),
            Fault::NewAddress { node } => {
                self.network.move_to_next_subnet(node);
                for other in 0..self.machines.len() {
                    self.streams.break_between(node, other);
                }
            }
            Fault::SlowDisk { node, times } => self.machines[node].disk.set_slowness(times),
            Fault::FailingSync { node, skip } => self.machines[node].fail_call(Call::Sync, skip),
            Fault::FailingWrite { node, skip } => self.machines[node].fail_call(Call::Write, skip),
            Fault::FailingCall { node, calls } => self.machines[node].disk.set_failing(Some(calls)),
            Fault::FailingTruncation { node, .. } => self.machines[node].truncation_fault = Some(index),
            Fault::FullDisk { node } => self.machines[node].begin_full_disk(),
            Fault::WallJump { node, by_ms } => self.machines[node].clock.jump(by_ms),
            Fault::Drift { node, ppm } => self.machines[node].clock.set_drift(now, ppm),
            Fault::Intervention { node, intervention } => self.intervene(node, intervention),
            Fault::LostList { node } => self.machines[node].faults.push(fault),
            Fault::Outsider { node, outsider } => self.outsider_begins(node, outsider),
            Fault::TakenAddress { node, by } => self.network.set_taken_by(node, Some(by)),
        }
    }

    /// Reverts the planned fault with this index, and resumes the connections that it has stalled.
    pub(super) fn fault_ends(&mut self, index: usize) {
        let now = self.schedule.now();
        let fault = self.plan.faults[index].fault.clone();
        self.trace.mark(now, &(index, &fault));
        self.trace.note(Detail::Notes, now, None, || format!("over  {fault}"));
        self.revert_fault(index, fault);
        self.streams.resume();
    }

    fn revert_fault(&mut self, index: usize, fault: Fault) {
        let now = self.schedule.now();
        match fault {
            Fault::OnLeader { .. } => unreachable!("it was aimed when it began"),
            Fault::Crash { node, .. } => self.crash_ends(index, node),
            Fault::Pause { node } => self.pause_ends(node),
            Fault::Stall { node, .. }
            | Fault::NoDns { node }
            | Fault::StaleDns { node, .. }
            | Fault::StopWhileJoining { node }
            | Fault::CorruptTree { node } => {
                self.machines[node].remove_fault(&fault);
                self.notify_fault_ends(node, &fault);
            }
            Fault::Disaster { servers, remedy } => self.disaster_ends(servers, remedy),
            Fault::OneWay { from, to } => self.network.heal(from, to),
            Fault::Partition { one, other } => {
                self.network.heal(one, other);
                self.network.heal(other, one);
            }
            Fault::CachedAddress { node } => self.network.expire_address(node),
            Fault::Loss { .. } => self.network.set_extra_loss(0),
            Fault::SlowLink { from, to, .. } => self.network.set_extra(from, to, 0),
            Fault::NarrowLink { from, to, .. } => self.network.set_byte_time(from, to, 0),
            Fault::Break { .. }
            | Fault::Stop { .. }
            | Fault::Damage { .. }
            | Fault::NewAddress { .. }
            | Fault::Intervention { .. } => {}
            Fault::SlowDisk { node, .. } => self.machines[node].disk.set_slowness(1),
            Fault::FailingSync { node, .. } | Fault::FailingWrite { node, .. } => {
                self.machines[node].disk.mem().clear_faults();
            }
            Fault::FailingCall { node, .. } | Fault::FailingTruncation { node, .. } => {
                self.machines[node].end_failing_call(index);
            }
            Fault::FullDisk { node } => self.machines[node].end_full_disk(),
            Fault::WallJump { node, by_ms } => self.machines[node].clock.jump(-by_ms),
            Fault::Drift { node, .. } => self.machines[node].clock.set_drift(now, 0),
            Fault::LostList { node } => self.machines[node].remove_fault(&fault),
            Fault::Outsider { node, .. } => self.outsider_ends(node),
            Fault::TakenAddress { node, .. } => self.network.set_taken_by(node, None),
        }
    }

    /// Notifies the process on `node`, if there is one, that a fault which it models begins.
    pub(super) fn notify_fault_begins(&mut self, node: NodeId, fault: &Fault) {
        self.notify_process(node, fault, true);
    }

    /// Notifies the process on `node`, if there is one, that a fault which it models ends.
    fn notify_fault_ends(&mut self, node: NodeId, fault: &Fault) {
        self.notify_process(node, fault, false);
    }

    fn notify_process(&mut self, node: NodeId, fault: &Fault, begins: bool) {
        self.run_turn(node, |process, _, context| {
            if let Some(process) = process {
                process.on_fault(fault, begins, context);
            }
        });
    }

    /// Ends one pause. After the last one, the process gets the events that have waited for it.
    fn pause_ends(&mut self, node: NodeId) {
        self.machines[node].pause_faults -= 1;
        if self.machines[node].pause_faults > 0 {
            return;
        }
        self.streams.open_windows(node);
        let held_events = std::mem::take(&mut self.machines[node].held_events);
        for event in held_events {
            // If the node crashes on one of these events, the rest are dropped.
            self.deliver(node, event);
        }
    }
}
