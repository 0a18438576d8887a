//! Mailboxes between roles, written once for roles on one executor and on two.
//!
//! Flow       `Ends` on the way to an executor's thread -> `connect` -> `Outlet::post` all through a turn -> `Outlet::dispatch`
//!            at its end -> `Inlet`.
//! Near       a queue. Its posts are taken in the turn that made them (`drain`), or by a task (`receive`), which may be slower
//!            than who posts: then it has the bound of a far one.
//! Far        a bounded channel of batches. A turn's posts leave as one batch, so that waking the other core is paid once.
//! Invariant  messages arrive in the order in which they were posted; none is lost while both ends live.
//! Bound      [`BATCHES_MAX`] batches of at most [`BATCH_LEN_MAX`] messages or [`BATCH_MAX_BYTES`] are under way. What is
//!            posted beyond waits at the sender, whose `is_full` then says so: the role takes nothing more in until
//!            there is room. What one turn can still post is bounded by the turn.
//! Absent     a timer: a batch leaves at the end of its turn, alone or not. Delivery to a role that has ended: dropped.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::{iter, mem};

use glommio::channels::shared_channel::{self, ConnectedReceiver, ConnectedSender, SharedReceiver, SharedSender};
use glommio::{GlommioError, ResourceType};

use crate::task::notify::Notify;

/// Batches under way in one mailbox.
pub const BATCHES_MAX: usize = 64;

/// Messages in one batch: some 100 us of work, after which the receiver lets others have their turn.
pub const BATCH_LEN_MAX: usize = 128;

/// Bytes in one batch beyond which it is closed. One message alone may be larger (`jute.maxbuffer`).
pub const BATCH_MAX_BYTES: usize = 256 * 1024;

/// What a message keeps in memory beside itself.
pub trait Weigh {
    /// Its payload in bytes; 0 for what has none worth counting.
    fn weight_bytes(&self) -> usize;
}

/// The sending end. Used by one role.
pub struct Outlet<T: Send + 'static>(Sending<T>);

enum Sending<T: Send + 'static> {
    Near(Rc<Near<T>>),
    Far(Rc<Far<T>>),
}

/// The receiving end.
pub enum Inlet<T: Send + 'static> {
    /// From a role on the same executor.
    Near(Rc<Near<T>>),
    /// From another executor.
    Far(ConnectedReceiver<Vec<T>>),
}

/// A mailbox within an executor.
pub struct Near<T> {
    queue: RefCell<VecDeque<T>>,
    waiting_bytes: Cell<usize>,
    bell: Notify,
    /// A task takes what is posted, and may fall behind.
    has_task: Cell<bool>,
    /// Rung when that task has taken what was waiting.
    relief: Rc<Notify>,
}

struct Far<T: Send + 'static> {
    sender: ConnectedSender<Vec<T>>,
    /// Posted and not yet in a batch under way.
    waiting: RefCell<Vec<T>>,
    waiting_bytes: Cell<usize>,
    /// The channel was found full: the task has taken over, so that order is kept.
    is_stuck: Cell<bool>,
    stuck: Notify,
    /// Rung when the channel has room again.
    relief: Rc<Notify>,
}

/// A mailbox between two roles on one executor. `relief` is rung whenever a full one has room again.
pub fn near<T: Send + 'static>(relief: Rc<Notify>) -> (Outlet<T>, Inlet<T>) {
    let near = Rc::new(Near {
        queue: RefCell::default(),
        waiting_bytes: Cell::new(0),
        bell: Notify::default(),
        has_task: Cell::new(false),
        relief,
    });
    (Outlet(Sending::Near(Rc::clone(&near))), Inlet::Near(near))
}

/// What one executor takes to its thread of a mailbox: both ends, where both roles live there, or one.
pub enum Ends<T: Send + 'static> {
    /// Who posts and who receives share the executor.
    Both,
    /// Who posts lives there.
    Outlet(SharedSender<Vec<T>>),
    /// Who receives lives there.
    Inlet(SharedReceiver<Vec<T>>),
}

impl<T: Send + 'static> Ends<T> {
    /// Of a mailbox between two executors: the sender's, and the receiver's.
    pub fn apart() -> (Ends<T>, Ends<T>) {
        let (sender, receiver) = shared_channel::new_bounded(BATCHES_MAX);
        (Ends::Outlet(sender), Ends::Inlet(receiver))
    }
}

impl<T: Send + Weigh + 'static> Ends<T> {
    /// Makes them usable, on the executor where they belong. Waits until the other end is connected, too: whoever connects
    /// several mailboxes does it in one order everywhere. `relief` is rung whenever a full mailbox has room again.
    pub async fn connect(self, relief: &Rc<Notify>) -> (Option<Outlet<T>>, Option<Inlet<T>>) {
        match self {
            Ends::Both => {
                let (outlet, inlet) = near(Rc::clone(relief));
                (Some(outlet), Some(inlet))
            }
            Ends::Outlet(sender) => {
                let far = Rc::new(Far {
                    sender: sender.connect().await,
                    waiting: RefCell::new(Vec::new()),
                    waiting_bytes: Cell::new(0),
                    is_stuck: Cell::new(false),
                    stuck: Notify::default(),
                    relief: Rc::clone(relief),
                });
                glommio::spawn_local(Rc::clone(&far).deliver()).detach();
                (Some(Outlet(Sending::Far(far))), None)
            }
            Ends::Inlet(receiver) => (None, Some(Inlet::Far(receiver.connect().await))),
        }
    }
}

impl<T: Send + Weigh + 'static> Outlet<T> {
    /// Hands a message over. It leaves with the next `dispatch`.
    pub fn post(&self, message: T) {
        match &self.0 {
            Sending::Near(near) => {
                near.waiting_bytes.set(near.waiting_bytes.get() + message.weight_bytes());
                near.queue.borrow_mut().push_back(message);
                near.bell.ring();
            }
            Sending::Far(far) => {
                far.waiting_bytes.set(far.waiting_bytes.get() + message.weight_bytes());
                far.waiting.borrow_mut().push(message);
            }
        }
    }

    /// Sends what was posted, as far as there is room. Waits for nothing.
    pub fn dispatch(&self) {
        if let Sending::Far(far) = &self.0 {
            far.dispatch();
        }
    }

    /// Whether so much waits here that the role should take nothing more in.
    pub fn is_full(&self) -> bool {
        match &self.0 {
            Sending::Near(near) => near.is_full(),
            Sending::Far(far) => far.is_stuck.get() && far.has_a_whole_batch(),
        }
    }
}

impl<T: Send + 'static> Outlet<T> {
    /// Whether who receives lives on the same executor.
    pub fn is_near(&self) -> bool {
        matches!(self.0, Sending::Near(_))
    }

    /// Whether everything that was posted is under way. An executor that ended before would take the rest with it.
    pub fn is_drained(&self) -> bool {
        match &self.0 {
            Sending::Near(near) => near.queue.borrow().is_empty(),
            Sending::Far(far) => far.waiting.borrow().is_empty() && !far.is_stuck.get(),
        }
    }
}

impl<T: Send + Weigh + 'static> Far<T> {
    fn has_a_whole_batch(&self) -> bool {
        self.waiting.borrow().len() >= BATCH_LEN_MAX || self.waiting_bytes.get() >= BATCH_MAX_BYTES
    }

    fn dispatch(&self) {
        while !self.is_stuck.get() {
            let Some(batch) = self.cut_batch() else { return };
            // A receiver that has ended wants nothing more.
            if let Err(GlommioError::WouldBlock(ResourceType::Channel(batch))) = self.sender.try_send(batch) {
                self.put_back(batch);
                self.is_stuck.set(true);
                self.stuck.ring();
            }
        }
    }

    /// Takes the front of what waits: everything, unless that is more than a batch.
    fn cut_batch(&self) -> Option<Vec<T>> {
        let waiting = &mut *self.waiting.borrow_mut();
        if waiting.is_empty() {
            return None;
        }
        let (mut len, mut bytes) = (0, 0);
        while len < waiting.len().min(BATCH_LEN_MAX) && bytes < BATCH_MAX_BYTES {
            bytes += waiting[len].weight_bytes();
            len += 1;
        }
        let rest = if len == waiting.len() { Vec::new() } else { waiting.split_off(len) };
        self.waiting_bytes.set(self.waiting_bytes.get() - bytes);
        Some(mem::replace(waiting, rest))
    }

    fn put_back(&self, mut batch: Vec<T>) {
        let waiting = &mut *self.waiting.borrow_mut();
        let bytes: usize = batch.iter().map(Weigh::weight_bytes).sum();
        self.waiting_bytes.set(self.waiting_bytes.get() + bytes);
        batch.append(waiting);
        *waiting = batch;
    }

    /// Takes over when the channel is full, until everything that waits is under way.
    async fn deliver(self: Rc<Self>) {
        loop {
            self.stuck.wait().await;
            while let Some(batch) = self.cut_batch() {
                if self.sender.send(batch).await.is_err() {
                    self.waiting.borrow_mut().clear();
                    self.waiting_bytes.set(0);
                }
            }
            self.is_stuck.set(false);
            self.relief.ring();
        }
    }
}

impl<T> Near<T> {
    fn is_full(&self) -> bool {
        let has_many = || self.queue.borrow().len() >= BATCHES_MAX * BATCH_LEN_MAX;
        self.has_task.get() && (self.waiting_bytes.get() >= BATCHES_MAX * BATCH_MAX_BYTES || has_many())
    }
}

impl<T: Send + 'static> Inlet<T> {
    /// Whether who posts lives on the same executor.
    pub fn is_near(&self) -> bool {
        matches!(self, Inlet::Near(_))
    }

    /// What was posted to a near mailbox, and is while it is gone through. `None` if that is nothing.
    ///
    /// # Panics
    /// On a far one: its messages come to a task.
    pub fn drain(&self) -> Option<impl Iterator<Item = T>> {
        let first = self.pop()?;
        Some(iter::once(first).chain(iter::from_fn(|| self.pop())))
    }

    /// The next message of a near mailbox, if there is one.
    ///
    /// # Panics
    /// As [`drain`](Inlet::drain).
    pub fn pop(&self) -> Option<T> {
        match self {
            Inlet::Near(near) => near.queue.borrow_mut().pop_front(),
            Inlet::Far(_) => unreachable!("a task receives what comes from another executor"),
        }
    }

    /// Waits for messages and takes them. `None` when no more will come.
    ///
    /// # Cancel safety
    /// Dropping the wait loses nothing.
    pub async fn receive(&self) -> Option<Vec<T>> {
        match self {
            Inlet::Near(near) => loop {
                near.has_task.set(true);
                let was_full = near.is_full();
                let queue = mem::take(&mut *near.queue.borrow_mut());
                near.waiting_bytes.set(0);
                if was_full {
                    near.relief.ring();
                }
                if !queue.is_empty() {
                    return Some(queue.into());
                }
                near.bell.wait().await;
            },
            Inlet::Far(receiver) => receiver.recv().await,
        }
    }
}

pub mod messages;
#[cfg(test)]
mod tests;
