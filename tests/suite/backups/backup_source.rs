//! The servers that a backup reads from: partitioned members, failover, log retention, and a busy ZooKeeper.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use proto::record::NO_WATCH;
use support::command::Finished;
use support::ensemble::{self, Ensemble, Mode};
use support::network;
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::backups::backup::{Following, backup, cli_on_backup, paths_below, restore_elsewhere};
use crate::backups::gaps::backup_with_gap;
use crate::command_line::assertions::{assert_contains, assert_failed};
use crate::command_line::commands::{ringkeeper, ringkeeper_line};
use crate::durability::saved::long_session;
use crate::under_test;

/// Long enough that no member notices a silent link during a test.
const SYNC_LIMIT_TICKS: u32 = 1000;
/// The admin port of each member that has a host of its own.
const ADMIN_PORT: u16 = 8080;

/// Checks that a backup has failed because its source could not reach a leader.
fn assert_cut_off(failed: &Finished) {
    assert_failed(failed, "leader");
}

fn assert_one_timeline(backups: &Path) {
    let verified = ringkeeper(&["verify"], Some(backups)).expect_success("verify");
    assert_eq!(verified.stdout.matches("timeline ").count(), 1, "{}", verified.stdout);
}

/// A partitioned member still reports itself as a follower. Its backup used to succeed, although it lacked an
/// acknowledged write.
#[test]
#[ignore = "needs root"]
fn a_follower_that_is_cut_off_from_a_java_leader_is_skipped() {
    network::within(3, |network| {
        let settings = ensemble::Settings::new()
            .on(network)
            .line("syncLimit", SYNC_LIMIT_TICKS)
            .each(|member| member.admin_port(([0, 0, 0, 0], ADMIN_PORT).into()));
        let mut ensemble = Ensemble::start(&[under_test(), under_test(), Kind::ZooKeeper395], settings);
        let java_member = 2;
        ensemble.make_leader(java_member);
        let backups = TempDir::new().expect("a temporary directory can be made");
        let partitioned = network.hosts()[0].at(ADMIN_PORT);
        let connected = network.hosts()[1].at(ADMIN_PORT);

        ensemble
            .session(0)
            .create("/before", b"", PERSISTENT)
            .expect("the server serves");
        backup(partitioned, backups.path()).expect_success("a backup");

        for other in [1, 2] {
            network.cut(0, other);
            network.cut(other, 0);
        }
        ensemble
            .session(1)
            .create("/during", b"acknowledged", PERSISTENT)
            .expect("two are a quorum");

        assert_cut_off(&backup(partitioned, backups.path()));
        assert_eq!(ensemble.wait_for("role", |ensemble| ensemble.mode(0)), Mode::Follower);

        let line = format!("backup --server {partitioned},{connected}");
        ringkeeper_line(&line, Some(backups.path())).expect_success("failover");
        assert_eq!(cli_on_backup(backups.path(), "get /during").stdout, "acknowledged\n");
        assert_one_timeline(backups.path());
    });
}

#[test]
fn a_following_backup_fails_over_and_no_member_without_a_quorum_is_accepted() {
    let settings = ensemble::Settings::new()
        .admin_port()
        .line("syncLimit", SYNC_LIMIT_TICKS)
        .line("ringkeeper.suspectAfterMs", 500_000);
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let backups = TempDir::new().expect("a temporary directory can be made");
    let leader = ensemble.wait_for_leader();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    let admin = ensemble.admin_address(leader);
    ensemble
        .session(leader)
        .create("/start", b"", PERSISTENT)
        .expect("the server serves");
    backup(admin, backups.path()).expect_success("a backup");

    // The leader has no quorum, but has not noticed that.
    for index in [first, second] {
        ensemble.stop(index);
    }
    assert_cut_off(&backup(admin, backups.path()));
    let mode = ensemble.wait_for("role", |ensemble| ensemble.mode(leader));
    assert_eq!(mode, Mode::Leader);
    for index in [first, second] {
        ensemble.cont(index);
    }

    // The backup follows `first`, and fails over to the leader.
    let servers = format!("{},{admin}", ensemble.admin_address(first));
    let following = Following::start(servers, backups.path());

    let write_and_wait = |ensemble: &Ensemble, path: &str| {
        ensemble
            .session(leader)
            .create(path, b"", PERSISTENT)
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

    assert_unused_zxid_is_refused(&mut ensemble, leader, backups.path());
}

/// Kills `survivor`, the last running member, and starts a new epoch. Checks that a zxid in the unused end of the old
/// epoch selects no state.
fn assert_unused_zxid_is_refused(ensemble: &mut Ensemble, survivor: usize, backups: &Path) {
    ensemble.kill(survivor);
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();

    let stat = ensemble
        .session(survivor)
        .exists("/after", NO_WATCH)
        .expect("it was acknowledged");
    // The old epoch had far fewer transactions than this.
    let unused_zxid = stat.czxid + 0xffff;
    backup(ensemble.admin_address(survivor), backups).expect_success("a backup");
    let refused = cli_on_backup(backups, &format!("ls / @{unused_zxid:#x}"));
    assert_failed(&refused, "there was no transaction");
}

/// A server whose backup is far behind its log.
struct LaggingBackup {
    server: Server,
    admin: SocketAddr,
    backups: PathBuf,
}

impl LaggingBackup {
    fn new(settings: Settings) -> LaggingBackup {
        let lagging = LaggingBackup::start(settings);
        lagging.fall_behind();
        lagging
    }

    /// Starts the server, and takes a backup.
    fn start(settings: Settings) -> LaggingBackup {
        let admin = free_address();
        let settings = settings
            .admin_port(admin)
            .logged()
            .property("jute.maxbuffer", 65_536)
            .line("snapCount", 20)
            .line("ringkeeper.log.segmentSizeKb", 2048);
        let server = Server::start(&under_test(), settings);
        let backups = server.directory().join("backups");
        let mut session = long_session(server.address());
        session.create("/a", b"", PERSISTENT).expect("the server serves");
        backup(admin, &backups).expect_success("a backup");
        LaggingBackup { server, admin, backups }
    }

    /// Writes until the server has purged snapshots and would have purged several segments.
    fn fall_behind(&self) {
        let server = &self.server;
        let mut session = long_session(server.address());
        // These 12 MB fill more than five log segments of 2 MiB.
        for _ in 0..200 {
            session.set("/a", &[7; 60_000], ANY_VERSION).expect("the server serves");
        }

        let snapshot_count = || server.log().matches("snapshot written").count();
        let before = snapshot_count();
        until("five more snapshots are written", || {
            session.set("/a", b"", ANY_VERSION).expect("the server serves");
            snapshot_count() >= before + 5
        });
    }

    fn back_up(&self) -> Finished {
        backup(self.admin, &self.backups).expect_success("a backup")
    }
}

/// The server used to purge log segments that the backup had not fetched, which left a gap.
#[test]
fn the_server_keeps_the_log_for_a_backup_until_it_is_fetched() {
    let lagging = LaggingBackup::new(Settings::new());
    assert_eq!(lagging.back_up().stderr, "");

    // A backup reports its position only in its next request, so the server learns from this second run that it may
    // purge the log.
    lagging.back_up();
    until("the log is purged", || {
        let mut segments = paths_below(&lagging.server.data_dir());
        segments.retain(|path| path.to_string_lossy().contains("/segment."));
        // More than five segments were written, so at most three can remain only if some were purged.
        segments.len() <= 3
    });
}

/// Regression: a restart made the server forget the backup.
#[test]
fn the_server_keeps_the_log_for_a_backup_across_a_restart() {
    let mut lagging = LaggingBackup::start(Settings::new());
    lagging.server.kill();
    lagging.server.restart();
    lagging.fall_behind();
    assert_eq!(lagging.back_up().stderr, "");
}

#[test]
fn the_log_that_is_kept_for_a_backup_is_bounded() {
    let lagging = LaggingBackup::new(Settings::new().line("ringkeeper.backup.retainLogMb", 4));

    backup_with_gap(lagging.admin, &lagging.backups);
    assert_eq!(lagging.back_up().stderr, "", "the gap is reported once");
    assert_eq!(cli_on_backup(&lagging.backups, "get /a").stdout, "\n");
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_keeps_the_log_for_a_running_backup_and_frees_itself_afterwards() {
    /// The value of `zk_writes_refused` while the disk is full of log that a backup still needs.
    const HELD_BY_BACKUP: i64 = 4;

    let admin = free_address();
    let settings = Settings::new().line("superDigest", crate::security::admin_access::SUPER_DIGEST);
    let server = Server::start(&under_test(), settings.admin_port(admin).disk_mib(256));
    // The command cannot see the server's private disk, and so needs credentials.
    let backup = |admin, dir: &Path| {
        ringkeeper_line(
            &format!("backup --auth digest:super:secret --server {admin}"),
            Some(dir),
        )
    };
    let backups = server.directory().join("backups");
    let mut session = long_session(server.address());
    session.create("/a", b"", PERSISTENT).expect("the server serves");
    backup(admin, &backups).expect_success("a backup");

    // 300 writes of 1 MB exceed the disk, unless the server purges its log.
    let large = vec![7; 1_000_000];
    let has_filled_up = (0..300).any(|_| session.set("/a", &large, ANY_VERSION).is_err());
    assert!(has_filled_up, "the log was purged");

    let refusal = || support::four_letter::metric(server.address(), "zk_writes_refused");
    until("the cause is visible", || refusal() == HELD_BY_BACKUP);

    // A backup reports its position only in its next request, so the server learns it from the second run.
    for _ in 0..2 {
        assert_eq!(backup(admin, &backups).expect_success("a backup").stderr, "");
    }
    until("writes are accepted", || refusal() == 0);
    session.set("/a", b"", ANY_VERSION).expect("the log was purged");
}

/// ZooKeeper's fuzzy snapshot used to pass `verify`, but `restore` then found no usable snapshot.
#[test]
#[ignore = "needs other programs"]
fn a_backup_of_a_busy_zookeeper_can_be_restored() {
    let admin = free_address();
    let settings = Settings::new().admin_port(admin).property("zookeeper.forceSync", "no");
    let server = Server::start(&Kind::ZooKeeper395, settings);
    let mut session = long_session(server.address());
    for number in 0..500 {
        session
            .create(&format!("/n{number}"), &[7; 10_000], PERSISTENT)
            .expect("the server serves");
    }

    let is_done = AtomicBool::new(false);
    let back_up_until_fuzzy = || {
        until("a snapshot overlaps a write", || {
            let backups = TempDir::new().expect("a temporary directory can be made");
            backup(admin, backups.path()).expect_success("a backup");
            let verified = ringkeeper(&["verify"], Some(backups.path())).expect_success("verify");
            let restored = restore_elsewhere(backups.path(), "newest", "").expect_success("restore");
            // The tree has the 500 new znodes, the root, `/zookeeper` and its two children.
            assert_contains(&restored.stdout, "nodes      504\n");
            assert_eq!(cli_on_backup(backups.path(), "ls /n499").stdout, "[]\n");
            let is_fuzzy = |finished: &Finished| finished.stderr.contains("during writes");
            assert_eq!(is_fuzzy(&verified), is_fuzzy(&restored));
            is_fuzzy(&restored)
        });
    };

    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                session.set("/n0", b"busy", ANY_VERSION).expect("the server serves");
            }
        });
        // The backups run on a thread of their own, so that the writer is stopped even if they panic.
        let outcome = scope.spawn(back_up_until_fuzzy).join();
        is_done.store(true, Ordering::Relaxed);
        outcome.expect("the backup can be restored");
    });
}
