//! Mailboxes between roles, with one interface whether the roles share an executor or not.
//!
//! [`MailboxEnds`] is moved to an executor's thread and connected there. The sender calls [`Outlet::post`] during a
//! turn and [`Outlet::dispatch`] at its end. The receiver reads from the [`Inlet`]. There are two kinds of mailbox:
//!
//! - A *near* mailbox is a queue within one executor. It is emptied in the same turn (`drain`), or by a task
//!   (`receive`). A task can fall behind, so in that case the bounds below apply too.
//! - A *far* mailbox is a bounded channel of batches between two executors. A turn's messages are batched, so that the
//!   other executor is woken only once. There is no timer: even a single message is sent at the end of its turn.
//!   The channel holds no lock while it wakes the receiver, which would otherwise have to wait for that lock at once.
//!
//! Invariant: messages arrive in the order in which they were posted, and none is lost while both ends exist. Messages
//! for a role that has stopped are dropped.
//!
//! At most [`BATCHES_MAX`] batches are in flight, each limited to [`BATCH_LEN_MAX`] messages or [`BATCH_MAX_BYTES`].
//! Further messages are queued at the sender, and [`Outlet::is_full`] returns true. The sending role then takes no more
//! input until there is room, so the excess is limited to what one turn posts. The exception is a member's mailbox to
//! its log, which `replica/log_backlog.rs` limits.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::{iter, mem};

use futures_channel::mpsc::{self, Receiver, SendError, Sender};
use futures_lite::StreamExt as _;
use runtime::notify::Notify;

/// The maximum number of batches in flight in one mailbox.
pub(crate) const BATCHES_MAX: usize = 64;

/// The maximum number of messages in a batch. This is about 100 us of work, after which the receiver yields.
pub const BATCH_LEN_MAX: usize = 128;

/// A batch is closed once it reaches this size. A single message may be larger (`jute.maxbuffer`).
pub(crate) const BATCH_MAX_BYTES: usize = 256 * 1024;

/// Reports a message's heap size, which counts towards the mailbox's byte limits.
pub trait Weigh {
    /// Returns the payload size in bytes, or 0 if it is negligible. A message that causes much work may report more.
    fn weight_bytes(&self) -> usize;
}

/// The sending end of a mailbox. Used by one role.
pub struct Outlet<T: Send + 'static>(Sending<T>);

enum Sending<T: Send + 'static> {
    Near(Rc<Near<T>>),
    Far(Rc<Far<T>>),
}

/// The receiving end of a mailbox.
pub enum Inlet<T: Send + 'static> {
    /// From a role on the same executor.
    Near(Rc<Near<T>>),
    /// From another executor.
    Far(RefCell<Receiver<Vec<T>>>),
}

/// A mailbox within an executor.
pub struct Near<T> {
    queue: RefCell<VecDeque<T>>,
    waiting_bytes: Cell<usize>,
    posted: Notify,
    /// Whether a task receives the messages. Only then can the queue build up.
    has_task: Cell<bool>,
    /// Whether that task has asked for more, and has thus handled all the messages that it got.
    is_task_waiting: Cell<bool>,
    /// Notified when that task has emptied a full queue.
    mailbox_room: Rc<Notify>,
}

struct Far<T: Send + 'static> {
    sender: RefCell<Sender<Vec<T>>>,
    /// Messages that were posted but not yet sent.
    waiting: RefCell<VecDeque<T>>,
    waiting_bytes: Cell<usize>,
    /// Whether the next `dispatch` sends. Postponed messages do not set it.
    is_due: Cell<bool>,
    /// Whether the channel was full. The `send_backlog` task then does all sending, to preserve the order.
    is_blocked: Cell<bool>,
    blocked: Notify,
    /// Whether the receiver has made room for a waiting batch since the last periodic report.
    has_advanced: Cell<bool>,
    /// Notified when the channel has room again.
    mailbox_room: Rc<Notify>,
}

/// Creates a mailbox between two roles on one executor. `mailbox_room` is notified whenever it has room again after
/// being full.
pub fn near<T: Send + 'static>(mailbox_room: Rc<Notify>) -> (Outlet<T>, Inlet<T>) {
    let near = Rc::new(Near {
        queue: RefCell::default(),
        waiting_bytes: Cell::new(0),
        posted: Notify::default(),
        has_task: Cell::new(false),
        is_task_waiting: Cell::new(false),
        mailbox_room,
    });
    (Outlet(Sending::Near(Rc::clone(&near))), Inlet::Near(near))
}

/// One executor's ends of a mailbox, before they are connected on its thread.
pub enum MailboxEnds<T: Send + 'static> {
    /// The sender and the receiver are both on this executor.
    Both,
    /// Only the sender is on this executor.
    Outlet(Sender<Vec<T>>),
    /// Only the receiver is on this executor.
    Inlet(Receiver<Vec<T>>),
}

impl<T: Send + 'static> MailboxEnds<T> {
    /// Creates a mailbox between two executors. Returns the sender's end and the receiver's end.
    pub(crate) fn between_executors() -> (MailboxEnds<T>, MailboxEnds<T>) {
        // The channel has one more slot for its sender.
        let (sender, receiver) = mpsc::channel(BATCHES_MAX - 1);
        (MailboxEnds::Outlet(sender), MailboxEnds::Inlet(receiver))
    }
}

impl<T: Send + Weigh + 'static> MailboxEnds<T> {
    /// Connects the ends. Must be called on the executor that will use them. `mailbox_room` is notified whenever the
    /// mailbox has room again after being full.
    pub async fn connect(self, mailbox_room: &Rc<Notify>) -> (Option<Outlet<T>>, Option<Inlet<T>>) {
        match self {
            MailboxEnds::Both => {
                let (outlet, inlet) = near(Rc::clone(mailbox_room));
                (Some(outlet), Some(inlet))
            }
            MailboxEnds::Outlet(sender) => {
                let far = Rc::new(Far {
                    sender: RefCell::new(sender),
                    waiting: RefCell::default(),
                    waiting_bytes: Cell::new(0),
                    is_due: Cell::new(false),
                    is_blocked: Cell::new(false),
                    blocked: Notify::default(),
                    has_advanced: Cell::new(false),
                    mailbox_room: Rc::clone(mailbox_room),
                });
                runtime::spawn(Rc::clone(&far).send_backlog()).detach();
                (Some(Outlet(Sending::Far(far))), None)
            }
            MailboxEnds::Inlet(receiver) => (None, Some(Inlet::Far(RefCell::new(receiver)))),
        }
    }
}

impl<T: Send + Weigh + 'static> Outlet<T> {
    /// Queues a message. It is sent by the next `dispatch`.
    pub fn post(&self, message: T) {
        self.postpone(message);
        self.release_postponed();
    }

    /// Queues a message that is not worth waking another executor. It is sent together with the next posted one, or
    /// after [`release_postponed`](Outlet::release_postponed). A near mailbox does not delay it.
    #[inline]
    pub(crate) fn postpone(&self, message: T) {
        match &self.0 {
            Sending::Near(near) => {
                // A mailbox that is drained in every turn has no limit and no task to wake.
                if near.has_task.get() {
                    near.waiting_bytes
                        .set(near.waiting_bytes.get() + message.weight_bytes());
                    near.posted.notify();
                }
                near.queue.borrow_mut().push_back(message);
            }
            Sending::Far(far) => {
                far.waiting_bytes.set(far.waiting_bytes.get() + message.weight_bytes());
                far.waiting.borrow_mut().push_back(message);
            }
        }
    }

    /// Makes the next `dispatch` send the postponed messages.
    #[inline]
    pub(crate) fn release_postponed(&self) {
        if let Sending::Far(far) = &self.0 {
            far.is_due.set(true);
        }
    }

    /// Queues a report that is repeated at an interval, unless the mailbox is full and the receiver has taken nothing
    /// since the last one. A busy receiver thus gets every report, and they do not pile up for one that hangs.
    pub(crate) fn post_periodic(&self, report: T) {
        let has_advanced = match &self.0 {
            Sending::Near(_) => false,
            Sending::Far(far) => far.has_advanced.take(),
        };
        if has_advanced || !self.is_full() {
            self.post(report);
        }
    }

    /// Sends as many posted messages as the channel has room for. Never blocks.
    pub fn dispatch(&self) {
        if let Sending::Far(far) = &self.0
            && far.is_due.take()
        {
            far.dispatch();
        }
    }

    /// Whether so many messages are queued that the sending role should stop taking input.
    pub fn is_full(&self) -> bool {
        match &self.0 {
            Sending::Near(near) => near.is_full(),
            Sending::Far(far) => far.is_blocked.get() && far.has_a_whole_batch(),
        }
    }
}

impl<T: Send + 'static> Outlet<T> {
    /// Whether the receiver is on the same executor.
    pub fn is_near(&self) -> bool {
        matches!(self.0, Sending::Near(_))
    }

    /// Whether a task on this executor has finished handling all posted messages, so that a direct call to its role
    /// overtakes none of them.
    pub(crate) fn is_receiver_idle(&self) -> bool {
        match &self.0 {
            Sending::Near(near) => near.is_task_waiting.get() && near.queue.borrow().is_empty(),
            Sending::Far(_) => false,
        }
    }

    /// Whether all posted messages have been sent. Any others are lost if the executor stops.
    pub fn is_drained(&self) -> bool {
        match &self.0 {
            Sending::Near(near) => near.queue.borrow().is_empty(),
            Sending::Far(far) => far.waiting.borrow().is_empty() && !far.is_blocked.get(),
        }
    }
}

impl<T: Send + Weigh + 'static> Far<T> {
    fn has_a_whole_batch(&self) -> bool {
        self.waiting.borrow().len() >= BATCH_LEN_MAX || self.waiting_bytes.get() >= BATCH_MAX_BYTES
    }

    fn dispatch(&self) {
        while !self.is_blocked.get() {
            let Some(batch) = self.take_batch() else { return };
            // If the receiver has stopped, the batch is dropped.
            let sent = self.sender.borrow_mut().try_send(batch);
            if let Err(error) = sent
                && error.is_full()
            {
                self.put_back(error.into_inner());
                self.is_blocked.set(true);
                self.blocked.notify();
            }
        }
    }

    /// Removes up to one batch from the front of the queue.
    fn take_batch(&self) -> Option<Vec<T>> {
        let waiting = &mut *self.waiting.borrow_mut();
        if waiting.is_empty() {
            return None;
        }

        let mut len = 0;
        let mut bytes = 0;
        while len < waiting.len().min(BATCH_LEN_MAX) && bytes < BATCH_MAX_BYTES {
            bytes += waiting[len].weight_bytes();
            len += 1;
        }

        self.waiting_bytes.set(self.waiting_bytes.get() - bytes);
        if len == waiting.len() {
            return Some(mem::take(waiting).into());
        }
        Some(waiting.drain(..len).collect())
    }

    /// Returns a batch that the channel did not accept to the front of the queue.
    fn put_back(&self, batch: Vec<T>) {
        let waiting = &mut *self.waiting.borrow_mut();
        let bytes: usize = batch.iter().map(Weigh::weight_bytes).sum();
        self.waiting_bytes.set(self.waiting_bytes.get() + bytes);
        for message in batch.into_iter().rev() {
            waiting.push_front(message);
        }
    }

    /// Sends a batch as soon as the channel has room. Fails if the receiver has stopped.
    async fn send(&self, batch: Vec<T>) -> Result<(), SendError> {
        poll_fn(|cx| self.sender.borrow_mut().poll_ready(cx)).await?;
        self.sender.borrow_mut().start_send(batch)
    }

    /// Sends the queued messages whenever `dispatch` has found the channel full.
    async fn send_backlog(self: Rc<Self>) {
        loop {
            self.blocked.wait().await;
            while let Some(batch) = self.take_batch() {
                if self.send(batch).await.is_err() {
                    self.waiting.borrow_mut().clear();
                    self.waiting_bytes.set(0);
                }
                self.has_advanced.set(true);
            }
            self.is_blocked.set(false);
            self.mailbox_room.notify();
        }
    }
}

impl<T> Near<T> {
    fn is_full(&self) -> bool {
        if !self.has_task.get() {
            return false;
        }
        self.waiting_bytes.get() >= BATCHES_MAX * BATCH_MAX_BYTES
            || self.queue.borrow().len() >= BATCHES_MAX * BATCH_LEN_MAX
    }

    /// Empties the queue for the receiving task, and notifies the sender if it was full.
    #[inline]
    fn take_all(&self) -> VecDeque<T> {
        self.has_task.set(true);
        let was_full = self.is_full();

        // The next batch is probably as long, and would otherwise be copied each time it grows.
        let len = self.queue.borrow().len().min(BATCHES_MAX * BATCH_LEN_MAX);
        let messages = if len == 0 {
            VecDeque::new()
        } else {
            self.queue.replace(VecDeque::with_capacity(len))
        };
        self.waiting_bytes.set(0);

        if was_full {
            self.mailbox_room.notify();
        }
        messages
    }
}

impl<T: Send + 'static> Inlet<T> {
    /// Whether the sender is on the same executor.
    pub fn is_near(&self) -> bool {
        matches!(self, Inlet::Near(_))
    }

    /// Iterates over the messages in a near mailbox, including those posted during the iteration. Returns `None` if it
    /// is empty.
    ///
    /// # Panics
    /// If the mailbox is far. Use [`receive`](Inlet::receive) for those.
    pub fn drain(&self) -> Option<impl Iterator<Item = T>> {
        let first = self.pop()?;
        Some(iter::once(first).chain(iter::from_fn(|| self.pop())))
    }

    /// Returns the next message of a near mailbox, if there is one.
    ///
    /// # Panics
    /// As [`drain`](Inlet::drain).
    pub fn pop(&self) -> Option<T> {
        match self {
            Inlet::Near(near) => near.queue.borrow_mut().pop_front(),
            Inlet::Far(_) => unreachable!("a far mailbox must be read with receive"),
        }
    }

    /// Waits for messages and returns them. Returns `None` once the sender is gone.
    ///
    /// # Cancel safety
    /// If cancelled, no message is lost.
    pub async fn receive(&self) -> Option<Vec<T>> {
        match self {
            Inlet::Near(near) => loop {
                let messages = near.take_all();
                near.is_task_waiting.set(messages.is_empty());
                if !messages.is_empty() {
                    return Some(messages.into());
                }
                near.posted.wait().await;
            },
            Inlet::Far(receiver) => poll_fn(|cx| receiver.borrow_mut().poll_next(cx)).await,
        }
    }
}

mod handshakes;
pub mod messages;
#[cfg(test)]
mod tests;
mod weights;
