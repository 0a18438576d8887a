//! Creates and runs the io_uring executors that the server, the load generator and the benchmarks use.

pub mod blocking;

use std::time::Duration;

use glommio::timer::sleep;
use glommio::{CpuSet, LocalExecutor, LocalExecutorBuilder, Placement};
use tuning::{Cooperation, Pin, Role};

/// Memory for direct I/O, registered with the ring. glommio's default of 10 MiB is above the usual limit of locked
/// memory (8 MiB), and a log batch needs little.
const IO_MEMORY_BYTES: usize = 4 << 20;

/// Direct I/O memory for an executor without the log role or the replica role, which writes snapshots. Sockets need
/// none.
const IO_MEMORY_SERVE_BYTES: usize = 64 << 10;

/// The preemption interval, set so long that the timer effectively never fires.
///
/// If the timer fires between polling the ring and running tasks, glommio 0.9 runs no task and sleeps until the next
/// event, even though tasks are runnable. That event may never come. Long-running work therefore yields explicitly.
/// glommio's limit on the number of completions has the same effect, but only thousands of simultaneous completions
/// reach it, and [`pulse`] ends the sleep that follows.
const PREEMPT: Duration = Duration::from_secs(3600);
const RING_DEPTH: usize = 1024;
const PULSE: Duration = Duration::from_millis(25);

/// An executor could not be created. Holds glommio's error message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RuntimeError(String);

/// Runs a future that only uses files on a new executor on this thread. This is for tools, not for the server.
///
/// # Errors
/// The kernel cannot create an io_uring.
pub fn run_with_files<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(run(&make(without_preemption(Placement::Unbound).io_memory(IO_MEMORY_BYTES), false)?, future))
}

/// Runs a future that only uses sockets on a new executor on this thread. This is for tools, not for the server.
///
/// # Errors
/// The kernel cannot create an io_uring.
pub fn run_with_sockets<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(run(&make(without_preemption(Placement::Unbound).io_memory(IO_MEMORY_SERVE_BYTES), false)?, future))
}

/// Runs a future on an executor, along with a task that wakes the executor periodically.
pub fn run<T>(executor: &LocalExecutor, future: impl Future<Output = T>) -> T {
    executor.run(async {
        glommio::spawn_local(pulse()).detach();
        future.await
    })
}

/// Creates an executor on this thread. `polls` is whether it spins before it sleeps.
///
/// # Errors
/// The kernel cannot create an io_uring.
pub fn make(builder: LocalExecutorBuilder, polls: bool) -> Result<LocalExecutor, RuntimeError> {
    if !polls {
        tuning::set_cooperative();
    }
    let executor = builder.make().map_err(|error| RuntimeError(error.to_string()))?;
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

fn without_preemption(placement: Placement) -> LocalExecutorBuilder {
    LocalExecutorBuilder::new(placement).name("ringkeeper").ring_depth(RING_DEPTH).preempt_timer(PREEMPT)
}

/// Returns a builder for an executor of the layout plan.
///
/// # Errors
/// The list of online CPUs cannot be read.
pub fn builder(planned: &tuning::Executor) -> Result<LocalExecutorBuilder, RuntimeError> {
    let online = || CpuSet::online().map_err(|error| RuntimeError(error.to_string()));
    let placement = match &planned.pin {
        Pin::To(cpu) => Placement::Fixed(*cpu),
        Pin::Anywhere => Placement::Unbound,
        Pin::Among(cpus) => Placement::Fenced(online()?.filter(|location| cpus.contains(&location.cpu))),
    };
    let has_files = planned.holds(Role::Log) || planned.holds(Role::Replica);
    let io_memory = if has_files { IO_MEMORY_BYTES } else { IO_MEMORY_SERVE_BYTES };
    let mut builder = without_preemption(placement).io_memory(io_memory);
    if planned.spin_us > 0 {
        builder = builder.spin_before_park(Duration::from_micros(planned.spin_us.into()));
    }
    Ok(builder)
}

/// Wakes the executor periodically, which bounds the stall described at [`PREEMPT`].
async fn pulse() {
    loop {
        sleep(PULSE).await;
    }
}
