//! Runs a shell command with a time limit, and kills all its processes when the limit is reached.
//!
//! A `supervisor` does the killing and reaping, also if this process is killed. Without /proc there is no supervisor,
//! and only the command's process group is killed.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use client::internal::sockets::now;
use rustix::process::{Pid, Signal, kill_process_group};
use time_format::duration;

use super::message::JobReport;
use super::running::supervisor_command;
use super::supervisor::KILL_PAUSE;
use super::{SIGNALLED, processes, shell_code, sys};
use crate::options::credentials::without_credentials;

/// How long after the limit the supervisor may need to kill the command and report.
const KILL_TIME_MAX: Duration = Duration::from_secs(1);
/// A shell command that runs the script, which is passed as `$0`, with its streams redirected. The script's stdout is
/// discarded. Its stderr goes to the supervisor's stdout, which `run_check` connects to this process's stderr.
const REDIRECTION: &str = r#"exec sh -c "$0" 2>&1 >/dev/null"#;

/// Runs `script` with `sh`, and passes its exit code to `on_result`, or `None` if it ran longer than `limit`.
///
/// Returns only when all processes of the script have ended. If one of them cannot be killed, this function may return
/// long after it has called `on_result`.
pub(crate) fn run_check(script: &str, limit: Duration, on_result: impl FnOnce(Option<i32>)) -> io::Result<()> {
    if processes::check_proc().is_err() {
        return run_in_group(script, limit).map(on_result);
    }
    let words = ["sh", "-c", REDIRECTION, script].map(OsString::from);
    let deadline = now().plus(duration::to_millis(limit));
    let (mut command, socket) = supervisor_command(&words, deadline)?;
    socket.set_read_timeout(Some(limit + KILL_TIME_MAX))?;

    // Discard the supervisor's stderr. Its messages refer to a lock that was lost, which does not apply to a check.
    without_credentials(&mut command)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .stderr(Stdio::null());
    let mut supervisor = command.spawn()?;
    // `command` holds a copy of the supervisor's end of the socket. Close it, so that the supervisor's exit ends the
    // read.
    drop(command);

    let result = match JobReport::receive(&socket) {
        Some(JobReport::NotStarted(number)) => Err(io::Error::from_raw_os_error(number)),
        Some(JobReport::Killed(code)) if code == SIGNALLED + Signal::KILL.as_raw() => Ok(None),
        Some(JobReport::Ended(code) | JobReport::Killed(code)) => Ok(Some(code)),
        Some(JobReport::Interrupted(signal)) => Ok(Some(SIGNALLED + signal)),
        None => Ok(None),
    };
    let reported = result.map(on_result);
    supervisor.wait()?;
    reported
}

/// Runs `script` in a process group of its own, which is killed after `limit`. Returns `None` in that case.
fn run_in_group(script: &str, limit: Duration) -> io::Result<Option<i32>> {
    let begun = Instant::now();
    let mut command = Command::new("sh");
    without_credentials(&mut command)
        .args(["-c", script])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .process_group(0);
    sys::kill_on_parent_exit(&mut command);
    let mut child = command.spawn()?;
    while begun.elapsed() < limit {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(shell_code(status)));
        }
        thread::sleep(KILL_PAUSE);
    }
    kill_process_group(Pid::from_child(&child), Signal::KILL)?;
    child.wait().map(|_| None)
}
