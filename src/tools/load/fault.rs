//! Injects faults during a benchmark, by running shell commands at scheduled times.

use std::io;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use time_format::duration;

/// The value of `FaultResult::problem` while the command is still running.
const STILL_RUNNING: &str = "has not ended yet";
/// How often a waiting thread checks whether the benchmark was stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A command and the time at which to run it, written as `5s=kill -9 1234`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The time since the start of the measurement.
    pub at: Duration,
    /// The command, which is run with `sh -c`.
    pub command: String,
}

/// The error for an invalid fault specification.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("found {0:?}; expected a duration and a command, as in '5s=kill -9 1234'")]
pub struct FaultError(String);

impl FromStr for Fault {
    type Err = FaultError;

    fn from_str(text: &str) -> Result<Fault, FaultError> {
        let invalid = || FaultError(text.to_owned());
        let (at, command) = text.split_once('=').ok_or_else(invalid)?;
        let at = duration::seconds(at.trim()).map_err(|_| invalid())?;
        if command.trim().is_empty() {
            return Err(invalid());
        }
        Ok(Fault {
            at,
            command: command.to_owned(),
        })
    }
}

/// Adjusts the process of a fault command before it starts, for example its environment.
pub type PrepareCommand = fn(&mut Command) -> &mut Command;

/// The result of one fault command.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FaultResult {
    /// When the command started, relative to the start of the measurement.
    pub at_s: f64,
    /// The command.
    pub command: String,
    /// Why the command failed, or that it is still running. `None` if it succeeded.
    pub problem: Option<String>,
}

/// Scheduled fault commands. Each runs on its own thread, because a command may start a server and never exit.
#[derive(Default)]
pub struct Faults {
    /// The results of the commands that have started, in order.
    steps: Arc<Mutex<Vec<FaultResult>>>,
}

impl Faults {
    /// Schedules the faults relative to now. Those that have not started when `stop` is set are skipped.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn begin(faults: &[Fault], prepare: PrepareCommand, stop: &Arc<AtomicBool>) -> io::Result<Faults> {
        let begin = Instant::now();
        let all = Faults::default();
        for fault in faults.iter().cloned() {
            let steps = Arc::clone(&all.steps);
            let stop = Arc::clone(stop);
            thread::Builder::new()
                .name("fault".to_owned())
                .spawn(move || run(fault, prepare, begin, &steps, &stop))?;
        }
        Ok(all)
    }

    /// Returns the commands that have started so far, in order.
    ///
    /// # Panics
    /// Never, because no thread panics while it holds the lock.
    pub fn steps(&self) -> Vec<FaultResult> {
        self.steps.lock().expect("the lock is not poisoned").clone()
    }
}

/// Waits until the fault is due, runs its command, and records the result in `steps`.
fn run(fault: Fault, prepare: PrepareCommand, begin: Instant, steps: &Mutex<Vec<FaultResult>>, stop: &AtomicBool) {
    while begin.elapsed() < fault.at {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        thread::sleep(fault.at.saturating_sub(begin.elapsed()).min(POLL_INTERVAL));
    }

    // Standard output is reserved for the benchmark's results.
    let spawn_result = prepare(&mut Command::new("sh"))
        .arg("-c")
        .arg(&fault.command)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .spawn();
    let problem = match &spawn_result {
        Ok(_) => STILL_RUNNING.to_owned(),
        Err(error) => error.to_string(),
    };
    let step = FaultResult {
        at_s: begin.elapsed().as_secs_f64(),
        command: fault.command,
        problem: Some(problem),
    };
    let index = {
        let mut steps = steps.lock().expect("the lock is not poisoned");
        steps.push(step);
        steps.len() - 1
    };

    let Ok(mut child) = spawn_result else { return };
    let Ok(status) = child.wait() else { return };
    let problem = if status.success() {
        None
    } else {
        Some(status.to_string())
    };
    steps.lock().expect("the lock is not poisoned")[index].problem = problem;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_parsed_as_a_time_and_a_command() {
        let fault: Fault = "2.5=a=1 b".parse().unwrap();
        assert_eq!(fault.at, Duration::from_millis(2_500));
        assert_eq!(fault.command, "a=1 b");
        for invalid in ["", "kill", "x=kill", "-1=kill", "1= ", "1e99=kill"] {
            assert!(invalid.parse::<Fault>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn commands_run_in_order_and_report_their_results() {
        let faults = ["0.1=exit 3", "0=true"].map(|fault| fault.parse().unwrap());
        let faults = Faults::begin(&faults, |command| command, &Arc::default()).unwrap();
        let has_ended = |step: &FaultResult| step.problem.as_deref() != Some(STILL_RUNNING);
        let steps = loop {
            let steps = faults.steps();
            if steps.len() == 2 && steps.iter().all(has_ended) {
                break steps;
            }
            thread::sleep(Duration::from_millis(1));
        };

        assert_eq!(steps[0].command, "true");
        assert_eq!(steps[0].problem, None);
        assert_eq!(steps[1].command, "exit 3");
        assert!(steps[1].problem.as_ref().unwrap().contains('3'), "{steps:?}");
    }
}
