//! The `reconfig` command against three members: its dry runs, its changes, and its error messages.

mod client_addresses;
mod client_ports;
mod loadable;
mod stale;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::command::{Finished, run};
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::{ANY_VERSION, Writer};

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// The digest of `super:secret`.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
const AUTH: [&str; 2] = ["--auth", "digest:super:secret"];

/// Returns settings with which any client may change the members. The timeouts are so long that a leader is replaced
/// only if it is killed.
fn reconfigurable() -> Settings {
    Settings::new()
        .line("reconfigEnabled", true)
        .property("zookeeper.skipACL", "yes")
        .line("syncLimit", 120)
        .line("ringkeeper.suspectAfterMs", 20_000)
}

fn add_request(lines: &str) -> Vec<u8> {
    encode_reconfig(Some(lines), None, None)
}

fn remove_request(sids: &str) -> Vec<u8> {
    encode_reconfig(None, Some(sids), None)
}

fn replace_request(lines: &str) -> Vec<u8> {
    encode_reconfig(None, None, Some(lines))
}

/// Encodes the body of a reconfig request that applies to any version.
fn encode_reconfig(joining: Option<&str>, leaving: Option<&str>, members: Option<&str>) -> Vec<u8> {
    Writer::new()
        .buffer(joining.map(str::as_bytes))
        .buffer(leaving.map(str::as_bytes))
        .buffer(members.map(str::as_bytes))
        .long(ANY_VERSION.into())
        .done()
}

/// Returns the text that a member serves in `/zookeeper/config`.
fn served_config(ensemble: &Ensemble, index: usize) -> String {
    let (data, _) = ensemble
        .session(index)
        .get("/zookeeper/config", false)
        .expect("it is world-readable");
    String::from_utf8(data.expect("it has data")).expect("it is text")
}

/// Returns the `server.N` lines that a member serves in `/zookeeper/config`.
pub(crate) fn served_list(ensemble: &Ensemble, index: usize) -> Vec<String> {
    let text = served_config(ensemble, index);
    text.lines()
        .filter(|line| line.starts_with("server."))
        .map(str::to_owned)
        .collect()
}

/// Runs `reconfig` directly against the leader. Members on one host share no client port, so the command could not find
/// the leader itself.
fn reconfig(ensemble: &Ensemble, options: &[&str]) -> Finished {
    let server = ensemble.address(ensemble.wait_for_leader()).to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(["reconfig", "--server", &server]).args(options);
    run(&mut command, LIMIT)
}

/// Checks what dry runs report about three changes. `leader_sid` is the id of the current leader.
fn check_previews(ensemble: &Ensemble, leader_sid: &str) {
    let preview = |options: &[&str]| reconfig(ensemble, &[&AUTH, options, &["--dry-run"]].concat());

    let handover = preview(&["--remove", leader_sid]).expect_success("a dry run");
    for phrase in [
        "2 voters instead of 3",
        "is the current leader",
        "hand over to another",
        "The leader would accept the change.",
    ] {
        assert!(handover.stdout.contains(phrase), "{phrase}\n{}", handover.stdout);
    }

    let unconnected = preview(&["--add", "server.9=127.0.0.1:1:2"]).expect_success("a dry run");
    let warning = "server.9  joins and votes; is not connected";
    assert!(unconnected.stdout.contains(warning), "{unconnected:?}");

    let too_few = preview(&["--remove", "1", "--remove", "2"]);
    assert_eq!(too_few.status.code(), Some(1), "{too_few:?}");
    assert!(too_few.stdout.contains("has 1, but needs at least 2"), "{too_few:?}");
}

/// Waits until the member list that a member's zoo.cfg names has `count` members.
fn wait_for_saved_members(ensemble: &Ensemble, index: usize, count: usize) {
    let file = ensemble.member(index).config_path();
    ensemble.wait_for("the updated configuration files", |_| {
        let text = fs::read_to_string(&file).ok()?;
        let list = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        let saved_count = fs::read_to_string(list).ok()?.lines().count();
        (saved_count == count).then_some(())
    });
}

#[test]
fn reconfig_previews_and_applies_a_membership_change() {
    let ours = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    let settings = Settings::new()
        .line("reconfigEnabled", true)
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    let mut ensemble = Ensemble::start(&[ours.clone(), ours.clone(), ours], settings);
    let leader = ensemble.wait_for_leader();
    let sid = (leader + 1).to_string();

    check_previews(&ensemble, &sid);
    let refused = reconfig(&ensemble, &["--remove", &sid]);
    assert_eq!(refused.status.code(), Some(1), "{}", refused.stderr);
    assert!(refused.stderr.contains("no permission to write"), "{}", refused.stderr);
    assert_eq!(ensemble.wait_for_leader(), leader, "nothing may have changed so far");

    let changed = reconfig(&ensemble, &[&AUTH[..], &["--remove", &sid]].concat()).expect_success("a change of members");
    assert!(
        !changed.stdout.contains(&format!("server.{sid}=")),
        "{}",
        changed.stdout
    );

    // After all members are killed at once, the remaining ones start with the committed configuration from their own
    // files.
    let remaining: Vec<usize> = (0..ensemble.size()).filter(|index| *index != leader).collect();
    for index in &remaining {
        wait_for_saved_members(&ensemble, *index, remaining.len());
    }

    // The removed member leads until it has handed over.
    ensemble.wait_for("a leader among the remaining members", |ensemble| {
        ensemble.leader().filter(|leader| remaining.contains(leader))
    });

    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
    for index in &remaining {
        ensemble.spawn(*index);
    }
    for index in &remaining {
        ensemble.wait_until_serving(*index);
    }
    assert_eq!(served_config(&ensemble, remaining[0]), changed.stdout.trim_end());
}

/// Returns the reason why a change was refused, or would be refused.
fn refusal(finished: &Finished) -> String {
    assert_eq!(finished.status.code(), Some(1), "{finished:?}");
    if let Some((_, reason)) = finished.stdout.split_once("The leader would reject the change: ") {
        return reason.trim_end().trim_end_matches('.').to_owned();
    }
    let reason = finished.stderr.trim_end().strip_prefix("error: refused: ");
    reason.unwrap_or_else(|| panic!("{finished:?}")).to_owned()
}

/// A dry run used to succeed although the change lacked permission, or although reconfiguration was disabled.
#[test]
#[ignore = "needs other programs"]
fn a_dry_run_reports_the_same_refusal_and_changes_nothing() {
    let ours = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    for kind in [ours, Kind::ZooKeeper395] {
        for enabled in [false, true] {
            check_dry_runs(&kind, enabled);
        }
    }
}

/// Compares dry runs with real changes on three members of `kind`, whose `reconfigEnabled` is `enabled`.
fn check_dry_runs(kind: &Kind, enabled: bool) {
    let settings = Settings::new()
        .line("reconfigEnabled", enabled)
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    let ensemble = Ensemble::start(&[kind.clone(), kind.clone(), kind.clone()], settings);
    let leader = ensemble.wait_for_leader();
    let before = served_config(&ensemble, leader);
    let follower = (leader + 1) % 3;
    let follower_sid = (follower + 1).to_string();

    let outdated = [&AUTH[..], &["--if-version", "7777"]].concat();
    let cases = [
        (&[][..], "no permission to write"),
        (&outdated, "version does not match"),
    ];
    for (options, reason) in cases {
        let change = [options, &["--remove", &follower_sid]].concat();
        let dry_run = [&change[..], &["--dry-run"]].concat();
        let previewed = refusal(&reconfig(&ensemble, &dry_run));
        let actual = refusal(&reconfig(&ensemble, &change));
        assert_eq!(previewed, actual, "{kind}, enabled {enabled}, {change:?}");

        let expected = if enabled { reason } else { "reconfigEnabled=false" };
        assert!(previewed.contains(expected), "{kind}: {previewed}");
    }

    let valid_dry_run = [&AUTH[..], &["--remove", &follower_sid, "--dry-run"]].concat();
    reconfig(&ensemble, &valid_dry_run);
    assert_eq!(served_config(&ensemble, leader), before, "{kind}");
}

#[test]
fn a_lock_holder_discovers_members_outside_its_connect_string() {
    let ours = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    let settings = Settings::new()
        .line("reconfigEnabled", true)
        .property("zookeeper.skipACL", "yes");
    let mut ensemble = Ensemble::start(&[ours.clone(), ours.clone(), ours], settings);
    let lines: Vec<String> = (0..ensemble.size()).map(|index| ensemble.line(index)).collect();
    let folder = tempfile::tempdir().expect("there is room");
    let list = folder.path().join("members");
    fs::write(&list, lines.join("\n")).expect("the test owns it");
    reconfig(&ensemble, &["--members", list.to_str().expect("plain")])
        .expect_success("the same members with their ports");

    let first = ensemble.address(0).to_string();
    let mut lock = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    lock.args(["lock", "/l", "--server", &first, "--session-timeout", "10s"]);
    // The job outlasts the session timeout. Its own exit code shows that it was not terminated.
    lock.args(["--", "sh", "-c", "echo held; sleep 12; exit 7"]);
    let mut lock = lock.stdout(Stdio::piped()).spawn().expect("it runs");
    let mut line = String::new();
    BufReader::new(lock.stdout.take().expect("a pipe"))
        .read_line(&mut line)
        .expect("the command prints a line");

    // The holder's member is killed, and its session must survive.
    ensemble.kill(0);
    assert_eq!(
        lock.wait().expect("it is ours").code(),
        Some(7),
        "the job was terminated"
    );
}
