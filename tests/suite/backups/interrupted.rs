//! Commands that copy a server's data are killed, or run out of space, at each step that changes a file. Running the
//! command again must then succeed, with nothing lost or partly written.
//!
//! strace counts the system calls of one kind, and either kills the command at the nth call or makes that call fail. It
//! cannot intercept writes through io_uring, so those are tested with disks of every size instead.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::client::Session;
use support::command::{Finished, run};
use support::disk::SmallDisk;
use support::needs;
use support::server::{Server, Settings, free_address};
use tempfile::TempDir;

use crate::command_line::commands::{binary, ringkeeper};
use crate::under_test;

const LIMIT: Duration = Duration::from_secs(60);
/// The system calls that change files.
const CALLS: [&str; 12] = [
    "mkdir",
    "rename",
    "unlink",
    "unlinkat",
    "rmdir",
    "ftruncate",
    "fallocate",
    "write",
    "writev",
    "pwrite64",
    "fsync",
    "fdatasync",
];
const FAULTS: [&str; 2] = ["signal=KILL", "error=ENOSPC"];
/// More calls of one kind than any command makes.
const CALLS_MAX: usize = 200;
/// A tree of this many znodes of [`VALUE_LEN`] bytes takes several MiB of a small disk.
const NODES: usize = 40;
const VALUE_LEN: usize = 100_000;

/// Runs the command with a fault injected into the nth `call`. Returns `None` if the command makes fewer calls.
fn with_fault(words: &[&str], call: &str, fault: &str, nth: usize) -> Option<Finished> {
    let trace = tempfile::NamedTempFile::new().expect("a temporary file can be made");
    let mut command = needs::program("strace");
    // Only the main thread writes to files. The runtime's helper thread writes to an eventfd, which cannot fail on a
    // full disk, and an injected error would kill it.
    let is_main_thread_only = call == "write" && fault.starts_with("error");
    command.args((!is_main_thread_only).then_some("-f"));
    command.args([
        "-qq",
        "-e",
        &format!("trace={call}"),
        "-e",
        &format!("inject={call}:{fault}:when={nth}"),
        "-o",
    ]);
    let finished = run(command.arg(trace.path()).arg(binary()).args(words), LIMIT);
    let was_hit = finished.status.signal() == Some(9)
        || fs::read_to_string(trace.path()).is_ok_and(|trace| trace.contains("(INJECTED)"));
    was_hit.then_some(finished)
}

/// Interrupts a command at each step and runs it again. `prepare` returns its arguments, and `check` inspects the
/// result of the second run.
fn at_each_step(mut prepare: impl FnMut() -> Vec<String>, mut check: impl FnMut(&str)) {
    let mut steps = 0;
    for (call, fault) in CALLS.iter().flat_map(|call| FAULTS.map(|fault| (*call, fault))) {
        for nth in 1..CALLS_MAX {
            let words = prepare();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let Some(finished) = with_fault(&words, call, fault, nth) else {
                break;
            };
            let again = ringkeeper(&words, None);
            let at = format!("{fault} at {call} {nth}:\n{}\nthen\n{}", finished.stderr, again.stderr);
            // The first run may have been interrupted after it finished its work.
            let refusals =
                ["data", "ZooKeeper files"].map(|what| format!("already contains {what}: nothing was changed"));
            let is_done = again.status.success() || refusals.iter().any(|refusal| again.stderr.contains(refusal));
            assert!(is_done, "{at}");
            check(&at);
            steps += 1;
        }
    }
    assert!(
        steps > 10,
        "only {steps} calls were found: does the binary use other system calls?"
    );
}

/// A server with an admin port, some data, and a backup of that data.
struct Source {
    server: Server,
    admin: String,
    backups: PathBuf,
}

fn source(values: usize) -> Source {
    let operators = free_address();
    let server = Server::start(&under_test(), Settings::new().admin_port(operators));
    let mut session = Session::open(server.address());
    for number in 0..values {
        session
            .create(&format!("/n{number}"), &vec![number as u8; VALUE_LEN], 0)
            .expect("it serves");
    }
    let backups = server.directory().join("backups");
    let source = Source {
        server,
        admin: operators.to_string(),
        backups,
    };
    source.backup(&source.backups);
    source
}

impl Source {
    fn backup(&self, dir: &Path) {
        ringkeeper(&["backup", "--server", &self.admin], Some(dir)).expect_success("a backup");
    }

    /// Writes a new zoo.cfg with an empty data directory, and returns its path.
    fn new_config(&self, folder: &Path) -> String {
        let _ = fs::remove_dir_all(folder.join("data"));
        let path = folder.join("zoo.cfg");
        let text = format!(
            "dataDir={}\nclientPort=1\nringkeeper.log.segmentSizeKb=17408\n",
            folder.join("data").display()
        );
        fs::write(&path, text).expect("our own directory is writable");
        path.display().to_string()
    }
}

/// Returns the state that a server would start with, exported as a ZooKeeper snapshot.
fn contents(zoo_cfg: &str) -> Vec<u8> {
    let target = TempDir::new().expect("a temporary directory can be made");
    let exported = ringkeeper(&["export", zoo_cfg], Some(target.path())).expect_success("export");
    let path = exported
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("snapshot   "))
        .expect("the output has the snapshot's path");
    fs::read(path).expect("it is there")
}

/// Returns the znodes of a snapshot, from `/zookeeper` on. The rest has the last zxid, which differs between restores.
fn znodes(snapshot: &[u8]) -> &[u8] {
    let find = |bytes: &[u8], text: &[u8]| bytes.windows(text.len()).position(|window| window == text);
    let rest = &snapshot[find(snapshot, b"/zookeeper").expect("every tree has it")..];
    &rest[..find(rest, b"\0\0\0\x01/").expect("this path ends the znodes")]
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn a_restore_that_is_interrupted_begins_again() {
    let source = source(3);
    let folder = TempDir::new().expect("a temporary directory can be made");
    let prepare = || {
        vec![
            "restore".to_owned(),
            text(&source.backups),
            source.new_config(folder.path()),
        ]
    };
    let zoo_cfg = text(&folder.path().join("zoo.cfg"));
    let words = prepare();
    ringkeeper(&[&words[0], &words[1], &words[2]], None).expect_success("restore");
    let whole = contents(&zoo_cfg);
    assert!(znodes(&whole).len() > 3 * VALUE_LEN);
    at_each_step(prepare, |at| {
        let found = contents(&zoo_cfg);
        assert!(found.len() == whole.len() && znodes(&found) == znodes(&whole), "{at}");
    });
}

#[test]
fn an_export_that_is_interrupted_begins_again() {
    let source = source(3);
    let folder = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = source.new_config(folder.path());
    ringkeeper(&["restore", &text(&source.backups), &zoo_cfg], None).expect_success("restore");
    let whole = contents(&zoo_cfg);
    let target = folder.path().join("exported");
    let prepare = || {
        let _ = fs::remove_dir_all(&target);
        vec!["export".to_owned(), zoo_cfg.clone(), text(&target)]
    };
    at_each_step(prepare, |at| {
        let files = fs::read_dir(target.join("version-2"))
            .expect("it was made")
            .flatten()
            .map(|entry| entry.path());
        let snapshots: Vec<PathBuf> = files.filter(|path| text(path).contains("/snapshot.")).collect();
        assert!(
            snapshots.len() == 1 && fs::read(&snapshots[0]).expect("readable") == whole,
            "{at}"
        );
    });
}

#[test]
fn a_backup_that_is_interrupted_continues() {
    let source = source(3);
    let backups = TempDir::new().expect("a temporary directory can be made");
    let mut session = Session::open(source.server.address());
    let mut rounds = 0;
    let words = || {
        vec![
            "backup".to_owned(),
            "--server".to_owned(),
            source.admin.clone(),
            text(backups.path()),
        ]
    };
    // Alternate between a first backup and one that continues an existing backup.
    let prepare = || {
        rounds += 1;
        if rounds % 2 == 0 {
            fs::remove_dir_all(backups.path()).expect("it is ours");
            fs::create_dir(backups.path()).expect("it was ours");
        }
        session
            .set("/n0", format!("{rounds}").as_bytes(), -1)
            .expect("it serves");
        words()
    };
    at_each_step(prepare, |at| {
        let proof = ringkeeper(&["verify"], Some(backups.path()));
        assert!(
            proof.status.success() && proof.stdout.matches("timeline ").count() == 1,
            "{at}\n{}",
            proof.stderr
        );
    });
    let reached = |words: &[&str], dir: &Path| {
        let finished = ringkeeper(words, Some(dir)).expect_success("the command");
        finished
            .stdout
            .lines()
            .rfind(|line| line.contains("zxid"))
            .expect("the output has the zxid")
            .to_owned()
    };
    let last = reached(&["backup", "--server", &source.admin], backups.path());
    let last = last.rsplit(' ').next().expect("a zxid");
    assert!(reached(&["verify"], backups.path()).ends_with(last));
}

/// The disk grows by 1 MiB per attempt until the restore fits.
#[test]
fn a_restore_without_enough_space_leaves_no_usable_partial_state() {
    let source = source(NODES);
    let folder = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = source.new_config(folder.path());
    let data = folder.path().join("data");
    let mut refused = 0;
    for len_mib in 1.. {
        fs::create_dir_all(&data).expect("ours");
        let disk = SmallDisk::mount(&data, len_mib);
        let restore = |words: &[&str]| {
            let mut command = Command::new(binary());
            run(&mut disk.inside(command.args(words)), LIMIT)
        };
        let words = ["restore", &text(&source.backups), &zoo_cfg];
        let finished = restore(&words);
        if finished.status.success() {
            break;
        }
        refused += 1;
        assert!(
            finished.stderr.contains("no space") || finished.stderr.contains("No space left"),
            "{}",
            finished.stderr
        );
        let started = restore(&["server", &zoo_cfg]);
        assert!(
            started.stderr.contains("run `ringkeeper ") || started.stderr.contains("no space"),
            "a server must not start on a partial restore: {}",
            started.stderr
        );
    }
    assert!(refused > 2, "the data fit into {refused} MiB");
}
