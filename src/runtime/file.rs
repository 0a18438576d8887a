//! File operations that suspend only the calling task.
//!
//! Writes and syncs go through io_uring where the driver can submit them. Everything else is an ordinary system call on
//! one of the executor's file threads. Each operation in progress has a thread of its own, so a sync of the log never
//! waits behind a snapshot.
//!
//! Invariant: an operation returns only after the kernel has completed it, with the kernel's result. Nothing is retried.
//! If its future is dropped, an operation either does not start or runs to its end in the background.

use std::cell::OnceCell;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use futures_channel::oneshot;
use glommio::io::BufferedFile;

use crate::blocking::ThreadPool;
use crate::event_loop::{EventLoop, Poller};
use crate::glommio_driver::into_io_error;
use crate::sys::glommio_fd::adopt;
use crate::sys::uring::{Completion, Ring};

/// The most file threads of one executor. A server has about five tasks that use files.
const THREADS_MAX: usize = 16;

thread_local! {
    static THREADS: Rc<ThreadPool> = Rc::new(ThreadPool::queueing("files", THREADS_MAX));
}

/// An open file. It must stay on one executor.
#[derive(Debug)]
pub struct File {
    file: Arc<fs::File>,
    /// A second descriptor of the same open file, because glommio syncs only files that it owns.
    for_glommio: OnceCell<BufferedFile>,
}

/// Runs a blocking file system call on a file thread.
///
/// # Errors
/// The call fails, or no thread can be started.
pub async fn unblock<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    THREADS.with(Rc::clone).run(call).await.map_err(io::Error::other)?
}

impl File {
    /// Wraps an open file.
    pub fn new(file: fs::File) -> File {
        File { file: Arc::new(file), for_glommio: OnceCell::new() }
    }

    /// Returns the file, for calls that may block the executor's thread.
    pub fn blocking(&self) -> &fs::File {
        &self.file
    }

    /// Runs a blocking call on the file, on a file thread.
    ///
    /// # Errors
    /// As [`unblock`].
    pub async fn unblock<T: Send + 'static>(
        &self,
        call: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = Arc::clone(&self.file);
        unblock(move || call(&file)).await
    }

    /// Writes `buffer[range]` at `offset` with one system call. Returns the buffer, and the number of bytes written or
    /// the error. The buffer is empty if no thread could be started.
    ///
    /// # Panics
    /// If `range` is out of bounds.
    pub async fn write_at(&self, buffer: Vec<u8>, range: Range<usize>, offset: u64) -> (Vec<u8>, io::Result<usize>) {
        let file = Arc::clone(&self.file);
        if has_ring() {
            return on_ring(|ring| ring.write(file, buffer, range, offset)).await;
        }
        let write = move || {
            let written = file.write_at(&buffer[range], offset);
            Ok((buffer, written))
        };
        unblock(write).await.unwrap_or_else(|error| (Vec::new(), Err(error)))
    }

    /// Makes the file's contents durable, with fdatasync.
    ///
    /// # Errors
    /// The state of all bytes written since the last successful sync is unknown, even after another sync.
    pub async fn sync_data(&self) -> io::Result<()> {
        match EventLoop::current() {
            Some(_) if has_ring() => on_ring(|ring| ring.sync_data(Arc::clone(&self.file))).await.1.map(drop),
            Some(_) => self.unblock(fs::File::sync_data).await,
            None => self.for_glommio()?.fdatasync().await.map_err(into_io_error),
        }
    }

    /// Closes the file on a file thread, because closing waits for the server of a network file system. Errors of earlier
    /// writes are reported by a sync, not by this.
    ///
    /// # Errors
    /// No thread can be started. The file is closed anyway.
    pub async fn close(self) -> io::Result<()> {
        let File { file, for_glommio } = self;
        if let Some(copy) = for_glommio.into_inner() {
            copy.close().await.map_err(into_io_error)?;
        }
        unblock(move || {
            drop(file);
            Ok(())
        })
        .await
    }

    fn for_glommio(&self) -> io::Result<&BufferedFile> {
        if let Some(file) = self.for_glommio.get() {
            return Ok(file);
        }
        let file = adopt(self.file.try_clone()?.into());
        Ok(self.for_glommio.get_or_init(|| file))
    }
}

/// Returns whether the current executor is the built-in event loop on io_uring.
fn has_ring() -> bool {
    EventLoop::current().is_some_and(|event_loop| matches!(*event_loop.poller.borrow(), Poller::Uring(_)))
}

/// Starts an operation on the current executor's ring, and waits for it.
async fn on_ring(start: impl FnOnce(&mut Ring) -> oneshot::Receiver<Completion>) -> Completion {
    let event_loop = EventLoop::current().expect("the caller has checked");
    let completion = match &mut *event_loop.poller.borrow_mut() {
        Poller::Uring(ring) => start(ring),
        Poller::Epoll(_) => unreachable!("the caller has checked"),
    };
    completion.await.expect("the ring outlives its tasks")
}
