//! An operator unmounts the data directory of a running server, or copies files into it.
//! `tests/sim/scenario/overwritten_files.rs` has the other cases of copied files.

use support::server::{Server, Settings};

use super::cleanup_jobs::{assert_survives_kill, create, shell, small_segments};
use crate::{start, under_test};

const ACKNOWLEDGED_AGAIN: &str = "writes are acknowledged again";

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
