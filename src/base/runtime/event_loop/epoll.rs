//! Polls for events with epoll. epoll cannot wait for files, so their operations run on threads (see `file`).

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;
use slab::Slab;

use crate::source::Source;

/// The most events that one poll returns. The kernel keeps the others for the next one.
const EVENTS_MAX: usize = 1024;

/// An epoll instance, and the sources that it watches. The key of a source is the data of its events.
pub(crate) struct Epoll {
    fd: OwnedFd,
    sources: Slab<Rc<Source>>,
    events: Vec<Event>,
}

impl Epoll {
    /// Creates an epoll instance that watches nothing yet.
    pub(crate) fn new() -> io::Result<Epoll> {
        let fd = epoll::create(CreateFlags::CLOEXEC)?;
        Ok(Epoll {
            fd,
            sources: Slab::new(),
            events: Vec::with_capacity(EVENTS_MAX),
        })
    }

    /// Starts reporting the events of `source`. Returns the key for [`unwatch`](Epoll::unwatch).
    pub(crate) fn watch(&mut self, source: Rc<Source>) -> io::Result<usize> {
        let data = EventData::new_u64(self.sources.vacant_key() as u64);
        epoll::add(&self.fd, &*source, data, source.interest | EventFlags::ET)?;
        Ok(self.sources.insert(source))
    }

    /// Stops reporting a source's events. Closing it is not enough, because a child process may have a copy.
    pub(crate) fn unwatch(&mut self, key: usize) {
        let source = self.sources.remove(key);
        epoll::delete(&self.fd, &*source).expect("the source is registered and open");
    }

    /// Delivers the events that have arrived. If `sleeps`, waits for one first.
    pub(crate) fn poll(&mut self, sleeps: bool) {
        let timeout = if sleeps { None } else { Some(Timespec::default()) };
        match epoll::wait(&self.fd, spare_capacity(&mut self.events), timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("epoll_wait failed: {error}"),
        }
        for Event { flags, data, .. } in self.events.drain(..) {
            self.sources[data.u64() as usize].on_event(flags);
        }
    }
}
