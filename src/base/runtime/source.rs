//! A file descriptor that the event loop watches, its readiness, and the tasks that wait for it.
//!
//! Events are edge-triggered: the kernel reports new data, not data that is still unread.
//!
//! Invariant: a socket is marked as not readable only when a read has just found it empty. Events are processed on the
//! same thread, so anything that arrives after that read is reported later. An empty socket may still be marked as
//! readable, which only costs one useless read.
//!
//! TCP urgent data is the exception: a read stops at the urgent byte, and the rest is read only when more data arrives.
//! None of our protocols uses urgent data, and it delays only the connection that sent it.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

/// The events after which nothing more arrives on a socket.
const ENDED: EventFlags = EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR);

/// A watched file descriptor with its readiness. At most one task reads from a source at a time, and at most one
/// writes.
pub(crate) struct Source {
    fd: OwnedFd,
    /// The events to watch for. io_uring uses the same bits as epoll.
    pub interest: EventFlags,
    is_readable: Cell<bool>,
    /// Whether the end of the stream, or an error, follows the unread data. No further event will report it.
    has_ended: Cell<bool>,
    reader: RefCell<Option<Waker>>,
    writer: RefCell<Option<Waker>>,
}

impl Source {
    /// Creates a source for a socket.
    pub(crate) fn socket(fd: OwnedFd) -> Rc<Source> {
        Source::new(fd, EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP)
    }

    /// Creates a source whose only purpose is to end the loop's sleep.
    pub(crate) fn wake_up(fd: OwnedFd) -> Rc<Source> {
        Source::new(fd, EventFlags::IN)
    }

    fn new(fd: OwnedFd, interest: EventFlags) -> Rc<Source> {
        Rc::new(Source {
            fd,
            interest,
            // A new source can start as not readable, because its first event reports any data that arrived before the
            // registration.
            is_readable: Cell::new(false),
            has_ended: Cell::new(false),
            reader: RefCell::default(),
            writer: RefCell::default(),
        })
    }

    /// Records an event, and wakes the tasks that wait for it.
    pub(crate) fn on_event(&self, events: EventFlags) {
        if events.intersects(ENDED) {
            self.has_ended.set(true);
        }
        if events.intersects(EventFlags::IN | ENDED) {
            self.is_readable.set(true);
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        if events.intersects(EventFlags::OUT | ENDED)
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
    }

    /// Calls the non-blocking `read` if the socket is readable. Otherwise wakes the task when it becomes readable.
    pub(crate) fn poll_read<T>(
        &self,
        cx: &Context<'_>,
        read: impl FnOnce() -> Result<T, Errno>,
    ) -> Poll<io::Result<T>> {
        if self.is_readable.get() {
            match read() {
                Err(Errno::AGAIN) => self.is_readable.set(false),
                result => return Poll::Ready(result.map_err(Into::into)),
            }
        }
        self.reader.replace(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Records that a read returned fewer bytes than it had room for, so that the next read would find nothing.
    /// A socket that has ended stays readable, because no further event would report the end.
    pub(crate) fn on_drained(&self) {
        self.is_readable.set(self.has_ended.get());
    }

    /// Calls the non-blocking `write`. If it would block, wakes the task when the socket becomes writable.
    pub(crate) fn poll_write<T>(
        &self,
        cx: &Context<'_>,
        write: impl FnOnce() -> Result<T, Errno>,
    ) -> Poll<io::Result<T>> {
        match write() {
            Err(Errno::AGAIN) => {
                self.writer.replace(Some(cx.waker().clone()));
                Poll::Pending
            }
            result => Poll::Ready(result.map_err(Into::into)),
        }
    }
}

impl AsFd for Source {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
