//! Configures and runs glommio executors, and works around their lost wake-ups.
//!
//! Even a polling executor makes three `io_uring_enter` calls for each wake-up. Before it runs any task, glommio
//! cancels its preemption timer, replaces the timer that counts completions, and sets a new preemption timer. It
//! submits each of these separately, and has no option to omit them. A request takes a fourth call, because glommio's
//! polls of sockets are one-shot. A task that never sleeps could avoid these calls, but glommio would then not check
//! its timers, its files, or the wake-ups from other threads.

pub(crate) mod task;
pub(crate) mod timers;

use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{io, mem};

use glommio::{CpuSet, GlommioError, LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::process::{Resource, getrlimit};
use tuning::Pin;

use crate::sys::uring;
use crate::task_limit::explain_panic;

/// The least memory that glommio registers with its rings. We do not use its direct I/O, which is what needs more.
const IO_MEMORY_BYTES: usize = 64 << 10;

/// glommio does not start with a lower limit on locked memory.
const LOCKED_MEMORY_MIN_BYTES: u64 = 512 << 10;

/// The preemption interval, set so long that the timer effectively never fires.
///
/// If the timer fires between polling the ring and running tasks, glommio runs no task and sleeps until the next
/// event, even though tasks are runnable. That event may never come. glommio's limit on the number of completions has
/// the same effect, but only [`RING_DEPTH`] simultaneous completions reach it, and [`pulse`] ends the sleep that
/// follows.
const PREEMPT: Duration = Duration::from_secs(3600);
/// The number of entries in each of glommio's rings.
const RING_DEPTH: usize = 1024;

/// The periods of the two [`pulse`] tasks. The slow pulse ends a stall that begins just as the fast pulse is due.
const PULSES: [Duration; 2] = [Duration::from_millis(25), Duration::from_secs(1)];

/// Returns a builder for an executor of the layout plan.
pub(crate) fn builder(planned: &tuning::Executor) -> io::Result<LocalExecutorBuilder> {
    let online = || {
        CpuSet::online()
            .map_err(|error| io::Error::other(format!("it cannot read /sys/devices/system: {}", into_io_error(error))))
    };
    let placement = match &planned.pin {
        // For a fixed placement, glommio reads the list of online CPUs itself, and panics if that fails. Reading the
        // list here first turns that failure into an error.
        Pin::To(cpu) => online().map(|_| Placement::Fixed(*cpu))?,
        Pin::Anywhere => Placement::Unbound,
        Pin::Among(cpus) => Placement::Fenced(online()?.filter(|location| cpus.contains(&location.cpu))),
    };

    let builder = LocalExecutorBuilder::new(placement)
        .name("ringkeeper")
        .ring_depth(RING_DEPTH)
        .preempt_timer(PREEMPT)
        .io_memory(IO_MEMORY_BYTES);
    Ok(match planned.spin_us {
        0 => builder,
        spin_us => builder.spin_before_park(Duration::from_micros(spin_us.into())),
    })
}

/// Creates an executor on this thread.
pub(crate) fn make(builder: LocalExecutorBuilder) -> io::Result<LocalExecutor> {
    // Probe io_uring before glommio does. glommio would remember a failed probe for the rest of the process, even if
    // the failure was temporary.
    uring::probe()?;
    if let Some(limit) = getrlimit(Resource::Memlock).current
        && limit < LOCKED_MEMORY_MIN_BYTES
    {
        let limit_kib = limit >> 10;
        let needed_kib = LOCKED_MEMORY_MIN_BYTES >> 10;
        return Err(io::Error::other(format!(
            "locked memory is limited to {limit_kib} KiB, and it needs {needed_kib}"
        )));
    }

    // glommio starts a thread of its own, and panics if it cannot.
    match panic::catch_unwind(AssertUnwindSafe(|| builder.make())) {
        Ok(made) => made.map_err(|error| uring::with_likely_cause(into_io_error(error))),
        Err(payload) => Err(explain_panic(&*payload).unwrap_or_else(|| panic::resume_unwind(payload))),
    }
}

/// Runs a future on an executor. If the executor `has_many_sockets`, the [`pulse`] tasks run too. An executor with few
/// sockets cannot reach glommio's limit on completions, so it needs no pulse.
pub(crate) fn run<T>(executor: &LocalExecutor, has_many_sockets: bool, future: impl Future<Output = T>) -> T {
    executor.run(async {
        // glommio holds this task's handle until it returns, and a waker must outlive that: see `task`.
        mem::forget(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let _pulses = if has_many_sockets {
            Some(PULSES.map(|period| glommio::spawn_local(pulse(period))))
        } else {
            None
        };
        future.await
    })
}

/// Extracts the I/O error from a glommio error, preserving the OS error code.
pub(crate) fn into_io_error<T>(error: GlommioError<T>) -> io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// Wakes the executor periodically, which bounds the stall described at [`PREEMPT`].
async fn pulse(period: Duration) {
    loop {
        timers::suspend_until(Instant::now() + period).await;
    }
}
