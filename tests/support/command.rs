//! Runs external programs with a timeout and a clean environment, and captures their output.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::startup::PRODUCT_VARIABLES;

/// The timeout for a process to stop after SIGSTOP. Only a hang reaches it.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// The pause between two checks of a process's state.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Environment variables that affect logging, colours, locale, time zone, search paths or JVMs in the programs under
/// test.
const HOST_ENV_VARS: [&str; 15] = [
    "RUST_LOG",
    "RUST_BACKTRACE",
    "NO_COLOR",
    "CLICOLOR",
    "CLICOLOR_FORCE",
    "CI",
    "LANG",
    "LANGUAGE",
    "LC_ALL",
    "TZ",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
    "CLASSPATH",
    "PYTHONPATH",
];

/// Stops a command from inheriting the variables in `HOST_ENV_VARS` and [`PRODUCT_VARIABLES`]. Variables that the test
/// has set explicitly are kept.
pub fn without_host_env(command: &mut Command) -> &mut Command {
    for variable in HOST_ENV_VARS.into_iter().chain(PRODUCT_VARIABLES) {
        let is_explicit = command.get_envs().any(|(name, _)| name == variable);
        if !is_explicit {
            command.env_remove(variable);
        }
    }
    command
}

/// Returns a stream for a child's messages. They become part of the test's own output, which is shown only if it fails.
pub fn captured() -> Stdio {
    let (reader, writer) = io::pipe().expect("the test has a descriptor left");
    // A new thread inherits the capture of its test.
    thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            eprintln!("{}", String::from_utf8_lossy(&line));
        }
    });
    writer.into()
}

/// The exit status and output of a finished program.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: ExitStatus,
    /// Standard output, converted lossily to UTF-8.
    pub stdout: String,
    /// Standard error, converted lossily to UTF-8.
    pub stderr: String,
}

impl Finished {
    /// Panics with the program's full output unless it exited with code 0.
    pub fn expect_success(self, what: &str) -> Self {
        assert!(
            self.status.success(),
            "{what} ended with {}\n--- stdout\n{}\n--- stderr\n{}",
            self.status,
            self.stdout,
            self.stderr
        );
        self
    }
}

/// Runs a program to completion. If it runs longer than `limit`, it is killed and the test fails.
///
/// # Panics
/// If the program cannot start or times out.
pub fn run(command: &mut Command, limit: Duration) -> Finished {
    run_with_stdin(command, Stdio::null(), limit)
}

/// Like `run`, with the given standard input.
///
/// # Panics
/// See `run`.
pub fn run_with_stdin(command: &mut Command, stdin: impl Into<Stdio>, limit: Duration) -> Finished {
    let mut child = without_host_env(command)
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));

    // Drain both pipes while the program runs, or it could block on a full pipe.
    let mut stdout = child.stdout.take().expect("stdout is a pipe, set above");
    let mut stderr = child.stderr.take().expect("stderr is a pipe, set above");
    let stdout_reader = thread::spawn(move || drain(&mut stdout));
    let stderr_reader = thread::spawn(move || drain(&mut stderr));

    let status = wait_or_kill(&mut child, limit, POLL_INTERVAL);

    let stdout = stdout_reader.join().expect("draining does not panic");
    let stderr = stderr_reader.join().expect("draining does not panic");
    let Some(status) = status else {
        panic!("{command:?} timed out after {limit:?}\n--- stdout\n{stdout}\n--- stderr\n{stderr}");
    };
    Finished { status, stdout, stderr }
}

/// Waits for `child` to exit. If that takes longer than `limit`, kills it and returns `None`.
pub(crate) fn wait_or_kill(child: &mut Child, limit: Duration, poll_interval: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().expect("waiting for a child process succeeds") {
            return Some(status);
        }
        if Instant::now() > deadline {
            child.kill().expect("killing a child process succeeds");
            child.wait().expect("waiting for a child process succeeds");
            return None;
        }
        thread::sleep(poll_interval);
    }
}

/// Returns a command that runs the shell's `kill`. Minimal systems have no program of that name.
pub fn kill() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"kill "$@""#, "sh"]);
    shell
}

/// Sends the named signal, without the `SIG` prefix. After `STOP`, waits until all threads are stopped.
pub(crate) fn send_signal(child: &Child, name: &str) {
    let sent = kill().arg(format!("-{name}")).arg(child.id().to_string()).status();
    assert!(sent.is_ok_and(|status| status.success()), "SIG{name} could not be sent");
    if name == "STOP" {
        wait_until_stopped(child.id());
    }
}

fn wait_until_stopped(process_id: u32) {
    let deadline = Instant::now() + STOP_LIMIT;
    while !is_stopped(process_id) {
        assert!(
            Instant::now() < deadline,
            "process {process_id} did not stop within {STOP_LIMIT:?}"
        );
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns whether all threads of a process are stopped. Each thread stops only when it is next scheduled.
fn is_stopped(process_id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{process_id}/task")).expect("the child process is alive");
    threads.flatten().all(|thread| {
        // The state follows the name, which is in parentheses and may contain any character.
        let text = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        text.rsplit_once(") ")
            .is_some_and(|(_, after_name)| after_name.starts_with('T'))
    })
}

fn drain(pipe: &mut impl Read) -> String {
    let mut bytes = Vec::new();
    // A read error just ends the output. The exit status reports any failure.
    let _ = pipe.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}
