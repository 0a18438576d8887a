//! Creates executors, and chooses their drivers.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use glommio::LocalExecutor;
use rustix::thread::{CpuSet, sched_setaffinity};
use tuning::{Driver, Pin, Role};

use crate::event_loop::EventLoop;
use crate::glommio_driver;

/// Runs tasks on the thread that created it.
pub struct Executor {
    engine: Engine,
    driver: Driver,
    reason: String,
}

enum Engine {
    Glommio { executor: LocalExecutor, has_many_sockets: bool },
    EventLoop(Rc<EventLoop>),
}

/// An executor could not be created.
#[derive(Debug, thiserror::Error)]
#[error("the {driver} driver is unavailable: {cause}")]
pub struct RuntimeError {
    driver: Driver,
    cause: io::Error,
}

/// Runs a future that only uses files on a new executor on this thread. This is for tools, not for the server. It never
/// uses io_uring, from which sequential file operations gain little.
///
/// # Errors
/// The process is out of file descriptors or memory.
pub fn run_with_files<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(Executor::new(Some(Driver::Epoll))?.run(future))
}

/// Runs a future that uses sockets on a new executor on this thread. This is for tools, not for the server.
///
/// # Errors
/// The process is out of file descriptors or memory.
pub fn run_with_sockets<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    Ok(Executor::new(None)?.run(future))
}

impl Executor {
    /// Creates an executor that is not pinned and sleeps when it is idle. `None` chooses the best available driver.
    ///
    /// # Errors
    /// The driver is unavailable.
    pub fn new(driver: Option<Driver>) -> Result<Executor, RuntimeError> {
        Executor::planned(&tuning::Executor { roles: Role::ALL.to_vec(), pin: Pin::Anywhere, spin_us: 0 }, driver)
    }

    /// Creates an executor of a layout plan, and pins this thread as planned.
    ///
    /// `None` chooses the first available driver. An executor that polls prefers glommio. One that sleeps never uses
    /// it, because glommio makes about ten system calls around each sleep.
    ///
    /// # Errors
    /// The driver is unavailable, or the thread cannot be pinned.
    pub fn planned(planned: &tuning::Executor, driver: Option<Driver>) -> Result<Executor, RuntimeError> {
        let (candidates, mut reason): (&[Driver], String) = match (&driver, planned.spin_us) {
            (Some(driver), _) => (std::slice::from_ref(driver), "as configured".into()),
            (None, 0) => (&[Driver::Uring, Driver::Epoll], "the executor sleeps when idle".into()),
            (None, _) => (&[Driver::Glommio, Driver::Uring, Driver::Epoll], "the executor polls".into()),
        };
        let (&last, preferred) = candidates.split_last().expect("there is at least one candidate");
        for &driver in preferred {
            match Engine::new(planned, driver) {
                Ok(engine) => return Ok(Executor { engine, driver, reason }),
                Err(error) => reason = error.to_string(),
            }
        }
        Ok(Executor { engine: Engine::new(planned, last)?, driver: last, reason })
    }

    /// Returns the executor's driver.
    pub fn driver(&self) -> Driver {
        self.driver
    }

    /// Returns why the driver was chosen, for the log.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Runs `future`, and the tasks that it spawns, until `future` completes. Remaining tasks never run again. The
    /// built-in event loop drops them, but glommio may leak them.
    ///
    /// # Panics
    /// If a task panics, or this thread is already running an executor.
    pub fn run<T>(self, future: impl Future<Output = T>) -> T {
        match self.engine {
            Engine::Glommio { executor, has_many_sockets } => glommio_driver::run(&executor, has_many_sockets, future),
            Engine::EventLoop(event_loop) => event_loop.run(future),
        }
    }
}

impl Engine {
    fn new(planned: &tuning::Executor, driver: Driver) -> Result<Engine, RuntimeError> {
        let spin = Duration::from_micros(planned.spin_us.into());
        let engine = match driver {
            Driver::Glommio => glommio_driver::builder(planned)
                .and_then(|builder| glommio_driver::make(builder, !spin.is_zero()))
                .map(|executor| Engine::Glommio { executor, has_many_sockets: planned.holds(Role::Serve) }),
            Driver::Uring => pin(&planned.pin).and_then(|()| EventLoop::on_io_uring(spin)).map(Engine::EventLoop),
            Driver::Epoll => pin(&planned.pin).and_then(|()| EventLoop::on_epoll(spin)).map(Engine::EventLoop),
        };
        engine.map_err(|cause| RuntimeError { driver, cause })
    }
}

impl RuntimeError {
    pub(crate) fn of_glommio(cause: io::Error) -> RuntimeError {
        RuntimeError { driver: Driver::Glommio, cause }
    }
}

/// Restricts this thread to the planned CPUs.
fn pin(pin: &Pin) -> io::Result<()> {
    let cpus = match pin {
        Pin::Anywhere => return Ok(()),
        Pin::To(cpu) => std::slice::from_ref(cpu),
        Pin::Among(cpus) => cpus,
    };
    let mut set = CpuSet::new();
    cpus.iter().filter(|&&cpu| cpu < CpuSet::MAX_CPU).for_each(|&cpu| set.set(cpu));
    sched_setaffinity(None, &set).map_err(|error| io::Error::other(format!("cannot pin to CPUs {cpus:?}: {error}")))
}
