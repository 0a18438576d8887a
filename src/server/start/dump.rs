//! Thread dump: what each executor does, told to the log because an operator has sent SIGQUIT. As with a JVM the server goes on.
//!
//! Flow       an executor's thread enrols -> `tell` asks -> a task of each executor answers for its roles -> one line each,
//!            with what the kernel says of the thread.
//! Invariant  who asks waits for a second at most: an executor that does not answer is what somebody looks for, and has its
//!            line too.
//! Absent     stacks: an executor's tasks are states on the heap, not threads that wait somewhere.

use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fs, io};

use output::logging;

/// How long an executor may take to answer. None should ever need a hundredth of it.
const PATIENCE: Duration = Duration::from_secs(1);

/// The kernel counts a thread's time in hundredths of a second, whatever its own clock does.
const TICK_MS: u64 = 10;

/// A handle that every executor has.
#[derive(Clone, Default)]
pub struct ThreadDump(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    answered: Condvar,
}

#[derive(Default)]
struct State {
    /// Dumps asked for so far.
    number: u64,
    enrolled: Vec<Enrolled>,
    waiting: Vec<Waker>,
}

struct Enrolled {
    thread: i32,
    roles: String,
    /// What it has said to the present question.
    answer: Option<String>,
}

/// An executor's place in the dump.
pub struct DumpEntry {
    dump: ThreadDump,
    index: usize,
}

impl ThreadDump {
    /// Takes the calling thread in, as the executor of these roles.
    pub fn enrol(&self, roles: String) -> DumpEntry {
        let mut state = self.state();
        state.enrolled.push(Enrolled { thread: rustix::thread::gettid().as_raw_pid(), roles, answer: None });
        DumpEntry { dump: self.clone(), index: state.enrolled.len() - 1 }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks every executor, and logs what they say. `signal` is why.
    pub fn tell(&self, signal: &str) {
        let mut state = self.state();
        state.number += 1;
        state.enrolled.iter_mut().for_each(|executor| executor.answer = None);
        state.waiting.drain(..).for_each(Waker::wake);
        let is_open = |state: &mut State| state.enrolled.iter().any(|executor| executor.answer.is_none());
        let heard = self.0.answered.wait_timeout_while(state, PATIENCE, is_open);
        let (state, _) = heard.unwrap_or_else(PoisonError::into_inner);
        say(&format!("{signal}: what the server does, by executor ({} in all); it goes on", state.enrolled.len()));
        for Enrolled { thread, roles, answer } in &state.enrolled {
            let Scheduled { state, cpu, busy_ms } = Scheduled::read(*thread).unwrap_or_default();
            let answer = answer.as_deref().unwrap_or("does not answer: it hangs, starts, or ends");
            say(&format!(
                "{roles} (thread {thread}, {state} on CPU {cpu}, {busy_ms} ms busy since its start): {answer}"
            ));
        }
    }
}

/// Whatever the log's level is: somebody has asked.
fn say(line: &str) {
    if tracing::enabled!(tracing::Level::INFO) {
        tracing::info!("{line}");
    } else {
        logging::say(format_args!("{line}"));
    }
}

impl DumpEntry {
    /// Answers every question with what `say` says then. For a task of its own.
    pub async fn answer(self, say: impl Fn() -> String) {
        let mut answered = 0;
        loop {
            answered = self.asked_after(answered).await;
            let answer = say();
            self.dump.state().enrolled[self.index].answer = Some(answer);
            self.dump.0.answered.notify_all();
        }
    }

    /// The number of the next question.
    async fn asked_after(&self, answered: u64) -> u64 {
        poll_fn(|cx| {
            let mut state = self.dump.state();
            if state.number > answered {
                return Poll::Ready(state.number);
            }
            if !state.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
                state.waiting.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }
}

/// What the kernel says of a thread.
#[derive(Debug, Default, PartialEq, Eq)]
struct Scheduled {
    state: &'static str,
    /// Where it runs, or ran last.
    cpu: u32,
    /// Time that it had a CPU.
    busy_ms: u64,
}

impl Scheduled {
    fn read(thread: i32) -> io::Result<Scheduled> {
        let text = fs::read_to_string(format!("/proc/self/task/{thread}/stat"))?;
        Scheduled::parse(&text).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// From proc(5)'s list of fields. The second is a name in brackets, which may hold anything.
    fn parse(text: &str) -> Option<Scheduled> {
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();
        let ticks = field(14)?.parse::<u64>().ok()? + field(15)?.parse::<u64>().ok()?;
        let state = match field(3)? {
            "R" => "running",
            "S" => "asleep",
            "D" => "waiting for a disk",
            "T" | "t" => "stopped",
            _ => "ending",
        };
        Some(Scheduled { state, cpu: field(39)?.parse().ok()?, busy_ms: ticks * TICK_MS })
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_lite::future;

    use super::*;

    #[test]
    fn a_thread_s_line_is_read_whatever_its_name() {
        let line = "7 (a) b (c) D 1 2 3 4 5 6 7 8 9 10 20 30 0 0 20 0 9 0 100 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 17 5 0 0";
        let expected = Scheduled { state: "waiting for a disk", cpu: 5, busy_ms: 500 };
        assert_eq!(Scheduled::parse(line), Some(expected));
        assert_eq!(Scheduled::parse("7 (a) R 1"), None);
        assert!(Scheduled::read(rustix::thread::gettid().as_raw_pid()).is_ok());
    }

    #[test]
    fn who_hangs_does_not_hold_the_others_answers_up() {
        let dump = ThreadDump::default();
        let _hangs = dump.enrol("log".to_owned());
        let place = dump.enrol("serve".to_owned());
        // It lives as long as the test does.
        thread::spawn(move || future::block_on(place.answer(|| "works".to_owned())));
        dump.tell("SIGQUIT");
        dump.tell("SIGQUIT");
        let state = dump.state();
        let answers: Vec<Option<&str>> = state.enrolled.iter().map(|executor| executor.answer.as_deref()).collect();
        assert_eq!(answers, [None, Some("works")]);
    }
}
