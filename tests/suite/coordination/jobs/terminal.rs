//! Jobs that are started from an interactive shell on a pseudo-terminal.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};

use support::needs;
use support::server::{Server, Settings};
use support::wait;

use super::{Holder, JobDir, assert_ended, delete_children, state};
use crate::command_line::exit_code;
use crate::start;

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

/// script(1) provides the terminal: its standard input is the keyboard, and its output is the screen.
struct Terminal {
    script: Holder,
    dir: JobDir,
    server: Server,
}

impl Terminal {
    /// Starts an interactive bash.
    fn shell() -> Terminal {
        Terminal::run("exec bash --norc --noprofile --noediting +o history -i")
    }

    fn run(program: &str) -> Terminal {
        needs::programs(&["script"]);
        let server = start(Settings::new());
        let dir = JobDir::new();
        let mut script = Command::new("script");
        script
            .args(["-qec", program, "/dev/null"])
            .current_dir(&dir.directory)
            .env("SHELL", "/bin/sh")
            .env("RK", crate::linked_binary(&server))
            .env("RINGKEEPER_CONNECT", server.connect_string())
            .stdin(Stdio::piped())
            .stdout(File::create(dir.file("screen")).expect("the test owns the directory"));
        let process = script.spawn().expect("util-linux is installed");
        let script = Holder { process };
        Terminal { script, dir, server }
    }

    fn press(&mut self, keys: &str) {
        let keyboard = self.script.process.stdin.as_mut().expect("the stream is a pipe");
        keyboard.write_all(keys.as_bytes()).expect("script reads");
    }

    fn screen(&self) -> String {
        fs::read_to_string(self.dir.file("screen")).expect("the text is UTF-8")
    }

    /// Waits until `text` is on the screen.
    fn wait_for(&self, text: &str) {
        wait::until(text, || self.screen().contains(text));
    }

    /// Starts another contender for the lock `/l`, and waits until its job runs.
    fn start_next_holder(&self) -> Holder {
        let address = self.server.connect_string();
        let holder = self.dir.spawn(&address, "lock /l", "sh work next");
        self.dir.wait_for_pid("next");
        holder
    }
}

#[test]
#[ignore = "needs other programs"]
fn a_password_prompt_works_with_piped_input() {
    let mut terminal = Terminal::shell();
    let prompt = "stty -echo </dev/tty; echo $$ > prompt.pid; read p </dev/tty; stty echo </dev/tty; echo ${#p}-$(cat)";
    terminal.press(&format!("echo piped | $RK lock /l -- sh -c '{prompt}'\n"));
    terminal.dir.wait_for_pid("prompt");
    terminal.press("hunter2\n");
    // The job prints the length of the password, and its piped input.
    terminal.wait_for("7-piped");
    assert!(!terminal.screen().contains("hunter2"));
}

#[test]
#[ignore = "needs other programs"]
fn ctrl_z_stops_the_job_and_fg_continues_it_with_piped_input() {
    let mut terminal = Terminal::shell();
    // The script does not fork, because a shell that waits in vfork(2) is not reported as stopped.
    let script = "echo $$ > job.pid; read line </dev/tty; echo got-$line";
    terminal.press(&format!(
        "echo piped | $RK lock /l --session-timeout 60000 -- sh -c '{script}'\n"
    ));
    let pid = terminal.dir.wait_for_pid("job");

    terminal.press(CTRL_Z);
    terminal.wait_for("Stopped");
    wait::until("the job to stop", || state(pid) == Some('T'));

    terminal.press("fg; echo code=$?\nmore\n");
    terminal.wait_for("got-more");
    terminal.wait_for("code=0");
}

#[test]
#[ignore = "needs other programs"]
fn a_job_that_stays_suspended_is_killed_before_the_next_holder_starts() {
    let mut terminal = Terminal::shell();
    let script = "setsid sh work session & echo $$ > job.pid; read x";
    terminal.press(&format!("$RK lock /l --session-timeout 4000 -- sh -c '{script}'\n"));
    let pids = ["session", "job"].map(|name| terminal.dir.wait_for_pid(name));

    terminal.press(CTRL_Z);
    let _next = terminal.start_next_holder();
    assert_ended(&pids, "suspended");

    terminal.press("fg; echo code=$?\n");
    terminal.wait_for(&format!("code={}", exit_code::KILLED));
    terminal.wait_for("sending SIGKILL");
}

#[test]
#[ignore = "needs other programs"]
fn ctrl_c_ends_the_whole_job_and_the_loop_around_it() {
    let mut terminal = Terminal::shell();
    terminal.press("for i in 1 2; do $RK lock /l -- sh -c 'setsid -f sh work session; sh work command'; done\n");
    let pids = ["session", "command"].map(|name| terminal.dir.wait_for_pid(name));

    terminal.press(CTRL_C);
    terminal.wait_for("^C");
    terminal.press("echo code=$?\n");
    terminal.wait_for(&format!("code={}", exit_code::INTERRUPTED));
    assert_ended(&pids, "Ctrl-C");
}

#[test]
#[ignore = "needs other programs"]
fn a_lost_lock_ends_the_children_and_spares_the_pipeline() {
    let mut terminal = Terminal::shell();
    terminal.press("$RK lock /l -- sh -c 'sh work child & sh work command' | (cat; echo spared-$?)\n");
    let pids = ["child", "command"].map(|name| terminal.dir.wait_for_pid(name));

    delete_children(&terminal.server, "/l");
    terminal.wait_for("spared-0");
    assert_ended(&pids, "lost");
}

/// This is the case under `ssh -t`: no shell could continue a stopped job, and only the holder receives the hangup.
#[test]
#[ignore = "needs other programs"]
fn a_holder_that_leads_the_session_ignores_ctrl_z_and_forwards_a_hangup() {
    let mut terminal =
        Terminal::run("exec $RK lock /l -- sh -c 'sh work child & read x; echo got-$x; sh work command'");
    let child = terminal.dir.wait_for_pid("child");

    terminal.press(CTRL_Z);
    terminal.wait_for("^Z");
    terminal.press("more\n");
    terminal.wait_for("got-more");
    let pids = [child, terminal.dir.wait_for_pid("command")];

    terminal.script.process.kill().expect("the process runs");
    let _next = terminal.start_next_holder();
    assert_ended(&pids, "hangup");
}
