//! Lets the simulator's checks see what a server decides. A real server has no monitor.
//!
//! A monitor belongs to a thread, as a simulated [environment](runtime::environment) does.

use std::cell::RefCell;
use std::rc::Rc;

use ids::Sid;
use tree::tree::Tree;
use tree::txn::Txn;
use zab::outbox::Epochs;

use crate::mailbox::messages::{ToFrontend, ToLog, ToReplica};

/// The most sessions or connections whose invariants are checked after a turn. Only a server with a monitor checks
/// them.
pub(crate) const CHECKED_MAX: usize = 16;

/// Observes one server. Its methods may be called while a role is borrowed.
pub trait Monitor {
    /// The server has recovered `generation` of its state. If that `is_damaged`, the tree is empty.
    fn on_loaded(&self, tree: &Tree, epochs: Epochs, generation: u64, is_damaged: bool);
    /// The replica receives a message from a frontend.
    fn on_request(&self, message: &ToReplica);
    /// The frontend with index `frontend` receives a message from the replica.
    fn on_reply(&self, frontend: u16, message: &ToFrontend);
    /// A frontend has applied a transaction to its tree.
    fn on_applied(&self, txn: &Txn, tree: &Tree);
    /// A standalone replica appends a transaction to its log.
    fn on_appended(&self, txn: &Txn);
    /// The replica sends an entry or a command to the log.
    fn on_log_command(&self, command: &ToLog);
    /// The replica announces a transaction to the frontends.
    fn on_announced(&self, txn: &Txn);
    /// The replica sends a message to all frontends.
    fn on_broadcast(&self, message: &ToFrontend);
    /// The replica replaces its tree with `tree`.
    fn on_tree_replaced(&self, tree: &Tree);
    /// The leader starts a handover to `successor`, for a transfer or for a priority.
    fn on_successor_chosen(&self, successor: Sid);
}

thread_local! {
    static MONITOR: RefCell<Option<Rc<dyn Monitor>>> = const { RefCell::new(None) };
}

/// Sets or removes the monitor of the executors that run on this thread.
pub fn set(monitor: Option<Rc<dyn Monitor>>) {
    MONITOR.set(monitor);
}

/// Calls `report` if there is a monitor.
#[inline]
pub(crate) fn notify(report: impl FnOnce(&dyn Monitor)) {
    MONITOR.with_borrow(|monitor| {
        if let Some(monitor) = monitor.as_deref() {
            report(monitor);
        }
    });
}
