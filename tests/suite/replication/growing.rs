//! Growing from a standalone server to an ensemble of one, and from there to three members, as documented. Also growing
//! by a rolling restart.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use support::client::{Handshake, Session};
use support::command::Finished;
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::transcript::Transcript;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};

use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The digest of `super:secret`.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Returns three stopped servers without any member list.
fn prepare_servers() -> Ensemble {
    let settings = Settings::new().line("syncLimit", 60);
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    for index in 0..3 {
        for sid in 1..=3 {
            ensemble.change_settings(index, |settings| settings.without(&format!("server.{sid}")));
        }
    }
    ensemble
}

/// Starts a server with the documented settings. It lists the first server and itself.
fn start_member(ensemble: &mut Ensemble, index: usize) {
    let mut lines = vec![ensemble.line(0), ensemble.line(index)];
    lines.dedup();
    ensemble.change_settings(index, |settings| {
        settings
            .line("standaloneEnabled", false)
            .line("reconfigEnabled", true)
            .line("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
    });
    for (key, value) in lines.iter().filter_map(|line| line.split_once('=')) {
        ensemble.change_settings(index, |settings| settings.line(key, value));
    }
    ensemble.restart(index);
}

/// Returns the commands of the page. Its members have a host each, so their lines have only a client port. The members
/// of `ensemble` share one host, so theirs have a whole client address.
fn documented_commands(ensemble: &Ensemble) -> Transcript {
    let binary = env!("CARGO_BIN_EXE_ringkeeper");
    let mut transcript = Transcript::section(binary, "operating/members.md", "Growing from one server to three");
    for (index, host) in ["one.example", "two.example", "three.example"].into_iter().enumerate() {
        let election_port = ensemble.election_address(index).port();
        let peer = format!("{}:{election_port}", ensemble.quorum_address(index));
        let client = ensemble.address(index);
        let printed = format!("{host}:2888:3888:participant;0.0.0.0:2181");
        transcript = transcript
            .alias(&format!("{host}:2888:3888;2181"), format!("{peer};{client}"))
            .alias(&printed, format!("{peer}:participant;{client}"));
    }
    transcript.on(ensemble).varying("version=[0-9a-f]+|[0-9]+ transactions")
}

fn reconfig(ensemble: &Ensemble, options: &[&str]) -> Finished {
    let server = ensemble.address(0).to_string();
    let command = ["reconfig", "--server", &server, "--auth", "digest:super:secret"];
    ringkeeper(&[&command, options].concat(), None)
}

/// Starts a thread that counts up the version of `/counter` on one connection. Every write must succeed.
///
/// When the returned sender is dropped, the thread makes one last write and returns the final version.
fn keep_writing(mut session: Session) -> (Sender<()>, JoinHandle<i32>) {
    let (stop_sender, stop_receiver) = mpsc::channel();
    let writer = thread::spawn(move || {
        let mut version = 0;
        let mut is_last = false;
        while !is_last {
            is_last = stop_receiver.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Disconnected);
            version = session.set("/counter", b"", version).expect("no write fails").version;
        }
        version
    });
    (stop_sender, writer)
}

#[test]
fn a_standalone_server_grows_to_three_members_without_losing_a_session_or_a_write() {
    let mut ensemble = prepare_servers();
    let mut transcript = documented_commands(&ensemble);

    ensemble.spawn(0);
    ensemble
        .session(0)
        .create("/counter", b"", PERSISTENT)
        .expect("it serves");
    let long_timeout = Handshake {
        timeout_ms: 120_000,
        ..Handshake::default()
    };
    let mut session = Session::handshake(ensemble.address(0), &long_timeout).expect("it serves");
    session.create("/ephemeral", b"", EPHEMERAL).expect("it serves");

    // The error used to name only reconfigEnabled, which does not help a standalone server.
    for options in [&["--remove", "1"][..], &["--remove", "1", "--dry-run"]] {
        let Finished { status, stdout, stderr } = reconfig(&ensemble, options);
        let text = stdout + &stderr;
        assert_eq!(status.code(), Some(1), "{text}");
        assert!(text.contains("first restart it as an ensemble of one"), "{text}");
    }

    ensemble.terminate(0);
    start_member(&mut ensemble, 0);
    let (stop_sender, writer) = keep_writing(ensemble.moved(&session, 0));
    for index in [1, 2] {
        start_member(&mut ensemble, index);
    }

    // A new member used to save a list without itself, and then could not start again.
    ensemble.terminate(2);
    ensemble.restart(2);
    assert!(!ensemble.member(2).log().contains("was removed"), "{}", ensemble.logs());

    transcript.repeat_next();
    transcript.finish();
    drop(stop_sender);
    let version = writer.join().expect("the writer succeeds");

    ensemble.kill(0);
    let mut session = ensemble.moved(&session, 2);
    session.sync();
    assert_eq!(session.exists("/counter", false).map(|stat| stat.version), Ok(version));
    assert_eq!(
        session.exists("/ephemeral", false).map(|stat| stat.ephemeral_owner),
        Ok(session.id())
    );
}

/// A dry run used to reject every list with one voter, and some reasons were only in the leader's log.
#[test]
fn reconfig_explains_its_refusals_and_allows_a_single_voter() {
    let mut ensemble = prepare_servers();
    start_member(&mut ensemble, 0);
    let second_line = ensemble.line(1);
    let dry_run = reconfig(&ensemble, &["--add", &second_line, "--dry-run"]);
    assert_eq!(dry_run.status.code(), Some(1), "{dry_run:?}");
    assert!(
        dry_run.stdout.contains("is not connected: start it first"),
        "{dry_run:?}"
    );
    let premature = reconfig(&ensemble, &["--add", &second_line]);
    assert!(
        premature.stderr.contains("start the missing members first"),
        "{premature:?}"
    );

    let (peer_ports, _) = second_line.split_once(';').expect("the line has a client port");
    let without_client = reconfig(&ensemble, &["--add", peer_ports]);
    assert!(
        without_client
            .stderr
            .contains("server 1 has a client port and server 2 has none"),
        "{without_client:?}"
    );
    reconfig(
        &ensemble,
        &["--add", &second_line.replace(';', ":observer;"), "--dry-run"],
    )
    .expect_success("an observer");

    start_member(&mut ensemble, 1);
    ensemble.wait_for("the second voter", |ensemble| {
        reconfig(ensemble, &["--add", &second_line])
            .status
            .success()
            .then_some(())
    });
    reconfig(&ensemble, &["--remove", "2", "--dry-run"]).expect_success("a dry run");
    reconfig(&ensemble, &["--remove", "2"]).expect_success("back to one voter");
}

/// Without `reconfigEnabled`, our leader refuses the new servers until a voter lists them.
///
/// Regression: the ZooKeeper voter that restarted first never joined. It waited for a leader that three of the five
/// follow, and so did the new servers.
#[test]
#[ignore = "needs other programs"]
fn a_mixed_ensemble_grows_from_three_to_five_by_a_rolling_restart() {
    const ADDED: [usize; 2] = [3, 4];
    let zookeeper = Kind::ZooKeeper395;
    let kinds = [zookeeper.clone(), under_test(), under_test(), zookeeper, under_test()];
    let mut ensemble = Ensemble::prepare(&kinds, Settings::new().quorum_bootstrap());
    for index in 0..3 {
        ensemble.change_settings(index, |settings| settings.without("server.4").without("server.5"));
    }
    ensemble.spawn(1);
    ensemble.restart(2);
    ensemble.restart(0);
    let created = ensemble.session(0).create("/kept", b"", PERSISTENT);
    created.expect("it serves");

    let leader = ensemble.wait_for_leader();
    for index in ADDED {
        ensemble.spawn(index);
        let refusal = format!("refusing server {}", index + 1);
        ensemble.member(leader).wait_for_log(&refusal);
        assert_eq!(ensemble.mode(index), None);
    }

    for index in 0..3 {
        ensemble.terminate(index);
        for added in ADDED {
            let line = ensemble.line_without_client(added);
            let (key, value) = line.split_once('=').expect("a line has a key");
            ensemble.change_settings(index, |settings| settings.line(key, value));
        }
        ensemble.restart(index);
        ensemble.wait_for_agreement();
    }
    for index in ADDED {
        assert!(ensemble.session(index).get("/kept", false).is_ok());
    }
}
