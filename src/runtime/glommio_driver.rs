//! Configures and runs glommio executors, and works around two problems of glommio 0.9.

use std::io;
use std::time::Duration;

use glommio::{CpuSet, GlommioError, LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::process::{Resource, getrlimit};
use tuning::{Cooperation, Pin};

use crate::sys::uring;

/// The least memory that glommio registers with its rings. We do not use its direct I/O, which is what needs more.
const IO_MEMORY_BYTES: usize = 64 << 10;

/// glommio does not start with a lower limit on locked memory.
const LOCKED_MEMORY_MIN_BYTES: u64 = 512 << 10;

/// The preemption interval, set so long that the timer effectively never fires.
///
/// If the timer fires between polling the ring and running tasks, glommio 0.9 runs no task and sleeps until the next
/// event, even though tasks are runnable. That event may never come. glommio's limit on the number of completions has
/// the same effect, but only [`RING_DEPTH`] simultaneous completions reach it, and [`pulse`] ends the sleep that
/// follows.
const PREEMPT: Duration = Duration::from_secs(3600);
const RING_DEPTH: usize = 1024;
const PULSE: Duration = Duration::from_millis(25);

/// Returns a builder for an executor of the layout plan.
pub(crate) fn builder(planned: &tuning::Executor) -> io::Result<LocalExecutorBuilder> {
    let online = || {
        CpuSet::online()
            .map_err(|error| io::Error::other(format!("it cannot read /sys/devices/system: {}", into_io_error(error))))
    };
    let placement = match &planned.pin {
        // glommio reads the CPUs again for this placement, and panics if that fails.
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

/// Creates an executor on this thread. `polls` is whether it spins before it sleeps.
pub(crate) fn make(builder: LocalExecutorBuilder, polls: bool) -> io::Result<LocalExecutor> {
    // glommio panics if io_uring is blocked or lacks an operation.
    uring::probe()?;
    if let Some(limit) = getrlimit(Resource::Memlock).current.filter(|&limit| limit < LOCKED_MEMORY_MIN_BYTES) {
        let (limit_kib, needed_kib) = (limit >> 10, LOCKED_MEMORY_MIN_BYTES >> 10);
        return Err(io::Error::other(format!(
            "locked memory is limited to {limit_kib} KiB, and it needs {needed_kib}"
        )));
    }
    if !polls {
        tuning::set_cooperative();
    }
    let executor = builder.make().map_err(|error| io::Error::other(error.to_string()))?;
    match tuning::cooperation() {
        Cooperation::Unlinked => tracing::warn!(
            "this binary was linked without `--wrap=__sys_io_uring_setup` (see build.rs): it works, but the \
                 kernel interrupts it more often than necessary"
        ),
        Cooperation::Refused => {
            tracing::debug!("this kernel interrupts executors on every I/O completion; Linux 5.19 and later avoid that")
        }
        Cooperation::Unasked | Cooperation::Granted => {}
    }
    Ok(executor)
}

/// Runs a future on an executor. One with few sockets cannot reach the limit on completions, and needs no [`pulse`].
pub(crate) fn run<T>(executor: &LocalExecutor, has_many_sockets: bool, future: impl Future<Output = T>) -> T {
    executor.run(async {
        let _pulse = has_many_sockets.then(|| glommio::spawn_local(pulse()));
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
async fn pulse() {
    loop {
        glommio::timer::sleep(PULSE).await;
    }
}
