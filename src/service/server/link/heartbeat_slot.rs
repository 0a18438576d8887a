//! The heartbeat that the replica has prepared for its next stall. The link stores it, and `heartbeat` sends it.

use std::cell::RefCell;
use std::rc::Rc;

use runtime::notify::Notify;

use super::messages::Heartbeat;

/// Holds the latest heartbeat.
#[derive(Default)]
pub(super) struct HeartbeatSlot {
    heartbeat: RefCell<Option<Rc<Heartbeat>>>,
    /// Notified when `heartbeat` is set.
    replaced: Notify,
}

impl HeartbeatSlot {
    /// Replaces the heartbeat.
    pub(super) fn set(&self, heartbeat: Rc<Heartbeat>) {
        self.heartbeat.replace(Some(heartbeat));
        self.replaced.notify();
    }

    /// Removes the heartbeat, so that none is sent any more.
    pub(super) fn clear(&self) {
        self.heartbeat.take();
    }

    /// Returns the heartbeat, if there is a member to send it to.
    pub(super) fn get(&self) -> Option<Rc<Heartbeat>> {
        let heartbeat = self.heartbeat.borrow().clone();
        heartbeat.filter(|heartbeat| !heartbeat.sockets.is_empty())
    }

    /// Waits until the replica has prepared another heartbeat.
    pub(super) async fn replaced(&self) {
        self.replaced.wait().await;
    }
}
