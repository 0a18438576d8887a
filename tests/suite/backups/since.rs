//! Getting deleted znodes back without an earlier backup: `backup --since`, and `cli --backup deletions`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use jiff::Timestamp;
use serde_json::Value;
use support::client::Session;
use support::command::Finished;
use support::ensemble::{self, Ensemble};
use support::http::get_as;
use support::server::{Kind, Server, Settings, free_address};
use support::transcript::Transcript;
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use tempfile::TempDir;

use crate::backups::backup::{backup, cli_on_backup, paths_below, restore_elsewhere, start, zxid};
use crate::command_line::assertions::{assert_contains, assert_exit, assert_failed};
use crate::command_line::commands::{binary, ringkeeper, ringkeeper_line};
use crate::durability::saved::long_session;
use crate::under_test;

/// Any credentials are enough while `/` has the open ACL.
const AUTH: Option<&str> = Some("digest backup:secret");
/// The number of snapshots that a server retains by default.
const RETAINED: usize = 3;

fn with_small_segments(settings: Settings) -> Settings {
    settings
        .property("jute.maxbuffer", 65_536)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

/// Writes 4.8 MB, which fill more than two small segments.
fn fill_segments(session: &mut Session) {
    session.create("/filler", b"", PERSISTENT).expect("the server serves");
    for _ in 0..80 {
        session
            .set("/filler", &[7; 60_000], ANY_VERSION)
            .expect("the server serves");
    }
}

/// Makes a server write a snapshot of a new state.
fn take_snapshot(session: &mut Session, admin: SocketAddr) {
    session.set("/", b"", ANY_VERSION).expect("the server serves");
    until("the rate limit allows a snapshot", || {
        get_as(admin, "/commands/snapshot?streaming=false", AUTH).0 == 200
    });
}

/// Makes a server purge its first segment and snapshot.
fn purge_beginning(server: &Server, admin: SocketAddr) {
    let mut session = long_session(server.address());
    fill_segments(&mut session);
    for _ in 0..RETAINED {
        take_snapshot(&mut session, admin);
    }
    session.close();
    server.wait_for_log("log purged");
}

/// Kills the three members, and starts them again.
fn restart_all(ensemble: &mut Ensemble) {
    ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
}

fn backup_since(since: &str, servers: impl ToString, dir: &Path) -> Finished {
    ringkeeper(
        &["backup", "--since", since, "--server", &servers.to_string()],
        Some(dir),
    )
}

fn timeline_count(backups: &Path) -> usize {
    let verified = ringkeeper(&["verify", "--json"], Some(backups)).expect_success("verify");
    verified.stdout.lines().count()
}

/// Returns the present time, after which and before which no transaction has the same millisecond.
pub(super) fn moment() -> String {
    let wait_for_tick = || {
        let before = Timestamp::now().as_millisecond();
        until("the clock advances", || Timestamp::now().as_millisecond() > before);
    };
    wait_for_tick();
    let now = Timestamp::now();
    wait_for_tick();
    now.to_string()
}

#[test]
fn the_documented_commands_bring_back_a_subtree_with_its_acls() {
    let kinds = [under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, ensemble::Settings::new().admin_port());
    let server = ensemble.address(0);
    let cli = |words: &str| {
        let line = format!("cli --server {server} --auth digest:shop:secret {words}");
        ringkeeper_line(&line, None).expect_success(words).stdout
    };
    cli("create /config top");
    cli("create /config/shop private auth::cdrwa,world:anyone:r");
    take_snapshot(&mut ensemble.session(0), ensemble.admin_address(0));
    cli("create /config/shop/password hunter2 auth::cdrwa");
    let before = cli("export /config");

    // Each znode goes in a transaction of its own. The log then continues through a snapshot and a new epoch.
    cli("deleteall -b 1 /config");
    take_snapshot(&mut ensemble.session(0), ensemble.admin_address(0));
    restart_all(&mut ensemble);

    let mut transcript = Transcript::section(binary(), "operating/data-problems.md", "Getting deleted znodes back")
        .on(&ensemble)
        .varying(r"\d{4}-\d\d-\d\dT[0-9:.+-]+")
        .varying(r"0x[0-9a-f]+")
        .varying(r"\d+ transactions")
        .varying(r"(?m), (the first transaction|zxid \*)$");
    transcript.run_next();
    let listed = transcript.run_next();
    let state = listed.split_whitespace().find(|word| word.starts_with('@'));
    let mut transcript = transcript.alias("@0x3000004d1", state.expect("a state is listed"));
    transcript.finish();

    assert_eq!(cli("export /config"), before);
}

#[test]
fn a_backup_starts_at_the_newest_snapshot_before_the_time_or_reports_that_it_cannot() {
    let admin = free_address();
    let mut server = Server::start(
        &under_test(),
        with_small_segments(Settings::new()).admin_port(admin).logged(),
    );
    purge_beginning(&server, admin);
    let mut session = long_session(server.address());
    session.create("/a", b"early", PERSISTENT).expect("the server serves");
    take_snapshot(&mut session, admin);
    let snapshot = zxid(&server);
    session.set("/a", b"then", ANY_VERSION).expect("the server serves");
    let then = moment();
    session.delete("/a", ANY_VERSION).expect("the server serves");
    take_snapshot(&mut session, admin);
    server.kill();
    server.restart();

    let backups = server.directory().join("backups");
    let exact = backup_since(&then, admin, &backups).expect_success("a backup");
    assert_contains(&exact.stdout, &format!("snapshot   zxid {snapshot}\n"));
    assert_eq!(cli_on_backup(&backups, &format!("get /a @{then}")).stdout, "then\n");
    restore_elsewhere(&backups, &then, "").expect_success("restore");

    // The first of these runs adds the server's oldest snapshot, and the second has nothing to add.
    for _ in 0..2 {
        let short = backup_since("1h", admin, &backups);
        assert_exit(&short, 1, "does not reach back");
        assert_contains(&short.stdout, "since      ");
        assert_eq!(timeline_count(&backups), 2);
    }
    assert_failed(&cli_on_backup(&backups, "get /a @1h"), "before the start of the backup");
}

#[test]
fn a_backup_that_starts_too_late_gets_a_timeline_from_the_first_transaction() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    session.create("/a", b"first", PERSISTENT).expect("the server serves");
    let then = moment();
    session.delete("/a", ANY_VERSION).expect("the server serves");
    session.create("/kept", b"", PERSISTENT).expect("the server serves");
    backup(admin, &backups).expect_success("a backup");
    session.create("/a", b"", EPHEMERAL).expect("the server serves");
    let owner = format!("{:#x}", session.id());
    session.close();
    backup(admin, &backups).expect_success("a backup");

    for _ in 0..2 {
        let whole = backup_since("1h", admin, &backups).expect_success("a backup");
        assert_contains(&whole.stdout, "the first transaction");
        assert_eq!(whole.stderr, "");
        assert_eq!(timeline_count(&backups), 2);
    }
    let past = cli_on_backup(&backups, &format!("get /a @{then}"));
    assert_eq!((&*past.stdout, &*past.stderr), ("first\n", ""));

    // Both timelines have the second deletion, which is listed once.
    let listed = cli_on_backup(&backups, "deletions /a --json").expect_success("deletions");
    let lines: Vec<Value> = listed.stdout.lines().flat_map(serde_json::from_str).collect();
    let causes: Vec<_> = lines.iter().map(|line| &line["cause"]).collect();
    assert_eq!(causes, ["delete", "session-end"]);
    for line in &lines {
        assert_eq!(line["session"], *owner);
        let before = line["before_zxid"].as_str().expect("it is a hexadecimal string");
        let found = cli_on_backup(&backups, &format!("stat /a @{before}")).expect_success("stat");
        assert_eq!(found.stderr, "");
    }
    assert_failed(
        &cli_on_backup(&backups, "deletions /kept"),
        "exists in the newest state",
    );
}

/// A server wrote a snapshot during a recursive delete, and a backup started there. The state before the first delete
/// in that backup was listed as if it had the whole subtree.
#[test]
fn a_deletion_that_began_before_the_backup_is_reported_as_partial() {
    let (server, admin) = start(&under_test());
    let mut session = long_session(server.address());
    for path in ["/a", "/a/x", "/a/y"] {
        session.create(path, b"", PERSISTENT).expect("the server serves");
    }
    session.delete("/a/x", ANY_VERSION).expect("the server serves");
    take_snapshot(&mut session, admin);
    let during = zxid(&server);
    for path in ["/a/y", "/a"] {
        session.delete(path, ANY_VERSION).expect("the server serves");
    }

    let backups = server.directory().join("backups");
    backup_since(&during, admin, &backups).expect_success("a backup");
    let partial = cli_on_backup(&backups, "deletions /a").expect_success("deletions");
    assert_contains(&partial.stderr, "may have begun before");

    backup_since("1h", admin, &backups).expect_success("a backup");
    let whole = cli_on_backup(&backups, "deletions /a --json").expect_success("deletions");
    assert_contains(&whole.stdout, r#""nodes":3"#);
    assert_eq!(whole.stderr, "");
}

#[test]
fn a_zxid_that_the_server_has_not_reached_is_an_error() {
    let (server, admin) = start(&under_test());
    let finished = backup_since("0xffffff", admin, &server.directory().join("backups"));
    assert_exit(&finished, 1, "has not reached the zxid 0xffffff");
}

#[test]
fn the_member_that_reaches_further_back_is_used() {
    let kinds = [under_test(), under_test(), under_test()];
    let settings = ensemble::Settings::new().admin_port();
    let ensemble = Ensemble::start(&kinds, settings.each(|member| with_small_segments(member).logged()));
    let mut session = long_session(ensemble.address(0));
    session.create("/a", b"early", PERSISTENT).expect("the server serves");
    let then = moment();
    session.delete("/a", ANY_VERSION).expect("the server serves");
    let purged = ensemble.admin_address(0);
    purge_beginning(ensemble.member(0), purged);

    let backups = TempDir::new().expect("a temporary directory can be made");
    assert_exit(&backup_since(&then, purged, backups.path()), 1, "does not reach back");
    let servers = format!("{purged},{}", ensemble.admin_address(1));
    backup_since(&then, servers, backups.path()).expect_success("a backup");
    assert_eq!(
        cli_on_backup(backups.path(), &format!("get /a @{then}")).stdout,
        "early\n"
    );
}

/// The first timeline has no transaction by which to recognize the second, which was taken for another ensemble's.
#[test]
fn a_backup_of_a_replaced_member_is_extended_from_another() {
    let kinds = [under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, ensemble::Settings::new().admin_port());
    // A leader sends its snapshot if the log is long, and is not in its memory.
    fill_segments(&mut ensemble.session(0));
    restart_all(&mut ensemble);
    let leader = ensemble.wait_for_leader();
    let replaced = (leader + 1) % 3;
    let intact = (leader + 2) % 3;
    take_snapshot(
        &mut long_session(ensemble.address(leader)),
        ensemble.admin_address(leader),
    );
    ensemble.kill_and_wait_for_ports(&[replaced]);
    ensemble.wipe(replaced);
    ensemble.spawn(replaced);
    ensemble.wait_until_all_serve();

    let backups = TempDir::new().expect("a temporary directory can be made");
    let short = backup_since("1h", ensemble.admin_address(replaced), backups.path());
    assert_exit(&short, 1, "does not reach back");
    let whole = backup_since("1h", ensemble.admin_address(intact), backups.path()).expect_success("a backup");
    assert_eq!(whole.stderr, "");
}

#[test]
fn the_files_that_a_backup_has_been_offered_are_not_purged() {
    let admin = free_address();
    let settings = with_small_segments(Settings::new()).line("ringkeeper.backup.retainLogMb", 0);
    let server = Server::start(&under_test(), settings.admin_port(admin));
    let mut session = long_session(server.address());
    take_snapshot(&mut session, admin);
    let oldest = zxid(&server);

    // This is the first request of a backup, which then is slow.
    let request = format!("/log/start?zxid={oldest}&streaming=false&purge=pause");
    assert_eq!(get_as(admin, &request, AUTH).0, 200);
    fill_segments(&mut session);
    // A snapshot begins only when the purge after the previous one has ended.
    for _ in 0..=RETAINED {
        take_snapshot(&mut session, admin);
    }

    let backups = server.directory().join("backups");
    let finished = backup_since(&oldest, admin, &backups).expect_success("a backup");
    assert_contains(&finished.stdout, &format!("snapshot   zxid {oldest}\n"));
}

#[test]
fn a_damaged_past_state_fails_the_backup_and_leaves_no_timeline() {
    let (server, admin) = start(&under_test());
    take_snapshot(&mut long_session(server.address()), admin);
    let mut files = paths_below(&server.data_dir());
    files.retain(|path| path.to_string_lossy().contains("/snapshot."));
    let oldest = zxid(&server);
    for _ in 0..2 {
        take_snapshot(&mut long_session(server.address()), admin);
    }
    fs::write(files.last().expect("there is a snapshot"), "damaged").expect("the test owns the file");

    let backups = server.directory().join("backups");
    assert_failed(&backup_since(&oldest, admin, &backups), "starts at another snapshot");
    assert_failed(&cli_on_backup(&backups, "deletions /"), "there is no backup");
    backup_since("1h", admin, &backups).expect_success("an earlier start");
}

#[test]
#[ignore = "needs other programs"]
fn a_server_that_provides_no_past_states_is_reported() {
    let (server, admin) = start(&Kind::ZooKeeper395);
    let refused = backup_since("1h", admin, &server.directory().join("backups"));
    assert_failed(&refused, "does not provide its past states");
}
