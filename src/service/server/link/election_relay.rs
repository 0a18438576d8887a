//! Passes the messages of the election port between the replica and the heartbeat thread, which owns that port.
//!
//! Invariant: messages keep their order in both directions. While the mailbox to the replica is full, the relay stops
//! receiving. The mailbox from the heartbeat thread then fills up too, and that thread stops reading its sockets.

use runtime::notify::Notify;

use super::messages::{FromLink, ToLink};
use crate::mailbox::{Inlet, Outlet};

/// The connection from the link's executor to the heartbeat thread.
pub(super) struct ElectionRelay {
    to_thread: Outlet<ToLink>,
    /// Notified when the mailbox to the replica has room again.
    replica_has_room: Notify,
}

impl ElectionRelay {
    /// Creates a relay that sends commands to `to_thread`.
    pub(super) fn new(to_thread: Outlet<ToLink>) -> ElectionRelay {
        ElectionRelay {
            to_thread,
            replica_has_room: Notify::default(),
        }
    }

    /// Queues a command for the thread, which ignores sockets that are not its own.
    pub(super) fn post(&self, command: ToLink) {
        self.to_thread.post(command);
    }

    /// Sends the queued commands.
    pub(super) fn dispatch(&self) {
        self.to_thread.dispatch();
    }

    /// Resumes [`run`](ElectionRelay::run), because the mailbox to the replica has room again.
    pub(super) fn resume(&self) {
        self.replica_has_room.notify();
    }

    /// Passes the thread's messages to the replica until the thread has stopped.
    pub(super) async fn run(&self, from_thread: Inlet<FromLink>, to_replica: &Outlet<FromLink>) {
        while let Some(messages) = from_thread.receive().await {
            // Wait only once, so that quorum traffic that refills the mailbox cannot starve the election port.
            if to_replica.is_full() {
                self.replica_has_room.wait().await;
            }
            for message in messages {
                to_replica.post(message);
            }
            to_replica.dispatch();
        }
    }
}
