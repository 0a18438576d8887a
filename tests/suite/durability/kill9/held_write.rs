//! The server is killed while the disk holds back one of its writes, and completes that write only after the restart.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use support::client::Session;
use support::driver::Driver;
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode, record};
use support::{needs, peers};

use crate::command_line::commands::binary;

const WAITING: &str = "waiting for the disk to complete the previous process's writes";
const SERVING: &str = "serving clients";

/// The process that serves the disk. See `held_write.py`.
struct HoldingDisk {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl HoldingDisk {
    /// Mounts the disk over the private disk of `server`.
    fn mount(server: &Server) -> HoldingDisk {
        needs::programs(&["mkfs.ext4", "losetup"]);
        let mut python = needs::program("python3");
        python.arg(peers::sources().join("held_write.py")).arg("ext4");
        python.arg(server.directory().join("disk.image")).arg(server.data_dir());
        let mut command = server.disk().expect("it has its own").inside(&python);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it is installed");
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut disk = HoldingDisk { process, answers };
        disk.expect_answer("mounted");
        disk
    }

    /// Sends a command, and waits for its answer.
    fn command(&mut self, command: &str, answer: &str) {
        writeln!(self.process.stdin.as_mut().expect("it is piped"), "{command}").expect("it runs");
        self.expect_answer(answer);
    }

    fn expect_answer(&mut self, answer: &str) {
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("it is text");
        assert_eq!(line.trim_end(), answer);
    }
}

impl Drop for HoldingDisk {
    fn drop(&mut self) {
        // `wait` closes the process's standard input, which makes it exit. An error is ignored, because the test may
        // be panicking already.
        let _ = self.process.wait();
    }
}

/// Returns whether one of the server's file threads is in a call, which would keep the process from exiting.
fn has_busy_file_thread(server: &Server) -> bool {
    let process_id = server.process_id().expect("it runs");
    let threads = fs::read_dir(format!("/proc/{process_id}/task")).expect("it runs");
    for thread in threads.flatten() {
        let Ok(stat) = fs::read_to_string(thread.path().join("stat")) else {
            continue;
        };
        // The thread's name is followed by its state, which is `S` while it waits for work.
        if stat.contains("(files)") && !stat.contains("(files) S") {
            return true;
        }
    }
    false
}

/// Makes the disk hold back a write that the server has submitted to io_uring.
fn hold_a_write(server: &Server, disk: &mut HoldingDisk) {
    let mut session = Session::open(server.address());
    session.create("/before", b"", PERSISTENT).expect("it serves");

    let mut attempt = 0;
    until("a write goes through io_uring", || {
        attempt += 1;
        let marker = format!("<marker-{attempt}>");
        disk.command(&format!("hold {marker}"), "armed");

        let request = record::set_data("/before", marker.as_bytes(), ANY_VERSION);
        session.send(opcode::SET_DATA, &request);
        disk.expect_answer("held");

        if !has_busy_file_thread(server) {
            return true;
        }

        // A file thread is busy with another file. Let it finish before the next attempt.
        disk.command("release", "released");
        session.receive_reply().expect("it serves");
        false
    });
}

/// Regression: the directory's lock ended with the process, but its write did not. The restarted server acknowledged a
/// record in the same block, and the old write then erased it.
#[test]
fn a_write_of_the_killed_process_cannot_overwrite_acknowledged_data() {
    assert_acknowledged_write_survives(|_| {});
}

/// Version 0.2.0 locks no segments. To imitate a killed process of that version, the test moves the segments into a
/// new directory of the same name, which hides the killed process's lock from the next process.
#[test]
fn a_write_without_a_lock_cannot_overwrite_acknowledged_data() {
    assert_acknowledged_write_survives(|log| {
        let old = log.with_extension("old");
        fs::rename(log, &old).expect("it has a log");
        fs::create_dir(log).expect("the name is free");
        for entry in fs::read_dir(&old).expect("it is readable") {
            let entry = entry.expect("listed");
            fs::rename(entry.path(), log.join(entry.file_name())).expect("it is on the same disk");
        }
    });
}

/// Kills a server while the disk holds one of its writes, and checks that the next process loses nothing to that write.
///
/// `after_kill` runs between the two processes, and gets the log's directory.
fn assert_acknowledged_write_survives(after_kill: fn(&Path)) {
    needs::namespaces();
    needs::fuse();
    let settings = Settings::new()
        .driver(Driver::Uring)
        .disk_mib(1)
        .property("ringkeeper.layout", "single")
        .property("ringkeeper.log.segmentSizeKb", 2048)
        .property("ringkeeper.log.strategy", "direct-dsync")
        .property("jute.maxbuffer", 4096);
    let mut server = Server::prepare(&Kind::Ringkeeper(binary()), settings);
    let mut disk = HoldingDisk::mount(&server);

    server.restart();
    hold_a_write(&server, &mut disk);
    server.kill();
    after_kill(&server.data_dir_from_here().join("version-2/ringkeeper/log"));

    server.spawn().expect("it ran before");
    let is_waiting = |server: &Server| server.log().contains(WAITING);
    // A successful connection does not show that the new server runs, because the killed server's io_uring keeps its
    // listener open for some milliseconds. Instead, count the `SERVING` lines: the first is from the killed server.
    let is_serving = |server: &Server| server.log().matches(SERVING).count() == 2;
    until("the server waits or serves", || {
        is_waiting(&server) || is_serving(&server)
    });
    let has_waited = is_waiting(&server);
    if has_waited {
        disk.command("release", "released");
    }

    server.wait_until_serving().expect("it starts");
    Session::open(server.address())
        .create("/acknowledged", b"", PERSISTENT)
        .expect("it serves");
    server.kill();
    if !has_waited {
        // The server has wrongly started. Release the old write now, so that the failure shows the lost data.
        disk.command("release", "released");
    }

    server.restart();
    let found = Session::open(server.address()).exists("/acknowledged", false);
    assert!(found.is_ok(), "an acknowledged znode is lost\n{}", server.log());
    assert!(has_waited, "{}", server.log());
    server.kill();
}
