//! A member with damaged data fetches the state from the others, and never votes without what it had.

mod image;
mod matrix;
mod memory;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::ensemble::{Ensemble, Settings};
use support::four_letter::ask;
use support::http;
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;

use self::image::{BLOCK_LEN, Image};
use crate::command_line::commands;

/// The log line of a member that finds damage at startup.
const DAMAGED: &str = "this member's data is damaged: ";
/// The log line of a member that has healed.
const HEALED: &str = "healed: ";
/// The log line of a member that has no leader to heal from.
const WAITING: &str = "standing damaged: ";

fn ringkeeper() -> Kind {
    Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into())
}

fn three_members() -> [Kind; 3] {
    [ringkeeper(), ringkeeper(), ringkeeper()]
}

/// Returns settings with small log segments, and with timeouts so long that only a killed leader is replaced.
fn settings() -> Settings {
    const SYNC_LIMIT_TICKS: u32 = 120;
    const SUSPECT_AFTER_MS: u32 = 20_000;
    /// The server's minimum for the segment size grows with the longest request, so requests are kept short.
    const REQUEST_LEN_MAX: u32 = 8192;
    /// The minimum for requests of that length, so that the tests have few blocks to damage.
    const SEGMENT_KIB: u32 = 1152;

    Settings::new()
        .line("syncLimit", SYNC_LIMIT_TICKS)
        .line("ringkeeper.suspectAfterMs", SUSPECT_AFTER_MS)
        .property("jute.maxbuffer", REQUEST_LEN_MAX)
        .property("ringkeeper.log.segmentSizeKb", SEGMENT_KIB)
}

/// Returns the directory below which a member stores its log, snapshots and registers.
fn storage_dir(ensemble: &Ensemble, index: usize) -> PathBuf {
    ensemble.member(index).data_dir_from_here().join("version-2/ringkeeper")
}

fn first_segment(dir: &Path) -> PathBuf {
    dir.join("segment.0000000000000001")
}

/// Overwrites the first block of records in a member's log, and returns the damaged file's contents.
fn damage_log(ensemble: &Ensemble, index: usize) -> Vec<u8> {
    // A ZooKeeper leader may send a snapshot to a new member, which begins a new generation.
    let paths = ["history-1", "log"].map(|name| first_segment(&storage_dir(ensemble, index).join(name)));
    let path = paths
        .into_iter()
        .find(|path| path.exists())
        .expect("the member has a log");
    let mut bytes = fs::read(&path).expect("the member has a log");
    bytes[BLOCK_LEN..2 * BLOCK_LEN].fill(0);
    fs::write(&path, &bytes).expect("the file is ours");
    bytes
}

/// Returns three stopped members. Members 0 and 1 have the znode `/kept`, and member 2 has missed its creation.
fn stopped_with_one_behind(settings: Settings) -> Ensemble {
    let mut ensemble = Ensemble::start(&three_members(), settings);
    ensemble.kill(2);
    ensemble.wait_for_leader();
    ensemble
        .session(0)
        .create("/kept", b"value", PERSISTENT)
        .expect("it serves");
    for index in [0, 1] {
        ensemble.terminate(index);
    }
    ensemble
}

/// Starts a member, and waits until it has found damage.
fn spawn_damaged(ensemble: &mut Ensemble, index: usize) {
    let log_start = ensemble.member(index).log().len();
    ensemble.spawn(index);
    let new_log = |ensemble: &Ensemble| ensemble.member(index).log().split_off(log_start);
    ensemble.wait_for("election", |ensemble| new_log(ensemble).find("looking for a leader"));
    assert!(new_log(ensemble).contains(DAMAGED), "{}", ensemble.logs());
}

fn assert_not_serving(ensemble: &Ensemble, index: usize) {
    let answer = ensemble.wait_for("an answer", |ensemble| ask(ensemble.address(index), "srvr").ok());
    assert!(answer.contains("not currently serving"), "member {index}: {answer}");
}

/// Checks that `export` reports a member's damaged log. Only the server may continue with an empty state.
fn assert_export_reports_damage(ensemble: &Ensemble, index: usize) {
    let member = ensemble.member(index);
    let mut export = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    export.arg("export").arg(member.config_path());
    export.arg(member.directory().join("export"));

    let output = export.output().expect("it runs");
    let errors = String::from_utf8(output.stderr).expect("it is text");
    assert!(errors.contains("the log is damaged"), "{errors}");
}

/// Regression: when the block with all records was lost, the log looked empty, and the member voted with that log.
#[test]
fn a_damaged_member_does_not_form_a_quorum_with_one_that_is_behind() {
    let mut ensemble = stopped_with_one_behind(settings().admin_port());
    let damaged_bytes = damage_log(&ensemble, 0);

    assert_export_reports_damage(&ensemble, 0);

    // Only the damaged member and the one that lacks `/kept` run. They must not serve, not even in read-only mode. The
    // second round checks that a restart does not change this.
    ensemble.change_settings(0, |settings| settings.property("readonlymode.enabled", true));
    for _ in 0..2 {
        let count_waits = |ensemble: &Ensemble| ensemble.member(0).log().matches(WAITING).count();
        let waits_before = count_waits(&ensemble);
        for index in [0, 2] {
            ensemble.spawn(index);
        }
        ensemble.wait_for(WAITING, |ensemble| (count_waits(ensemble) > waits_before).then_some(()));

        let report = ask(ensemble.address(0), "srvr").unwrap();
        assert!(
            report.contains("recover` on the one that is furthest ahead"),
            "{report}"
        );
        let (_, readiness) = http::get(ensemble.admin_address(0), "/ready");
        assert!(readiness.contains("data is damaged"), "{readiness}");
        let (_, metrics) = http::get(ensemble.admin_address(0), "/metrics");
        assert!(metrics.contains("\nself_heal_waiting 1"), "{metrics}");

        for index in [0, 2] {
            assert_not_serving(&ensemble, index);
            ensemble.kill(index);
        }
    }

    // With the intact member there is a leader, from which the damaged member heals.
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    assert!(ensemble.check_equal().nodes.contains_key("/kept"));
    let set_aside = first_segment(&storage_dir(&ensemble, 0).join("damaged"));
    assert_eq!(fs::read(set_aside).ok(), Some(damaged_bytes));
    let metrics = ask(ensemble.address(0), "mntr").unwrap();
    assert!(metrics.contains("zk_self_heal_count\t1\n"), "{metrics}");

    ensemble.kill(1);
    ensemble.kill(0);
    ensemble.restart(0);
    assert!(
        ensemble.session(0).exists("/kept", false).is_ok(),
        "it has the data, and votes again"
    );
}

/// Regression: a log without its end is valid, only shorter. Its member won the election, because it had the latest
/// epoch, and the other members then truncated their logs.
#[test]
fn a_member_whose_log_has_lost_its_end_or_all_segments_heals() {
    let mut ensemble = stopped_with_one_behind(settings());
    let dir = storage_dir(&ensemble, 0);
    let config = ensemble.member(0).config_path();
    let image = Image::of(dir.clone());

    // The log has lost its end.
    let segment = first_segment(&dir.join("log"));
    let mut bytes = fs::read(&segment).unwrap();
    let value = b"value";
    let value_at = bytes.windows(value.len()).position(|window| window == value).unwrap();
    bytes[value_at..].fill(0);
    fs::write(&segment, &bytes).unwrap();
    spawn_damaged(&mut ensemble, 0);
    ensemble.kill(0);

    for command in [&["recover", "--dry-run"][..], &["detach"]] {
        let refused = commands::ringkeeper(command, Some(&config));
        assert_eq!(refused.status.code(), Some(3), "{refused:?}");
        assert!(refused.stderr.contains("had already reached"), "{refused:?}");
    }
    assert!(fs::read(&segment).unwrap() == bytes, "the damaged file was changed");

    // The register with the epochs is missing.
    image.restore();
    fs::remove_file(dir.join("epochs")).unwrap();
    ensemble.spawn(0);
    assert_eq!(ensemble.wait_for_exit(0), Some(3));
    ensemble.member(0).wait_for_log("epochs is missing");
    ensemble.kill(0);

    // The log has lost all segments.
    image.restore();
    let prepared = segment.with_file_name("new.0000000000000002");
    // The member may not have begun a second segment.
    let _ = fs::remove_file(segment.with_file_name("segment.0000000000000002"));
    // A crash during an earlier attempt to heal has left a log of the next generation.
    fs::create_dir(dir.join("history-1")).unwrap();
    fs::copy(&segment, first_segment(&dir.join("history-1"))).unwrap();
    fs::rename(&segment, prepared).unwrap();

    commands::ringkeeper(&["check-config"], Some(&config)).expect_success("check-config");
    spawn_damaged(&mut ensemble, 0);
    for index in [2, 1] {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    assert!(ensemble.check_equal().nodes.contains_key("/kept"));
}

#[test]
#[ignore = "needs other programs"]
fn a_damaged_member_heals_from_a_zookeeper_leader() {
    let kinds = [ringkeeper(), Kind::ZooKeeper395, Kind::ZooKeeper395];
    let mut ensemble = Ensemble::start(&kinds, Settings::new().line("syncLimit", 120));
    ensemble
        .session(0)
        .create("/kept", b"value", PERSISTENT)
        .expect("it serves");
    ensemble.terminate(0);
    damage_log(&ensemble, 0);
    ensemble.restart(0);
    ensemble.member(0).wait_for_log(HEALED);
    ensemble.wait_until_all_serve();
    assert!(ensemble.check_equal().nodes.contains_key("/kept"));
}
