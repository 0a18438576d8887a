//! Lets a script drive the world step by step, and inject faults that were not planned.

use storage::MemDisk;

use super::{Checker, Context, Node, NodeId, World};
use crate::faults::{Fault, Remedy};
use crate::schedule::Micros;

impl<N: Node> World<N> {
    /// Handles the next event that is due by `until`, and returns whether there was one. Without an event, the clock
    /// advances to `until`.
    ///
    /// # Errors
    /// If the checker finds a violation.
    pub fn step(&mut self, checker: &mut impl Checker<N>, until: Micros) -> Result<bool, String> {
        self.deliver_effects_and_reports(checker)?;
        let Some(event) = self.schedule.pop(until) else {
            return Ok(false);
        };
        self.dispatch(event);
        self.deliver_effects_and_reports(checker)?;
        Ok(true)
    }

    /// Begins a fault now. Returns the index with which [`World::end_fault`] ends it.
    pub fn begin_fault(&mut self, fault: Fault) -> usize {
        let index = self.plan.faults.len();
        self.plan.add(self.now(), Micros::MAX, fault);
        self.is_crash_active.push(false);
        self.fault_begins(index);
        index
    }

    /// Ends a fault now.
    pub fn end_fault(&mut self, index: usize) {
        self.fault_ends(index);
    }

    /// Gives the process on `node` a turn, in which `act` runs.
    pub fn act<T>(&mut self, node: NodeId, act: impl FnOnce(&mut N, &mut Context<'_, N>) -> T) -> T {
        let mut result = None;
        self.run_turn(node, |process, _, context| {
            if let Some(process) = process {
                result = Some(act(process, context));
            }
        });
        result.expect("the process is running")
    }

    /// Calls `change` with a machine's files.
    pub fn with_files<T>(&mut self, node: NodeId, change: impl FnOnce(&MemDisk) -> T) -> T {
        self.machines[node].change_files(change)
    }

    /// Replaces all files of a machine whose process is not running.
    pub fn replace_files(&mut self, node: NodeId, files: MemDisk) {
        self.machines[node].replace_disk(files);
    }

    /// Lets the operator run a command at the next boot of a machine, instead of its server.
    pub fn plan_remedy(&mut self, node: NodeId, remedy: Remedy) {
        self.machines[node].remedy = Some(remedy);
    }

    /// Returns the configuration that nodes get at their next boot.
    pub fn setup_mut(&mut self) -> &mut N::Setup {
        &mut self.setup
    }
}
