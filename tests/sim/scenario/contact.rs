//! A member answers its clients only while it hears its leader or, as the leader, a quorum.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::wire::opcode;

use super::ensemble::{SHORT_TIMEOUT_MS, SYNC_LIMIT, Session, Settings, SimEnsemble};
use super::request::{self, EPHEMERAL};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const VALUE: [u8; 10_000] = [7; 10_000];
/// More writes of [`VALUE`] than fit into the segments that a log has allocated.
const WRITES_MAX: usize = 30;
const LARGE_VALUE_LEN: usize = 100_000;
const PING_INTERVAL: Micros = 200 * MILLI;
/// The time in which a learner that reads its link notices that the leader is silent, with a margin.
const SUSPICION_MAX: Micros = SECOND;

/// Starts three voters and an observer, which is the last node, with the znode `/v`.
fn start(seed: Seed, settings: Settings<'_>) -> SimEnsemble {
    let settings = Settings {
        observers: 1,
        ..settings
    };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    ensemble.create(0, "/v", b"");
    ensemble
}

/// Starts three voters with the znode `/v`, whose leader sends megabytes of proposals without waiting for a commit.
fn start_for_large_values(seed: Seed) -> SimEnsemble {
    let settings = Settings {
        request_len_max: Some(128 << 10),
        ..Settings::default()
    };
    let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
    ensemble.change_setup(|setup| setup.deployment.limits.history_bytes = 64 << 20);
    ensemble.restart(&ensemble.all());
    ensemble.create(0, "/v", b"");
    ensemble
}

fn lock(ensemble: &SimEnsemble, node: NodeId) -> Session {
    let mut holder = ensemble.session_with_timeout(node, SHORT_TIMEOUT_MS);
    holder.create("/lock", b"", EPHEMERAL).expect("it is free");
    holder
}

/// Pings until the connection is closed, and returns the time until the last answer.
fn answered_for(ensemble: &SimEnsemble, session: &mut Session) -> Micros {
    let started_at = ensemble.now();
    let mut answered_for = 0;
    while session.try_call(opcode::PING, &[]).is_ok() {
        answered_for = ensemble.now() - started_at;
        assert!(answered_for < 3 * SYNC_LIMIT, "the member keeps answering");
        ensemble.run_for(PING_INTERVAL);
    }
    answered_for
}

/// Checks that `session` is answered for `time`.
fn assert_answers(ensemble: &SimEnsemble, session: &mut Session, time: Micros) {
    for _ in 0..time / PING_INTERVAL {
        session.exists("/v", NO_WATCH).expect("it serves");
        ensemble.run_for(PING_INTERVAL);
    }
}

/// Sends `count` writes of `value` to the leader, without waiting for their results.
fn propose(ensemble: &SimEnsemble, leader: NodeId, value: &[u8], count: usize) {
    let mut writer = ensemble.session(leader);
    for _ in 0..count {
        writer.send(opcode::SET_DATA, &request::set_data("/v", Some(value)));
    }
    ensemble.run_for(SECOND);
}

/// Regression: a link that was blocked by a full log counted as contact, so the lock had two holders.
#[test]
fn a_full_learner_that_is_cut_off_stops_answering_before_its_lock_passes_on() {
    for is_observer in [false, true] {
        for_seeds(3, |seed| {
            let ensemble = start(seed, Settings::default());
            let [leader, follower, _] = ensemble.roles();
            let learner = if is_observer { 3 } else { follower };
            let mut rival = ensemble.session(leader);
            let mut holder = lock(&ensemble, learner);

            ensemble.inject(Fault::FullDisk { node: learner });
            for _ in 0..WRITES_MAX {
                rival.set("/v", &VALUE, ANY_VERSION).expect("a quorum has space");
            }
            assert_answers(&ensemble, &mut holder, PING_INTERVAL);
            assert_eq!(ensemble.metric(learner, "zk_log_has_room"), 0);

            ensemble.isolate(learner);
            assert!(answered_for(&ensemble, &mut holder) < SUSPICION_MAX);
            rival.exists("/lock", NO_WATCH).expect("the session has time left");
            ensemble.run_for(7 * SECOND);
            rival.create("/lock", b"", EPHEMERAL).expect("the session has expired");
        });
    }
}

/// Regression: as above. Here the leader had kept the follower, because the quorum lacked space.
#[test]
fn a_follower_that_stays_full_and_is_cut_off_stops_answering_when_the_others_have_space_again() {
    for_seeds(3, |seed| {
        let ensemble = start(seed, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut rival = ensemble.session(leader);
        let mut holder = lock(&ensemble, follower);

        let [full_leader, _, full_other] = ensemble.roles().map(|node| ensemble.inject(Fault::FullDisk { node }));
        propose(&ensemble, leader, &VALUE, WRITES_MAX);
        assert_answers(&ensemble, &mut holder, SYNC_LIMIT + 2 * SECOND);
        assert_eq!(ensemble.metric(follower, "zk_log_has_room"), 0);

        ensemble.isolate(follower);
        ensemble.lift_all([full_leader, full_other]);
        assert!(answered_for(&ensemble, &mut holder) < SUSPICION_MAX);
        ensemble.run_for(SYNC_LIMIT);
        rival.create("/lock", b"", EPHEMERAL).expect("the session has expired");
    });
}

/// The link reads only 1 MiB ahead of the replica, so the leader's pings are behind proposals that do not fit the log.
#[test]
fn a_full_follower_hears_its_leader_behind_megabytes_of_proposals() {
    for_seeds(2, |seed| {
        let mut ensemble = start_for_large_values(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut reader = ensemble.session(follower);
        ensemble.kill(&[other]);
        let before = ensemble.status();

        let full = ensemble.inject(Fault::FullDisk { node: follower });
        propose(&ensemble, leader, &vec![7; LARGE_VALUE_LEN], 60);
        assert_answers(&ensemble, &mut reader, SYNC_LIMIT + 2 * SECOND);
        assert_eq!(ensemble.status(), before);

        ensemble.lift(full);
        ensemble.run_for(3 * SECOND);
        reader.set("/v", b"", ANY_VERSION).expect("it has space again");
        assert_eq!(ensemble.status(), before);

        ensemble.inject(Fault::FullDisk { node: follower });
        propose(&ensemble, leader, &vec![7; LARGE_VALUE_LEN], 60);
        ensemble.isolate(follower);
        assert!(answered_for(&ensemble, &mut reader) < SUSPICION_MAX);
    });
}

/// The follower holds as much as it may, and its link reads no more. It then cannot tell whether the leader is silent.
#[test]
fn a_follower_that_has_stopped_reading_its_link_leaves_when_its_lease_ends() {
    for_seeds(1, |seed| {
        let ensemble = start_for_large_values(seed);
        let [leader, follower, _] = ensemble.roles();
        let mut writer = ensemble.session(leader);
        let mut reader = ensemble.session(follower);

        ensemble.inject(Fault::FullDisk { node: follower });
        let value = vec![7; LARGE_VALUE_LEN];
        for _ in 0..220 {
            writer.set("/v", &value, ANY_VERSION).expect("a quorum has space");
        }
        ensemble.isolate(follower);
        let took = answered_for(&ensemble, &mut reader);
        assert!((SUSPICION_MAX..SYNC_LIMIT).contains(&took), "it answered for {took} us");
        ensemble.run_for(SUSPICION_MAX);
        assert!(!ensemble.status()[follower].is_serving);
    });
}

/// Regression: a member did not count its own pause as silence, and answered for `suspectAfterMs` after any pause.
#[test]
fn a_member_that_was_paused_for_sync_limit_answers_nothing_that_has_waited() {
    for role in 0..2 {
        for_seeds(SEEDS, |seed| {
            let ensemble = start(seed, Settings::default());
            let node = ensemble.roles()[role];
            let mut holder = lock(&ensemble, node);

            // The packets that arrive at the start of the pause are stale when the member reads them.
            let pause = ensemble.pause(node);
            ensemble.run_for(100 * MILLI);
            ensemble.isolate(node);
            ensemble.run_for(SYNC_LIMIT);
            holder.send(opcode::PING, &[]);
            ensemble.run_for(100 * MILLI);

            ensemble.lift(pause);
            assert!(holder.receive_reply().is_err(), "its session has expired");
        });
    }
}

/// Regression: the packets that had waited during a shorter pause began a new lease, so the member answered for almost
/// twice `syncLimit` after the cut.
#[test]
fn packets_that_waited_during_a_pause_do_not_prolong_the_lease() {
    for role in 0..2 {
        for_seeds(2, |seed| {
            let ensemble = start(seed, Settings::with(&["ringkeeper.suspectAfterMs=20000"]));
            let node = ensemble.roles()[role];
            let mut session = ensemble.session(node);

            let pause = ensemble.pause(node);
            ensemble.run_for(100 * MILLI);
            ensemble.isolate(node);
            ensemble.run_for(SYNC_LIMIT / 2);
            ensemble.lift(pause);
            let took = answered_for(&ensemble, &mut session);
            assert!(took < SYNC_LIMIT / 2, "it answered for {took} us after the pause");
        });
    }
}

/// Regression: clients are answered during a handover, and a learner does not time out while it stores the new epoch.
#[test]
fn a_learner_whose_disk_hangs_in_a_handover_stops_answering() {
    for_seeds(3, |seed| {
        let settings = Settings {
            layout: Some("replica+link+serve=0/log=1"),
            ..Settings::default()
        };
        let mut ensemble = start(seed.with_log(), settings);
        let [leader, ..] = ensemble.roles();
        let observer = 3;
        let mut holder = lock(&ensemble, observer);
        ensemble.run_for(2 * SECOND);

        ensemble.stall(observer, "log");
        ensemble.terminate(leader);
        assert_answers(&ensemble, &mut holder, SECOND);
        ensemble.isolate(observer);
        assert!(answered_for(&ensemble, &mut holder) < SYNC_LIMIT);
        ensemble.assert_logged(observer, "neither a leader nor a quorum");
    });
}

#[test]
fn a_single_voter_keeps_its_clients_through_a_long_pause() {
    for_seeds(2, |seed| {
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&["standaloneEnabled=false"]));
        let mut session = ensemble.session(0);
        let pause = ensemble.pause(0);
        ensemble.run_for(2 * SYNC_LIMIT);
        ensemble.lift(pause);
        session.exists("/", NO_WATCH).expect("no other member can lead");
    });
}
