//! Runs a command that holds no resource as a plain child process, which needs neither a supervisor nor /proc.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use futures_channel::oneshot;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::message::JobReport;
use super::running::spawn;
use super::signals::ReceivedSignal;
use super::{CommandInput, FAILED, processes, shell_code, sys};

/// A running child process.
pub(crate) struct DirectChild {
    pid: Pid,
    /// Whether the child leads its own process group. On a terminal it stays in this process's group, so that it can
    /// read from the terminal.
    has_group: bool,
}

impl DirectChild {
    /// Starts the command `words`. The report arrives when that process has exited.
    pub(crate) fn start(
        words: &[OsString],
        input: CommandInput,
    ) -> io::Result<(DirectChild, oneshot::Receiver<JobReport>)> {
        let has_group = File::open("/dev/tty").is_err();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        if has_group {
            command.process_group(0);
        }
        sys::kill_on_parent_exit(&mut command);
        let (pid, report) = spawn(command, input, wait)?;
        Ok((DirectChild { pid, has_group }, report))
    }

    /// Kills the child, its process group if it has one, and the descendants that /proc lists.
    pub(crate) fn kill(&self) {
        let send = |signal: Signal| self.forward(ReceivedSignal::sent(signal.as_raw()));
        // Stop the child first. If it is a shell, it would otherwise start its next command when the current one is
        // killed.
        send(Signal::STOP);
        if processes::check_proc().is_ok() {
            for process in processes::descendants_of(self.pid, &[]) {
                process.kill();
            }
        }
        send(Signal::KILL);
    }

    /// Sends a signal to the child or its process group, unless the terminal has already done so.
    pub(crate) fn forward(&self, received: ReceivedSignal) {
        let Some(signal) = Signal::from_named_raw(received.number) else {
            return;
        };
        // Errors are ignored, because the process may have exited.
        if self.has_group {
            let _ = kill_process_group(self.pid, signal);
        } else if !received.is_typed {
            let _ = kill_process(self.pid, signal);
        }
    }
}

fn wait(mut child: Child) -> JobReport {
    JobReport::Ended(child.wait().map_or(FAILED.into(), shell_code))
}
