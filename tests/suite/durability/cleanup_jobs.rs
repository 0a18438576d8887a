//! Cleanup jobs that were written for ZooKeeper. `tests/sim/scenario/removed_files.rs` has the other cases of removed
//! files.

use std::process::Command;
use std::time::Duration;

use proto::record::NO_WATCH;
use support::command::run;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::commands::ringkeeper;
use crate::durability::saved::long_session;
use crate::start;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const FIND_OLD: &str = "find version-2 -mtime +14";
const JOB: &str = r"find version-2 -mtime +14 \( -name '*log*' -o -name 'snapshot*' \) | xargs rm -rf";
const LOSS_FOUND: &str = "was removed or replaced";

/// Runs a shell command in the server's data directory, and returns its output.
pub(crate) fn shell(server: &Server, line: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(server.data_dir());
    run(&mut command, COMMAND_TIMEOUT).expect_success(line).stdout
}

/// Adds the settings for a log with small segments, and for a server log that the test can read.
pub(crate) fn small_segments(settings: Settings) -> Settings {
    settings
        .logged()
        .property("jute.maxbuffer", 65_536)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

/// Creates a znode in a new session.
pub(crate) fn create(server: &Server, path: &str) {
    let mut session = long_session(server.address());
    session.create(path, b"", PERSISTENT).expect("it serves");
}

/// Kills and restarts the server, and checks that it has the znodes.
pub(crate) fn assert_survives_kill(server: &mut Server, paths: &[&str]) {
    server.kill();
    server.restart();
    let mut session = long_session(server.address());
    for path in paths {
        session.exists(path, NO_WATCH).expect("the znode was acknowledged");
    }
}

/// Regression: the job matched the directories `log` and `snapshots`, and removed them with all files.
#[test]
fn a_job_that_removes_old_files_finds_none() {
    let mut server = start(small_segments(Settings::new()));
    create(&server, "/before");
    server.terminate();
    shell(&server, "find version-2 -exec touch -d '30 days ago' {} +");
    server.restart();

    // The server may rename a file while `find` runs.
    let find_old = format!("{FIND_OLD} || echo failed");
    until("no file is old", || shell(&server, &find_old).is_empty());
    shell(&server, JOB);
    create(&server, "/after");
    assert_survives_kill(&mut server, &["/before", "/after"]);
    assert!(!server.log().contains(LOSS_FOUND));
}

#[test]
fn a_server_restores_and_locks_its_removed_directory() {
    let mut server = start(small_segments(Settings::new()));
    create(&server, "/before");

    // The rename makes the removal atomic for the server, which would otherwise restore files while `rm` runs.
    shell(&server, "mv version-2 removed && rm -rf removed");
    create(&server, "/unnoticed");
    server.wait_for_log(LOSS_FOUND);
    server.wait_for_log("restored the files");
    create(&server, "/after");

    let refused = ringkeeper(&["repair", "-Djute.maxbuffer=65536"], Some(&server.config_path()));
    assert!(refused.stderr.contains("is locked by process"), "{refused:?}");
    assert_survives_kill(&mut server, &["/before", "/unnoticed", "/after"]);
}
