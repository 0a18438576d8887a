//! The io_uring runtime: executors as the server, the load generator and the benchmarks need them.

pub mod blocking;

use std::fmt;
use std::time::Duration;

use glommio::timer::sleep;
use glommio::{CpuSet, LocalExecutor, LocalExecutorBuilder, Placement};
use tuning::{Cooperation, Pin, Role};

/// Memory for direct I/O, registered with the ring. glommio's default of 10 MiB is above the usual limit of locked
/// memory (8 MiB), and a log batch needs little.
const IO_MEMORY_BYTES: usize = 4 << 20;

/// The same where neither the log nor the replica, which writes snapshots, lives: only sockets, which need none.
const IO_MEMORY_SERVE_BYTES: usize = 64 << 10;

/// The preemption timer must never fire: when it does between looking at the ring and running tasks, glommio 0.9 runs no task
/// and sleeps beside runnable ones until the next event, which may never come. So whatever may run long gives way by itself
/// (`clock::let_others_go`). A count of completions has the same effect; only thousands of them at once reach it, and the
/// pulse ends the sleep that follows.
const PREEMPT: Duration = Duration::from_secs(3600);
const RING_DEPTH: usize = 1024;
const PULSE: Duration = Duration::from_millis(25);

/// Why there is no executor, in the runtime's words.
#[derive(Debug)]
pub struct RuntimeError(String);

impl fmt::Display for RuntimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RuntimeError {}

/// Runs what has files only and is no server, on an executor of this thread.
///
/// # Errors
/// When the kernel gives no ring.
pub fn run_with_files<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(run(&make(without_preemption(Placement::Unbound).io_memory(IO_MEMORY_BYTES), false)?, future))
}

/// Runs what has sockets only and is no server, on an executor of this thread.
///
/// # Errors
/// When the kernel gives no ring.
pub fn run_with_sockets<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(run(&make(without_preemption(Placement::Unbound).io_memory(IO_MEMORY_SERVE_BYTES), false)?, future))
}

/// Runs a future on an executor, with a pulse beside it.
pub fn run<T>(executor: &LocalExecutor, future: impl Future<Output = T>) -> T {
    executor.run(async {
        glommio::spawn_local(pulse()).detach();
        future.await
    })
}

/// Makes an executor of this thread.
///
/// # Errors
/// When the kernel gives no ring.
pub fn make(builder: LocalExecutorBuilder, polls: bool) -> Result<LocalExecutor, RuntimeError> {
    if !polls {
        tuning::set_cooperative();
    }
    let executor = builder.make().map_err(|error| RuntimeError(error.to_string()))?;
    match tuning::cooperation() {
        Cooperation::Unlinked => tracing::warn!(
            "this program was linked without `--wrap=__sys_io_uring_setup` (build.rs): it works, and the kernel interrupts it more often than it has to"
        ),
        Cooperation::Refused => {
            tracing::debug!("this kernel interrupts executors at each completion; 5.19 and later need not")
        }
        Cooperation::Unasked | Cooperation::Granted => {}
    }
    Ok(executor)
}

fn without_preemption(placement: Placement) -> LocalExecutorBuilder {
    LocalExecutorBuilder::new(placement).name("ringkeeper").ring_depth(RING_DEPTH).preempt_timer(PREEMPT)
}

/// An executor as the plan has it.
///
/// # Errors
/// When the kernel does not tell which CPUs there are.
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

/// An event every now and then; see [`PREEMPT`].
async fn pulse() {
    loop {
        sleep(PULSE).await;
    }
}
