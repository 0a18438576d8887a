//! Leadership leaves a member that cannot write, and moves only to a member that the voters can follow.

use proto::jute::{decode, encode};
use proto::record::{ANY_VERSION, CONTROL_OP, ControlReply, ControlRequest, NO_MEMBER, NO_WATCH};
use support::client::Received;
use support::wire::{code, opcode};

use crate::ensemble::{INIT_LIMIT, SHORT_TIMEOUT_MS, SYNC_LIMIT, Session, Settings, SimEnsemble};
use crate::request::{self, EPHEMERAL, PERSISTENT};
use crate::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const VALUE: [u8; 10_000] = [7; 10_000];
/// More writes of [`VALUE`] than fit into the segments that a log has allocated.
const WRITES_MAX: usize = 30;
/// The time after which the leader has probed its followers for the first time.
const FIRST_PROBES: Micros = 2 * SECOND;
/// The longest time until the successor of a leader with a full disk leads.
const TAKEOVER_MAX: Micros = 2 * SECOND;

/// Starts three voters with the znode `/v`, and waits until they have found each other reachable.
fn start(seed: Seed) -> SimEnsemble {
    // Authorization of the operator's requests is not under test.
    let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["skipACL=yes"]));
    ensemble.create(0, "/v", b"");
    ensemble.run_for(FIRST_PROBES);
    ensemble
}

/// Leaves no free space on a server's volume. Unlike with [`Fault::FullDisk`], the server can measure that.
fn fill_volume(ensemble: &SimEnsemble, node: NodeId) {
    ensemble.disk(node, |disk| {
        let paths = disk.paths();
        let files = paths.iter().filter_map(|path| disk.bytes(path));
        disk.set_capacity(Some(files.map(|bytes| bytes.len() as u64).sum()));
    });
}

fn write_until_refused(session: &mut Session) {
    let error = (0..WRITES_MAX).find_map(|_| session.set("/v", &VALUE, ANY_VERSION).err());
    assert_eq!(error, Some(code::SYSTEM_ERROR));
}

/// Writes until a write gets no reply, and returns what happened instead.
///
/// Regression: a full leader refused writes with SYSTEMERROR while it handed over, which no library retries.
fn write_until_unanswered(session: &mut Session) -> Received {
    for _ in 0..WRITES_MAX {
        session.send(opcode::SET_DATA, &request::set_data("/v", Some(&VALUE)));
        match session.receive_reply() {
            Ok(reply) => assert_eq!(reply.err, code::OK, "a quorum has space"),
            Err(end) => return end,
        }
    }
    panic!("the disk is not full");
}

fn server_id(node: NodeId) -> i64 {
    node as i64 + 1
}

/// Asks for a transfer of leadership. Returns the server id of the successor, or the reason for the refusal.
fn transfer(operator: &mut Session, successor: i64) -> Result<i64, String> {
    let request = ControlRequest::TransferLeader {
        successor,
        draining: Vec::new(),
        unchecked: Vec::new(),
        is_dry_run: false,
    };
    let body = operator.call(CONTROL_OP, &encode(&request)).expect("it serves");
    match decode(&body).expect("it is a reply") {
        ControlReply::TransferLeader { successor, .. } => Ok(successor),
        ControlReply::Refused { reason } => Err(reason),
        reply => panic!("{reply:?}"),
    }
}

/// Regression: a refused write left nothing to sync, so the leader never noticed. It expired no session either.
#[test]
fn a_leader_with_a_full_disk_is_replaced_and_a_dead_client_loses_its_lock() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start(seed.with_log());
        let [leader, follower, other] = ensemble.roles();
        let mut writer = ensemble.session(leader);
        let mut rival = ensemble.session(follower);
        let mut holder = ensemble.session_with_timeout(other, SHORT_TIMEOUT_MS);
        holder.create("/lock", b"", EPHEMERAL).expect("it is free");
        drop(holder);

        ensemble.inject(Fault::FullDisk { node: leader });
        let started_at = ensemble.now();
        assert_eq!(write_until_unanswered(&mut writer), Received::Closed);
        ensemble.wait_for_leader_among(&[follower, other]);
        let took = ensemble.now() - started_at;
        assert!(took < TAKEOVER_MAX, "{took} µs");
        ensemble.assert_logged(leader, "lacks disk space");

        // The new leader restarts the timeout, and rounds it up to a tick.
        ensemble.run_for(7 * SECOND);
        rival.create("/lock", b"", EPHEMERAL).expect("the session has expired");
    });
}

#[test]
fn a_leader_with_a_full_volume_is_replaced_while_a_follower_forwards_writes() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut session = ensemble.session(follower);

        fill_volume(&ensemble, leader);
        let started_at = ensemble.now();
        for _ in 0..WRITES_MAX {
            session.set("/v", &VALUE, ANY_VERSION).expect("a quorum has space");
        }
        ensemble.wait_for_leader_among(&[follower, other]);
        let took = ensemble.now() - started_at;
        assert!(took < TAKEOVER_MAX, "{took} µs");
    });
}

/// Regression: the follower left its clients' writes unanswered until the leader dropped it after `syncLimit`.
#[test]
fn a_follower_with_a_full_disk_disconnects_its_clients_once_a_write_waits() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, _] = ensemble.roles();
        let mut writer = ensemble.session(leader);
        let mut waiting = ensemble.session(follower);

        let full = ensemble.inject(Fault::FullDisk { node: follower });
        for _ in 0..WRITES_MAX {
            writer.set("/v", &VALUE, ANY_VERSION).expect("a quorum has space");
        }
        let sent_at = ensemble.now();
        waiting.send(opcode::SET_DATA, &request::set_data("/v", None));
        assert!(waiting.connection().closes(), "the client must try another member");
        let took = ensemble.now() - sent_at;
        assert!(took < TAKEOVER_MAX, "{took} µs");
        writer.create("/w", b"", PERSISTENT).expect("the leader stays");

        ensemble.lift(full);
        ensemble.wait_until_serving(&[follower]);
    });
}

#[test]
fn a_leader_stays_and_serves_reads_if_the_members_with_space_are_no_quorum() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let before = ensemble.status();

        fill_volume(&ensemble, follower);
        for _ in 0..WRITES_MAX {
            session.set("/v", &VALUE, ANY_VERSION).expect("a quorum has space");
        }
        ensemble.run_for(100 * MILLI);
        let refusal = transfer(&mut session, server_id(follower)).expect_err("it is unfit");
        assert!(refusal.contains("lacks disk space"), "{refusal}");

        ensemble.inject(Fault::FullDisk { node: leader });
        write_until_refused(&mut session);
        ensemble.run_for(INIT_LIMIT);
        assert_eq!(ensemble.status()[leader], before[leader]);
        session.exists("/v", NO_WATCH).expect("it serves");
    });
}

#[test]
fn three_full_disks_cause_no_series_of_elections() {
    for_seeds(SEEDS, |seed| {
        let ensemble = start(seed);
        let [leader, ..] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let before = ensemble.status();

        for node in ensemble.all() {
            fill_volume(&ensemble, node);
        }
        write_until_refused(&mut session);
        ensemble.run_for(INIT_LIMIT);
        for (status, before) in ensemble.status().iter().zip(before) {
            assert!(status.promises <= before.promises + 1, "{status:?}");
        }
        assert!(ensemble.status().iter().any(|status| status.leads));
    });
}

/// Regression: the followers left the leader, or it dropped them as stuck, and no member served reads any more.
#[test]
fn all_members_serve_reads_while_the_followers_and_then_the_leader_lack_space() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut readers = [leader, follower, other].map(|node| ensemble.session(node));
        let mut writer = ensemble.session(follower);
        let mut late_writer = ensemble.session(other);
        let mut refused = ensemble.session(leader);
        let before = ensemble.status();
        let mut assert_reads_continue = || {
            for _ in 0..3 {
                ensemble.run_for(SYNC_LIMIT / 2);
                for reader in &mut readers {
                    reader.exists("/v", NO_WATCH).expect("it serves");
                }
            }
            assert_eq!(ensemble.status(), before);
        };

        let mut faults = Vec::from([follower, other].map(|node| ensemble.inject(Fault::FullDisk { node })));
        let write = request::set_data("/v", Some(&VALUE));
        let is_disconnected = (0..WRITES_MAX).any(|_| writer.try_call(opcode::SET_DATA, &write).is_err());
        assert!(is_disconnected, "the client must try another member");
        ensemble.run_for(100 * MILLI);
        assert_eq!(refused.set("/v", b"", ANY_VERSION).err(), Some(code::SYSTEM_ERROR));
        assert_eq!(ensemble.metric(leader, "zk_log_has_room"), 0);
        assert_reads_continue();

        assert!(late_writer.try_call(opcode::SET_DATA, &write).is_err());
        faults.push(ensemble.inject(Fault::FullDisk { node: leader }));
        assert_reads_continue();

        ensemble.lift_all(faults);
        ensemble.run_for(2 * SECOND);
        readers[0].create("/w", b"", PERSISTENT).expect("they have space again");
        assert_eq!(ensemble.status(), before);
    });
}

#[test]
fn a_session_keeps_its_timeout_while_a_quorum_lacks_space() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut rival = ensemble.session(leader);
        let mut writer = ensemble.session(follower);
        let mut holder = ensemble.session_with_timeout(other, 2 * SHORT_TIMEOUT_MS);
        holder.create("/lock", b"", EPHEMERAL).expect("it is free");
        drop(holder);

        let faults = [follower, other].map(|node| ensemble.inject(Fault::FullDisk { node }));
        let write = request::set_data("/v", Some(&VALUE));
        assert!((0..WRITES_MAX).any(|_| writer.try_call(opcode::SET_DATA, &write).is_err()));
        ensemble.run_for(SYNC_LIMIT + 2 * SECOND);

        // The client could not have resumed its session so far.
        ensemble.lift_all(faults);
        ensemble.run_for(4 * SECOND);
        rival.exists("/lock", NO_WATCH).expect("the session has time left");
        ensemble.run_for(SYNC_LIMIT);
        rival.create("/lock", b"", EPHEMERAL).expect("the session has expired");
    });
}

/// Regression: the leader resigned after `syncLimit`, although no other leader could have had a quorum.
#[test]
fn a_full_leader_keeps_a_forwarded_write_waiting_if_it_cannot_be_replaced() {
    for_seeds(3, |seed| {
        let mut ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut local = ensemble.session(leader);
        let mut remote = ensemble.session(follower);
        ensemble.kill(&[other]);

        let full = ensemble.inject(Fault::FullDisk { node: leader });
        write_until_refused(&mut local);
        let write = request::set_data("/v", Some(&VALUE));
        for _ in 0..WRITES_MAX {
            remote.send(opcode::SET_DATA, &write);
        }
        ensemble.run_for(SYNC_LIMIT + 2 * SECOND);
        local.exists("/v", NO_WATCH).expect("it serves");

        ensemble.lift(full);
        for _ in 0..WRITES_MAX {
            remote.receive_reply().expect("the write commits");
        }
    });
}

#[test]
fn a_follower_with_a_full_disk_does_not_keep_its_readers_while_the_others_commit() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, _] = ensemble.roles();
        let mut writer = ensemble.session(leader);
        let mut reader = ensemble.session(follower);

        ensemble.inject(Fault::FullDisk { node: follower });
        for _ in 0..WRITES_MAX {
            writer.set("/v", &VALUE, ANY_VERSION).expect("a quorum has space");
        }
        let written_at = ensemble.now();
        assert!(reader.connection().closes(), "the client must try another member");
        let took = ensemble.now() - written_at;
        assert!(took < TAKEOVER_MAX, "{took} µs");
    });
}

#[test]
fn a_disk_that_is_full_for_a_moment_causes_no_handover() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, ..] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let before = ensemble.status();

        let full = ensemble.inject(Fault::FullDisk { node: leader });
        for _ in 0..WRITES_MAX {
            session.send(opcode::SET_DATA, &request::set_data("/v", Some(&VALUE)));
        }
        let proposals_before = ensemble.proposals();
        ensemble.run_for(200 * MILLI);
        assert!(
            ensemble.proposals() < proposals_before + WRITES_MAX,
            "the writes are held"
        );

        ensemble.lift(full);
        for _ in 0..WRITES_MAX {
            assert_eq!(session.receive_reply().map(|reply| reply.err), Ok(code::OK));
        }
        ensemble.run_for(3 * SECOND);
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: the leader relied on its last probes, and the third member could not follow the successor.
#[test]
fn a_transfer_is_refused_just_after_the_link_between_the_followers_has_failed() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut operator = ensemble.session(leader);
        let before = ensemble.status();

        ensemble.partition([follower], [other]);
        for successor in [server_id(follower), NO_MEMBER] {
            let refusal = transfer(&mut operator, successor).expect_err("a voter could not follow");
            assert!(refusal.contains("be reached by member"), "{refusal}");
        }
        ensemble.run_for(SECOND);
        assert_eq!(ensemble.status(), before);
    });
}

#[test]
fn a_transfer_does_not_wait_for_the_probe_of_a_frozen_voter() {
    for_seeds(3, |seed| {
        let ensemble = start(seed);
        let [leader, follower, other] = ensemble.roles();
        let mut operator = ensemble.session(leader);

        ensemble.pause(other);
        ensemble.run_for(10 * MILLI);
        assert_eq!(transfer(&mut operator, server_id(follower)), Ok(server_id(follower)));
        let took = ensemble.wait_for_leader_among(&[follower]);
        assert!(took < SECOND, "{took} µs");
    });
}
