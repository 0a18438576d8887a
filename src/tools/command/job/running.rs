//! The holder's side of a running job: starts the supervisor, sends it orders, and waits for its report.
//!
//! Invariant: if the supervisor is killed, the holder adopts the job and kills it before reporting that it has ended.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command};
use std::{env, fs, thread};

use futures_channel::oneshot;
use ids::Millis;
use rustix::process::Pid;

use super::message::{JobReport, SupervisorOrder};
use super::processes::{self, descendants};
use super::supervisor::{self, KILL_PAUSE};
use super::{CommandInput, FAILED, SIGNALLED, sys};
use crate::options::credentials::without_credentials;

/// A job that has been started.
pub(crate) struct RunningJob {
    socket: UnixStream,
}

impl RunningJob {
    /// Starts `command` under a supervisor. The report arrives when the job has ended.
    pub(crate) fn start(
        command: &[OsString],
        input: CommandInput,
        deadline: Millis,
    ) -> io::Result<(RunningJob, oneshot::Receiver<JobReport>)> {
        processes::check_proc()?;
        let unrelated = prepare_adoption()?;
        let (supervisor, socket) = supervisor_command(command, deadline)?;
        let reports = socket.try_clone()?;
        let (_, report) = spawn(supervisor, input, move |child| wait(child, &reports, &unrelated))?;
        Ok((RunningJob { socket }, report))
    }

    /// Sends an order to the supervisor, without blocking.
    pub(crate) fn order(&self, order: SupervisorOrder) {
        order.send(&self.socket);
    }
}

/// Returns the command that runs `command` under a supervisor, and the socket for its orders and its report.
pub(crate) fn supervisor_command(command: &[OsString], deadline: Millis) -> io::Result<(Command, UnixStream)> {
    let (socket, supervisor_socket) = UnixStream::pair()?;
    SupervisorOrder::Deadline(deadline).send(&socket);
    // This path still works after an upgrade has replaced the binary.
    let mut supervisor = Command::new("/proc/self/exe");
    supervisor.arg0("job-supervisor").args(loader_arguments()?);
    supervisor
        .arg(supervisor::ARGUMENT)
        .arg(supervisor_socket.as_raw_fd().to_string())
        .args(command);
    sys::pass_descriptor(&mut supervisor, supervisor_socket.into());
    Ok((supervisor, socket))
}

/// Starts `command` with its input and variables, and calls `wait` on another thread.
pub(crate) fn spawn(
    mut command: Command,
    input: CommandInput,
    wait: impl FnOnce(Child) -> JobReport + Send + 'static,
) -> io::Result<(Pid, oneshot::Receiver<JobReport>)> {
    without_credentials(&mut command).envs(input.variables);
    // Start the threads before the command. If starting a thread failed afterwards, the holder would handle the error
    // by releasing its lock, although the job is already running.
    let (child_sender, child_receiver) = std::sync::mpsc::channel();
    let (sender, report) = oneshot::channel();
    let wait_and_report = move || {
        // The channel is closed if the command cannot be started.
        if let Ok(child) = child_receiver.recv() {
            // The holder may no longer be waiting.
            let _ = sender.send(wait(child));
        }
    };
    thread::Builder::new().name("job".to_owned()).spawn(wait_and_report)?;

    if let Some(data) = input.input {
        let (reader, mut writer) = io::pipe()?;
        command.stdin(reader);
        // A failed write is ignored, because the command does not have to read all of its input.
        thread::Builder::new()
            .name("input".to_owned())
            .spawn(move || drop(writer.write_all(&data)))?;
    }
    let child = command.spawn()?;
    let pid = Pid::from_child(&child);
    child_sender.send(child).expect("the thread is waiting for the child");
    Ok((pid, report))
}

/// Returns the dynamic loader's arguments if the program was started as `ld.so [OPTIONS] ringkeeper`. In that case
/// /proc/self/exe is the loader, which needs them again.
fn loader_arguments() -> io::Result<Vec<OsString>> {
    let line = fs::read("/proc/self/cmdline")?;
    let words: Vec<&[u8]> = line
        .strip_suffix(b"\0")
        .unwrap_or(&line)
        .split(|byte| *byte == 0)
        .collect();
    // /proc lists the whole command line, including the loader's name and options. The program's own arguments lack
    // those words, so the difference in length is 1 plus the number of loader options, or 0 without a loader. That many
    // words after the loader's name are its options and the program's path.
    let loader_word_count = words.len().saturating_sub(env::args_os().len());
    Ok(words
        .iter()
        .skip(1)
        .take(loader_word_count)
        .map(|word| OsString::from_vec(word.to_vec()))
        .collect())
}

/// Makes this process a subreaper. Returns its existing descendants, such as a shell's `>(tee log)`, which are not part
/// of the job.
fn prepare_adoption() -> io::Result<Vec<Pid>> {
    processes::adopt_orphans()?;
    let has_children = processes::reap(|_, _| {});
    if !has_children {
        return Ok(Vec::new());
    }
    Ok(descendants(&[]).iter().map(|process| process.pid).collect())
}

/// Waits for the supervisor's report. If it has died without one, kills the job, but spares the `unrelated` processes.
fn wait(mut supervisor: Child, socket: &UnixStream, unrelated: &[Pid]) -> JobReport {
    let report = JobReport::receive(socket);
    let signal = supervisor.wait().ok().and_then(|status| status.signal());
    report.unwrap_or_else(|| {
        kill_adopted(unrelated);
        JobReport::Killed(signal.map_or(FAILED.into(), |signal| SIGNALLED + signal))
    })
}

/// Kills and reaps all descendants except the `unrelated` ones.
fn kill_adopted(unrelated: &[Pid]) {
    while processes::reap(|_, _| {}) {
        let job = descendants(unrelated);
        // While an unrelated child is alive, `reap` always reports that a child is left, so the loop would never end.
        // In that case, an empty scan of /proc is the only sign that the job has ended.
        if job.is_empty() && !unrelated.is_empty() {
            return;
        }
        for process in job {
            process.kill();
        }
        thread::sleep(KILL_PAUSE);
    }
}
