//! The scrubber: it finds damage in the files of a running server, and afterwards a restart has all data.
//!
//! These cases need a real file system. `tests/sim/scenario` has the others. ZooKeeper has no scrubber.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use rustix::param::page_size;
use support::client::Session;
use support::command::run;
use support::disk::FileSystem;
use support::four_letter::metric;
use support::needs;
use support::server::{Server, Settings, free_address};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use crate::backups::backup::{backup, cli_on_backup};
use crate::durability::saved::long_session;
use crate::start;

/// How long a command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// This many values fill one segment and half of the next.
const NODES: usize = 50;
static VALUE: [u8; 60_000] = [7; 60_000];

/// A znode whose creation is logged in the first segment, which is closed after [`fill`].
const CLOSED_SEGMENT_ZNODE: &str = "/node05";
const PURGE_INTERVAL_KEY: &str = "autopurge.purgeInterval";
const DAMAGE_FOUND: &str = "the scrubber found that";
const DAMAGE_HEALED: &str = "the damage is healed";

/// Adds small segments, and a scrubber that hardly pauses. Purging is off, so that the damaged files still exist when
/// the server restarts.
fn with_eager_scrubber(settings: Settings) -> Settings {
    settings
        .line(PURGE_INTERVAL_KEY, 0)
        .logged()
        .property("jute.maxbuffer", 65_536)
        .line("ringkeeper.log.segmentSizeKb", 2048)
        .line("ringkeeper.scrub.rateKb", 32_768)
        .line("ringkeeper.scrub.pauseMs", 20)
}

fn fill(session: &mut Session) {
    for number in 0..NODES {
        session
            .create(&format!("/node{number:02}"), &VALUE, PERSISTENT)
            .expect("it serves");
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

/// Returns the entries of a directory, or none if `dir` is not a readable directory.
fn entries(dir: &Path) -> Vec<fs::DirEntry> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.flatten().collect(),
        Err(_) => Vec::new(),
    }
}

/// Returns the complete files of all generations whose names start with `prefix`, sorted.
fn files(server: &Server, prefix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for folder in entries(&server.data_dir_from_here().join("version-2/ringkeeper")) {
        for file in entries(&folder.path()) {
            let name = file.file_name().to_string_lossy().into_owned();
            if name.starts_with(prefix) && !name.ends_with(".tmp") {
                found.push(file.path());
            }
        }
    }
    found.sort();
    found
}

/// Returns the segment and the offset at which the creation of `znode` is logged.
fn find_in_log(server: &Server, znode: &str) -> (PathBuf, u64) {
    for path in files(server, "segment.") {
        let Ok(bytes) = fs::read(&path) else {
            continue;
        };
        if let Some(offset) = bytes.windows(znode.len()).position(|window| window == znode.as_bytes()) {
            return (path, offset as u64);
        }
    }
    panic!("{znode} is not in the log");
}

fn overwrite(path: &Path, offset: u64) {
    let file = File::options().write(true).open(path).expect("the file is ours");
    file.write_all_at(b"damage", offset).expect("the disk works");
    file.sync_all().expect("the disk works");
}

fn wait_until_healed(server: &Server) {
    until("the damage is healed", || server.log().contains(DAMAGE_HEALED));
}

/// Waits for a pass that begins after this call.
fn wait_for_a_pass(server: &Server) {
    let before = metric(server.address(), "zk_scrub_passes_count");
    // The first pass that ends may have begun before this call, so wait for the second.
    until("a whole pass is made", || {
        metric(server.address(), "zk_scrub_passes_count") >= before + 2
    });
}

/// Checks that the file at `path` was reported once, and that no other file was.
fn assert_reported_once(server: &Server, path: &Path) {
    wait_for_a_pass(server);
    let log = server.log();
    let reports: Vec<&str> = log.lines().filter(|line| line.contains(DAMAGE_FOUND)).collect();
    assert_eq!(reports.len(), 1, "{log}");
    let damaged_files = metric(server.address(), "zk_scrub_damaged_files_count");
    assert_eq!(damaged_files, 1, "{log}");

    let name = path.file_name().expect("it is a file").to_string_lossy();
    assert!(reports[0].contains(&format!("{name} is damaged at byte ")), "{log}");
}

/// The scrubber is slower than the writes, so files are purged, shortened and reused while it reads them.
#[test]
fn files_that_are_purged_during_a_pass_are_not_reported() {
    /// The length of three segments.
    const SCRUBBED_LEN_MIN: i64 = 6 << 20;
    const PURGES_MIN: usize = 5;

    let settings = with_eager_scrubber(Settings::new())
        .without(PURGE_INTERVAL_KEY)
        .line("snapCount", 10)
        .line("ringkeeper.scrub.rateKb", 4096);
    let server = start(settings);
    let mut session = long_session(server.address());
    session.create("/a", b"", PERSISTENT).expect("it serves");

    until("passes and purges have overlapped", || {
        for _ in 0..10 {
            session.set("/a", &VALUE, ANY_VERSION).expect("it serves");
        }
        let scrubbed_len = metric(server.address(), "zk_scrub_bytes_count");
        let purges = server.log().matches("log purged").count();
        scrubbed_len > SCRUBBED_LEN_MIN && purges >= PURGES_MIN
    });
    wait_for_a_pass(&server);

    let damaged_files = metric(server.address(), "zk_scrub_damaged_files_count");
    assert_eq!(damaged_files, 0, "{}", server.log());
    let last_pass = metric(server.address(), "zk_scrub_last_pass_time_seconds");
    assert!(last_pass > 1_700_000_000, "{last_pass} is not a recent Unix time");
    assert!(!server.log().contains("incomplete"), "{}", server.log());
}

#[test]
#[ignore = "needs other programs"]
fn a_read_error_is_damage_and_the_file_is_not_reused() {
    needs::ptrace();
    let (mut server, _session) = start_filled(with_eager_scrubber(Settings::new()).without(PURGE_INTERVAL_KEY));
    let (segment, _) = find_in_log(&server, CLOSED_SEGMENT_ZNODE);
    let segment = fs::canonicalize(segment).expect("it exists");

    let mut strace = needs::program("strace");
    strace.args(["-f", "-o", "/dev/null"]);
    strace.args(["-e", "trace=pread64", "-e", "inject=pread64:error=EIO"]);
    strace.arg("-P").arg(&segment);
    strace.args(["-p", &server.process_id().expect("it runs").to_string()]);
    let mut strace = strace
        .stderr(Stdio::piped())
        .spawn()
        .expect("tests/setup installs strace");
    // Keep the pipe open, because strace also reports each new thread.
    let mut messages = BufReader::new(strace.stderr.take().expect("it is piped")).lines();
    let message = messages.next().expect("strace reports the result").expect("it is text");
    assert!(message.contains("attached"), "{message}");

    wait_until_healed(&server);
    assert_reported_once(&server, &segment);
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
#[ignore = "needs root"]
fn the_scrubber_reads_the_disk_and_not_the_page_cache() {
    assert_finds_damage_below_the_cache(FileSystem::Ext4);
}

/// Regression: the scrubber took the acceptance of `O_DIRECT` as proof that its reads reach the disk.
#[test]
#[ignore = "needs root"]
fn the_scrubber_reads_the_disk_if_the_file_system_ignores_direct_io() {
    assert_finds_damage_below_the_cache(FileSystem::Ext4DataJournal);
}

fn assert_finds_damage_below_the_cache(system: FileSystem) {
    let (mut server, _session) = start_filled(with_eager_scrubber(Settings::new()).file_system(system, 64));
    // Freezing moves the data from the journal to its final place.
    drop(server.disk().expect("it has one").stall());
    let (segment, _) = find_in_log(&server, CLOSED_SEGMENT_ZNODE);

    // The file system is on a loop device. The script finds the device's image file, and overwrites each occurrence of
    // the znode's path there. This damages the "disk", and leaves the segment intact in the page cache.
    let script = format!(
        r#"set -e; device=$(findmnt --noheadings --output SOURCE "$1")
        image=$(losetup --noheadings --output BACK-FILE "$device")
        grep --text --byte-offset --only-matching {CLOSED_SEGMENT_ZNODE} "$image" |
        cut -d: -f1 | while read -r at; do
            printf damage | dd of="$image" bs=1 seek="$at" conv=notrunc status=none
        done"#
    );
    server.disk().expect("it has one").run(&script);

    wait_until_healed(&server);
    assert_reported_once(&server, &segment);

    // This file system ignores O_DIRECT, so the snapshot may be cached without the scrubber.
    if system == FileSystem::Ext4DataJournal {
        return;
    }
    // Snapshots are written with O_DIRECT, and the file guard reads only the first and the last block. Only the scrubber
    // could have cached another page.
    server.kill();
    let snapshot = files(&server, "snapshot.").remove(0);
    evict_first_and_last_page(&snapshot);
    let mut fincore = needs::program("fincore");
    fincore.args(["--noheadings", "--output", "PAGES"]).arg(snapshot);
    let cached_pages = run(&mut fincore, COMMAND_TIMEOUT).expect_success("fincore");
    assert_eq!(cached_pages.stdout.trim(), "0");
}

fn evict_first_and_last_page(path: &Path) {
    let file = File::open(path).expect("it was listed");
    let page_len = page_size() as u64;
    let last_page = (file.metadata().expect("it is open").len() - 1) / page_len;
    assert!(last_page > 1, "the file has no other page");
    for page in [0, last_page] {
        fadvise(&file, page * page_len, NonZeroU64::new(page_len), Advice::DontNeed).expect("it is a regular file");
    }
}

#[test]
#[ignore = "needs root"]
fn damage_is_found_on_a_file_system_without_direct_io() {
    let (mut server, _session) = start_filled(with_eager_scrubber(Settings::new()).file_system(FileSystem::Ramfs, 64));
    let (segment, offset) = find_in_log(&server, CLOSED_SEGMENT_ZNODE);
    overwrite(&segment, offset);
    wait_until_healed(&server);
    assert_reported_once(&server, &segment);
    assert_survives_kill(&mut server);
}

#[test]
fn a_backup_reports_the_gap_that_a_damaged_segment_leaves() {
    let admin = free_address();
    let server = start(with_eager_scrubber(Settings::new()).admin_port(admin));
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    backup(admin, &backups).expect_success("a backup");

    fill(&mut session);
    let (segment, offset) = find_in_log(&server, CLOSED_SEGMENT_ZNODE);
    overwrite(&segment, offset);
    wait_until_healed(&server);

    crate::backups::gaps::backup_with_gap(admin, &backups);
    let read = cli_on_backup(&backups, &format!("get {CLOSED_SEGMENT_ZNODE}"));
    assert_eq!(read.stdout.len(), VALUE.len() + "\n".len());
}
