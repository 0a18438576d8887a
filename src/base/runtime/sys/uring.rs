//! Polls for events, and writes files, with io_uring.
//!
//! Each socket has one multishot poll. Requests are queued here and submitted by the next [`Ring::poll`], with the same
//! system call that waits. The kernel defers its work on completions to that call (`DEFER_TASKRUN`), so it never
//! interrupts a running task.
//!
//! Invariant: the descriptor and the buffer of a request are owned by its [`Operation`], which is removed only after
//! the request's last completion. If the ring is dropped earlier, the buffer is leaked.
#![expect(
    unsafe_code,
    reason = "the kernel accesses a request's buffer after the call that submits it"
)]

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io, mem};

use futures_channel::oneshot;
use io_uring::types::Fd;
use io_uring::{EnterFlags, IoUring, Probe, cqueue, opcode, squeue};
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use slab::Slab;

use crate::source::Source;

/// The queue lengths. Together they take less than half of the 64 KiB of locked memory that containers often allow.
const SUBMISSIONS_MAX: u32 = 128;
pub(crate) const COMPLETIONS_MAX: u32 = 1024;

/// The `user_data` of cancellations, whose completions are ignored.
const CANCELLATION: u64 = u64::MAX;

/// The buffer of a file operation, and the number of bytes written.
pub(crate) type Completion = (Vec<u8>, io::Result<usize>);

/// An io_uring instance, and the operations that are in progress on it.
pub(crate) struct Ring {
    ring: IoUring,
    /// The key of an operation is the `user_data` of its request.
    operations: Slab<Operation>,
    /// Requests that are not yet in the submission queue.
    queued: VecDeque<squeue::Entry>,
}

/// What a request keeps alive until its last completion.
enum Operation {
    Watch {
        source: Rc<Source>,
        is_cancelled: bool,
    },
    File {
        _file: Arc<fs::File>,
        buffer: Vec<u8>,
        done: oneshot::Sender<Completion>,
    },
}

/// Checks that io_uring is allowed, and has the operations of Linux 5.8.
pub(crate) fn probe() -> io::Result<()> {
    let ring = IoUring::new(1).map_err(with_likely_cause)?;
    let mut probe = Probe::new();
    match ring.submitter().register_probe(&mut probe) {
        Ok(()) if probe.is_supported(opcode::Tee::CODE) => Ok(()),
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(with_likely_cause(error)),
        _ => Err(io::Error::other("it needs Linux 5.8 or later")),
    }
}

/// Adds the usual cause to an error from setting up a ring.
pub(crate) fn with_likely_cause(error: io::Error) -> io::Error {
    let cause = match Errno::from_io_error(&error) {
        Some(Errno::PERM | Errno::ACCESS | Errno::NOSYS) => {
            "io_uring is blocked by a seccomp filter, a security module or kernel.io_uring_disabled, or the \
             kernel lacks it"
        }
        Some(Errno::NOMEM) => "the limit on locked memory is too low for io_uring",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{cause}: {error}"))
}

impl Ring {
    /// Creates a ring that only this thread may use.
    pub(crate) fn new() -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        builder.setup_cqsize(COMPLETIONS_MAX).setup_submit_all();
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
        let ring = builder.build(SUBMISSIONS_MAX).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => io::Error::other("it needs Linux 6.1 or later"),
            _ => with_likely_cause(error),
        })?;
        // A filter may allow io_uring_setup, but not io_uring_enter.
        ring.submit().map_err(with_likely_cause)?;
        Ok(Ring {
            ring,
            operations: Slab::new(),
            queued: VecDeque::new(),
        })
    }

    /// Starts reporting the events of `source`. Returns the key for [`unwatch`](Ring::unwatch).
    pub(crate) fn watch(&mut self, source: Rc<Source>) -> usize {
        let request = poll_request(&source);
        let operation = Operation::Watch {
            source,
            is_cancelled: false,
        };
        self.start(request, operation)
    }

    /// Stops reporting a source's events. The source is released by a later poll.
    pub(crate) fn unwatch(&mut self, key: usize) {
        let Operation::Watch { is_cancelled, .. } = &mut self.operations[key] else {
            unreachable!("a watch's key")
        };
        *is_cancelled = true;
        // Cancel with `AsyncCancel`, because `PollRemove` would fail while an event of the poll is being delivered.
        let request = opcode::AsyncCancel::new(key as u64).build();
        self.queued.push_back(request.user_data(CANCELLATION));
    }

    /// Starts writing `buffer[range]` at `offset`, on a worker of the kernel. A write that this thread started itself
    /// could block it: on the journal to update the file's timestamps, and in older kernels on a frozen file system.
    pub(crate) fn write(
        &mut self,
        file: Arc<fs::File>,
        buffer: Vec<u8>,
        range: Range<usize>,
        offset: u64,
    ) -> oneshot::Receiver<Completion> {
        let bytes = buffer[range.clone()].as_ptr();
        let len = u32::try_from(range.len()).unwrap_or(u32::MAX);
        let request = opcode::Write::new(Fd(file.as_raw_fd()), bytes, len)
            .offset(offset)
            .build()
            .flags(squeue::Flags::ASYNC);

        let (done, completion) = oneshot::channel();
        let operation = Operation::File {
            _file: file,
            buffer,
            done,
        };
        self.start(request, operation);
        completion
    }

    fn start(&mut self, request: squeue::Entry, operation: Operation) -> usize {
        let key = self.operations.insert(operation);
        self.queued.push_back(request.user_data(key as u64));
        key
    }

    /// Submits the queued requests, and delivers the completions that have arrived. If `sleeps`, waits for one first.
    pub(crate) fn poll(&mut self, sleeps: bool) {
        // The kernel may deliver only a few completions per call, so this function loops. The loop is bounded, so that
        // tasks can run during a flood of events. The bound grows by two for each queued request, because the request
        // may be a cancellation, which produces two completions. With a fixed bound, tasks could close sockets faster
        // than this loop releases them, and the process would run out of descriptors.
        let cancellation_completions = 2 * self.queued.len();
        let completed_max = COMPLETIONS_MAX as usize + cancellation_completions;
        let mut completed = self.deliver_completions();
        while completed < completed_max {
            let awaits_event = sleeps && completed == 0;
            if !self.needs_the_kernel() && !awaits_event {
                return;
            }

            let submissions = self.fill_submission_queue();
            let waits = awaits_event && self.queued.is_empty();
            let has_succeeded = self.enter(submissions, waits);
            let delivered = self.deliver_completions();
            completed += delivered;

            // `needs_the_kernel` alone cannot end the loop: the kernel's flag for deferred work can stay set without
            // any such work, until the next event.
            let is_drained = delivered == 0 && self.queued.is_empty();
            if !has_succeeded || is_drained {
                return;
            }
        }
    }

    /// Returns whether there are requests to submit, or completions that the kernel has not posted yet.
    fn needs_the_kernel(&mut self) -> bool {
        let submissions = self.ring.submission();
        !self.queued.is_empty() || !submissions.is_empty() || submissions.taskrun() || submissions.cq_overflow()
    }

    /// Moves requests to the submission queue while there is room. Returns the queue's length.
    fn fill_submission_queue(&mut self) -> u32 {
        let mut submissions = self.ring.submission();
        while let Some(request) = self.queued.front() {
            // SAFETY:
            // - alive: a request refers only to the descriptor and the buffer of its `Operation`. That is removed only
            //   in `complete`, after the kernel has finished with both, and `drop` leaks the buffers of the remaining
            //   ones;
            // - not moved: the buffer is a `Vec`, whose contents stay in place when the slab grows;
            // - not modified: nothing accesses the buffer while its `Operation` owns it.
            let pushed = unsafe { submissions.push(request) };
            if pushed.is_err() {
                break;
            }
            self.queued.pop_front();
        }
        submissions.len() as u32
    }

    /// Calls `io_uring_enter`. Returns false if it was interrupted, or the kernel was short of memory.
    fn enter(&self, submissions: u32, waits: bool) -> bool {
        let mut flags = EnterFlags::GETEVENTS;
        // Without this flag, the kernel reports an idle server's time as iowait. The flag exists since Linux 6.15.
        flags.set(EnterFlags::NO_IOWAIT, self.ring.params().is_feature_no_iowait());
        let submitter = self.ring.submitter();
        // SAFETY:
        // - no argument: the flags ask for none, and none is passed;
        // - the submitted requests are valid, as argued in `fill_submission_queue`.
        let entered = unsafe { submitter.enter::<()>(submissions, waits.into(), flags.bits(), None) };

        let Err(error) = entered else { return true };
        match Errno::from_io_error(&error) {
            Some(Errno::INTR | Errno::AGAIN | Errno::BUSY) => false,
            _ => panic!("io_uring_enter failed: {error}"),
        }
    }

    /// Handles the posted completions, and returns their number. Linux 6.1 may post the completions of file operations
    /// at any time, not only during `io_uring_enter`.
    fn deliver_completions(&mut self) -> usize {
        let mut count = 0;
        loop {
            let Some(completion) = self.ring.completion().next() else {
                return count;
            };
            self.complete(&completion);
            count += 1;
        }
    }

    /// Passes one completion to its operation, and removes the operation after its last one.
    fn complete(&mut self, completion: &cqueue::Entry) {
        if completion.user_data() == CANCELLATION {
            return;
        }
        let key = completion.user_data() as usize;
        let is_last = !cqueue::more(completion.flags());
        let result = u32::try_from(completion.result()).map_err(|_| io::Error::from_raw_os_error(-completion.result()));

        match &self.operations[key] {
            Operation::Watch {
                source,
                is_cancelled: false,
            } => {
                source.on_event(result.map_or(EventFlags::empty(), EventFlags::from_bits_retain));
                if is_last {
                    // The kernel ends a multishot poll if the completion queue overflows, or if it is short of memory.
                    // A new poll reports the current state.
                    self.queued.push_back(poll_request(source).user_data(key as u64));
                }
            }
            // A cancelled watch may still report events, which are ignored.
            _ if !is_last => {}
            _ => match self.operations.remove(key) {
                // The caller may have been cancelled.
                Operation::File { buffer, done, .. } => {
                    let written = result.map(|len| len as usize);
                    drop(done.send((buffer, written)));
                }
                Operation::Watch { source, .. } => drop(source),
            },
        }
    }
}

fn poll_request(source: &Source) -> squeue::Entry {
    opcode::PollAdd::new(Fd(source.as_fd().as_raw_fd()), source.interest.bits())
        .multi(true)
        .build()
}

impl Drop for Ring {
    /// Leaks the buffers that the kernel may still read. Waiting for them would hang on a stalled disk.
    fn drop(&mut self) {
        for operation in self.operations.drain() {
            if let Operation::File { buffer, .. } = operation {
                mem::forget(buffer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::BorrowedFd;
    use std::ptr;
    use std::sync::atomic::{AtomicU32, Ordering};

    use rustix::event::{EventfdFlags, eventfd};
    use rustix::io_uring::{IORING_OFF_SQ_RING, IoringSqFlags, io_uring_params, io_uring_setup};
    use rustix::mm::{MapFlags, ProtFlags, mmap};

    use super::*;

    const WITHOUT_SLEEP: bool = false;

    /// Regression test: when thousands of sessions reconnected, tasks closed sockets faster than polls released them,
    /// and the process ran out of descriptors.
    #[test]
    fn one_poll_releases_a_burst_of_closed_sockets() {
        let mut ring = Ring::new().unwrap();
        let source = Source::wake_up(eventfd(0, EventfdFlags::CLOEXEC).unwrap());
        for _ in 0..COMPLETIONS_MAX {
            let key = ring.watch(Rc::clone(&source));
            ring.unwatch(key);
        }
        ring.poll(WITHOUT_SLEEP);
        assert_eq!(Rc::strong_count(&source), 1);
    }

    /// Regression test: the kernel queues deferred work first and sets its flag afterwards. If we ran the work in
    /// between, the flag stayed set, and `poll` spun without returning to the tasks that it had woken.
    #[test]
    fn a_poll_returns_although_the_flag_for_deferred_work_is_stale() {
        crate::tests::fail_on_hang(|| {
            let mut ring = Ring::new().unwrap();
            let mut params = io_uring_params::default();
            // SAFETY:
            // - the second ring only reports where the flags are, which is the same in every ring;
            // - `fd` is open, because `ring` outlives it;
            // - the flags are an aligned `u32` in the first page, which is never unmapped, and are accessed atomically.
            let flags = unsafe {
                drop(io_uring_setup(1, &mut params).unwrap());
                let access = ProtFlags::READ | ProtFlags::WRITE;
                let fd = BorrowedFd::borrow_raw(ring.ring.as_raw_fd());
                let page = mmap(ptr::null_mut(), 4096, access, MapFlags::SHARED, fd, IORING_OFF_SQ_RING);
                AtomicU32::from_ptr(page.unwrap().byte_add(params.sq_off.flags as usize).cast())
            };
            flags.fetch_or(IoringSqFlags::TASKRUN.bits(), Ordering::SeqCst);
            assert!(ring.needs_the_kernel());
            ring.poll(WITHOUT_SLEEP);
        });
    }
}
