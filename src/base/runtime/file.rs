//! File operations that suspend only the calling task.
//!
//! Each is an ordinary system call on one of the executor's file threads. Only [`File::write_at`] uses a worker of
//! io_uring instead, where the driver has one. Operations run in parallel, so that a sync of the log does not wait
//! behind a snapshot. Reads, of which there may be one for each learner, queue for threads of their own.
//!
//! Invariant: an operation returns only after the kernel has completed it, with the kernel's result. Only a write that
//! io_uring has cancelled is retried, and never a sync.
//!
//! If its future is dropped, an operation either does not start or runs to its end in the background.

use std::cell::Cell;
use std::ops::{Deref, Range};
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use rustix::io::Errno;

use crate::blocking::ThreadPool;
use crate::environment;
use crate::event_loop::EventLoop;

/// The most file threads of one executor. A server has about five tasks that use them, and up to eight writes of
/// its log in flight.
const THREADS_MAX: usize = 16;

/// The most read threads of one executor. More reads at once would only compete with the log for the disk.
const READ_THREADS_MAX: usize = 4;

thread_local! {
    static THREADS: Rc<ThreadPool> = Rc::new(ThreadPool::persistent("files", THREADS_MAX));
    static READ_THREADS: Rc<ThreadPool> = Rc::new(ThreadPool::persistent("file-reads", READ_THREADS_MAX));
    /// Whether the kernel has cancelled a write, because it could not start a worker for this executor's ring.
    static LACKS_RING_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// An open file.
#[derive(Debug)]
pub struct File {
    file: DroppedOnThread<Arc<fs::File>>,
}

/// A value that is dropped on a file thread, because it closes a file. Closing waits for the server of a network file
/// system, and for the journal if the file has been removed.
#[derive(Debug)]
pub struct DroppedOnThread<T: Send + 'static> {
    /// `None` only once it has been taken for the drop.
    value: Option<T>,
}

/// Runs a blocking file system call on a file thread.
///
/// # Errors
/// The call fails, or no thread can be started.
pub async fn unblock<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    THREADS.with(Rc::clone).run(call).await.map_err(io::Error::other)?
}

/// Starts this executor's first file thread, after which [`unblock`] never fails for lack of a thread. A simulated
/// machine needs none.
///
/// # Errors
/// No thread can be started.
pub async fn start_thread() -> io::Result<()> {
    if environment::current().is_some() {
        return Ok(());
    }
    unblock(|| Ok(())).await
}

/// Runs a blocking read on a read thread, so that no write or sync waits behind it. Calls queue while all read threads
/// are busy. If the process cannot start the first one, the call runs on a file thread.
///
/// # Errors
/// As [`unblock`].
pub async fn unblock_read<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let threads = READ_THREADS.with(Rc::clone);
    if threads.ensure_thread() {
        threads.run(call).await.map_err(io::Error::other)?
    } else {
        unblock(call).await
    }
}

impl File {
    /// Takes ownership of an open file.
    pub fn new(file: fs::File) -> File {
        File {
            file: DroppedOnThread::new(Arc::new(file)),
        }
    }

    /// Returns the file, for calls that may block the executor's thread.
    pub fn as_std(&self) -> &fs::File {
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
        let ring = match EventLoop::current_ring() {
            Some(ring) if !LACKS_RING_WORKER.get() => ring,
            _ => return self.write_on_thread(buffer, range, offset).await,
        };

        let completion = ring
            .borrow_mut()
            .write(Arc::clone(&self.file), buffer, range.clone(), offset);
        match completion.await.expect("the ring outlives its tasks") {
            // A retry is safe: the cancelled request has ended, and the retry writes all bytes again. Its result
            // therefore does not depend on what the cancelled request did.
            (buffer, Err(error)) if Errno::from_io_error(&error) == Some(Errno::CANCELED) => {
                stop_using_ring();
                self.write_on_thread(buffer, range, offset).await
            }
            completed => completed,
        }
    }

    /// Like [`write_at`](File::write_at), but always on a file thread.
    ///
    /// # Panics
    /// If `range` is out of bounds.
    pub(crate) async fn write_on_thread(
        &self,
        buffer: Vec<u8>,
        range: Range<usize>,
        offset: u64,
    ) -> (Vec<u8>, io::Result<usize>) {
        let file = Arc::clone(&self.file);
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
        self.unblock(fs::File::sync_data).await
    }

    /// Closes the file, and waits until that is done. Errors of earlier writes are reported by a sync, not by this.
    ///
    /// # Errors
    /// No thread can be started. The file is closed anyway.
    pub async fn close(self) -> io::Result<()> {
        self.file.drop_and_wait().await
    }
}

impl<T: Send + 'static> DroppedOnThread<T> {
    /// Wraps a value.
    pub fn new(value: T) -> DroppedOnThread<T> {
        DroppedOnThread { value: Some(value) }
    }

    /// Drops the value, and waits until that is done.
    ///
    /// # Errors
    /// No thread can be started. The value is dropped anyway.
    pub async fn drop_and_wait(mut self) -> io::Result<()> {
        let value = self.value.take();
        unblock(move || {
            drop(value);
            Ok(())
        })
        .await
    }
}

impl<T: Send + 'static> Deref for DroppedOnThread<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it has not been dropped")
    }
}

impl<T: Send + 'static> Drop for DroppedOnThread<T> {
    fn drop(&mut self) {
        if let Some(value) = self.value.take() {
            // If this thread is exiting or no file thread can be started, the value is dropped here, with the call.
            drop(THREADS.try_with(|threads| threads.spawn(move || drop(value))));
        }
    }
}

/// Records a cancelled write. The ring is not tried again, because the kernel takes about 30 ms to give up each time.
fn stop_using_ring() {
    let was_known = LACKS_RING_WORKER.replace(true);
    if !was_known {
        tracing::warn!(
            "the kernel cannot start an io_uring worker, so ordinary threads write files until the next restart; \
             check the limit on processes (pids.max, TasksMax or ulimit -u)"
        );
    }
}
