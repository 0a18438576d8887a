//! Sessions after a loss of acknowledged writes. A client whose lock was among them used to resume its session, and
//! kept acting as the holder while a second client took the lock.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use support::client::{Handshake, Session};
use support::ensemble::Ensemble;
use support::http::{get_as, post};
use support::proxy::Proxy;
use support::server::{self, Kind, Server, free_address};
use support::wait::{self, until};
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{ANY_VERSION, PASSWORD_LEN, code, opcode, record};
use tempfile::TempDir;

use super::{BINARY, recover, settings, spawn_until_looking, start, stop_member};
use crate::backups::backup::{Following, backup, cli_on_backup, restore_elsewhere};
use crate::command_line::commands::{binary, ringkeeper};

/// Two clients from before the loss, each with an ephemeral znode. Only the holder sees a write that is then lost.
struct ClientPair {
    holder: Session,
    bystander: Session,
}

fn ephemeral_path(session: &Session) -> String {
    format!("/session-{:x}", session.id())
}

/// Opens `COUNT` pairs of sessions. Each bystander then syncs, so its last seen zxid is that of the newest write. This
/// tests the boundary: a session that has seen the last surviving write must not expire.
fn open_pairs<const COUNT: usize>(address: SocketAddr) -> [ClientPair; COUNT] {
    let open = || {
        let mut session = Session::open(address);
        session
            .create(&ephemeral_path(&session), b"", EPHEMERAL)
            .expect("it serves");
        session
    };
    let mut pairs = std::array::from_fn(|_| ClientPair {
        holder: open(),
        bystander: open(),
    });
    for pair in &mut pairs {
        pair.bystander.sync();
    }
    pairs
}

/// Repeats a handshake until the server answers it. An expired session gets the id 0.
pub(super) fn resume(address: SocketAddr, handshake: &Handshake) -> Session {
    wait::value("the handshake is answered", || {
        Session::handshake(address, handshake).ok()
    })
}

impl ClientPair {
    /// Moves the holder to `address`, where it takes a lock.
    fn lock(&mut self, address: SocketAddr) {
        self.holder = resume(address, &self.holder.resume_handshake());
        self.holder
            .create(&format!("/lock-{:x}", self.holder.id()), b"", EPHEMERAL)
            .expect("it serves");
    }

    /// Checks that the server at `address` ends the holder's session, which has seen a lost write, and keeps the
    /// bystander's. The check closes the holder's session, so a pair can be checked only once.
    fn assert_only_the_holder_expires(&self, address: SocketAddr) {
        let as_holder = self.holder.resume_handshake();
        let as_bystander = self.bystander.resume_handshake();
        let wrong_password = Handshake {
            last_zxid_seen: as_holder.last_zxid_seen,
            password: Some(vec![1; PASSWORD_LEN]),
            ..as_bystander.clone()
        };

        // This handshake names the bystander's session and claims a lost zxid, but has a wrong password. The server
        // must reject it (the id 0 means "expired") without closing that session. Otherwise any client could end
        // another client's session. The bystander's own handshake below shows that its session has survived.
        assert_eq!(resume(address, &wrong_password).id(), 0);
        assert_eq!(
            resume(address, &as_holder).id(),
            0,
            "a client that has seen a lost write has resumed its session"
        );

        let mut bystander = resume(address, &as_bystander);
        assert_eq!(
            bystander.id(),
            self.bystander.id(),
            "a client that has seen nothing lost must keep its session"
        );

        until("the holder's session is closed", || {
            bystander.exists(&ephemeral_path(&self.holder), false) == Err(code::NO_NODE)
        });
        assert!(bystander.exists(&ephemeral_path(&self.bystander), false).is_ok());
    }
}

/// Writes until a server with a low `snapCount` has a snapshot from which its next start needs no earlier transaction.
fn wait_for_snapshot(server: &Server) {
    let mut session = resume(server.address(), &Handshake::default());
    let count = || server.log().matches("snapshot written").count();
    let before = count();
    until("two snapshots are written", || {
        let is_written = session.set("/", b"", ANY_VERSION).is_ok();
        is_written && count() >= before + 2
    });
}

/// Lets the holders take their locks through `address`, and then wipes members 1 and 2.
fn lose_majority(ensemble: &mut Ensemble, pairs: &mut [ClientPair], address: SocketAddr) {
    for pair in pairs {
        pair.lock(address);
    }
    ensemble.kill_and_wait_for_ports(&[1, 2]);
    for index in [1, 2] {
        ensemble.wipe(index);
    }
}

#[test]
fn after_recover_every_member_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    let mut ensemble = start(3, settings().line("snapCount", 20));
    // Each check uses up a pair: one for each member, one for the proxy, and one for each member after a restart.
    const PROXY_PAIR: usize = 3;
    const FIRST_RESTART_PAIR: usize = PROXY_PAIR + 1;
    const PAIRS: usize = FIRST_RESTART_PAIR + 3;
    let mut pairs = open_pairs::<PAIRS>(ensemble.address(0));
    stop_member(&mut ensemble, 0);
    let address = ensemble.address(1);
    lose_majority(&mut ensemble, &mut pairs, address);

    recover(&ensemble, 0, &["--yes"]).expect_success("recover");
    for index in 0..3 {
        spawn_until_looking(&mut ensemble, index);
    }
    ensemble.wait_for_agreement();

    // The first client arrives before the first write of the new ensemble.
    for index in (0..3).rev() {
        pairs[index].assert_only_the_holder_expires(ensemble.address(index));
    }

    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    pairs[PROXY_PAIR].assert_only_the_holder_expires(proxy.address());
    drop(proxy);

    // Two members restart from their own snapshots, and the survivor gets one of theirs.
    for index in [1, 2] {
        wait_for_snapshot(ensemble.member(index));
    }
    for index in 0..3 {
        ensemble.kill(index);
    }
    ensemble.wipe(0);
    for index in [1, 2, 0] {
        spawn_until_looking(&mut ensemble, index);
    }
    ensemble.wait_for_agreement();
    for index in 0..3 {
        pairs[FIRST_RESTART_PAIR + index].assert_only_the_holder_expires(ensemble.address(index));
    }
}

#[test]
fn after_initialize_the_proxy_does_not_move_a_session_that_has_seen_a_lost_write() {
    let mut ensemble = start(3, settings());
    let mut pairs = open_pairs::<1>(ensemble.address(0));
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    stop_member(&mut ensemble, 0);
    lose_majority(&mut ensemble, &mut pairs, proxy.address());

    spawn_until_looking(&mut ensemble, 0);
    fs::create_dir_all(ensemble.member(1).data_dir()).expect("the directory is ours");
    fs::write(ensemble.member(1).data_dir().join("initialize"), "").expect("the directory is ours");
    ensemble.restart(1);

    let moved = pairs[0].holder.try_call(opcode::SYNC, &record::path("/"));
    assert!(
        moved.is_err(),
        "the proxy has moved a session that has seen a lost write"
    );
    pairs[0].assert_only_the_holder_expires(proxy.address());
}

fn restore(server: &Server, backups: &TempDir) {
    restore_to(&server.data_dir(), &server.config_path(), backups.path());
}

/// Replaces the data of a stopped server with the newest state in `backups`.
pub(super) fn restore_to(data_dir: &Path, config: &Path, backups: &Path) {
    fs::remove_dir_all(data_dir.join("version-2")).expect("the directory is ours");
    let words = ["restore", &backups.display().to_string()];
    ringkeeper(&words, Some(config)).expect_success("restore");
}

#[test]
fn a_restored_ensemble_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    let mut ensemble = start(3, settings().admin_port());
    let backups = TempDir::new().unwrap();
    let mut pairs = open_pairs::<3>(ensemble.address(0));
    backup(ensemble.admin_address(0), backups.path()).expect_success("backup");
    for pair in &mut pairs {
        pair.lock(ensemble.address(0));
    }

    for index in 0..3 {
        ensemble.kill(index);
    }
    for index in 0..3 {
        restore(ensemble.member(index), &backups);
    }
    for index in 0..3 {
        ensemble.spawn(index);
    }

    ensemble.wait_for_agreement();
    for (index, pair) in pairs.iter().enumerate() {
        pair.assert_only_the_holder_expires(ensemble.address(index));
    }
}

/// Takes a lock that is free, and returns its holder and its fencing token.
fn take_lock(address: SocketAddr, session: &Handshake) -> (Session, i64) {
    let mut holder = resume(address, session);
    holder.create("/lock", b"", EPHEMERAL).expect("the lock is free");
    let token = holder.exists("/lock", false).expect("it was created").czxid;
    (holder, token)
}

/// Waits until the clock has caught up with `epoch`.
///
/// An epoch is the time in seconds since 2023. Several elections in one second put it a little ahead of the clock, and a
/// restore is only sure to choose a higher epoch once the clock has passed it.
pub(super) fn wait_until_clock_reaches(epoch: i64) {
    const START_OF_2023_S: i64 = 1_672_531_200;
    const AHEAD_MAX_S: i64 = 9;
    until("the clock has caught up with the elections", || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later");
        let ahead_s = START_OF_2023_S + epoch - now.as_secs().cast_signed();
        !(1..=AHEAD_MAX_S).contains(&ahead_s)
    });
}

/// Takes `/lock` with `session`, and calls `roll_back`, which loses that write. Then checks that a second client can
/// take the lock and gets a higher fencing token, and that the first holder's session has expired.
fn assert_lock_passes_on(address: SocketAddr, session: &Handshake, roll_back: impl FnOnce()) {
    let (holder, token) = take_lock(address, session);
    // The token is a zxid, whose upper half is the epoch.
    let epoch = token >> 32;
    wait_until_clock_reaches(epoch);

    roll_back();
    let (mut next_holder, next_token) = take_lock(address, &Handshake::default());
    assert!(next_token > token, "the token {next_token:#x} follows {token:#x}");
    assert_eq!(
        resume(address, &holder.resume_handshake()).id(),
        0,
        "the lock has two holders"
    );
    next_holder.delete("/lock", ANY_VERSION).expect("it holds the lock");
}

/// Kills all members, restores them in parallel, and waits until they agree on a leader.
pub(super) fn restore_all(ensemble: &mut Ensemble, backups: &Path) {
    for index in 0..3 {
        ensemble.kill(index);
    }
    thread::scope(|scope| {
        for index in 0..3 {
            let data_dir = ensemble.member(index).data_dir();
            let config = ensemble.member(index).config_path();
            scope.spawn(move || restore_to(&data_dir, &config, backups));
        }
    });

    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_agreement();
}

/// Regression: two restores of the same backup continued with the same zxids. The second round repeats the test with a
/// backup of the restored ensemble, whose epoch comes from the clock.
#[test]
fn a_second_restore_of_an_ensemble_ends_the_locks_of_the_first() {
    let mut ensemble = start(3, settings().admin_port());
    let address = ensemble.address(0);
    for _ in 0..2 {
        let session = resume(address, &Handshake::default()).resume_handshake();
        let backups = TempDir::new().unwrap();
        backup(ensemble.admin_address(0), backups.path()).expect_success("backup");

        restore_all(&mut ensemble, backups.path());
        assert_lock_passes_on(address, &session, || restore_all(&mut ensemble, backups.path()));
    }
}

#[test]
fn a_second_restore_of_a_server_ends_the_locks_of_the_first() {
    let admin = free_address();
    let mut server = crate::start(server::Settings::new().admin_port(admin));
    let address = server.address();
    for _ in 0..2 {
        let session = resume(address, &Handshake::default()).resume_handshake();
        let backups = TempDir::new().unwrap();
        backup(admin, backups.path()).expect_success("backup");
        let mut restore_server = || {
            server.kill();
            restore(&server, &backups);
            server.restart();
        };
        restore_server();
        assert_lock_passes_on(address, &session, restore_server);
    }
}

/// Regression: the restore of one timeline ignored the zxids of the others.
#[test]
fn the_restore_of_an_old_timeline_continues_above_a_restore_of_the_whole_backup() {
    let admin = free_address();
    let backups = TempDir::new().unwrap();
    let mut server = crate::start(server::Settings::new().admin_port(admin));
    let address = server.address();
    let session = resume(address, &Handshake::default()).resume_handshake();
    let mut restore_from = |dir: &Path| {
        server.kill();
        restore_to(&server.data_dir(), &server.config_path(), dir);
        server.restart();
    };

    let older = TempDir::new().unwrap();
    backup(admin, older.path()).expect_success("backup");
    drop(resume(address, &Handshake::default()));
    backup(admin, backups.path()).expect_success("backup");
    let mut entries = fs::read_dir(backups.path()).unwrap().map(|entry| entry.unwrap().path());
    let timeline = entries
        .find(|path| path.join("version-2").is_dir())
        .expect("a backup has a timeline");

    // The state in `older` lacks the last transaction of `timeline`, so the next backup begins a second timeline.
    restore_from(older.path());
    crate::backups::gaps::backup_with_gap(admin, backups.path());
    restore_from(backups.path());
    assert_lock_passes_on(address, &session, || restore_from(&timeline));
}

/// Regression: the timeline of the first restore spans the right zxid without containing it, so the second restore
/// reported that the backup had no such zxid.
#[test]
fn a_restore_to_the_wrong_zxid_can_be_corrected() {
    let mut ensemble = start(3, settings().admin_port());
    let backups = TempDir::new().unwrap();
    let address = ensemble.address(0);
    let admin = ensemble.admin_address(0);
    let backups = backups.path();
    let is_in_backup = |path: &str| cli_on_backup(backups, &format!("ls {path}")).status.success();
    let mut session = resume(address, &Handshake::default());
    backup(admin, backups).expect_success("backup");
    let mut create = |path| {
        session.create(path, b"", PERSISTENT).expect("it serves");
        format!("{:#x}", session.exists(path, false).expect("it exists").czxid)
    };
    let wrong_zxid = create("/a");
    let right_zxid = create("/b");
    backup(admin, backups).expect_success("backup");

    for index in 0..3 {
        ensemble.kill(index);
    }
    for server in (0..3).map(|index| ensemble.member(index)) {
        fs::remove_dir_all(server.data_dir().join("version-2")).expect("the directory is ours");
        let words = ["restore", "--at", &wrong_zxid, &backups.display().to_string()];
        ringkeeper(&words, Some(&server.config_path())).expect_success("restore");
    }
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_agreement();

    let following = Following::start(admin, backups);
    until("a new timeline begins with the restored state", || {
        is_in_backup("/a") && !is_in_backup("/b")
    });
    resume(address, &Handshake::default())
        .create("/after", b"", PERSISTENT)
        .expect("it serves");
    until("it continues in the new epoch", || is_in_backup("/after"));
    drop(following);

    let restored = restore_elsewhere(backups, &right_zxid, "").expect_success("restore");
    assert!(
        restored.stdout.contains(&format!("zxid {right_zxid}")),
        "{}",
        restored.stdout
    );
}

/// Regression: both survivors skipped to the same epoch.
#[test]
fn the_recovery_of_a_second_survivor_ends_the_locks_of_the_first() {
    let mut ensemble = start(3, settings());
    let address = ensemble.address(0);
    let session = resume(address, &Handshake::default()).resume_handshake();
    ensemble.check_equal();
    let mut recover_on = |survivor| {
        ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
        ensemble.wipe(0);
        recover(&ensemble, survivor, &["--yes"]).expect_success("recover");
        spawn_until_looking(&mut ensemble, survivor);
        ensemble.restart(0);
    };
    recover_on(1);
    assert_lock_passes_on(address, &session, || recover_on(2));
}

/// Regression: the proxy had to be restarted before it accepted the restored members.
#[test]
fn a_proxy_follows_its_addresses_to_the_restored_ensemble() {
    let mut ensemble = start(3, settings().admin_port());
    let backups = TempDir::new().unwrap();
    let proxy = Proxy::start(binary(), &ensemble.addresses(), &["--threads=2"]);
    backup(ensemble.admin_address(0), backups.path()).expect_success("backup");

    for index in 0..3 {
        ensemble.kill(index);
    }
    proxy.wait_for("the outage", |proxy| proxy.sum("member_status", "in_step") == 0);
    for index in 0..2 {
        restore(ensemble.member(index), &backups);
    }
    for index in 0..2 {
        ensemble.spawn(index);
    }

    proxy.wait_until_ready();
    let mut session = resume(proxy.address(), &Handshake::default());
    assert!(session.exists("/kept", false).is_ok());
}

/// Flips a bit in the record of the first lock in a stopped server's log, and runs `repair --accept-loss`, which loses
/// that record and all later ones.
fn damage_and_repair(server: &Server) {
    let segment = server
        .data_dir()
        .join("version-2/ringkeeper/log/segment.0000000000000001");
    let mut bytes = fs::read(&segment).expect("the server has a log");
    let lock_prefix = b"/lock-";
    let offset = bytes
        .windows(lock_prefix.len())
        .position(|window| window == lock_prefix)
        .expect("the lock is logged");
    bytes[offset] ^= 1;
    fs::write(&segment, bytes).expect("the file is ours");
    ringkeeper(&["repair", "--accept-loss"], Some(&server.config_path())).expect_success("repair");
}

#[test]
fn a_repaired_ensemble_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    let mut ensemble = start(3, settings());
    let mut pairs = open_pairs::<3>(ensemble.address(0));
    for pair in &mut pairs {
        pair.lock(ensemble.address(0));
    }
    ensemble.check_equal();

    for index in 0..3 {
        ensemble.terminate(index);
    }
    damage_and_repair(ensemble.member(0));
    recover(&ensemble, 0, &["--yes"]).expect_success("recover");
    for index in [1, 2] {
        ensemble.wipe(index);
    }
    for index in 0..3 {
        spawn_until_looking(&mut ensemble, index);
    }
    ensemble.wait_for_agreement();
    for (index, pair) in pairs.iter().enumerate() {
        pair.assert_only_the_holder_expires(ensemble.address(index));
    }
}

/// Checks which sessions a standalone server expires after `lose_writes`, and again after a restart from a snapshot.
///
/// `lose_writes` gets the server, its admin address, and a function that lets the holders take their locks.
fn check_standalone(lose_writes: impl FnOnce(&mut Server, SocketAddr, &mut dyn FnMut())) {
    let admin = free_address();
    let mut server = crate::start(server::Settings::new().admin_port(admin));
    let address = server.address();
    let mut pairs = open_pairs::<2>(address);
    let mut take_locks = || {
        for pair in &mut pairs {
            pair.lock(address);
        }
    };
    lose_writes(&mut server, admin, &mut take_locks);
    pairs[0].assert_only_the_holder_expires(address);

    server.kill();
    server.change_settings(|settings| settings.line("snapCount", 20));
    server.restart();
    wait_for_snapshot(&server);
    server.kill();
    server.restart();
    pairs[1].assert_only_the_holder_expires(address);
}

#[test]
fn a_restored_server_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    check_standalone(|server, admin, take_locks| {
        let backups = TempDir::new().unwrap();
        backup(admin, backups.path()).expect_success("backup");
        take_locks();
        server.kill();
        restore(server, &backups);
        server.restart();
    });
}

#[test]
fn a_restore_through_the_admin_port_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    check_standalone(|server, admin, take_locks| {
        let (_, _, snapshot) = get_as(admin, "/commands/snapshot", Some("ip"));
        take_locks();
        let (status, _) = post(admin, "/commands/restore", &snapshot);
        assert_eq!(status, 200);
        server.wait_until_serving().expect("it starts again");
    });
}

#[test]
fn a_repaired_server_expires_exactly_the_sessions_that_have_seen_a_lost_write() {
    check_standalone(|server, _, take_locks| {
        take_locks();
        server.terminate();
        damage_and_repair(server);
        server.restart();
    });
}

#[test]
#[ignore = "needs other programs"]
fn zookeeper_loads_a_snapshot_that_records_lost_writes() {
    let (mut ours, our_admin) = crate::backups::backup::start(&crate::under_test());
    let (java, java_admin) = crate::backups::backup::start(&Kind::ZooKeeper395);
    let [mut pair] = open_pairs(ours.address());
    pair.lock(ours.address());
    ours.terminate();
    damage_and_repair(&ours);
    ours.restart();

    let (_, _, snapshot) = get_as(our_admin, "/commands/snapshot", Some("ip"));
    let gap_marker = b"zxid-gap";
    assert!(snapshot.windows(gap_marker.len()).any(|window| window == gap_marker));
    let (status, _) = post(java_admin, "/commands/restore", &snapshot);
    assert_eq!(status, 200);
    let mut session = Session::open(java.address());
    assert!(session.exists(&ephemeral_path(&pair.bystander), false).is_ok());
}
