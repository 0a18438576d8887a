//! Read-only mode, standalone mode and local sessions.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::{Handshake, Received};
use support::wire::code;

use super::ensemble::{SHORT_TIMEOUT_MS, Settings, SimEnsemble};
use super::request::{EPHEMERAL, WATCH};
use super::{SEEDS, for_seeds};
use sim::schedule::SECOND;

#[test]
fn an_isolated_member_serves_read_only_clients_until_it_has_a_leader() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["readonlymode.enabled=true"]));
        let [_, isolated, _] = ensemble.roles();
        ensemble.create(isolated, "/a", b"here");

        let cut = ensemble.isolate(isolated);
        ensemble.run_for(4 * SECOND);
        assert_eq!(ensemble.four_letter(isolated, "isro"), "ro");
        let refusal = ensemble.handshake(isolated, &Handshake::default()).err();
        assert_eq!(refusal, Some(Received::Closed));

        let read_only = Handshake {
            read_only: Some(true),
            ..Handshake::default()
        };
        let first = ensemble
            .handshake(isolated, &read_only)
            .expect("it accepts such clients");
        let resume = Handshake {
            read_only: Some(true),
            ..first.resume_handshake()
        };
        let mut session = ensemble.handshake(isolated, &resume).expect("it knows the session");
        assert_eq!(session.id(), first.id());
        assert_eq!(session.granted.read_only, Some(1));

        let (data, _) = session.get("/a", WATCH).expect("it serves reads");
        assert_eq!(data, Some(b"here".to_vec()));
        assert_eq!(session.set("/a", b"", ANY_VERSION), Err(code::NOT_READ_ONLY));
        ensemble
            .handshake(isolated, &read_only)
            .expect("it accepts such clients")
            .close();

        ensemble.lift(cut);
        assert!(session.connection().closes());
        ensemble.wait_for_agreement();
        assert!(ensemble.session(isolated).set("/a", b"", ANY_VERSION).is_ok());
    });
}

#[test]
fn a_local_session_stays_on_its_member_until_it_creates_an_ephemeral() {
    for_seeds(SEEDS, |seed| {
        let lines = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"];
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&lines));
        for (here, elsewhere) in [(0, 1), (1, 2), (2, 0)] {
            let mut session = ensemble.session(here);
            session.set("/", b"", ANY_VERSION).expect("a local session may write");
            let granted_id = ensemble.session_with(elsewhere, &session.resume_handshake()).id();
            assert_eq!(granted_id, 0, "another member reports the session as expired");

            session
                .create("/ephemeral", b"", EPHEMERAL)
                .expect("the session becomes global");
            let mut moved = ensemble.session_with(elsewhere, &session.resume_handshake());
            let stat = moved.exists("/ephemeral", NO_WATCH).expect("it exists");
            assert_eq!(stat.ephemeral_owner, session.id());
            moved.close();
        }
    });
}

#[test]
fn a_local_session_expires_and_cannot_own_an_ephemeral_without_upgrades() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["localSessionsEnabled=true"]));
        let [_, follower, _] = ensemble.roles();
        let mut session = ensemble.session_with_timeout(follower, SHORT_TIMEOUT_MS);

        let created = session.create("/ephemeral", b"", EPHEMERAL);
        assert_eq!(created, Err(code::EPHEMERAL_ON_LOCAL_SESSION));

        let last_heard = ensemble.now();
        assert!(session.connection().closes());
        let silence = ensemble.now() - last_heard;
        // The timeout is 4 s, and is rounded up to a tick of 2 s. Each bound has a margin of a second.
        assert!((3 * SECOND..7 * SECOND).contains(&silence));
        assert_eq!(
            ensemble.session_with(follower, &session.resume_handshake()).id(),
            0,
            "the session has expired"
        );
    });
}
