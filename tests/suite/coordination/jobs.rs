//! The processes that run under a lock: all of them end before the lock is released, whatever ends the holder.

mod terminal;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{captured, kill, run};
use support::needs;
use support::server::{Server, Settings};
use support::wait;
use support::wire::ANY_VERSION;
use tempfile::TempDir;

use crate::command_line::exit_code;
use crate::start;

/// How long any wait may take. Only a hang comes close to it.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// `sh work NAME` writes its process id to NAME.pid, and runs until the file `stop` exists or the test has ended.
const WORK: &str = "echo $$ > $1.pid; while [ -e work ] && [ ! -e stop ]; do sleep 0.05; done";
/// A script that runs `work` in five processes, each of which is hard to track in a different way: a background child,
/// an orphan (its subshell exits at once), a process in another session, a process of another user, and the foreground
/// command.
const FAMILY: &str = "sh work child & (sh work orphan &); setsid sh work session &
    setpriv --reuid=65534 sh work user & sh work command";
/// The names under which the processes of [`FAMILY`] write their ids.
const FAMILY_NAMES: [&str; 5] = ["child", "orphan", "session", "user", "command"];

/// The working directory of a test's jobs.
pub(crate) struct JobDir {
    directory: TempDir,
}

impl JobDir {
    /// Creates a directory that every user can write to, with the script `work` in it.
    pub(crate) fn new() -> JobDir {
        let directory = tempfile::tempdir().expect("the disk has room");
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).expect("the test owns the directory");
        fs::write(directory.path().join("work"), WORK).expect("the test owns the directory");
        JobDir { directory }
    }

    /// Returns the path of a file that a job has written or will read.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the command `ringkeeper WORDS -- sh -c SCRIPT`.
    pub(crate) fn command(&self, server: &str, words: &str, script: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command
            .args(words.split(' '))
            .args(["--server", server, "--", "sh", "-c", script])
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stderr(captured());
        command
    }

    /// Starts [`JobDir::command`] in the background.
    pub(crate) fn spawn(&self, server: &str, words: &str, script: &str) -> Holder {
        let process = self.command(server, words, script).spawn().expect("the binary runs");
        Holder { process }
    }

    /// Waits until the named process has started, and returns its id.
    pub(crate) fn wait_for_pid(&self, name: &str) -> u32 {
        wait::value(name, || {
            let text = fs::read_to_string(self.file(&format!("{name}.pid"))).ok()?;
            text.trim().parse().ok()
        })
    }

    /// Creates an empty file.
    fn create(&self, name: &str) {
        fs::write(self.file(name), "").expect("the test owns the directory");
    }
}

/// A child process that is killed on drop.
pub(crate) struct Holder {
    process: Child,
}

impl Holder {
    /// Waits for the process to exit, and returns its exit code, or `None` if a signal has ended it.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        let status = wait::value("the holder's exit", || {
            self.process.try_wait().expect("the process is our child")
        });
        status.code()
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the process's state letter, as in ps(1), or `None` if it has exited.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    match after_name.chars().next()? {
        // A zombie or a dead process.
        'Z' | 'X' => None,
        state => Some(state),
    }
}

fn signal(pid: u32, name: &str) {
    run(kill().args(["-s", name, &pid.to_string()]), LIMIT).expect_success("kill");
}

fn assert_ended(pids: &[u32], case: &str) {
    for pid in pids {
        assert_eq!(state(*pid), None, "{case}: process {pid} of {pids:?} still runs");
    }
}

/// Deletes the children of `path`, as an operator does to break a lock.
fn delete_children(server: &Server, path: &str) {
    let mut session = Session::open(server.address());
    for name in session.children(path, NO_WATCH).expect("it exists") {
        // The holder may have noticed the first delete, and deleted its other znodes itself.
        let _ = session.delete(&format!("{path}/{name}"), ANY_VERSION);
    }
}

/// Runs a command that must succeed, and returns its output.
fn ringkeeper(server: &Server, words: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(words.split(' '))
        .env("RINGKEEPER_CONNECT", server.connect_string());
    run(&mut command, LIMIT).expect_success(words).stdout
}

#[test]
#[ignore = "needs root"]
fn a_signal_reaches_the_whole_job_before_the_lock_is_released() {
    needs::root();
    let server = start(Settings::new());
    // Each case has the name and the number of a signal.
    let cases = [
        ("TERM", 15),
        ("HUP", 1),
        ("USR1", 10),
        ("USR2", 12),
        ("ALRM", 14),
        ("INT", 2),
        ("QUIT", 3),
    ];
    for (name, number) in cases {
        let dir = JobDir::new();
        // A shell starts its background processes with SIGINT and SIGQUIT ignored.
        let family = FAMILY.replace("sh work", "env --default-signal sh work");
        let script = format!("ulimit -c 0; {family}");
        let mut holder = dir.spawn(&server.connect_string(), "lock /l --timeout 0", &script);
        let pids = FAMILY_NAMES.map(|name| dir.wait_for_pid(name));

        signal(holder.process.id(), name);
        assert_eq!(holder.wait(), Some(exit_code::SIGNAL_BASE + number), "{name}");
        assert_ended(&pids, name);
    }
}

#[test]
fn a_signal_that_nohup_ignores_stays_ignored() {
    let server = start(Settings::new());
    let dir = JobDir::new();
    let mut command = Command::new("nohup");
    command
        .arg(env!("CARGO_BIN_EXE_ringkeeper"))
        .args(["lock", "/l", "--server", &server.connect_string()])
        // The job sends SIGHUP to itself and to its parent. The exit code 3 shows that both have ignored it.
        .args(["--", "sh", "-c", "kill -HUP $$ $PPID; exit 3"])
        .current_dir(&dir.directory);

    let finished = run(&mut command, LIMIT);
    assert_eq!(finished.status.code(), Some(3));
}

#[test]
fn the_lock_is_held_until_a_child_has_shut_down() {
    let server = start(Settings::new());
    let dir = JobDir::new();
    let address = server.connect_string();
    // On SIGTERM, the command ends at once. Its background child runs `work shutdown` first, which lasts until the test
    // creates the file `stop`.
    let script = "sh -c 'trap \"sh work shutdown; exit\" TERM; sh work child' & exec sh work command";
    let mut holder = dir.spawn(&address, "lock /l", script);
    let command = dir.wait_for_pid("command");
    dir.wait_for_pid("child");

    signal(holder.process.id(), "TERM");
    dir.wait_for_pid("shutdown");
    wait::until("the command's end", || state(command).is_none());
    let contender = dir.spawn(&address, "lock /l --timeout 1", "true").wait();
    assert_eq!(contender, Some(exit_code::TIMED_OUT));

    dir.create("stop");
    assert_eq!(holder.wait(), Some(exit_code::TERMINATED));
    let successor = dir.spawn(&address, "lock /l --timeout 0", "true").wait();
    assert_eq!(successor, Some(0));
}

#[test]
#[ignore = "needs root"]
fn the_job_of_a_killed_or_stopped_holder_ends_before_the_next_one_starts() {
    needs::root();
    let server = start(Settings::new());
    thread::scope(|scope| {
        for name in ["KILL", "STOP"] {
            let address = server.connect_string();
            scope.spawn(move || assert_job_ends_before_the_next(&address, name));
        }
    });
}

/// Sends the signal `name` to a holder, and checks that its whole job has ended when the next holder's job starts.
fn assert_job_ends_before_the_next(address: &str, name: &str) {
    let dir = JobDir::new();
    let words = format!("lock /{name} --session-timeout 4000");
    // The change of user cancels the signal that the kernel sends when a parent ends.
    let script = format!("({FAMILY}) & exec setpriv --reuid=65534 sh work first");
    let holder = dir.spawn(address, &words, &script);
    let mut pids = FAMILY_NAMES.map(|name| dir.wait_for_pid(name)).to_vec();
    pids.push(dir.wait_for_pid("first"));

    signal(holder.process.id(), name);
    let _next = dir.spawn(address, &words, "sh work next");
    dir.wait_for_pid("next");
    assert_ended(&pids, name);
}

#[test]
#[ignore = "needs root"]
fn the_holder_ends_the_job_of_a_killed_supervisor_and_nothing_else() {
    needs::root();
    let server = start(Settings::new());
    let dir = JobDir::new();

    let script = format!("echo $PPID > parent.pid; {FAMILY}");
    let inner = dir.command(&server.connect_string(), "lock /l", &script);
    // The holder replaces a shell that already has a child. That child is not part of the job.
    let mut outer = Command::new("sh");
    outer
        .args(["-c", "sh work unrelated & exec \"$@\"", "sh"])
        .arg(inner.get_program())
        .args(inner.get_args())
        .current_dir(&dir.directory)
        .stderr(captured());
    let process = outer.spawn().expect("there is a shell");
    let mut holder = Holder { process };
    let pids = FAMILY_NAMES.map(|name| dir.wait_for_pid(name));
    let unrelated = dir.wait_for_pid("unrelated");

    // The parent of the job's shell is the supervisor.
    signal(dir.wait_for_pid("parent"), "KILL");
    assert_eq!(holder.wait(), Some(exit_code::KILLED));
    assert_ended(&pids, "supervisor");
    assert!(state(unrelated).is_some());
}

/// Root runs the holder without CAP_KILL. That imitates an ordinary user whose job runs a command with sudo.
#[test]
#[ignore = "needs root"]
fn a_process_that_cannot_be_killed_is_reported_and_waited_for() {
    needs::root();
    let server = start(Settings::new());
    let dir = JobDir::new();

    let script = "setpriv --reuid=65534 sh work user";
    let inner = dir.command(&server.connect_string(), "lock /l", script);
    let mut outer = Command::new("setpriv");
    outer
        .args(["--bounding-set=-kill", "--inh-caps=-kill"])
        .arg(inner.get_program())
        .args(inner.get_args())
        .current_dir(&dir.directory);
    outer.stderr(fs::File::create(dir.file("errors")).expect("the test owns the directory"));
    let process = outer.spawn().expect("util-linux is installed");
    let mut holder = Holder { process };
    let report = format!("not permitted to kill process {}", dir.wait_for_pid("user"));

    delete_children(&server, "/l");
    wait::until(&report, || {
        let errors = fs::read_to_string(dir.file("errors")).unwrap_or_default();
        errors.contains(&report)
    });
    assert!(state(holder.process.id()).is_some());

    dir.create("stop");
    assert_ne!(holder.wait(), Some(0));
}

#[test]
#[ignore = "needs root"]
fn every_command_kills_its_whole_job_and_fails_when_its_nodes_are_deleted() {
    needs::root();
    let server = start(Settings::new());
    ringkeeper(&server, "queue push /q item");
    ringkeeper(&server, "topic publish /t message");

    // Each case has a command, and the parent of the znodes that it holds.
    let cases = [
        ("lock /l", "/l"),
        ("elect /e", "/e"),
        ("semaphore /s --leases 1", "/s/leases"),
        ("barrier pass /b --members 1", "/b"),
        ("queue take /q", "/q/taken"),
        ("topic subscribe /t --as r --from first --count 1", "/t/readers/r"),
    ];
    for (words, parent) in cases {
        let dir = JobDir::new();
        // The command itself exits with 0 at once, and leaves its children running.
        let script = format!("trap '' TERM; ({FAMILY}) & exit 0");
        let mut holder = dir.spawn(&server.connect_string(), words, &script);
        let pids = FAMILY_NAMES.map(|name| dir.wait_for_pid(name));

        delete_children(&server, parent);
        assert_eq!(holder.wait(), Some(exit_code::RECIPE_FAILED), "{words}");
        assert_ended(&pids, words);
    }

    // The item and the message are still available.
    assert_eq!(ringkeeper(&server, "queue pop /q --timeout 0"), "item\n");
    let output = ringkeeper(&server, "topic subscribe /t --as r --count 1 --timeout 0");
    assert_eq!(output, "message\n");
}

#[test]
fn a_command_that_exits_0_on_sigterm_does_not_hide_a_lost_lock() {
    let mut server = start(Settings::new());
    let dir = JobDir::new();
    let script = "trap 'exit 0' TERM; sh work command";
    let mut holder = dir.spawn(&server.connect_string(), "lock /l --session-timeout 4000", script);
    dir.wait_for_pid("command");

    server.kill();
    assert_eq!(holder.wait(), Some(exit_code::RECIPE_FAILED));
}

/// A consumer that had lost its claim used to delete the znode of the same name, which by then was the next consumer's
/// claim.
#[test]
fn a_consumer_that_lost_its_claim_leaves_the_next_claim_alone() {
    let server = start(Settings::new());
    let dir = JobDir::new();
    ringkeeper(&server, "queue push /q item");

    let mut first = dir.spawn(&server.connect_string(), "queue take /q", "sh work first");
    let pid = dir.wait_for_pid("first");

    signal(first.process.id(), "STOP");
    delete_children(&server, "/q/taken");
    let mut second = dir.spawn(&server.connect_string(), "queue take /q", "sh work second");
    dir.wait_for_pid("second");

    signal(first.process.id(), "CONT");
    assert_ne!(first.wait(), Some(0));
    assert_ended(&[pid], "first");

    dir.create("stop");
    assert_eq!(second.wait(), Some(0));
}

#[test]
fn a_command_that_holds_nothing_may_leave_a_daemon_running() {
    let server = start(Settings::new());
    let dir = JobDir::new();

    let mut member = dir.spawn(&server.connect_string(), "group join /g", "sh work daemon &");
    assert_eq!(member.wait(), Some(0));
    assert!(state(dir.wait_for_pid("daemon")).is_some());
}

#[test]
fn an_item_goes_back_when_a_signal_ends_the_work_that_its_command_left_running() {
    let server = start(Settings::new());
    let dir = JobDir::new();
    ringkeeper(&server, "queue push /q item");
    let script = "sh work child & echo $$ > command.pid";
    let mut taker = dir.spawn(&server.connect_string(), "queue take /q", script);
    let command = dir.wait_for_pid("command");
    dir.wait_for_pid("child");
    wait::until("the command's end", || state(command).is_none());

    signal(taker.process.id(), "TERM");
    assert_eq!(taker.wait(), Some(exit_code::TERMINATED));
    assert_eq!(ringkeeper(&server, "queue pop /q --timeout 0"), "item\n");
}

#[test]
fn a_worker_and_a_reloaded_candidate_continue_after_a_loss() {
    let server = start(Settings::new());
    ringkeeper(&server, "queue push /q item");
    for (words, parent) in [("elect /e --again", "/e"), ("queue take /q --each", "/q/taken")] {
        let dir = JobDir::new();
        // The script runs twice. The first run starts `first`, which ignores SIGHUP. On SIGHUP, the script itself
        // writes `reload.pid` and exits. The trap has to exit, because the signal may arrive before `wait` begins. The
        // second run finds `first.pid`, and starts `second`.
        let script = "[ -e first.pid ] && exec sh work second
            trap 'echo $$ > reload.pid; exit 0' HUP; (trap '' HUP; sh work first) & wait";
        let holder = dir.spawn(&server.connect_string(), words, script);
        dir.wait_for_pid("first");

        signal(holder.process.id(), "HUP");
        let command = dir.wait_for_pid("reload");
        wait::until("the command's end", || state(command).is_none());

        delete_children(&server, parent);
        dir.wait_for_pid("second");
    }
}

#[test]
#[ignore = "needs root"]
fn commands_run_through_the_loader_and_without_proc_if_they_hold_nothing() {
    needs::namespaces();
    let server = start(Settings::new());

    let binary = env!("CARGO_BIN_EXE_ringkeeper");
    // The first case starts the binary through the dynamic loader, whose path `ldd` prints. The second starts it in a
    // new PID namespace without mounting `/proc` again, so `/proc` does not match its process ids.
    let libraries = run(needs::program("ldd").arg(binary), LIMIT).stdout;
    let loader = libraries
        .split_whitespace()
        .find(|word| word.starts_with('/') && word.contains("/ld-"));

    let cases = [
        (loader.expect("it is linked dynamically"), "lock /l"),
        ("unshare -pf", "group join /g"),
    ];
    for (launcher, words) in cases {
        let mut command = Command::new("env");
        command.args(launcher.split(' ')).arg(binary).args(words.split(' '));
        command.args(["--server", &server.connect_string(), "--", "sh", "-c", "exit 3", ""]);
        assert_eq!(run(&mut command, LIMIT).status.code(), Some(3), "{launcher}");
    }
}
