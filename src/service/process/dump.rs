//! The thread dump: on SIGQUIT, logs what each executor is doing. As with a JVM, the server keeps running.
//!
//! Each executor's thread registers itself. [`ThreadDump::log`] asks a task on each executor for the status of its
//! roles, and logs one line per executor, with the kernel's state of the thread.
//!
//! The dump waits at most one second. An executor that does not respond still gets a line, since it is probably the one
//! being looked for.
//!
//! There are no stack traces, because an executor's tasks are state machines on the heap.

use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use output::logging;
use procfs::ProcResult;
use procfs::process::Process;

/// How long an executor may take to respond. A healthy one needs less than a hundredth of this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A shared handle that collects thread dumps from all executors.
#[derive(Clone, Default)]
pub struct ThreadDump(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    answered: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of dumps requested so far.
    requests: u64,
    executors: Vec<Executor>,
    wakers: Vec<Waker>,
}

/// A registered executor.
struct Executor {
    thread: i32,
    roles: String,
    /// The executor's response to the current request, or `None` if it has not responded yet.
    answer: Option<String>,
}

/// An executor's registration with the thread dump.
pub struct DumpEntry {
    dump: ThreadDump,
    index: usize,
}

impl ThreadDump {
    /// Registers the calling thread as the executor of `roles`.
    pub fn register(&self, roles: String) -> DumpEntry {
        let mut state = self.state();
        state.executors.push(Executor {
            thread: rustix::thread::gettid().as_raw_pid(),
            roles,
            answer: None,
        });
        DumpEntry {
            dump: self.clone(),
            index: state.executors.len() - 1,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks every executor for its status and logs the responses. `signal` names the trigger.
    pub fn log(&self, signal: &str) {
        let lines = self.collect();
        log_always(&format!(
            "{signal}: thread dump, by executor ({} in total); the server keeps running",
            lines.len()
        ));
        for line in lines {
            log_always(&line);
        }
    }

    /// Asks every executor for its status, and returns a line for each.
    fn collect(&self) -> Vec<String> {
        let mut state = self.state();
        state.requests += 1;
        for executor in &mut state.executors {
            executor.answer = None;
        }
        for waker in state.wakers.drain(..) {
            waker.wake();
        }

        let is_incomplete = |state: &mut State| state.executors.iter().any(|executor| executor.answer.is_none());
        let wait_result = self
            .0
            .answered
            .wait_timeout_while(state, RESPONSE_TIMEOUT, is_incomplete);
        let (state, _) = wait_result.unwrap_or_else(PoisonError::into_inner);

        let mut lines = Vec::new();
        for Executor { thread, roles, answer } in &state.executors {
            let ThreadStat {
                state: run_state,
                cpu,
                busy_ms,
            } = ThreadStat::read(*thread).unwrap_or_default();
            let answer = answer
                .as_deref()
                .unwrap_or("no response: it is hung, starting or stopping");
            lines.push(format!(
                "{roles} (thread {thread}, {run_state} on CPU {cpu}, {busy_ms} ms of CPU time): {answer}"
            ));
        }
        lines
    }
}

/// Writes a line regardless of the log level, because the operator asked for it.
fn log_always(line: &str) {
    if tracing::enabled!(tracing::Level::INFO) {
        tracing::info!("{line}");
    } else {
        logging::write_line(format_args!("{line}"));
    }
}

impl DumpEntry {
    /// Responds to every dump request with the result of `describe`. Runs forever, so it needs its own task.
    pub async fn answer(self, describe: impl Fn() -> String) {
        let mut answered = 0;
        loop {
            answered = self.requested_after(answered).await;
            let answer = describe();
            self.dump.state().executors[self.index].answer = Some(answer);
            self.dump.0.answered.notify_all();
        }
    }

    /// Waits for a request newer than `answered`, and returns its number.
    async fn requested_after(&self, answered: u64) -> u64 {
        poll_fn(|cx| {
            let mut state = self.dump.state();
            if state.requests > answered {
                return Poll::Ready(state.requests);
            }
            if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }
}

/// A thread's scheduler statistics from the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
struct ThreadStat {
    state: &'static str,
    /// The CPU on which it runs or last ran.
    cpu: i32,
    /// Its total CPU time.
    busy_ms: u64,
}

impl ThreadStat {
    fn read(thread: i32) -> ProcResult<ThreadStat> {
        let stat = Process::myself()?.task_from_tid(thread)?.stat()?;
        let state = match stat.state {
            'R' => "running",
            'S' => "asleep",
            'D' => "waiting for a disk",
            'T' | 't' => "stopped",
            _ => "ending",
        };
        Ok(ThreadStat {
            state,
            cpu: stat.processor.unwrap_or_default(),
            busy_ms: (stat.utime + stat.stime) * 1000 / procfs::ticks_per_second(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_lite::future;

    use super::*;

    #[test]
    fn the_calling_thread_is_running() {
        let stat = ThreadStat::read(rustix::thread::gettid().as_raw_pid()).unwrap();
        assert_eq!(stat.state, "running");
    }

    #[test]
    fn a_hung_executor_does_not_block_other_responses() {
        let dump = ThreadDump::default();
        let _hung_entry = dump.register("log".to_owned());
        let entry = dump.register("serve".to_owned());
        // The thread runs until the test process exits.
        thread::spawn(move || future::block_on(entry.answer(|| "works".to_owned())));

        for _ in 0..2 {
            let [log, serve] = dump.collect().try_into().expect("a line for each executor");
            assert!(log.ends_with("no response: it is hung, starting or stopping"), "{log}");
            assert!(serve.ends_with(": works"), "{serve}");
        }
    }
}
