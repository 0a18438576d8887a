//! Lets the simulator inspect the roles between turns, when none is borrowed. A real server has no inspector.

use std::cell::RefCell;
use std::rc::Rc;

use super::Roles;

/// Inspects the executors that run on one thread.
pub trait Inspector {
    /// An executor has ended a turn of this many units of work.
    fn on_turn(&self, roles: &Roles, work: u64);
}

thread_local! {
    static INSPECTOR: RefCell<Option<Rc<dyn Inspector>>> = const { RefCell::new(None) };
}

/// Sets or removes this thread's inspector.
pub fn set(inspector: Option<Rc<dyn Inspector>>) {
    INSPECTOR.set(inspector);
}

/// Reports the end of a turn to this thread's inspector, if there is one.
#[inline]
pub(super) fn on_turn(roles: &Roles, work: u64) {
    INSPECTOR.with_borrow(|inspector| {
        if let Some(inspector) = inspector {
            inspector.on_turn(roles, work);
        }
    });
}
