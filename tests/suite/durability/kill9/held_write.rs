//! The server is killed while the disk holds back one of its writes, and completes that write only after the restart.

use std::fs;
use std::time::Duration;

use support::client::Session;
use support::disk::FileSystem;
use support::driver::Driver;
use support::server::{Kind, Server, Settings};
use support::volume::{Model, Volume, VolumeConfig};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode, record};

use crate::command_line::commands::binary;

const WAITING: &str = "waiting for the disk to complete the previous process's writes";
const SERVING: &str = "serving clients";

const VOLUME: VolumeConfig = VolumeConfig {
    system: FileSystem::Ext4,
    model: Model {
        delay: Duration::ZERO,
        ..Model::CLOUD
    },
};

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
fn hold_a_write(server: &Server) {
    let volume = server.volume();
    let mut session = Session::open(server.address());
    session.create("/before", b"", PERSISTENT).expect("it serves");

    let mut attempt = 0;
    until("a write goes through io_uring", || {
        attempt += 1;
        let marker = format!("<marker-{attempt}>");
        volume.hold(marker.as_bytes());

        let request = record::set_data("/before", marker.as_bytes(), ANY_VERSION);
        session.send(opcode::SET_DATA, &request);
        until("the volume holds the write", || volume.is_holding());

        if !has_busy_file_thread(server) {
            return true;
        }

        // A file thread is busy with another file. Let it finish before the next attempt.
        volume.release();
        session.receive_reply().expect("it serves");
        false
    });
}

/// Regression: the directory's lock ended with the process, but its write did not. The restarted server acknowledged a
/// record in the same block, and the old write then erased it.
#[test]
#[ignore = "needs root"]
fn a_write_of_the_killed_process_cannot_overwrite_acknowledged_data() {
    assert_acknowledged_write_survives(|_| {});
}

/// Moving the segments into a new directory hides the killed process's lock from the next process.
#[test]
#[ignore = "needs root"]
fn a_write_without_a_lock_cannot_overwrite_acknowledged_data() {
    assert_acknowledged_write_survives(|volume| {
        volume.run(r#"cd "$1/version-2/ringkeeper" && mv log log.old && mkdir log && mv log.old/* log"#);
    });
}

/// Kills a server while the disk holds one of its writes, and checks that the next process loses nothing to that write.
///
/// `after_kill` runs between the two processes.
fn assert_acknowledged_write_survives(after_kill: fn(&Volume)) {
    let settings = Settings::new()
        .driver(Driver::Uring)
        .volume(VOLUME)
        .property("ringkeeper.layout", "single")
        .property("ringkeeper.log.segmentSizeKb", 2048)
        .property("ringkeeper.log.strategy", "direct-dsync")
        .property("jute.maxbuffer", 4096);
    let mut server = Server::start(&Kind::Ringkeeper(binary()), settings);

    hold_a_write(&server);
    server.kill();
    after_kill(server.volume());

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
        server.volume().release();
    }

    server.wait_until_serving().expect("it starts");
    Session::open(server.address())
        .create("/acknowledged", b"", PERSISTENT)
        .expect("it serves");
    server.kill();
    if !has_waited {
        // The server has wrongly started. Release the old write now, so that the failure shows the lost data.
        server.volume().release();
    }

    server.restart();
    let found = Session::open(server.address()).exists("/acknowledged", false);
    assert!(found.is_ok(), "an acknowledged znode is lost\n{}", server.log());
    assert!(has_waited, "{}", server.log());
    server.kill();
}
