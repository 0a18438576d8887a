//! Secret session passwords, and the way between them and the computed ones of ZooKeeper.

use proto::record::ANY_VERSION;
use support::client::Handshake;
use support::proxied::Proxied;
use support::wire::session_password;

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const COMPUTED: &str = "ringkeeper.sessionPasswords=computed";

/// Returns the handshake of a client that knows only the id of `session`.
fn guess(session: &Session) -> Handshake {
    Handshake {
        session_id: session.id(),
        password: Some(session_password(session.id()).to_vec()),
        ..Handshake::default()
    }
}

fn has_computed_password(session: &Session) -> bool {
    session.granted.password == session_password(session.id())
}

/// Asserts that each of `nodes` refuses the computed password of `session`, and accepts its own.
#[track_caller]
fn assert_secret(ensemble: &SimEnsemble, session: &Session, nodes: &[NodeId]) {
    for &node in nodes {
        assert_eq!(ensemble.session_with(node, &guess(session)).id(), 0, "n{node}");
        let resumed = ensemble.session_with(node, &session.resume_handshake());
        assert_eq!(resumed.granted, session.granted, "n{node}");
    }
}

/// Makes the servers that start from now on have the line [`COMPUTED`], or lack it.
fn configure(ensemble: &SimEnsemble, lines: &[&str]) {
    ensemble.change_setup(|setup| setup.deployment.settings.retain(|line| line != COMPUTED));
    for line in lines {
        ensemble.add_config_line(line);
    }
}

fn restart_in_turn(ensemble: &mut SimEnsemble, nodes: &[NodeId]) {
    for &node in nodes {
        ensemble.terminate(node);
        ensemble.restart(&[node]);
        ensemble.wait_for_agreement();
    }
}

/// Writes enough for a snapshot, with `snapCount=20`.
fn cause_snapshots(ensemble: &SimEnsemble, node: NodeId) {
    let mut writer = ensemble.session(node);
    for _ in 0..100 {
        writer.set("/", &[0; 1000], ANY_VERSION).expect("it serves");
    }
    writer.close();
    ensemble.run_for(SECOND);
}

/// Regression: any client could resume a session whose id it had read from an ephemeral znode.
#[test]
fn the_first_session_has_a_secret_password_that_survives_restarts_and_snapshots() {
    for size in [1, 3] {
        for_seeds(3, |seed| {
            let mut ensemble = SimEnsemble::start(seed, size, Settings::with(&["snapCount=20"]));
            let all = ensemble.all();
            let session = ensemble.session(0);
            assert_secret(&ensemble, &session, &all);

            ensemble.kill(&all);
            ensemble.restart(&all);
            assert_secret(&ensemble, &session, &all);

            cause_snapshots(&ensemble, 0);
            ensemble.kill(&all);
            ensemble.restart(&all);
            assert_secret(&ensemble, &session, &all);
        });
    }
}

#[test]
fn a_member_that_fetches_the_state_gets_the_passwords_with_it() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapCount=20"]));
        let [leader, wiped, _] = ensemble.roles();
        let session = ensemble.session(leader);
        cause_snapshots(&ensemble, leader);

        ensemble.wipe(&[wiped]);
        ensemble.restart(&[wiped]);
        assert_secret(&ensemble, &session, &[wiped]);
        assert!(!has_computed_password(&ensemble.session(wiped)));
    });
}

#[test]
fn a_member_that_is_down_does_not_end_secret_passwords() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapCount=20", COMPUTED]));
        let older = ensemble.session(0);
        configure(&ensemble, &[]);
        restart_in_turn(&mut ensemble, &[0, 1, 2]);
        cause_snapshots(&ensemble, 0);

        ensemble.kill(&[0, 1, 2]);
        ensemble.restart(&[0, 1]);
        for node in [0, 1] {
            assert_secret(&ensemble, &ensemble.session(node), &[0, 1]);
            assert_eq!(ensemble.session_with(node, &older.resume_handshake()).id(), older.id());
        }
    });
}

/// Regression: without an open session, members that had restarted took the absent one for capable.
#[test]
fn a_restart_without_sessions_waits_for_the_member_that_needs_computed_passwords() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.session(0).close();
        configure(&ensemble, &[COMPUTED]);
        restart_in_turn(&mut ensemble, &[2]);
        ensemble.run_for(SECOND);

        ensemble.kill(&[0, 1, 2]);
        configure(&ensemble, &[]);
        ensemble.restart(&[0, 1]);
        for node in [0, 1] {
            assert!(has_computed_password(&ensemble.session(node)), "n{node}");
        }
    });
}

#[test]
fn a_restart_without_sessions_and_a_failover_keep_secret_passwords_while_a_member_is_down() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
        ensemble.session(0).close();
        ensemble.run_for(SECOND);
        ensemble.kill(&ensemble.all());
        ensemble.restart(&[0, 1, 2, 3]);
        for _ in 0..2 {
            let leader = ensemble.wait_for_agreement();
            let session = ensemble.session(leader);
            assert!(!has_computed_password(&session));
            session.close();
            ensemble.kill(&[leader]);
        }
    });
}

#[test]
fn passwords_are_secret_before_the_slowest_voter_of_a_new_ensemble_has_joined() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        let slow = [1, 2].map(|node| ensemble.slow_link(0, node, 100 * MILLI));
        ensemble.spawn(&[0, 1, 2]);
        ensemble.wait_until_serving(&[2]);
        assert!(!has_computed_password(&ensemble.session(2)));
        ensemble.lift_all(slow);
    });
}

#[test]
fn passwords_become_secret_only_once_a_listed_observer_has_been_heard() {
    for_seeds(3, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::default()
        };
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 3, settings);
        ensemble.restart(&[0, 1, 2]);
        assert!(has_computed_password(&ensemble.session(0)));
        ensemble.assert_logged(0, "a listed member has not been heard yet");

        ensemble.restart(&[3]);
        ensemble.kill(&[3]);
        assert_secret(&ensemble, &ensemble.session(0), &[0, 1, 2]);
    });
}

#[test]
fn passwords_become_secret_with_the_last_member_and_older_sessions_keep_theirs() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&[COMPUTED]));
        let older = ensemble.session(0);
        configure(&ensemble, &[]);
        restart_in_turn(&mut ensemble, &[0, 1]);

        // The last member may come back as it was.
        ensemble.kill(&[2]);
        ensemble.wait_for_agreement();
        for node in [0, 1] {
            assert!(has_computed_password(&ensemble.session(node)), "n{node}");
            assert_eq!(ensemble.metric(node, "zk_secret_passwords"), 0);
        }

        ensemble.restart(&[2]);
        for node in [0, 1, 2] {
            assert_secret(&ensemble, &ensemble.session(node), &[0, 1, 2]);
            assert_eq!(
                ensemble.session_with(node, &older.resume_handshake()).granted,
                older.granted
            );
            assert_eq!(ensemble.metric(node, "zk_computed_password_sessions"), 3);
        }
    });
}

#[test]
fn a_client_that_reconnects_on_the_way_back_gets_the_computed_password_and_keeps_both() {
    for size in [1, 3] {
        for_seeds(3, |seed| {
            let mut ensemble = SimEnsemble::start(seed, size, Settings::with(&["snapCount=20"]));
            let all = ensemble.all();
            let secret = ensemble.session(0);
            let absent = ensemble.session(0);

            // One member with the setting suffices.
            configure(&ensemble, &[COMPUTED]);
            restart_in_turn(&mut ensemble, &[0]);
            let computed = ensemble.session_with(size - 1, &secret.resume_handshake());
            assert!(has_computed_password(&computed));
            assert_eq!(ensemble.metric(size - 1, "zk_secret_password_sessions"), 1);

            // The operator does not go back after all.
            cause_snapshots(&ensemble, 0);
            configure(&ensemble, &[]);
            restart_in_turn(&mut ensemble, &all);
            for &node in &all {
                for session in [&secret, &computed] {
                    assert_eq!(
                        ensemble.session_with(node, &session.resume_handshake()).id(),
                        secret.id()
                    );
                }
            }
            assert_secret(&ensemble, &absent, &all);
        });
    }
}

/// The client would keep the secret password, and the metric would report it as ready for the way back.
#[test]
fn a_move_by_a_proxy_retires_no_password() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let mut proxied = Proxied::open_on(ensemble.connection(1));
        configure(&ensemble, &[COMPUTED]);
        restart_in_turn(&mut ensemble, &[0]);

        let (_, seen) = proxied.sync();
        assert!(proxied.is_movable_to(ensemble.connection(2), seen));
        assert_eq!(ensemble.metric(2, "zk_secret_password_sessions"), 1);
    });
}

#[test]
fn a_member_that_lags_judges_a_password_by_the_state_of_its_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, lagging, other] = ensemble.roles();
        let slow = ensemble.slow_link(leader, lagging, 100 * MILLI);
        let resumed_id = |handshake| ensemble.handshake(lagging, &handshake).expect("it serves").id();

        // The member has not heard of these sessions yet.
        assert_eq!(resumed_id(guess(&ensemble.session(leader))), 0);
        let secret = ensemble.session(leader);
        assert_eq!(resumed_id(secret.resume_handshake()), secret.id());

        // Neither has it heard of this retirement.
        configure(&ensemble, &[COMPUTED]);
        restart_in_turn(&mut ensemble, &[other]);
        let computed = ensemble.session_with(leader, &secret.resume_handshake());
        assert!(has_computed_password(&computed));
        let resumed = ensemble.handshake(lagging, &computed.resume_handshake());
        assert_eq!(resumed.expect("it serves").id(), secret.id());
        ensemble.lift(slow);
    });
}

#[test]
fn local_and_read_only_sessions_have_secret_passwords() {
    for_seeds(3, |seed| {
        let lines = ["localSessionsEnabled=true", "readonlymode.enabled=true"];
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&lines));
        for node in [0, 1, 2] {
            assert_secret(&ensemble, &ensemble.session(node), &[node]);
        }

        ensemble.create(0, "/a", b"");
        ensemble.kill(&[0, 1, 2]);
        ensemble.spawn(&[0]);
        ensemble.run_for(4 * SECOND);
        let read_only = |handshake| {
            let handshake = Handshake {
                read_only: Some(true),
                ..handshake
            };
            ensemble.handshake(0, &handshake).expect("it accepts such clients")
        };
        let session = read_only(Handshake::default());
        assert_eq!(read_only(guess(&session)).id(), 0);
        assert_eq!(read_only(session.resume_handshake()).granted, session.granted);
    });
}
