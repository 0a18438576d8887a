//! Linux namespaces that isolate a test's mounts and networks from the host.
//!
//! `hold` starts a holder process that creates the namespace, prepares it and stays in it. `inside` runs programs
//! there. Dropping the `Namespace` destroys it with all its contents.
//!
//! Invariant: the namespace never outlives the test process. The holder exits when its standard input closes.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::needs::{self, Tier};

/// The type of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Mount points.
    Mount,
    /// Interfaces, addresses and routes.
    Net,
}

impl Kind {
    /// Returns the option for `unshare` and `nsenter`.
    const fn option(self) -> &'static str {
        match self {
            Kind::Mount => "--mount",
            Kind::Net => "--net",
        }
    }
}

/// A namespace and the process that keeps it alive.
#[derive(Debug)]
pub struct Namespace {
    kind: Kind,
    holder: Child,
    is_root: bool,
}

impl Namespace {
    /// Creates a namespace and runs the shell `script` in it, with `arguments` as `$1` and up. If the caller is not
    /// root, the script runs as root of a new user namespace.
    ///
    /// # Panics
    /// If creating the namespace is not permitted.
    pub fn hold(kind: Kind, script: &str, arguments: &[&OsStr]) -> Self {
        Tier::Host.require();
        let is_root = fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
        let user_options: &[&str] = if is_root { &[] } else { &["--user", "--map-root-user"] };

        // Root in a container usually lacks the capability.
        let mut probe = Command::new("unshare");
        probe.args(user_options).args([kind.option(), "true"]);
        needs::success(&mut probe, "creating namespaces is not permitted");

        let mut holder = Command::new("unshare")
            .args(user_options)
            .arg(kind.option())
            .args(["sh", "-c", &format!("{script} && echo held && exec cat"), "sh"])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("`unshare` from util-linux is installed");
        assert_eq!(first_line(&mut holder), "held\n", "`{script}` failed");
        Self { kind, holder, is_root }
    }

    /// Wraps `command` so that it runs inside the namespace.
    pub fn inside(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.args(["--target", &self.process_id().to_string(), self.kind.option()]);
        if !self.is_root {
            inside.args(["--user", "--preserve-credentials"]);
        }
        inside.arg("--").arg(command.get_program()).args(command.get_args());

        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Returns the pid of the holder process.
    pub fn process_id(&self) -> u32 {
        self.holder.id()
    }

    /// Returns the holder's directory in /proc, through which the namespace is accessible from outside.
    pub fn folder(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}", self.process_id()))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The holder may have exited already, so ignore errors.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Returns the first line of a process's standard output, or an empty string if it exits without output.
pub fn first_line(child: &mut Child) -> String {
    let mut line = String::new();
    let stdout = child.stdout.take().expect("stdout is piped");
    BufReader::new(stdout)
        .read_line(&mut line)
        .expect("the script's output is UTF-8");
    line
}
