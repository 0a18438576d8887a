//! `ringkeeper recover` after a lost majority: its refusals, the documented steps, and members that return.

mod kept_writes;
mod lost_writes;
mod repaired;
mod standings;
mod token_order;

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use support::certificates::Authority;
use support::command::{Finished, run, run_with_stdin};
use support::ensemble::{Ensemble, Settings};
use support::needs;
use support::server::{Kind, Server, listen_when_free};
use support::transcript::Transcript;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::commands::ringkeeper;
use crate::security::tls;
use crate::under_test;

const BINARY: &str = env!("CARGO_BIN_EXE_ringkeeper");
/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
const EXIT_REFUSED: i32 = 1;
const EXIT_DATA_DIRECTORY: i32 = 3;
const JOIN_ADVICE: &str = "move version-2/ringkeeper out of its dataDir";

fn settings() -> Settings {
    Settings::new().line("syncLimit", 60)
}

/// Starts `size` members, all of which have the znode `/kept`.
fn start(size: usize, settings: Settings) -> Ensemble {
    let ensemble = Ensemble::start(&vec![under_test(); size], settings);
    create_znode(&ensemble, 0, "/kept");
    for index in 0..size {
        assert!(has_znode(&ensemble, index, "/kept"));
    }
    ensemble
}

/// Creates a znode, and returns its zxid.
fn create_znode(ensemble: &Ensemble, index: usize, path: &str) -> i64 {
    ensemble.wait_for("a write", |ensemble| {
        let mut session = ensemble.session(index);
        // An earlier attempt may have created it.
        let _ = session.create(path, b"data", PERSISTENT);
        Some(session.exists(path, false).ok()?.mzxid)
    })
}

fn has_znode(ensemble: &Ensemble, index: usize, path: &str) -> bool {
    let mut session = ensemble.session(index);
    session.sync();
    session.exists(path, false).is_ok()
}

/// Stops a member, and waits until the remaining ones serve.
fn stop_member(ensemble: &mut Ensemble, index: usize) {
    ensemble.terminate(index);
    ensemble.wait_for_leader();
    for index in (0..ensemble.size()).filter(|index| ensemble.is_running(*index)) {
        drop(ensemble.session(index));
    }
}

/// Starts a member, and waits until it takes part in elections.
pub(crate) fn spawn_until_looking(ensemble: &mut Ensemble, index: usize) {
    let starts = |ensemble: &Ensemble| ensemble.member(index).log().matches("listening for elections").count();
    let before = starts(ensemble);
    ensemble.spawn(index);
    ensemble.wait_for("the election port", |ensemble| {
        (starts(ensemble) > before).then_some(())
    });
}

/// Overwrites the first block of records in a stopped member's log with zeros.
pub(crate) fn damage_log(member: &Server) {
    const BLOCK_LEN: usize = 4096;
    let segment = member
        .data_dir()
        .join("version-2/ringkeeper/log/segment.0000000000000001");
    let file = fs::File::options()
        .write(true)
        .open(segment)
        .expect("the member has a log");
    file.write_all_at(&[0; BLOCK_LEN], BLOCK_LEN as u64)
        .expect("the file is ours");
}

fn recover(ensemble: &Ensemble, index: usize, options: &[&str]) -> Finished {
    let config = ensemble.member(index).config_path();
    ringkeeper(&[&["recover"], options].concat(), Some(&config))
}

/// Repeats a dry run until it prints `text`. The other members need a moment to notice that their leader is gone.
fn dry_run_until(ensemble: &Ensemble, index: usize, options: &[&str], text: &str) -> Finished {
    ensemble.wait_for(text, |ensemble| {
        let finished = recover(ensemble, index, &[options, &["--dry-run"]].concat());
        let is_printed = finished.stdout.contains(text) || finished.stderr.contains(text);
        is_printed.then_some(finished)
    })
}

#[track_caller]
fn assert_fails(finished: &Finished, code: i32, text: &str) {
    assert_eq!(finished.status.code(), Some(code), "{text}: {finished:?}");
    assert!(finished.stderr.contains(text), "{text}: {finished:?}");
}

fn state_dir(ensemble: &Ensemble, index: usize) -> PathBuf {
    ensemble.member(index).data_dir().join("version-2/ringkeeper")
}

fn read_epochs(ensemble: &Ensemble, index: usize) -> Vec<u8> {
    fs::read(state_dir(ensemble, index).join("epochs")).expect("a member has epochs")
}

/// Waits until a member exits because of its old data, and then follows the advice.
fn rejoin_after_refusal(ensemble: &mut Ensemble, index: usize) {
    assert_eq!(
        ensemble.wait_for_exit(index),
        Some(EXIT_DATA_DIRECTORY),
        "{}",
        ensemble.logs()
    );
    let log = ensemble.member(index).log_tail(1);
    assert!(log.contains("`ringkeeper recover`"), "{log}");
    assert!(log.contains(JOIN_ADVICE), "{log}");
    fs::remove_dir_all(state_dir(ensemble, index)).expect("the directory is ours");
    ensemble.restart(index);
}

/// Checks that a member has the writes from before the loss and after the recovery, and not the lost one.
#[track_caller]
fn assert_has_recovered_history(ensemble: &Ensemble, index: usize) {
    assert!(has_znode(ensemble, index, "/kept"));
    assert!(!has_znode(ensemble, index, "/lost"));
    assert!(has_znode(ensemble, index, "/new"));
}

#[test]
fn the_documented_steps_keep_the_survivors_data_and_increase_zxids() {
    let mut ensemble = start(3, settings().line("reconfigEnabled", true));
    assert_fails(
        &recover(&ensemble, 0, &["--yes"]),
        EXIT_DATA_DIRECTORY,
        "stop that server first",
    );

    stop_member(&mut ensemble, 0);
    let lost_zxid = create_znode(&ensemble, 1, "/lost");
    ensemble.kill_and_wait_for_ports(&[1, 2]);
    ensemble.wipe(1);
    let before = read_epochs(&ensemble, 0);
    assert_fails(&recover(&ensemble, 0, &[]), EXIT_REFUSED, "pass --yes");

    let mut transcript = Transcript::page(BINARY, "operating/lost-majority.md")
        .on(&ensemble)
        .alias("sudo ringkeeper recover", "ringkeeper recover")
        .alias("/etc/ringkeeper/zoo.cfg", ensemble.member(0).config_path().display())
        .alias("/app", "/kept")
        .varying("0x[0-9a-f]+|5afe[0-9a-f]{12}|epoch [0-9]+|[0-9]+ znodes");
    transcript.run_next();
    assert_eq!(read_epochs(&ensemble, 0), before);
    transcript.run_next();

    let after = read_epochs(&ensemble, 0);
    let second_run = recover(&ensemble, 0, &["--yes"]).expect_success("a second run");
    assert!(
        second_run.stdout.contains("already been recovered"),
        "{}",
        second_run.stdout
    );
    assert_eq!(read_epochs(&ensemble, 0), after, "{}", second_run.stdout);

    spawn_until_looking(&mut ensemble, 0);
    // The member at index 2 returns with its old data, which includes `/lost`. It is ahead of the survivor, and it runs
    // before the first election. It must neither win nor change its epochs.
    let lost_member_epochs = read_epochs(&ensemble, 2);
    spawn_until_looking(&mut ensemble, 2);
    ensemble.restart(1);
    transcript.repeat_next();
    assert!(create_znode(&ensemble, 1, "/new") > lost_zxid);

    ensemble.member(2).wait_for_log(JOIN_ADVICE);
    assert_eq!(read_epochs(&ensemble, 2), lost_member_epochs);
    rejoin_after_refusal(&mut ensemble, 2);

    // The new ensemble does not depend on the survivor.
    stop_member(&mut ensemble, 0);
    for index in [1, 2] {
        assert_has_recovered_history(&ensemble, index);
    }
}

/// Returns settings that require TLS and SASL between members.
fn secured_settings(authority: &Authority, login_file: &str) -> Settings {
    let mut settings = settings().property("java.security.auth.login.config", login_file);
    for (key, value) in tls::member_lines(authority) {
        settings = settings.line(&key, value);
    }
    settings
        .line("sslQuorum", true)
        .line("quorum.auth.enableSasl", true)
        .line("quorum.auth.learnerRequireSasl", true)
        .line("quorum.auth.serverRequireSasl", true)
}

/// Members with a lower id answer on the command's connection, and those with a higher id connect back.
#[test]
#[ignore = "needs other programs"]
fn recover_asks_the_other_members_over_tls_and_sasl_and_refuses_a_needless_loss() {
    let authority = tls::authority();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let logins = format!(
        "QuorumServer {{ {module} user_m=\"p\"; }};\nQuorumLearner {{ {module} username=\"m\" password=\"p\"; }};\n"
    );
    fs::write(authority.path("members.conf"), &logins).expect("the directory is ours");
    let login_file = authority.path("members.conf").display().to_string();
    let mut ensemble = start(5, secured_settings(&authority, &login_file));

    let login = format!("-Djava.security.auth.login.config={login_file}");
    let assert_refuses = |ensemble: &Ensemble, index: usize, text: &str| {
        dry_run_until(ensemble, index, &[&login], text);
        let before = read_epochs(ensemble, index);
        assert_fails(&recover(ensemble, index, &[&login, "--yes"]), EXIT_REFUSED, text);
        assert_eq!(read_epochs(ensemble, index), before);
    };

    for index in [1, 4] {
        stop_member(&mut ensemble, index);
    }
    create_znode(&ensemble, 2, "/later");

    // Neither a rejected login nor a TLS handshake that times out shows that a member is lost.
    let silent_listener = listen_when_free(ensemble.election_address(4));
    let wrong_login = authority.path("wrong.conf");
    fs::write(&wrong_login, logins.replace("\"p\"", "\"wrong\"")).expect("the directory is ours");
    let wrong_login = format!("-Djava.security.auth.login.config={}", wrong_login.display());
    assert_fails(
        &recover(&ensemble, 1, &[&wrong_login, "--yes"]),
        EXIT_REFUSED,
        "--assume-lost 1,3,4,5",
    );
    drop(silent_listener);

    // Messages name members by their ids, which are one higher than their indices.
    assert_refuses(&ensemble, 1, "has a leader");
    ensemble.kill(3);
    assert_refuses(&ensemble, 1, "running members that have data (1, 3)");
    ensemble.kill(0);
    assert_refuses(&ensemble, 1, "member 3 is further ahead");
    // Regression: a member that has heard only a minority for this long yields, and was taken for one without data.
    thread::sleep(Duration::from_secs(3));
    assert_refuses(&ensemble, 1, "member 3 is further ahead");

    // Member 2 now votes for member 3. That vote must not count once member 3 is gone.
    spawn_until_looking(&mut ensemble, 1);
    assert_refuses(&ensemble, 4, "running members that have data (2, 3)");
    ensemble.terminate(2);
    let verdict = "member 2   has nothing that the survivor lacks";
    dry_run_until(&ensemble, 4, &[&login], verdict).expect_success("dry run");

    let recovered = recover(&ensemble, 2, &[&login, "--yes"]).expect_success("recover");
    let unreachable = recovered.stdout.matches("could not be asked: cannot connect").count();
    assert_eq!(unreachable, 3, "{}", recovered.stdout);

    spawn_until_looking(&mut ensemble, 2);
    assert_refuses(&ensemble, 4, "member 3 already belongs to a recovered ensemble");
    for index in [0, 3] {
        ensemble.wipe(index);
        ensemble.spawn(index);
    }
    rejoin_after_refusal(&mut ensemble, 1);
    assert!(has_znode(&ensemble, 1, "/later"));
}

#[test]
#[ignore = "needs other programs"]
fn recover_asks_zookeeper_members_and_lets_an_empty_one_join() {
    let kinds = [under_test(), Kind::ZooKeeper395, under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, settings());
    create_znode(&ensemble, 0, "/kept");
    stop_member(&mut ensemble, 0);
    create_znode(&ensemble, 1, "/later");
    for index in [1, 2, 3] {
        ensemble.kill(index);
    }

    ensemble.spawn(1);
    dry_run_until(&ensemble, 0, &[], "member 2 is further ahead");

    ensemble.kill(1);
    for index in [1, 2] {
        ensemble.wipe(index);
    }
    for index in [1, 2] {
        ensemble.spawn(index);
    }
    dry_run_until(
        &ensemble,
        3,
        &[],
        "member 2   has no usable data\nmember 3   has no usable data",
    );

    recover(&ensemble, 3, &["--yes"]).expect_success("recover");
    ensemble.spawn(3);
    assert!(has_znode(&ensemble, 1, "/later"));
    assert!(has_znode(&ensemble, 2, "/later"));
    assert_fails(&recover(&ensemble, 0, &["--yes"]), EXIT_REFUSED, "has a leader");
}

/// Runs `recover` on a terminal, and types `answer`.
fn recover_on_terminal(zoo_cfg: &Path, answer: &str) -> Finished {
    let dir = TempDir::new().expect("a temporary directory can be made");
    fs::write(dir.path().join("typed"), answer).expect("the directory is ours");
    let typed = fs::File::open(dir.path().join("typed")).expect("it was just written");
    let line = format!("'{BINARY}' recover {}", zoo_cfg.display());
    let mut script = needs::program("script");
    script.args(["-qec", &line, "/dev/null"]);
    run_with_stdin(&mut script, typed, LIMIT)
}

/// Regression: the kernel accepts connections for a frozen member, and the silence that follows was treated like a
/// refused connection.
#[test]
fn recover_refuses_next_to_a_frozen_quorum_unless_each_member_is_assumed_lost() {
    let mut ensemble = start(3, settings());
    stop_member(&mut ensemble, 0);
    for index in [1, 2] {
        ensemble.stop(index);
    }

    let before = read_epochs(&ensemble, 0);
    assert_fails(
        &recover(&ensemble, 0, &["--yes", "--assume-lost", "2"]),
        EXIT_REFUSED,
        "pass --assume-lost 3",
    );
    assert_eq!(read_epochs(&ensemble, 0), before);

    for index in [1, 2] {
        ensemble.cont(index);
    }
    // `--assume-lost` has no effect on members that answer.
    let answered = dry_run_until(&ensemble, 0, &["--assume-lost", "2,3"], "a quorum is alive");
    assert_eq!(answered.status.code(), Some(EXIT_REFUSED));
}

#[test]
#[ignore = "needs other programs"]
fn recover_notices_members_that_start_while_it_waits_for_confirmation() {
    let mut ensemble = start(3, settings());
    for index in 0..3 {
        ensemble.terminate(index);
    }

    let before = read_epochs(&ensemble, 0);
    let screen = ensemble.member(0).directory().join("screen");
    let line = format!("'{BINARY}' recover {}", ensemble.member(0).config_path().display());
    let mut script = needs::program("script");
    script.args(["-qefc", &line]).arg(&screen);
    let (typed, mut keyboard) = io::pipe().unwrap();
    let command = thread::spawn(move || run_with_stdin(&mut script, typed, LIMIT));
    ensemble.wait_for("the prompt", |_| fs::read_to_string(&screen).ok()?.find("type yes"));

    for index in [1, 2] {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();
    keyboard.write_all(b"yes\n").unwrap();
    let finished = command.join().unwrap();
    assert_eq!(finished.status.code(), Some(EXIT_REFUSED), "{finished:?}");
    assert!(finished.stdout.contains("nothing was changed"), "{finished:?}");
    assert_eq!(read_epochs(&ensemble, 0), before, "{finished:?}");
}

/// Empty members once elected the survivor with the higher id, even if it was behind.
#[test]
fn empty_members_vote_for_neither_of_two_recovered_survivors() {
    let mut ensemble = start(4, settings());
    stop_member(&mut ensemble, 1);
    create_znode(&ensemble, 0, "/later");
    for index in [0, 2, 3] {
        ensemble.terminate(index);
    }

    for index in [0, 1] {
        let recovered = recover(&ensemble, index, &["--yes"]).expect_success("recover");
        assert!(
            recovered.stdout.contains("recover no other member"),
            "{}",
            recovered.stdout
        );
    }

    for index in [0, 1] {
        spawn_until_looking(&mut ensemble, index);
    }
    // A quorum is three of the four members, so a survivor needs the votes of both empty members. They start one at a
    // time, so that the first has heard from both survivors before either survivor can win.
    for index in [2, 3] {
        ensemble.wipe(index);
        ensemble.spawn(index);
        ensemble
            .member(index)
            .wait_for_log("two members were recovered separately");
    }
    assert_eq!(ensemble.leader(), None);

    ensemble.terminate(1);
    ensemble.wipe(1);
    ensemble.restart(1);
    for index in 0..4 {
        assert!(has_znode(&ensemble, index, "/later"));
    }
}

/// Waits until `zoo_cfg` names a file with the member list, and returns that file's path.
fn wait_for_saved_list(ensemble: &Ensemble, zoo_cfg: &Path) -> PathBuf {
    ensemble.wait_for("the saved member list", |_| {
        let text = fs::read_to_string(zoo_cfg).ok()?;
        let list = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        Some(PathBuf::from(list))
    })
}

/// Edits a stopped member's files, so that it forms an ensemble of one with this `member_line`.
fn list_only(member_line: &str, list: &Path, zoo_cfg: &Path) {
    fs::write(list, member_line).expect("the file is ours");

    let text = fs::read_to_string(zoo_cfg).expect("the file is ours");
    // The member's line contains the client address, which zoo.cfg need not repeat.
    let mut lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("clientPort")).collect();
    // Without this setting, a list of one member would start a standalone server.
    lines.push("standaloneEnabled=false");
    fs::write(zoo_cfg, lines.join("\n")).expect("it is ours");
}

#[test]
#[ignore = "needs other programs"]
fn a_recovered_survivor_serves_alone_after_its_member_list_is_edited() {
    let mut ensemble = start(3, settings().line("reconfigEnabled", true));
    let zoo_cfg = ensemble.member(0).config_path();
    let list = wait_for_saved_list(&ensemble, &zoo_cfg);

    stop_member(&mut ensemble, 0);
    let lost_zxid = create_znode(&ensemble, 1, "/lost");
    ensemble.kill_and_wait_for_ports(&[1, 2]);

    // Only the whole word "yes" confirms the recovery.
    let before = read_epochs(&ensemble, 0);
    let declined = recover_on_terminal(&zoo_cfg, "y\n");
    assert_eq!(declined.status.code(), Some(EXIT_REFUSED), "{declined:?}");
    assert_eq!(read_epochs(&ensemble, 0), before, "{declined:?}");
    recover_on_terminal(&zoo_cfg, "yes\n").expect_success("recover");

    list_only(&ensemble.line(0), &list, &zoo_cfg);
    ensemble.restart(0);
    assert!(create_znode(&ensemble, 0, "/new") > lost_zxid);

    // A lost member returns with its old data. It must stay out, also after the survivor restarts.
    ensemble.spawn(1);
    ensemble
        .member(1)
        .wait_for_log("stop each member that still has its old data");

    ensemble.kill(0);
    ensemble.restart(0);
    assert_has_recovered_history(&ensemble, 0);
    assert_eq!(ensemble.mode(1), None);
}

/// Checks that `recover` rejects an observer, an empty member and a standalone server.
///
/// The last of the three stopped members must be an observer. The second loses its data.
fn assert_unfit_servers_are_rejected(ensemble: &Ensemble) {
    let on_observer = recover(ensemble, 2, &["--yes"]);
    assert_fails(&on_observer, EXIT_REFUSED, "it has no vote");

    fs::remove_dir_all(state_dir(ensemble, 1)).expect("the directory is ours");
    let on_empty_member = recover(ensemble, 1, &["--yes"]);
    assert_fails(&on_empty_member, EXIT_DATA_DIRECTORY, "no usable data");

    let standalone_config = ensemble.member(1).directory().join("alone.cfg");
    let text = format!(
        "dataDir={}\nclientPort={}\n",
        ensemble.member(1).data_dir().display(),
        ensemble.address(1).port()
    );
    fs::write(&standalone_config, text).expect("the directory is ours");
    let on_standalone = ringkeeper(&["recover", "--yes"], Some(&standalone_config));
    assert_fails(&on_standalone, EXIT_REFUSED, "standalone");
}

#[test]
fn recover_is_audited_keeps_the_owner_and_rejects_servers_that_cannot_be_a_survivor() {
    let mut ensemble = start(3, settings().observers(1).line("audit.enable", true));
    for index in (0..3).rev() {
        ensemble.terminate(index);
    }
    assert_unfit_servers_are_rejected(&ensemble);

    // When root runs the command, the files must keep their owner.
    let member_dir = ensemble.member(0).directory();
    let is_root = member_dir.metadata().expect("it exists").uid() == 0;
    if is_root {
        let unprivileged_uid = "65534";
        run(
            Command::new("chown").args(["-R", unprivileged_uid]).arg(member_dir),
            LIMIT,
        )
        .expect_success("chown");
    }
    let file = member_dir.join("audit.log");
    let _frozen = listen_when_free(ensemble.election_address(1));
    let audit = format!("-Dringkeeper.audit.file={}", file.display());
    let recovered = recover(&ensemble, 0, &["--yes", "--assume-lost", "2", &audit]);
    let recovered = recovered.expect_success("recover");
    for verdict in [
        "member 3   could not be asked: an observer",
        "member 2   may be running, but did not answer",
    ] {
        assert!(recovered.stdout.contains(verdict), "{}", recovered.stdout);
    }

    let audited = fs::read_to_string(&file).expect("the audit log exists");
    assert!(
        audited.trim_end().ends_with("operation=recover\tresult=success"),
        "{audited}"
    );

    let owner = member_dir.metadata().expect("it exists").uid().to_string();
    let foreign_files =
        run(Command::new("find").arg(member_dir).args(["!", "-uid", &owner]), LIMIT).expect_success("find");
    assert_eq!(foreign_files.stdout, "");
}

#[test]
fn a_member_with_damaged_data_has_no_usable_data_and_joins_after_the_documented_step() {
    let mut ensemble = start(3, settings());
    for index in 0..3 {
        ensemble.terminate(index);
    }
    damage_log(ensemble.member(1));
    ensemble.wipe(2);

    spawn_until_looking(&mut ensemble, 1);
    dry_run_until(&ensemble, 0, &[], "member 2   has no usable data").expect_success("a dry run");
    ensemble.terminate(1);
    assert!(!recover(&ensemble, 1, &["--yes"]).status.success());

    recover(&ensemble, 0, &["--yes"]).expect_success("recover");
    for index in [0, 1, 2] {
        spawn_until_looking(&mut ensemble, index);
    }
    rejoin_after_refusal(&mut ensemble, 1);
    assert!(has_znode(&ensemble, 1, "/kept"));
}
