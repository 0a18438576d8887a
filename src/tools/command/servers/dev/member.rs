//! One server process of a `dev` ensemble. It is killed when its [`Member`] is dropped, or when this process dies.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use client::four_letter::send_command;
use runtime::task_limit::explain_limit;

use super::error::DevError;
use super::ports::Ports;
use super::setup::{CONFIG_FILE, MemberSetup};
use crate::job::sys::kill_on_parent_exit;
use crate::options::credentials::without_credentials;

const LOG_FILE: &str = "server.log";
/// How much of the log an error includes.
const TAIL_LINES: usize = 10;

/// A member, and its process while that runs.
pub(super) struct Member {
    pub id: u8,
    pub ports: Ports,
    directory: PathBuf,
    defines: Vec<String>,
    process: Option<Child>,
}

impl Member {
    /// Starts a member. `defines` are passed to it as `-D` options.
    pub(crate) fn start(setup: MemberSetup, defines: &[String]) -> Result<Member, DevError> {
        let MemberSetup { id, ports, directory } = setup;
        let defines = defines.iter().map(|define| format!("-D{define}")).collect();
        let mut member = Member {
            id,
            ports,
            directory,
            defines,
            process: None,
        };
        member.spawn()?;
        Ok(member)
    }

    /// Starts the process. Only the main thread may call this, because the process dies with the calling thread.
    pub(crate) fn spawn(&mut self) -> Result<(), DevError> {
        let process = self.command().and_then(|mut command| command.spawn());
        let process = process.map_err(|cause| DevError::Spawn {
            id: self.id,
            source: explain_limit(cause),
        })?;
        self.process = Some(process);
        Ok(())
    }

    fn command(&self) -> io::Result<Command> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.directory.join(LOG_FILE))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("server")
            .args(&self.defines)
            .arg(self.directory.join(CONFIG_FILE));
        without_credentials(&mut command)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .env_remove("NOTIFY_SOCKET");

        // Override any inherited log level, because the member's log is the only place that explains a failed start.
        command.env("RINGKEEPER_LOG", "info");
        // In a process group of its own, the member does not receive the terminal's Ctrl-C.
        kill_on_parent_exit(command.process_group(0));
        Ok(command)
    }

    /// Returns the process id, or 0 after an exit.
    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().map_or(0, Child::id)
    }

    /// Returns whether the process was started, and [`take_exit`](Member::take_exit) has not seen it end.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether the member serves clients. A member lists its settings for `conf` only if it has a leader. The
    /// data directory among them distinguishes the member from another server that has taken its port.
    pub(crate) fn is_serving(&self) -> bool {
        let settings = send_command(&self.ports.client_address(), "conf").ok().flatten();
        settings.is_some_and(|settings| settings.contains(&*self.directory.to_string_lossy()))
    }

    /// Returns the exit status, once, if the process has ended.
    pub(crate) fn take_exit(&mut self) -> Option<ExitStatus> {
        let Ok(Some(status)) = self.process.as_mut()?.try_wait() else {
            return None;
        };
        self.process = None;
        Some(status)
    }

    /// Returns what the member has logged about its `-D` options, such as that one has no effect.
    pub(crate) fn define_warnings(&self) -> Vec<String> {
        let log = fs::read_to_string(self.directory.join(LOG_FILE)).unwrap_or_default();
        let warning = |define: &String| {
            let name = define.split('=').next()?;
            let start = log.find(&format!("{name}: "))?;
            log[start..].lines().next().map(str::to_owned)
        };
        self.defines.iter().filter_map(warning).collect()
    }

    /// Returns the last [`TAIL_LINES`] lines of the member's log.
    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.directory.join(LOG_FILE)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let start = lines.len().saturating_sub(TAIL_LINES);
        lines[start..].join("\n")
    }
}

/// Kills the process. Its data is discarded, so a graceful stop would only take longer.
impl Drop for Member {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // Errors are ignored, because the process may have exited already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
