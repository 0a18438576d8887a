//! File operations that suspend only the calling task.
//!
//! Writes and syncs go through io_uring where the driver can submit them. Everything else is an ordinary system call on
//! one of the executor's file threads. Operations run in parallel, so that a sync of the log does not wait behind a
//! snapshot. Reads, of which there may be one for each learner, queue for threads of their own.
//!
//! Invariant: an operation returns only after the kernel has completed it, with the kernel's result. Only a write that
//! io_uring has cancelled is retried, and never a sync.
//!
//! If its future is dropped, an operation either does not start or runs to its end in the background.

mod worker;

use std::cell::{OnceCell, RefCell};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use glommio::io::BufferedFile;
use rustix::io::Errno;

use crate::blocking::ThreadPool;
use crate::environment;
use crate::event_loop::EventLoop;
use crate::glommio_driver::into_io_error;
use crate::sys::glommio_fd::adopt;

/// The most file threads of one executor. A server has about five tasks that use them.
const THREADS_MAX: usize = 16;

/// The most read threads of one executor. More reads at once would only compete with the log for the disk.
const READ_THREADS_MAX: usize = 4;

thread_local! {
    static THREADS: Rc<ThreadPool> = Rc::new(ThreadPool::persistent("files", THREADS_MAX));
    static READ_THREADS: Rc<ThreadPool> = Rc::new(ThreadPool::persistent("file-reads", READ_THREADS_MAX));
}

/// An open file. It must stay on one executor.
#[derive(Debug)]
pub struct File {
    file: Arc<fs::File>,
    /// A second descriptor of the same open file, because glommio syncs only files that it owns.
    duplicate: RefCell<Option<OwnedFd>>,
    /// glommio's handle to the file, which takes over `duplicate`. The handle is created only once an io_uring worker
    /// exists, because glommio may need that worker to close the handle.
    for_glommio: OnceCell<BufferedFile>,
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
    /// Binds an open file to the current executor.
    ///
    /// # Errors
    /// The process is out of file descriptors.
    pub fn new(file: fs::File) -> io::Result<File> {
        let is_on_glommio = EventLoop::current().is_none();
        let duplicate = if is_on_glommio {
            Some(file.try_clone()?.into())
        } else {
            None
        };
        Ok(File {
            file: Arc::new(file),
            duplicate: RefCell::new(duplicate),
            for_glommio: OnceCell::new(),
        })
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
            Some(ring) if !worker::is_missing() => ring,
            _ => return self.write_on_thread(buffer, range, offset).await,
        };

        let completion = ring
            .borrow_mut()
            .write(Arc::clone(&self.file), buffer, range.clone(), offset);
        match completion.await.expect("the ring outlives its tasks") {
            // A retry is safe: the cancelled request has ended, and the retry writes all bytes again. Its result
            // therefore does not depend on what the cancelled request did.
            (buffer, Err(error)) if Errno::from_io_error(&error) == Some(Errno::CANCELED) => {
                worker::set_missing();
                self.write_on_thread(buffer, range, offset).await
            }
            completed => completed,
        }
    }

    /// Like [`write_at`](File::write_at), but always on a file thread. A write through io_uring would update the file's
    /// timestamps on the executor's thread.
    ///
    /// # Panics
    /// If `range` is out of bounds.
    pub async fn write_on_thread(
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
        let ring = EventLoop::current_ring();
        let is_on_glommio = EventLoop::current().is_none();
        let uses_io_uring = ring.is_some() || is_on_glommio;
        let has_worker = uses_io_uring && worker::start().await;
        if !has_worker {
            return self.unblock(fs::File::sync_data).await;
        }

        let Some(ring) = ring else {
            return self.ensure_glommio_file().fdatasync().await.map_err(into_io_error);
        };
        let completion = ring.borrow_mut().sync_data(Arc::clone(&self.file));
        let (_, synced) = completion.await.expect("the ring outlives its tasks");
        synced.map(drop)
    }

    /// Returns glommio's handle to the file. The first call creates it from the duplicate descriptor.
    fn ensure_glommio_file(&self) -> &BufferedFile {
        self.for_glommio.get_or_init(|| {
            let duplicate = self.duplicate.take().expect("the file was bound to glommio");
            adopt(duplicate)
        })
    }

    /// Closes the file on a file thread, because closing waits for the server of a network file system. Errors of
    /// earlier writes are reported by a sync, not by this.
    ///
    /// # Errors
    /// No thread can be started. The file is closed anyway.
    pub async fn close(self) -> io::Result<()> {
        let File {
            file,
            duplicate,
            for_glommio,
        } = self;
        if let Some(copy) = for_glommio.into_inner() {
            copy.close().await.map_err(into_io_error)?;
        }
        unblock(move || {
            drop((file, duplicate));
            Ok(())
        })
        .await
    }
}
