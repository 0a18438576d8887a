//! The connections of a link by their id, from the start of a dial until they are closed.
//!
//! Invariant: a socket that is not in the table produces no messages. An open socket that has got bytes from the
//! replica since its last flush is listed as unsent, exactly once.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use runtime::notify::Notify;

use super::messages::SocketId;
use super::socket::Socket;

/// The connections that are open or being established.
#[derive(Default)]
pub(super) struct SocketTable {
    states: RefCell<BTreeMap<SocketId, SocketState>>,
    /// Sockets that had bytes appended since the last flush.
    unsent: RefCell<Vec<Rc<Socket>>>,
}

/// An entry of the table.
pub(super) enum SocketState {
    /// The connection is being established.
    Dialling(Rc<Dialling>),
    /// The connection is established.
    Open(Rc<Socket>),
}

/// An outgoing connection that is not established yet.
#[derive(Default)]
pub(super) struct Dialling {
    /// Notified to abort the attempt.
    hangup: Notify,
    /// Bytes that the replica sent in the meantime.
    waiting: RefCell<Vec<Bytes>>,
    /// Notified whenever bytes are added to `waiting`.
    has_bytes: Notify,
    /// Whether `Opened` was reported while authentication is still pending.
    is_reported_open: Cell<bool>,
}

impl SocketTable {
    /// Adds a connection that is about to be dialled.
    ///
    /// # Panics
    /// If `id` is in use.
    pub(super) fn begin_dial(&self, id: SocketId) -> Rc<Dialling> {
        let dialling = Rc::new(Dialling::default());
        let state = SocketState::Dialling(Rc::clone(&dialling));
        let before = self.states.borrow_mut().insert(id, state);
        assert!(before.is_none(), "the replica has dialled {id:?} before");
        dialling
    }

    /// Adds an established connection.
    pub(super) fn insert(&self, socket: Rc<Socket>) {
        self.states.borrow_mut().insert(socket.id, SocketState::Open(socket));
    }

    /// Removes a connection, after which nothing may be reported about it.
    pub(super) fn remove(&self, id: SocketId) -> Option<SocketState> {
        self.states.borrow_mut().remove(&id)
    }

    /// Returns the ids of all connections, in ascending order.
    pub(super) fn ids(&self) -> Vec<SocketId> {
        self.states.borrow().keys().copied().collect()
    }

    /// Borrows a connection if it is established.
    #[inline]
    pub(super) fn get_open(&self, id: SocketId) -> Option<Ref<'_, Rc<Socket>>> {
        let found = Ref::filter_map(self.states.borrow(), |states| match states.get(&id) {
            Some(SocketState::Open(socket)) => Some(socket),
            Some(SocketState::Dialling(_)) | None => None,
        });
        found.ok()
    }

    /// Queues bytes for a connection.
    ///
    /// # Errors
    /// There is no such connection. The bytes are returned.
    #[inline]
    pub(super) fn push(&self, id: SocketId, bytes: Bytes) -> Result<(), Bytes> {
        match self.states.borrow().get(&id) {
            Some(SocketState::Open(socket)) => {
                socket.push(bytes);
                let was_listed = socket.is_listed.replace(true);
                if !was_listed {
                    self.unsent.borrow_mut().push(Rc::clone(socket));
                }
            }
            Some(SocketState::Dialling(dialling)) => {
                dialling.waiting.borrow_mut().push(bytes);
                dialling.has_bytes.notify();
            }
            None => return Err(bytes),
        }
        Ok(())
    }

    /// Whether any socket has bytes that wait for a flush.
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.borrow().is_empty()
    }

    /// Empties the list of unsent sockets, and calls `flush` for those that are still open. `flush` must not queue
    /// bytes.
    pub(super) fn flush_unsent(&self, flush: impl Fn(&Rc<Socket>)) {
        for socket in self.unsent.borrow_mut().drain(..) {
            socket.is_listed.set(false);
            if socket.is_open() {
                flush(&socket);
            }
        }
    }

    /// Wakes the readers that wait for the replica to catch up.
    pub(super) fn resume_reading(&self) {
        for state in self.states.borrow().values() {
            if let SocketState::Open(socket) = state {
                socket.resume_reading();
            }
        }
    }
}

impl Dialling {
    /// Records that the replica has been sent `Opened`.
    pub(super) fn set_reported_open(&self) {
        self.is_reported_open.set(true);
    }

    /// Whether the replica has been sent `Opened` already.
    pub(super) fn is_reported_open(&self) -> bool {
        self.is_reported_open.get()
    }

    /// Waits for the first bytes that the replica sends, and takes them.
    pub(super) async fn first_bytes(&self) -> Bytes {
        while self.waiting.borrow().is_empty() {
            self.has_bytes.wait().await;
        }
        self.waiting.borrow_mut().remove(0)
    }

    /// Takes the bytes that the replica has sent so far.
    pub(super) fn take_waiting(&self) -> Vec<Bytes> {
        self.waiting.take()
    }

    /// Aborts the attempt. With `finish`, an attempt that was reported as open continues, so that the last message is
    /// still delivered.
    pub(super) fn close(&self, finish: bool) {
        let continues = finish && self.is_reported_open();
        if !continues {
            self.hangup.notify();
        }
    }

    /// Waits until the attempt is aborted.
    pub(super) async fn aborted(&self) {
        self.hangup.wait().await;
    }
}
