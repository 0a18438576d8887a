//! A command that holds nothing: a plain child process, without a supervisor and without /proc.

use std::fs::File;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command};

use futures_channel::oneshot;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::message::Report;
use super::running::spawn;
use super::signals::Received;
use super::{FAILED, SIGNALLED, Told, sys};

/// A command that has been started.
pub struct Direct {
    pid: Pid,
    /// Whether it leads a process group. On a terminal it stays in ours, so that it can read from there.
    has_group: bool,
}

impl Direct {
    /// Starts `words`. The report arrives when that process has ended.
    pub fn start(words: &[String], told: Told) -> io::Result<(Direct, oneshot::Receiver<Report>)> {
        let has_group = File::open("/dev/tty").is_err();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        if has_group {
            command.process_group(0);
        }
        sys::end_with_us(&mut command);
        let (pid, report) = spawn(command, told, wait)?;
        Ok((Direct { pid, has_group }, report))
    }

    pub fn forward(&self, received: Received) {
        let Some(signal) = Signal::from_named_raw(received.number) else { return };
        // It may have ended.
        if self.has_group {
            let _ = kill_process_group(self.pid, signal);
        } else if !received.is_typed {
            let _ = kill_process(self.pid, signal);
        }
    }
}

fn wait(mut child: Child) -> Report {
    let code = child.wait().ok().and_then(|status| status.code().or_else(|| Some(SIGNALLED + status.signal()?)));
    Report::Ended(code.unwrap_or(FAILED.into()))
}
