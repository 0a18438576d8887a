//! The scrubber: it finds damage in the files of a running server, and afterwards a restart has all data.
//!
//! These cases need a real file system. `tests/sim/scenario` has the others. ZooKeeper has no scrubber.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use support::client::Session;
use support::command::run;
use support::disk::FileSystem;
use support::four_letter::metric;
use support::needs;
use support::server::{Server, Settings, free_address};
use support::wait::until;

use crate::backups::backup::{backup, cli_on_backup};
use crate::durability::saved::long_session;
use crate::start;

/// How long a command may take.
const LIMIT: Duration = Duration::from_secs(60);
/// These fill one segment and half of the next.
const NODES: usize = 50;
static VALUE: [u8; 60_000] = [7; 60_000];
/// A znode in the closed segment.
const IN_CLOSED: &str = "/node05";
const PURGE: &str = "autopurge.purgeInterval";
const FOUND: &str = "the scrubber found that";
const HEALED: &str = "the damage is healed";

/// Adds small segments, and a scrubber that hardly pauses. Purging is off, so that a restart meets the damaged files.
fn eager(settings: Settings) -> Settings {
    let settings = settings.line(PURGE, 0);
    let settings = settings
        .logged()
        .property("jute.maxbuffer", 65_536)
        .line("ringkeeper.log.segmentSizeKb", 2048);
    settings
        .line("ringkeeper.scrub.rateKb", 32_768)
        .line("ringkeeper.scrub.pauseMs", 20)
}

fn fill(session: &mut Session) {
    for number in 0..NODES {
        _ = session
            .create(&format!("/node{number:02}"), &VALUE, 0)
            .expect("it serves")
    }
}

fn start_filled(settings: Settings) -> (Server, Session) {
    let server = start(settings);
    let mut session = long_session(server.address());
    fill(&mut session);
    (server, session)
}

fn assert_has_all_nodes(server: &Server) {
    let mut session = long_session(server.address());
    session.sync();
    for number in 0..NODES {
        let (data, _) = session
            .get(&format!("/node{number:02}"), false)
            .expect("the znode was acknowledged");
        assert!(
            data.is_some_and(|data| data == VALUE),
            "the data of znode {number} has changed"
        );
    }
}

fn assert_survives_kill(server: &mut Server) {
    server.kill();
    server.restart();
    assert_has_all_nodes(server);
}

/// Returns the complete files of all generations whose names start with `prefix`, sorted.
fn files(server: &Server, prefix: &str) -> Vec<PathBuf> {
    let list = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let is_wanted = |name: &str| name.starts_with(prefix) && !name.ends_with(".tmp");
    let all = list(server.data_dir_from_here().join("version-2/ringkeeper")).flat_map(list);
    let mut found: Vec<_> = all
        .filter(|path| path.file_name().is_some_and(|name| is_wanted(&name.to_string_lossy())))
        .collect();
    found.sort();
    found
}

/// Returns the segment and the offset at which the creation of `znode` is logged.
fn find(server: &Server, znode: &str) -> Option<(PathBuf, u64)> {
    files(server, "segment.").into_iter().find_map(|path| {
        let offset = fs::read(&path)
            .ok()?
            .windows(znode.len())
            .position(|bytes| bytes == znode.as_bytes())?;
        Some((path, offset as u64))
    })
}

fn logged(server: &Server, znode: &str) -> (PathBuf, u64) {
    find(server, znode).expect("the znode is in the log")
}

fn overwrite(path: &Path, offset: u64) {
    let file = File::options().write(true).open(path).expect("the file is ours");
    file.write_all_at(b"damage", offset)
        .and_then(|()| file.sync_all())
        .expect("the disk works");
}

fn wait_until_healed(server: &Server, times: usize) {
    until("the damage is healed", || server.log().matches(HEALED).count() >= times);
}

/// Waits for a pass that begins after this call.
fn wait_for_a_pass(server: &Server) {
    let before = metric(server.address(), "zk_scrub_passes_count");
    until("a whole pass is made", || {
        metric(server.address(), "zk_scrub_passes_count") >= before + 2
    });
}

/// Checks that `count` files were reported, each once, and that the last report names `path`.
fn assert_reported(server: &Server, count: usize, path: &Path) {
    wait_for_a_pass(server);
    let log = server.log();
    let reports: Vec<&str> = log.lines().filter(|line| line.contains(FOUND)).collect();
    assert_eq!(
        (reports.len(), metric(server.address(), "zk_scrub_damaged_files_count")),
        (count, count as i64),
        "{log}"
    );
    let name = path.file_name().expect("it is a file").to_string_lossy();
    assert!(
        reports[count - 1].contains(&format!("{name} is damaged at byte ")),
        "{log}"
    );
}

/// The scrubber is slower than the writes, so files are purged, shortened and reused while it reads them.
#[test]
fn files_that_are_purged_during_a_pass_are_not_reported() {
    let server = start(
        eager(Settings::new())
            .without(PURGE)
            .line("snapCount", 10)
            .line("ringkeeper.scrub.rateKb", 4096),
    );
    let mut session = long_session(server.address());
    session.create("/a", b"", 0).expect("it serves");
    until("passes and purges have overlapped", || {
        for _ in 0..10 {
            _ = session.set("/a", &VALUE, -1).expect("it serves");
        }
        metric(server.address(), "zk_scrub_bytes_count") > 6 << 20 && server.log().matches("log purged").count() >= 5
    });
    wait_for_a_pass(&server);
    assert_eq!(
        metric(server.address(), "zk_scrub_damaged_files_count"),
        0,
        "{}",
        server.log()
    );
    assert!(metric(server.address(), "zk_scrub_last_pass_time_seconds") > 1_700_000_000);
    assert!(!server.log().contains("incomplete"), "{}", server.log());
}

#[test]
fn a_read_error_is_damage_and_the_file_is_not_reused() {
    needs::ptrace();
    let (mut server, _session) = start_filled(eager(Settings::new()).without(PURGE));
    let segment = fs::canonicalize(logged(&server, IN_CLOSED).0).expect("it exists");
    let mut strace = needs::program("strace");
    strace.args([
        "-f",
        "-o",
        "/dev/null",
        "-e",
        "trace=pread64",
        "-e",
        "inject=pread64:error=EIO",
        "-P",
    ]);
    strace
        .arg(&segment)
        .args(["-p", &server.process_id().expect("it runs").to_string()]);
    let mut strace = strace
        .stderr(Stdio::piped())
        .spawn()
        .expect("tests/setup installs strace");
    // Keep the pipe open, because strace also reports each new thread.
    let mut messages = BufReader::new(strace.stderr.take().expect("it is piped")).lines();
    let message = messages.next().expect("strace reports the result").expect("it is text");
    assert!(message.contains("attached"), "{message}");
    wait_until_healed(&server, 1);
    assert_reported(&server, 1, &segment);
    assert!(
        server.log().contains("cannot read it: Input/output error"),
        "{}",
        server.log()
    );
    server.wait_for_log("log purged");
    assert!(files(&server, "spare.").is_empty());
    server.kill();
    strace.wait().expect("strace ends with the server");
}

#[test]
fn the_scrubber_reads_the_disk_and_not_the_page_cache() {
    assert_finds_damage_below_the_cache(FileSystem::Ext4);
}

/// The scrubber took the acceptance of `O_DIRECT` as proof that its reads reach the disk.
#[test]
fn the_scrubber_reads_the_disk_if_the_file_system_ignores_direct_io() {
    assert_finds_damage_below_the_cache(FileSystem::Ext4DataJournal);
}

fn assert_finds_damage_below_the_cache(system: FileSystem) {
    let (server, _session) = start_filled(eager(Settings::new()).file_system(system, 64));
    // Freezing moves the data from the journal to its final place.
    drop(server.disk().expect("it has one").stall());
    let (segment, _) = logged(&server, IN_CLOSED);
    // The loop device stores the file system in an image, so a change there leaves the cached file intact.
    let script = format!(
        r#"set -e; device=$(findmnt --noheadings --output SOURCE "$1")
        image=$(losetup --noheadings --output BACK-FILE "$device")
        grep --text --byte-offset --only-matching {IN_CLOSED} "$image" | cut -d: -f1 | while read -r at; do
            printf damage | dd of="$image" bs=1 seek="$at" conv=notrunc status=none
        done"#
    );
    server.disk().expect("it has one").run(&script);
    wait_until_healed(&server, 1);
    assert_reported(&server, 1, &segment);

    if system == FileSystem::Ext4DataJournal {
        return;
    }
    // Snapshots are written with O_DIRECT, so only the scrubber could have cached this one.
    let snapshot = files(&server, "snapshot.").remove(0);
    let cached = run(
        needs::program("fincore")
            .args(["--noheadings", "--output", "PAGES"])
            .arg(snapshot),
        LIMIT,
    );
    assert_eq!(cached.expect_success("fincore").stdout.trim(), "0");
}

#[test]
fn damage_is_found_on_a_file_system_without_direct_io() {
    let (mut server, _session) = start_filled(eager(Settings::new()).file_system(FileSystem::Ramfs, 64));
    let (segment, offset) = logged(&server, IN_CLOSED);
    overwrite(&segment, offset);
    wait_until_healed(&server, 1);
    assert_reported(&server, 1, &segment);
    assert_survives_kill(&mut server);
}

#[test]
fn a_backup_reports_the_gap_that_a_damaged_segment_leaves() {
    let admin = free_address();
    let server = start(eager(Settings::new()).admin_port(admin));
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    backup(admin, &backups).expect_success("a backup");
    fill(&mut session);
    let (segment, offset) = logged(&server, IN_CLOSED);
    overwrite(&segment, offset);
    wait_until_healed(&server, 1);
    let second = backup(admin, &backups).expect_success("a backup");
    assert!(second.stderr.contains("a new timeline begins"), "{}", second.stderr);
    assert_eq!(
        cli_on_backup(&backups, &format!("get {IN_CLOSED}")).stdout.len(),
        VALUE.len() + 1
    );
}
