//! The servers that a backup reads from: partitioned members, failover, log retention, and a busy ZooKeeper.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use support::command::Finished;
use support::ensemble::{self, Ensemble, Mode};
use support::network;
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;
use tempfile::TempDir;

use crate::backups::backup::{Following, backup, cli_on_backup, paths_below, restore_elsewhere};
use crate::command_line::commands::ringkeeper;
use crate::durability::saved::long_session;
use crate::under_test;

/// Long enough that no member notices a silent link during a test.
const SYNC_LIMIT_TICKS: u32 = 1000;

fn assert_cut_off(failed: &Finished) {
    assert!(
        !failed.status.success() && failed.stderr.contains("leader"),
        "{}{}",
        failed.stdout,
        failed.stderr
    );
}

fn assert_one_timeline(backups: &Path) {
    let verified = ringkeeper(&["verify"], Some(backups)).expect_success("verify");
    assert_eq!(verified.stdout.matches("timeline ").count(), 1, "{}", verified.stdout);
}

/// The member still reports itself as a follower. Its backup used to succeed without the acknowledged write.
#[test]
fn a_follower_that_is_cut_off_from_a_java_leader_is_skipped() {
    network::within(3, |network| {
        let settings = ensemble::Settings::new()
            .on(network)
            .line("syncLimit", SYNC_LIMIT_TICKS);
        let settings = settings.each(|each| each.admin_port(([0, 0, 0, 0], 8080).into()));
        let mut ensemble = Ensemble::start(&[under_test(), under_test(), Kind::ZooKeeper395], settings);
        ensemble.make_leader(2);
        let backups = TempDir::new().expect("a temporary directory can be made");
        let [first, second] = [0, 1].map(|index| network.hosts()[index].at(8080));
        ensemble.session(0).create("/before", b"", 0).expect("it serves");
        backup(first, backups.path()).expect_success("a backup");

        for other in [1, 2] {
            network.cut(0, other);
            network.cut(other, 0);
        }
        ensemble
            .session(1)
            .create("/during", b"acknowledged", 0)
            .expect("two are a quorum");
        assert_cut_off(&backup(first, backups.path()));
        assert_eq!(ensemble.wait_for("role", |ensemble| ensemble.mode(0)), Mode::Follower);
        ringkeeper(
            &["backup", "--server", &format!("{first},{second}")],
            Some(backups.path()),
        )
        .expect_success("failover");
        assert_eq!(cli_on_backup(backups.path(), "get /during").stdout, "acknowledged\n");
        assert_one_timeline(backups.path());
    });
}

#[test]
fn a_following_backup_fails_over_and_no_member_without_a_quorum_is_accepted() {
    let settings = ensemble::Settings::new()
        .admin_port()
        .line("syncLimit", SYNC_LIMIT_TICKS);
    let settings = settings.line("ringkeeper.suspectAfterMs", 500_000);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let backups = TempDir::new().expect("a temporary directory can be made");
    let leader = ensemble.wait_for_leader();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    let admin = ensemble.admin_address(leader);
    ensemble.session(leader).create("/start", b"", 0).expect("it serves");
    backup(admin, backups.path()).expect_success("a backup");

    for index in [first, second] {
        ensemble.stop(index);
    }
    assert_cut_off(&backup(admin, backups.path()));
    assert_eq!(
        ensemble.wait_for("role", |ensemble| ensemble.mode(leader)),
        Mode::Leader
    );
    for index in [first, second] {
        ensemble.cont(index);
    }

    let following = Following::start(format!("{},{admin}", ensemble.admin_address(first)), backups.path());
    let write_and_wait = |ensemble: &Ensemble, path: &str| {
        ensemble
            .session(leader)
            .create(path, b"", 0)
            .expect("there is a quorum");
        until("the backup has the node", || {
            cli_on_backup(backups.path(), &format!("get {path}")).status.success()
        });
    };
    write_and_wait(&ensemble, "/before");
    ensemble.kill(first);
    write_and_wait(&ensemble, "/after");
    drop(following);
    assert_one_timeline(backups.path());

    ensemble.kill(second);
    assert_cut_off(&backup(admin, backups.path()));

    // The unused end of an epoch holds no state.
    ensemble.kill(leader);
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    let created = ensemble
        .session(leader)
        .exists("/after", false)
        .expect("it was acknowledged")
        .czxid;
    backup(admin, backups.path()).expect_success("a backup");
    let refused = cli_on_backup(backups.path(), &format!("ls / @0x{:x}", created + 0xffff));
    assert!(
        !refused.status.success() && refused.stderr.contains("there was no transaction"),
        "{}",
        refused.stderr
    );
}

/// Takes a backup, writes until the server has purged snapshots and would have purged several segments, and takes another.
fn fall_behind(settings: Settings) -> (Server, impl Fn() -> Finished, Finished) {
    let admin = free_address();
    let settings = settings
        .admin_port(admin)
        .logged()
        .property("jute.maxbuffer", 65_536)
        .line("snapCount", 20);
    let server = Server::start(&under_test(), settings.line("ringkeeper.log.segmentSizeKb", 2048));
    let backups = server.directory().join("backups");
    let take = move || backup(admin, &backups).expect_success("a backup");
    let mut session = long_session(server.address());
    session.create("/a", b"", 0).expect("it serves");
    take();
    for _ in 0..200 {
        _ = session.set("/a", &[7; 60_000], -1).expect("it serves");
    }
    let snapshots = || server.log().matches("snapshot written").count();
    let before = snapshots();
    until("five more snapshots are written", || {
        session.set("/a", b"", -1).expect("it serves");
        snapshots() >= before + 5
    });
    let second = take();
    (server, take, second)
}

/// The server used to purge log segments that the backup had not fetched, which left a gap.
#[test]
fn the_server_keeps_the_log_for_a_backup_until_it_is_fetched() {
    let (server, take, second) = fall_behind(Settings::new());
    assert!(second.stderr.is_empty(), "{}", second.stderr);
    take();
    let is_segment = |path: &&std::path::PathBuf| path.to_string_lossy().contains("/segment.");
    until("the log is purged", || {
        paths_below(&server.data_dir()).iter().filter(is_segment).count() <= 3
    });
}

#[test]
fn the_log_that_is_kept_for_a_backup_is_bounded() {
    let (server, _, second) = fall_behind(Settings::new().line("ringkeeper.backup.retainLogMb", 4));
    assert!(second.stderr.contains("a new timeline begins"), "{}", second.stderr);
    assert_eq!(
        cli_on_backup(&server.directory().join("backups"), "get /a").stdout,
        "\n"
    );
}

#[test]
fn a_full_disk_keeps_the_log_for_a_running_backup_and_frees_itself_afterwards() {
    const HELD_BY_BACKUP: i64 = 4;
    let admin = free_address();
    let server = Server::start(&under_test(), Settings::new().admin_port(admin).disk_mib(256));
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    session.create("/a", b"", 0).expect("it serves");
    backup(admin, &backups).expect_success("a backup");
    assert!(
        (0..300).any(|_| session.set("/a", &vec![7; 1_000_000], -1).is_err()),
        "the log was purged"
    );
    let refusal = || support::four_letter::metric(server.address(), "zk_writes_refused");
    until("the cause is visible", || refusal() == HELD_BY_BACKUP);
    // A backup reports its position with the request after the one that fetched the log.
    for _ in 0..2 {
        assert_eq!(backup(admin, &backups).expect_success("a backup").stderr, "");
    }
    until("writes are accepted", || refusal() == 0);
    session.set("/a", b"", -1).expect("the log was purged");
}

/// ZooKeeper's fuzzy snapshot used to pass `verify`, but `restore` then found no usable snapshot.
#[test]
fn a_backup_of_a_busy_zookeeper_can_be_restored() {
    let admin = free_address();
    let server = Server::start(
        &Kind::ZooKeeper395,
        Settings::new().admin_port(admin).property("zookeeper.forceSync", "no"),
    );
    let mut session = long_session(server.address());
    for n in 0..500 {
        _ = session.create(&format!("/n{n}"), &[7; 10_000], 0).expect("it serves");
    }
    let is_done = AtomicBool::new(false);
    let back_up_until_fuzzy = || {
        until("a snapshot overlaps a write", || {
            let backups = TempDir::new().expect("a temporary directory can be made");
            backup(admin, backups.path()).expect_success("a backup");
            let verified = ringkeeper(&["verify"], Some(backups.path())).expect_success("verify");
            let restored = restore_elsewhere(backups.path(), "newest", "").expect_success("restore");
            assert!(restored.stdout.contains("nodes      504\n"), "{}", restored.stdout);
            assert_eq!(cli_on_backup(backups.path(), "ls /n499").stdout, "[]\n");
            let is_fuzzy = |finished: &Finished| finished.stderr.contains("during writes");
            assert_eq!(is_fuzzy(&verified), is_fuzzy(&restored));
            is_fuzzy(&restored)
        });
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                session.set("/n0", b"busy", -1).expect("it serves");
            }
        });
        let outcome = scope.spawn(back_up_until_fuzzy).join();
        is_done.store(true, Ordering::Relaxed);
        outcome.expect("the backup can be restored");
    });
}
