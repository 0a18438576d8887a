//! The `reconfig` command against three members: its dry runs, its changes, and its error messages.

mod loadable;
mod stale;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::command::{Finished, run};
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::Writer;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// The digest of `super:secret`.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Returns settings with which any client may change the members, and only a killed leader is replaced.
fn dynamic() -> Settings {
    let settings = Settings::new()
        .line("reconfigEnabled", true)
        .property("zookeeper.skipACL", "yes");
    settings
        .line("syncLimit", 120)
        .line("ringkeeper.suspectAfterMs", 20_000)
}

/// Encodes the body of a reconfig request that applies to any version.
fn change(joining: Option<&str>, leaving: Option<&str>, members: Option<&str>) -> Vec<u8> {
    let texts = [joining, leaving, members].into_iter();
    texts
        .fold(Writer::new(), |writer, text| writer.buffer(text.map(str::as_bytes)))
        .long(-1)
        .done()
}

/// Returns the `server.N` lines that a member serves in `/zookeeper/config`.
fn served_list(ensemble: &Ensemble, index: usize) -> Vec<String> {
    let (data, _) = ensemble
        .session(index)
        .get("/zookeeper/config", false)
        .expect("it is world-readable");
    let text = String::from_utf8(data.expect("it has data")).expect("it is text");
    text.lines()
        .filter(|line| line.starts_with("server."))
        .map(str::to_owned)
        .collect()
}

/// Runs `reconfig` directly against the leader. Members on one host share no client port, so the command could not find
/// the leader itself.
fn reconfig(ensemble: &Ensemble, words: &[&str]) -> Finished {
    let server = ensemble.address(ensemble.wait_for_leader()).to_string();
    run(
        Command::new(env!("CARGO_BIN_EXE_ringkeeper"))
            .args(["reconfig", "--server", &server])
            .args(words),
        LIMIT,
    )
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

    let auth = ["--auth", "digest:super:secret"];
    let foreseen = |words: &[&str]| reconfig(&ensemble, &[&auth, words, &["--dry-run"]].concat());
    let handed_over = foreseen(&["--remove", &sid]).expect_success("a dry run");
    for said in [
        "2 voters instead of 3",
        "is the current leader",
        "hand over to another",
        "The leader would accept the change.",
    ] {
        assert!(handed_over.stdout.contains(said), "{said}\n{}", handed_over.stdout);
    }
    let stranger = foreseen(&["--add", "server.9=127.0.0.1:1:2;3"]).expect_success("a dry run");
    assert!(
        stranger.stdout.contains("server.9  joins and votes; is not connected"),
        "{}",
        stranger.stdout
    );
    let few = foreseen(&["--remove", "1", "--remove", "2"]);
    assert!(
        few.status.code() == Some(1) && few.stdout.contains("has 1, but needs at least 2"),
        "{}",
        few.stdout
    );

    let refused = reconfig(&ensemble, &["--remove", &sid]);
    assert!(
        refused.status.code() == Some(1) && refused.stderr.contains("no permission to write"),
        "{}",
        refused.stderr
    );
    assert_eq!(ensemble.wait_for_leader(), leader, "nothing may have changed so far");
    let changed = reconfig(&ensemble, &[&auth[..], &["--remove", &sid]].concat()).expect_success("a change of members");
    assert!(
        !changed.stdout.contains(&format!("server.{sid}=")),
        "{}",
        changed.stdout
    );

    // After all members are killed at once, the remaining ones start with the committed configuration from their own
    // files.
    let staying: Vec<usize> = (0..ensemble.size()).filter(|index| *index != leader).collect();
    for index in &staying {
        let file = ensemble.member(*index).config_path();
        ensemble.wait_for("the updated configuration files", |_| {
            let text = fs::read_to_string(&file).ok()?;
            let list = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
            (fs::read_to_string(list).ok()?.lines().count() == staying.len()).then_some(())
        });
    }
    // The removed member leads until it has handed over.
    ensemble.wait_for("a leader among the remaining members", |ensemble| {
        ensemble.leader().filter(|leader| staying.contains(leader))
    });
    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
    for index in staying.iter() {
        ensemble.spawn(*index);
    }
    for index in staying.iter() {
        ensemble.wait_until_serving(*index);
    }
    let (shown, _) = ensemble
        .session(staying[0])
        .get("/zookeeper/config", false)
        .expect("the configuration is world-readable");
    assert_eq!(shown.as_deref(), Some(changed.stdout.trim_end().as_bytes()));
}

/// Returns the reason why a change was refused, or would be refused.
fn refusal(finished: &Finished) -> String {
    let said = finished
        .stdout
        .split_once("The leader would reject the change: ")
        .map(|(_, why)| why.trim_end().trim_end_matches('.'));
    let said = said.or_else(|| finished.stderr.trim_end().strip_prefix("error: refused: "));
    assert_eq!(finished.status.code(), Some(1), "{finished:?}");
    said.unwrap_or_else(|| panic!("{finished:?}")).to_owned()
}

/// A dry run used to succeed although the change lacked permission, or although reconfiguration was disabled.
#[test]
fn a_dry_run_reports_the_same_refusal_and_changes_nothing() {
    let ours = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    for kind in [ours, Kind::ZooKeeper395] {
        for enabled in [false, true] {
            let settings = Settings::new()
                .line("reconfigEnabled", enabled)
                .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
            let ensemble = Ensemble::start(&[kind.clone(), kind.clone(), kind.clone()], settings);
            let leader = ensemble.wait_for_leader();
            let members = || {
                ensemble
                    .session(leader)
                    .get("/zookeeper/config", false)
                    .expect("the configuration is world-readable")
                    .0
            };
            let before = members();
            let other = ((leader + 1) % 3 + 1).to_string();
            let auth = ["--auth", "digest:super:secret"];
            let outdated = [&auth[..], &["--if-version", "7777"]].concat();
            let cases = [
                (&[][..], "no permission to write"),
                (&outdated, "version does not match"),
            ];
            for (words, why) in cases {
                let words = [words, &["--remove", &other]].concat();
                let foreseen = refusal(&reconfig(&ensemble, &[&words[..], &["--dry-run"]].concat()));
                assert_eq!(
                    foreseen,
                    refusal(&reconfig(&ensemble, &words)),
                    "{kind}, enabled {enabled}, {words:?}"
                );
                assert!(
                    foreseen.contains(if enabled { why } else { "reconfigEnabled=false" }),
                    "{kind}: {foreseen}"
                );
            }
            reconfig(&ensemble, &[&auth[..], &["--remove", &other, "--dry-run"]].concat());
            assert_eq!(members(), before, "{kind}");
        }
    }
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
    fs::write(&list, lines.join("\n")).expect("ours");
    reconfig(&ensemble, &["--members", list.to_str().expect("plain")])
        .expect_success("the same members with their ports");
    let first = ensemble.address(0).to_string();
    let mut lock = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    lock.args([
        "lock",
        "/l",
        "--server",
        &first,
        "--session-timeout",
        "10s",
        "--",
        "sh",
        "-c",
    ]);
    // The holder's member is killed, and its session must survive.
    let mut lock = lock
        .arg("echo held; sleep 12; exit 7")
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut line = String::new();
    BufReader::new(lock.stdout.take().expect("a pipe"))
        .read_line(&mut line)
        .expect("the command prints a line");
    ensemble.kill(0);
    assert_eq!(
        lock.wait().expect("it is ours").code(),
        Some(7),
        "the job was terminated"
    );
}
