//! An operator unmounts the data directory of a running server, or copies files into it.
//! `tests/sim/scenario/overwritten_files.rs` has the other cases of copied files.

use std::fs;
use std::os::unix::fs::FileExt;

use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;

use super::cleanup_jobs::{assert_survives_kill, create, shell, small_segments};
use super::saved::long_session;
use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

const ACKNOWLEDGED_AGAIN: &str = "writes are acknowledged again";
const LIST_SNAPSHOTS: &str = "find version-2 -name 'snapshot.*' ! -name '*.tmp' || true";
/// A `snapCount` that no test reaches.
const NO_SNAPSHOT: usize = 100_000;

/// Regression: the bare mount point has the same device number, so the server restored its files into it.
#[test]
#[ignore = "needs a mount namespace"]
fn a_server_waits_for_its_bind_mount() {
    const MOUNT: &str = r#"mount --bind "$1/volume" "$1""#;
    let mut server = Server::prepare(&under_test(), small_segments(Settings::new()).disk_mib(64));
    let run = |server: &Server, script: &str| server.disk().expect("it has a disk").run(script);
    run(&server, r#"mkdir "$1/volume""#);
    run(&server, MOUNT);
    server.restart();
    create(&server, "/before");

    run(&server, r#"umount -l "$1""#);
    server.wait_for_log("its volume is not mounted there any more");
    run(&server, r#"test ! -e "$1/version-2""#);
    run(&server, MOUNT);
    server.wait_for_log(ACKNOWLEDGED_AGAIN);

    // The new mount is the same volume, so files are restored into it.
    run(&server, r#"rm "$1/version-2/ringkeeper/log/segment.0000000000000001""#);
    server.wait_for_log("segment.0000000000000001 was removed");
    create(&server, "/after");
    assert_survives_kill(&mut server, &["/before", "/after"]);
}

/// Regression: the server exited with 0, and did not start again.
#[test]
fn a_server_survives_an_older_copy_but_ignores_harmless_tools() {
    let mut server = start(small_segments(Settings::new()));
    create(&server, "/before");
    // The server may rename the file of its next segment meanwhile.
    let files = "version-2/ringkeeper/identity version-2/ringkeeper/log/segment.0000000000000001";
    shell(&server, &format!("mkdir old links && cp -a --parents {files} old"));
    shell(
        &server,
        &format!("ln {files} links && touch {files} && chmod 600 {files}"),
    );
    create(&server, "/after");
    assert!(server.terminate().success());
    assert!(!server.log().contains("ERROR"), "{}", server.log());

    server.restart();
    create(&server, "/last");
    // `cp -a` writes into a file only if it has no other link.
    shell(&server, "rm -r links && cp -a old/version-2 .");
    assert!(server.terminate().success());
    server.wait_for_log("was overwritten");
    server.restart();
    assert_survives_kill(&mut server, &["/before", "/after", "/last"]);
}

/// Regression: the failed snapshot was retried only after 30 s, so the server exited without it although it had room.
#[test]
#[ignore = "needs a mount namespace"]
fn a_stopping_server_saves_its_state_once_the_disk_has_room() {
    let mut server = start(small_segments(Settings::new()).disk_mib(64));
    create(&server, "/before");
    let disk = server.disk().expect("it has a disk");
    let filler = disk.fill();
    let segment = "version-2/ringkeeper/log/segment.0000000000000001";
    disk.run(&format!(
        r#"dd if=/dev/zero of="$1/{segment}" bs=4096 count=4 conv=notrunc"#
    ));
    server.wait_for_log("cannot write a snapshot");

    fs::remove_file(filler).expect("the disk has created it");
    assert!(server.terminate().success());
    server.restart();
    assert_survives_kill(&mut server, &["/before"]);
}

/// Returns a stopped server with `count` znodes that are named after `owner`.
fn stopped_server(owner: &str, count: usize, snap_count: usize) -> Server {
    let mut server = start(small_segments(Settings::new()).line("snapCount", snap_count));
    let mut session = long_session(server.address());
    for number in 0..count {
        let path = format!("/{owner}-{number}");
        session.create(&path, b"", PERSISTENT).expect("it serves");
    }
    if count >= snap_count {
        until("there is a snapshot", || !shell(&server, LIST_SNAPSHOTS).is_empty());
    }
    server.kill();
    server
}

/// Copies another server's snapshots next to the log of `server`, and checks that `repair` fails and changes nothing.
fn assert_repair_refuses_other_snapshot(server: &Server) {
    const CHECKSUMS: &str = "cd version-2/ringkeeper && cksum identity log/*";
    let other = stopped_server("other", 150, 100);
    let snapshots = other.data_dir().join("version-2/ringkeeper/snapshots");
    shell(server, &format!("cp -r '{}' version-2/ringkeeper", snapshots.display()));

    let before = shell(server, CHECKSUMS);
    let arguments = ["repair", "--accept-loss", "-Djute.maxbuffer=65536"];
    let refused = ringkeeper(&arguments, Some(&server.config_path()));
    assert_eq!(refused.status.code(), Some(1), "{}", refused.stdout);
    assert_contains(&refused.stderr, "the files of two servers are mixed");
    assert_eq!(shell(server, CHECKSUMS), before);
}

/// Regression: `repair` reported a longer log as intact, and replaced a shorter one with an empty log.
#[test]
fn repair_refuses_another_servers_snapshot() {
    for count in [10, 200] {
        let mut server = stopped_server("own", count, NO_SNAPSHOT);
        assert_repair_refuses_other_snapshot(&server);

        shell(&server, "rm version-2/ringkeeper/snapshots/*");
        assert_survives_kill(&mut server, &[&format!("/own-{}", count - 1)]);
    }
}

#[test]
fn repair_does_not_truncate_a_damaged_log_next_to_another_servers_snapshot() {
    let server = stopped_server("own", 200, NO_SNAPSHOT);
    let path = server
        .data_dir()
        .join("version-2/ringkeeper/log/segment.0000000000000001");
    let bytes = fs::read(&path).expect("the server has a log");
    let offset = bytes
        .windows(6)
        .position(|window| window == b"/own-5")
        .expect("it was logged");
    let segment = fs::File::options().write(true).open(&path).expect("it was read");
    segment.write_all_at(b"damage", offset as u64).expect("it is writable");

    assert_repair_refuses_other_snapshot(&server);
}

#[test]
fn the_first_start_from_a_copy_warns() {
    const WARNING: &str = "is a file copy";
    let mut server = stopped_server("own", 1, NO_SNAPSHOT);
    shell(&server, "mv version-2 moved && mv moved version-2");
    assert_survives_kill(&mut server, &["/own-0"]);
    assert!(!server.log().contains(WARNING), "{}", server.log());

    server.kill();
    let other = stopped_server("other", 1, NO_SNAPSHOT);
    shell(&server, &format!("cp -a '{}/version-2' .", other.data_dir().display()));
    for _ in 0..2 {
        assert_survives_kill(&mut server, &["/other-0"]);
    }
    assert_eq!(server.log().matches(WARNING).count(), 1, "{}", server.log());
}
