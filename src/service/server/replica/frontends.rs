//! The replica's mailboxes to the frontends.
//!
//! Invariant: no message overtakes a transaction that was announced before it.

use std::cell::RefCell;
use std::sync::Arc;

use tree::code::Code;
use tree::tree::Tree;

use crate::mailbox::Outlet;
use crate::mailbox::messages::{ClientConn, Committed, ReplyTo, ToFrontend};
use crate::monitor;

/// The mailboxes, by the index of their frontend.
pub(crate) struct Frontends {
    outlets: Vec<Outlet<ToFrontend>>,
    /// The announced transactions that have not been posted yet. They are posted as one message.
    gathered: RefCell<Vec<Committed>>,
}

impl Frontends {
    /// Wraps the mailboxes, which must be in the order of the frontends.
    pub(crate) fn new(outlets: Vec<Outlet<ToFrontend>>) -> Frontends {
        Frontends {
            outlets,
            gathered: RefCell::default(),
        }
    }

    /// Iterates over the mailboxes.
    ///
    /// # Panics
    /// If gathered transactions have not been posted, because a message could then overtake them.
    pub(crate) fn outlets(&self) -> impl Iterator<Item = &Outlet<ToFrontend>> {
        assert!(
            self.gathered.borrow().is_empty(),
            "announced transactions are posted first"
        );
        self.outlets.iter()
    }

    /// Adds an announced transaction to the next message for all frontends.
    #[inline]
    pub(crate) fn gather(&self, committed: Committed) {
        self.gathered.borrow_mut().push(committed);
    }

    /// Posts the gathered transactions to every frontend.
    pub(crate) fn post_gathered(&self) {
        let gathered = &mut *self.gathered.borrow_mut();
        if !gathered.is_empty() {
            let batch: Arc<[Committed]> = gathered.drain(..).collect();
            for outlet in &self.outlets {
                outlet.post(ToFrontend::Committed(Arc::clone(&batch)));
            }
        }
    }

    /// Posts a message to one frontend, after the gathered transactions.
    pub(crate) fn post(&self, frontend: u16, message: ToFrontend) {
        self.post_gathered();
        self.outlets[usize::from(frontend)].post(message);
    }

    /// Posts a message to every frontend. `message` is called once for each.
    pub(crate) fn post_to_all(&self, message: impl Fn() -> ToFrontend) {
        monitor::notify(|monitor| monitor.on_broadcast(&message()));
        for outlet in self.outlets() {
            outlet.post(message());
        }
    }

    /// Answers a request with an error.
    pub(crate) fn refuse(&self, reply_to: ReplyTo, code: Code) {
        let ReplyTo { origin, request_id } = reply_to;
        self.post(origin.frontend, ToFrontend::Refused(origin.conn, request_id, code));
    }

    /// Gives up a request without a reply. Its connection closes after the earlier replies.
    pub(crate) fn drop_request(&self, reply_to: ReplyTo) {
        let ReplyTo { origin, request_id } = reply_to;
        self.post(origin.frontend, ToFrontend::Dropped(origin.conn, request_id));
    }

    /// Closes a connection without a reply.
    pub(crate) fn disconnect(&self, origin: ClientConn) {
        self.post(origin.frontend, ToFrontend::Disconnect(origin.conn));
    }

    /// Closes a connection that no longer owns its session, and drops its request `reply_to` without a reply.
    pub(crate) fn reject_former_owner(&self, reply_to: ReplyTo) {
        self.disconnect(reply_to.origin);
        self.drop_request(reply_to);
    }

    /// Gives every frontend a new tree, and returns the replica's copy.
    pub(crate) fn distribute(&self, tree: Tree) -> Tree {
        monitor::notify(|monitor| monitor.on_tree_replaced(&tree));
        let tree = Arc::new(tree);
        for outlet in self.outlets() {
            let message = if outlet.is_near() {
                ToFrontend::Replaced
            } else {
                ToFrontend::Replace(Arc::clone(&tree))
            };
            outlet.post(message);
        }
        Arc::unwrap_or_clone(tree)
    }
}
