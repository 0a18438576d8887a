//! Among three voters, a request takes one round trip at every member, and a follower can be ahead of its leader.

mod staleness;

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::Handshake;
use support::wire::opcode;

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT, WATCH};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::{Crash, Fault};
use sim::schedule::{MILLI, Micros, SECOND};

/// The latency between two members, in each direction.
const DELAY: Micros = 40 * MILLI;
/// The longest time of a request that takes one round trip, in addition to the disks and the client's link.
const ONE_ROUND_TRIP_MAX: Micros = 2 * DELAY * 115 / 100;

/// Starts voters that are [`DELAY`] apart, and creates `/x`.
fn start_apart(seed: Seed, voters: usize) -> SimEnsemble {
    start_apart_with(seed, voters, Settings::default())
}

/// Like [`start_apart`], with other settings.
fn start_apart_with(seed: Seed, voters: usize, settings: Settings<'_>) -> SimEnsemble {
    let ensemble = SimEnsemble::start(seed, voters, settings);
    let leader = ensemble.wait_for_agreement();
    ensemble.create(leader, "/x", b"");
    for from in ensemble.all() {
        for to in ensemble.all_but(&[from]) {
            ensemble.slow_link(from, to, DELAY);
        }
    }
    ensemble
}

/// Returns how long `request` takes.
fn time(ensemble: &SimEnsemble, request: impl FnOnce()) -> Micros {
    let started_at = ensemble.now();
    request();
    ensemble.now() - started_at
}

fn set(session: &mut Session, value: &[u8]) {
    session.set("/x", value, ANY_VERSION).expect("it serves");
}

fn get(session: &mut Session) -> Vec<u8> {
    let (value, _) = session.get("/x", NO_WATCH).expect("it serves");
    value.unwrap_or_default()
}

#[test]
fn a_write_and_a_sync_take_one_round_trip_at_each_of_three_voters() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        for node in ensemble.all() {
            let mut session = ensemble.session(node);
            let write = time(&ensemble, || set(&mut session, b"new"));
            assert!(write < ONE_ROUND_TRIP_MAX, "a write at n{node} took {write} µs");
            let sync = time(&ensemble, || session.sync());
            assert!(sync < ONE_ROUND_TRIP_MAX, "a sync at n{node} took {sync} µs");
        }
    });
}

#[test]
fn a_followers_write_takes_two_round_trips_among_five_voters() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 5);
        let follower = ensemble.all_but(&[ensemble.wait_for_agreement()])[0];
        let mut session = ensemble.session(follower);
        let write = time(&ensemble, || set(&mut session, b"new"));
        assert!(write >= 4 * DELAY, "{write} µs");
    });
}

#[test]
fn a_sync_takes_one_round_trip_although_a_write_reaches_the_leader_just_before_it() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        let [_, one, other] = ensemble.roles();
        let mut writer = ensemble.session(one);
        let mut reader = ensemble.session(other);

        writer.send(opcode::SET_DATA, &request::set_data("/x", Some(b"new")));
        ensemble.run_for(DELAY / 4);
        let sync = time(&ensemble, || reader.sync());
        assert!(sync < ONE_ROUND_TRIP_MAX, "{sync} µs");
        assert_eq!(get(&mut reader), b"new");
    });
}

#[test]
fn a_watcher_at_the_other_follower_is_notified_as_early_as_the_writer() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        let [_, one, other] = ensemble.roles();
        let mut writer = ensemble.session(one);
        let mut watcher = ensemble.session(other);
        watcher.get("/x", WATCH).expect("it serves");

        set(&mut writer, b"new");
        ensemble.run_for(DELAY / 4);
        assert_eq!(get(&mut watcher), b"new");
        assert_eq!(watcher.events.len(), 1);
    });
}

#[test]
fn a_read_at_the_leader_sees_a_followers_acknowledged_write_only_after_a_sync() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        let [leader, follower, _] = ensemble.roles();
        let mut writer = ensemble.session(follower);
        let mut reader = ensemble.session(leader);

        set(&mut writer, b"new");
        assert_eq!(get(&mut reader), b"");
        reader.sync();
        assert_eq!(get(&mut reader), b"new");
    });
}

#[test]
fn a_client_that_is_ahead_of_the_leader_waits_there_instead_of_being_refused() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);

        set(&mut session, b"resumed");
        let resumed = ensemble.handshake(leader, &session.resume_handshake());
        assert_eq!(get(&mut resumed.expect("the leader accepts it")), b"resumed");

        let mut writer = ensemble.session(follower);
        set(&mut writer, b"opened");
        let handshake = Handshake {
            last_zxid_seen: writer.last_zxid,
            ..Handshake::default()
        };
        let opened = ensemble.handshake(leader, &handshake);
        assert_eq!(get(&mut opened.expect("the leader accepts it")), b"opened");
    });
}

#[test]
fn a_local_session_that_is_ahead_of_the_leader_does_not_see_an_older_state() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["localSessionsEnabled=true"]));
        let [leader, one, other] = ensemble.roles();
        ensemble.slow_link(one, leader, DELAY);
        ensemble.slow_link(other, leader, DELAY);
        let mut writer = ensemble.session(one);
        writer.create("/x", b"new", PERSISTENT).expect("it serves");

        let handshake = Handshake {
            last_zxid_seen: writer.last_zxid,
            ..Handshake::default()
        };
        let opened = ensemble.handshake(leader, &handshake);
        assert_eq!(get(&mut opened.expect("the leader accepts it")), b"new");
    });
}

/// The leader has no ACK for the write. If it truncated the follower's log, the check `quorum` would fail.
#[test]
fn a_write_survives_although_its_follower_loses_the_link_with_the_ack() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start_apart(seed, 3);
        let [leader, follower, slow] = ensemble.roles();
        let mut session = ensemble.session(follower);
        ensemble.run_for(SECOND);
        let slow_disk = ensemble.inject(Fault::SlowDisk {
            node: slow,
            times: 50_000,
        });

        set(&mut session, b"new");
        let promises = ensemble.status()[follower].promises;
        ensemble.inject(Fault::Break {
            one: leader,
            other: follower,
        });
        ensemble.wait_for("return", |servers| servers[follower].promises > promises);
        ensemble.run_for(3 * DELAY);

        ensemble.crash(leader, Crash::Power);
        ensemble.lift(slow_disk);
        ensemble.wait_for_leader_among(&[follower, slow]);
        assert_eq!(get(&mut ensemble.session(follower)), b"new");
    });
}
