//! Tracks whether this executor has an io_uring worker: the kernel thread that runs its syncs and blocking writes.
//!
//! If the kernel cannot start the first worker, it fails the waiting requests with ECANCELED. A limit on processes
//! causes that, and so can a signal on older kernels. Once there is a worker, requests queue for it, and the kernel
//! keeps the worker even while it is idle.
//!
//! A failed sync must never be repeated, and a cancelled sync cannot be distinguished from a failed one: glommio
//! reports ECANCELED as ETIMEDOUT, which a disk can return too, and a FUSE file system can return any error. Before its
//! first real sync, the executor therefore starts the worker with a *probe*: a sync of a descriptor that has no data to
//! lose. If the probe is cancelled, the executor uses its file threads from then on.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use glommio::io::BufferedFile;
use rustix::event::{EventfdFlags, eventfd};

use crate::event_loop::EventLoop;
use crate::glommio_driver::into_io_error;
use crate::sys::glommio_fd::adopt;

thread_local! {
    /// Whether this executor has a worker. `None` until the first probe or cancellation.
    static HAS_WORKER: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Starts the worker if necessary, and returns whether it runs. The driver must be glommio or io_uring.
pub(super) async fn start() -> bool {
    if let Some(has_worker) = HAS_WORKER.get() {
        return has_worker;
    }
    let Ok(probe) = eventfd(0, EventfdFlags::CLOEXEC) else {
        return false;
    };

    let synced = if let Some(ring) = EventLoop::current_ring() {
        let completion = ring.borrow_mut().sync_data(Arc::new(probe.into()));
        let (_, synced) = completion.await.expect("the ring outlives its tasks");
        synced.map(drop)
    } else {
        adopt::<BufferedFile>(probe).fdatasync().await.map_err(into_io_error)
    };

    // The sync of an eventfd fails with EINVAL. Only a worker produces that error, so it proves that a worker runs.
    match synced {
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => set_missing(),
        _ => HAS_WORKER.set(Some(true)),
    }
    !is_missing()
}

/// Returns whether the worker is known to be missing, because the kernel has cancelled a request.
pub(super) fn is_missing() -> bool {
    HAS_WORKER.get() == Some(false)
}

/// Records a cancellation. The ring is not tried again, because the kernel takes about 30 ms to give up each time.
pub(super) fn set_missing() {
    if !is_missing() {
        HAS_WORKER.set(Some(false));
        tracing::warn!(
            "the kernel cannot start an io_uring worker, so ordinary threads write and sync files until the next \
             restart; check the limit on processes (pids.max, TasksMax or ulimit -u)"
        );
    }
}
