//! Restored ensembles: a restore is never undone silently, and never disturbs the ensemble that was backed up.

mod copies;
mod late;

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;

use proto::record::NO_WATCH;
use support::client::Session;
use support::ensemble::{Ensemble, Settings};
use support::server::{Kind, Server, listen_when_free};
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::commands::ringkeeper;
use crate::command_line::exit_code;
use crate::under_test;

/// The `jute.maxbuffer` of [`settings`], for the commands that work on the members' data.
const MAX_BUFFER: &str = "-Djute.maxbuffer=65536";
/// The zxid of the 16th transaction of the first epoch. `reconfigurable` waits for a snapshot after this zxid.
const EARLY_ZXID: u64 = 0x1_0000_0010;

fn three_of_ours() -> [Kind; 3] {
    [under_test(), under_test(), under_test()]
}

/// Returns settings with an admin port for backups, and with small log segments, which are quick to copy.
fn settings() -> Settings {
    Settings::new()
        .admin_port()
        .property("jute.maxbuffer", 65_536)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

fn spawn_all(ensemble: &mut Ensemble) {
    for index in 0..ensemble.size() {
        ensemble.spawn(index);
    }
}

/// Starts the third member first, so that it takes part in the first election.
fn spawn_in_reverse(ensemble: &mut Ensemble) {
    for index in (0..ensemble.size()).rev() {
        ensemble.spawn(index);
    }
}

fn kill_all(ensemble: &mut Ensemble) {
    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
}

/// Backs up the first member into a new directory.
fn backup(ensemble: &Ensemble) -> TempDir {
    let dir = TempDir::new().expect("a temporary directory can be made");
    ensemble.session(0).sync();
    let words = ["backup", "--server", &ensemble.admin_address(0).to_string()];
    ringkeeper(&words, Some(dir.path())).expect_success("backup");
    dir
}

/// Returns a stopped ensemble that has `/before` and `/after`, and a backup of it that has only `/before`.
fn stopped_with_backup(kinds: &[Kind]) -> (Ensemble, TempDir) {
    let mut ensemble = Ensemble::start(kinds, settings());
    ensemble
        .session(0)
        .create("/before", b"", PERSISTENT)
        .expect("the server serves");
    let backup = backup(&ensemble);
    write_and_stop(&mut ensemble, "/after");
    (ensemble, backup)
}

/// Creates `path`, checks that every member has it, and stops the members cleanly.
fn write_and_stop(ensemble: &mut Ensemble, path: &str) {
    ensemble
        .session(0)
        .create(path, b"", PERSISTENT)
        .expect("the server serves");
    for index in 0..3 {
        assert!(has_znode(ensemble, index, path), "member {index}");
    }

    for index in 0..3 {
        ensemble.terminate(index);
    }
}

fn remove_data(server: &Server) {
    let dir = server.data_dir().join("version-2");
    if dir.exists() {
        fs::remove_dir_all(dir).expect("the test owns the directory");
    }
}

/// Replaces the data of a stopped server with the newest state of `backup`.
fn restore(server: &Server, backup: &Path) {
    remove_data(server);
    let words = ["restore", MAX_BUFFER, &backup.display().to_string()];
    ringkeeper(&words, Some(&server.config_path())).expect_success("restore");
}

fn restore_members(ensemble: &Ensemble, members: Range<usize>, backup: &TempDir) {
    for index in members {
        restore(ensemble.member(index), backup.path());
    }
}

/// Returns whether the member `index` has the znode `path` after a sync.
fn has_znode(ensemble: &Ensemble, index: usize, path: &str) -> bool {
    let mut session = ensemble.session(index);
    session.sync();
    session.exists(path, NO_WATCH).is_ok()
}

/// Returns the member list in `/zookeeper/config`.
fn member_list(session: &mut Session) -> String {
    let (data, _) = session.get("/zookeeper/config", NO_WATCH).expect("every tree has it");
    String::from_utf8(data.unwrap_or_default()).expect("the text is UTF-8")
}

/// Waits until a member refuses its data directory with `message`. Fails at once if it serves instead.
fn expect_stop(ensemble: &mut Ensemble, index: usize, message: &str) {
    expect_exit(ensemble, index, message, exit_code::DATA_DIRECTORY);
}

/// Waits until a member logs `message` and exits with `code`. Fails at once if it serves instead.
fn expect_exit(ensemble: &mut Ensemble, index: usize, message: &str, code: i32) {
    ensemble.wait_for(message, |ensemble| {
        assert_eq!(ensemble.mode(index), None, "member {index} serves\n{}", ensemble.logs());
        ensemble.member(index).log().contains(message).then_some(())
    });
    assert_eq!(ensemble.wait_for_exit(index), Some(code));
}

/// Returns three members that have a configuration and no data.
fn empty_ensemble(settings: Settings) -> Ensemble {
    let mut ensemble = Ensemble::prepare(&three_of_ours(), settings);
    for index in 0..3 {
        ensemble.spawn(index);
        ensemble.kill(index);
        remove_data(ensemble.member(index));
    }
    ensemble
}

/// The third member used to win the election with its old data, and the restored members adopted that data.
#[test]
#[ignore = "takes long"]
fn an_old_member_does_not_undo_a_restore() {
    let (mut ensemble, backup) = stopped_with_backup(&three_of_ours());
    restore_members(&ensemble, 0..2, &backup);
    spawn_in_reverse(&mut ensemble);

    expect_stop(&mut ensemble, 2, "the data of this member is not from that restore");
    for index in 0..2 {
        assert!(has_znode(&ensemble, index, "/before"));
        assert!(!has_znode(&ensemble, index, "/after"));
    }

    // The third member joins once it is restored too, although the others have written since.
    ensemble
        .session(0)
        .create("/restored", b"", PERSISTENT)
        .expect("the server serves");
    restore(ensemble.member(2), backup.path());
    ensemble.restart(2);
    assert!(has_znode(&ensemble, 2, "/restored"));
    assert!(!has_znode(&ensemble, 2, "/after"));
}

#[test]
#[ignore = "takes long"]
fn a_second_restore_of_one_state_is_another_ensemble() {
    let (mut ensemble, backup) = stopped_with_backup(&three_of_ours());
    restore_members(&ensemble, 0..3, &backup);
    spawn_all(&mut ensemble);
    write_and_stop(&mut ensemble, "/first-restore");

    restore_members(&ensemble, 0..2, &backup);
    spawn_in_reverse(&mut ensemble);
    expect_stop(&mut ensemble, 2, "the data of this member is not from that restore");
    assert!(!has_znode(&ensemble, 0, "/first-restore"));
}

#[test]
#[ignore = "takes long"]
fn one_restored_member_stops_next_to_two_old_ones() {
    for others in [under_test(), Kind::ZooKeeper395] {
        let (mut ensemble, backup) = stopped_with_backup(&[under_test(), others.clone(), others]);
        restore(ensemble.member(0), backup.path());
        spawn_all(&mut ensemble);
        expect_stop(&mut ensemble, 0, "Joining it could undo the restore");
        assert!(has_znode(&ensemble, 1, "/after"));

        remove_data(ensemble.member(0));
        ensemble.restart(0);
        assert!(has_znode(&ensemble, 0, "/after"));
    }
}

#[test]
#[ignore = "takes long"]
fn a_member_restored_to_another_state_stops() {
    let (mut ensemble, older) = stopped_with_backup(&three_of_ours());
    spawn_all(&mut ensemble);
    let newer = backup(&ensemble);
    kill_all(&mut ensemble);

    restore_members(&ensemble, 0..2, &older);
    restore(ensemble.member(2), newer.path());
    spawn_in_reverse(&mut ensemble);
    expect_stop(&mut ensemble, 2, "restore each to the same zxid");
    assert!(!has_znode(&ensemble, 0, "/after"));
}

#[test]
#[ignore = "takes long"]
fn an_old_zookeeper_member_is_not_admitted_until_its_data_is_removed() {
    let (mut ensemble, backup) = stopped_with_backup(&[under_test(), under_test(), Kind::ZooKeeper395]);
    restore_members(&ensemble, 0..2, &backup);
    // Counts how often the two restored members have logged that they exclude the ZooKeeper member.
    let exclusions = |ensemble: &Ensemble| {
        let count = |index| ensemble.member(index).log().matches("is not admitted").count();
        count(0) + count(1)
    };

    // The first round is the restored members' first election, and the second a later one.
    for round in 1..=2 {
        let before = exclusions(&ensemble);
        // ZooKeeper must listen before the restored members have a quorum, so that it takes part in the election.
        for index in [2, 0] {
            ensemble.spawn(index);
        }
        ensemble.wait_for("ZooKeeper's start", |ensemble| {
            TcpStream::connect(ensemble.election_address(2)).ok().map(drop)
        });
        ensemble.spawn(1);

        ensemble.wait_for("an exclusion", |ensemble| {
            assert_eq!(ensemble.mode(2), None, "round {round}\n{}", ensemble.logs());
            (exclusions(ensemble) > before).then_some(())
        });
        assert!(has_znode(&ensemble, 0, "/before"));
        assert!(!has_znode(&ensemble, 0, "/after"));
        kill_all(&mut ensemble);
    }

    ensemble.wipe(2);
    spawn_all(&mut ensemble);
    assert!(has_znode(&ensemble, 2, "/before"));
    assert!(!has_znode(&ensemble, 2, "/after"));
}

/// Listens on the ports of a stopped ensemble, to detect whether a copy connects to them.
struct Tripwire {
    listeners: Vec<TcpListener>,
}

impl Tripwire {
    /// Kills the members of `original`, and listens on their election and quorum ports.
    fn replace(original: &mut Ensemble) -> Tripwire {
        kill_all(original);

        let mut listeners = Vec::new();
        for index in 0..original.size() {
            for address in [original.election_address(index), original.quorum_address(index)] {
                let listener = listen_when_free(address);
                listener.set_nonblocking(true).expect("it is a socket");
                listeners.push(listener);
            }
        }
        Tripwire { listeners }
    }

    /// Checks that nothing has connected to the original's ports.
    fn assert_untouched(&self) {
        for listener in &self.listeners {
            assert!(listener.accept().is_err(), "the copy connected to the original");
        }
    }

    /// Starts the copy twice, and checks that it has the data and only its own members.
    fn assert_independent(&self, copy: &mut Ensemble) {
        for _ in 0..2 {
            spawn_all(copy);
            copy.wait_for("three serving members", |copy| {
                self.assert_untouched();
                (0..3).all(|index| copy.mode(index).is_some()).then_some(())
            });
            for index in 0..3 {
                assert!(has_znode(copy, index, "/before"));
                let listed = member_list(&mut copy.session(index));
                for other in 0..3 {
                    assert_contains(&listed, &copy.quorum_address(other).to_string());
                }
            }
            kill_all(copy);
        }
        self.assert_untouched();
    }
}

/// Starts an ensemble with the znode `/before`, and waits until its snapshots hold a member list with a version.
fn reconfigurable(kinds: &[Kind]) -> Ensemble {
    let ensemble = Ensemble::start(kinds, settings().line("reconfigEnabled", true).line("snapCount", 100));
    let mut session = ensemble.session(0);
    session.create("/before", b"", PERSISTENT).expect("the server serves");
    ensemble.wait_for("a snapshot", |ensemble| {
        session
            .set("/before", &[0; 1000], ANY_VERSION)
            .expect("the server serves");
        let snapshot_zxid = copies::newest_snapshot(&ensemble.member(0).data_dir());
        (snapshot_zxid > EARLY_ZXID).then_some(())
    });
    ensemble
}

/// The restored members used to adopt the backup's member list and connect to the original ensemble.
#[test]
#[ignore = "takes long"]
fn a_restored_ensemble_knows_only_its_own_members() {
    let mut original = reconfigurable(&three_of_ours());
    let backup = backup(&original);
    let tripwire = Tripwire::replace(&mut original);
    let mut copy = empty_ensemble(settings().line("reconfigEnabled", true));
    restore_members(&copy, 0..3, &backup);
    tripwire.assert_independent(&mut copy);
}

/// Clients that follow `/zookeeper/config` used to be directed to the original ensemble.
#[test]
#[ignore = "takes long"]
fn a_standalone_server_restored_from_an_ensemble_lists_no_members() {
    let (_ensemble, backup) = stopped_with_backup(&three_of_ours());
    let mut server = crate::start(support::server::Settings::new());
    server.kill();
    restore(&server, backup.path());
    server.restart();

    let mut session = Session::open(server.address());
    assert!(session.exists("/before", NO_WATCH).is_ok());
    assert_eq!(member_list(&mut session), "");
}

/// The restored server used to skip only one epoch, so it refused clients that had seen two more elections. The server
/// also warned of lost transactions.
#[test]
#[ignore = "takes long"]
fn a_standalone_server_restored_from_an_ensemble_continues_above_later_elections() {
    let (mut ensemble, backup) = stopped_with_backup(&three_of_ours());
    for round in 0..2 {
        spawn_all(&mut ensemble);
        write_and_stop(&mut ensemble, &format!("/round-{round}"));
    }

    spawn_all(&mut ensemble);
    let client_zxid = ensemble
        .session(0)
        .set("/before", b"", ANY_VERSION)
        .expect("the server serves")
        .mzxid;

    let mut server = crate::start(support::server::Settings::new().logged());
    server.kill();
    restore(&server, backup.path());
    server.restart();

    let zxid = Session::open(server.address())
        .set("/before", b"", ANY_VERSION)
        .expect("the server serves")
        .mzxid;
    assert!(zxid > client_zxid, "{zxid:#x} after {client_zxid:#x}");

    let log = server.wait_for_log("unused range");
    let is_notice = |line: &str| line.contains("INFO") && line.contains("unused range");
    assert!(log.lines().any(is_notice), "{log}");
}

#[test]
#[ignore = "takes long"]
fn a_second_restore_continues_above_the_first_if_that_was_backed_up() {
    let (mut ensemble, backup) = stopped_with_backup(&three_of_ours());
    restore_members(&ensemble, 0..3, &backup);
    spawn_all(&mut ensemble);
    let verified = ringkeeper(&["verify"], Some(backup.path())).expect_success("verify");
    let at = verified
        .stdout
        .split_whitespace()
        .rfind(|word| word.starts_with("0x"))
        .expect("it names the last zxid");

    // The first restored ensemble writes, and is backed up.
    let client_zxid = ensemble
        .session(0)
        .set("/before", b"", ANY_VERSION)
        .expect("the server serves")
        .mzxid;
    let words = ["backup", "--server", &ensemble.admin_address(0).to_string()];
    let backed_up = ringkeeper(&words, Some(backup.path()));
    assert_exit(&backed_up, exit_code::FAILURE, "a new timeline begins");

    // The same state is restored again.
    kill_all(&mut ensemble);
    let backup_dir = backup.path().display().to_string();
    let words = ["restore", MAX_BUFFER, "--at", at, &backup_dir];
    for index in 0..3 {
        let member = ensemble.member(index);
        remove_data(member);
        ringkeeper(&words, Some(&member.config_path())).expect_success("restore");
    }
    spawn_all(&mut ensemble);

    let first_version = 0;
    let stat = ensemble
        .session(0)
        .set("/before", b"", first_version)
        .expect("the znode has its first version again");
    let epoch = |zxid: i64| zxid >> 32;
    assert!(
        epoch(stat.mzxid) > epoch(client_zxid),
        "{:#x} after {client_zxid:#x}",
        stat.mzxid
    );
}

#[test]
#[ignore = "takes long"]
fn a_zookeeper_directory_imported_at_other_addresses_stays_away_from_its_ensemble() {
    let mut original = reconfigurable(&[Kind::ZooKeeper395, under_test(), under_test()]);
    let tripwire = Tripwire::replace(&mut original);
    let mut copy = empty_ensemble(settings().line("reconfigEnabled", true));

    let source = original.member(0).data_dir().display().to_string();
    for index in 0..3 {
        let zoo_cfg = copy.member(index).config_path();
        ringkeeper(&["import", MAX_BUFFER, &source], Some(&zoo_cfg)).expect_success("import");
    }
    tripwire.assert_independent(&mut copy);
}

#[test]
#[ignore = "takes long"]
fn an_imported_member_joins_its_running_ensemble() {
    let mut ensemble = reconfigurable(&[Kind::ZooKeeper395, under_test(), under_test()]);
    ensemble.terminate(0);

    let source = ensemble.member(0).data_dir().display().to_string();
    let zoo_cfg = ensemble.member(0).config_path();
    ringkeeper(&["import", MAX_BUFFER, &source], Some(&zoo_cfg)).expect_success("import");
    ensemble.set_kind(0, &under_test());
    ensemble.restart(0);
    assert!(has_znode(&ensemble, 0, "/before"));
}
