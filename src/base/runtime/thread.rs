//! Starts a thread with an executor of its own.

use std::{io, process, thread};

use futures_channel::oneshot;

use crate::task_limit::explain_thread;
use crate::{Executor, environment, held_lock};

/// The exit code after a panic on an executor's thread. It is the same as for a panic on the main thread.
const PANIC_EXIT: i32 = 101;
/// The kernel's limit for the name of a thread.
const NAME_LEN_MAX: usize = 15;

/// Starts a thread that creates an executor with `create`, and runs the future from `main` on it. Joining the returned
/// thread waits until the executor has ended, and gives the error of `create` or the result of the future. A simulated
/// machine provides its own executor instead of calling `create`.
///
/// A panic on the thread exits the process, because other threads would wait for that thread forever.
///
/// # Errors
/// The operating system refuses to start a thread.
pub fn start_executor<C, M, F, E>(name: &str, create: C, main: M) -> io::Result<ExecutorThread<E>>
where
    C: FnOnce() -> Result<Executor, E> + Send + 'static,
    M: FnOnce() -> F + Send + 'static,
    F: Future<Output = Result<(), E>> + 'static,
    E: Send + 'static,
{
    // Sending fails only if the caller has dropped its `ExecutorThread`, and so does not want the result.
    let (sender, result) = oneshot::channel();
    if let Some(environment) = environment::current() {
        let run = async move { drop(sender.send(main().await)) };
        environment.start_executor(name, Box::pin(run));
    } else {
        let lock = held_lock::current();
        let run = move || {
            let _guard = ExitOnPanic;
            let result = held_lock::hold(lock, || create()?.run(main()));
            drop(sender.send(result));
        };
        let name = name.chars().take(NAME_LEN_MAX).collect();
        thread::Builder::new().name(name).spawn(run).map_err(explain_thread)?;
    }
    Ok(ExecutorThread { result })
}

/// A thread that [`start_executor`] has started. Dropping this lets it run on.
#[derive(Debug)]
pub struct ExecutorThread<E> {
    result: oneshot::Receiver<Result<(), E>>,
}

impl<E> ExecutorThread<E> {
    /// Waits until the executor has ended, and returns its result.
    pub async fn join(self) -> Result<(), E> {
        match self.result.await {
            Ok(result) => result,
            // The thread has panicked, and is about to exit the process.
            Err(oneshot::Canceled) => std::future::pending().await,
        }
    }
}

/// Exits the process if it is dropped during a panic.
struct ExitOnPanic;

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            process::exit(PANIC_EXIT);
        }
    }
}
