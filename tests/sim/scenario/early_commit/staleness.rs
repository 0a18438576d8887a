//! What clients of the other members see of a write that a follower has just acknowledged.

use proto::jute::{decode, encode};
use proto::record::{ANY_VERSION, CONTROL_OP, ControlReply, ControlRequest, NO_WATCH};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::SECOND;
use support::wire::{Writer, code, opcode};
use tree::acl::perms;

use super::{DELAY, ONE_ROUND_TRIP_MAX, get, set, start_apart_with, time};
use crate::ensemble::{Session, Settings, SimEnsemble};
use crate::request::{self, EPHEMERAL, PERSISTENT};
use crate::{SEEDS, Seed, for_seeds};

/// The node after the three voters.
const OBSERVER: NodeId = 3;

/// Starts three voters and an observer, and opens a session at a follower.
fn start_with_observer(seed: Seed, lines: &[&str]) -> (SimEnsemble, Session) {
    let settings = Settings {
        observers: 1,
        ..Settings::with(lines)
    };
    let ensemble = start_apart_with(seed, 3, settings);
    let follower = ensemble.all_but(&[ensemble.wait_for_agreement(), OBSERVER])[0];
    let session = ensemble.session(follower);
    (ensemble, session)
}

/// Three voters, with a session at the leader and one at a follower.
struct TwoClients {
    ensemble: SimEnsemble,
    at_leader: Session,
    at_follower: Session,
}

impl TwoClients {
    fn start(seed: Seed, settings: Settings<'_>) -> TwoClients {
        let ensemble = start_apart_with(seed, 3, settings);
        let [leader, follower, _] = ensemble.roles();
        TwoClients {
            at_leader: ensemble.session(leader),
            at_follower: ensemble.session(follower),
            ensemble,
        }
    }

    /// Gives each server one thread, so that the order of its work is determined.
    fn start_on_one_thread(seed: Seed) -> TwoClients {
        let settings = Settings {
            layout: Some("single"),
            checks_ack_order: true,
            ..Settings::default()
        };
        TwoClients::start(seed, settings)
    }
}

fn commits_early(ensemble: &SimEnsemble, session: &mut Session) -> bool {
    time(ensemble, || set(session, b"timed")) < ONE_ROUND_TRIP_MAX
}

/// Gives every client these permissions on `/x`.
fn permit(session: &mut Session, permissions: i32) {
    let entries = 1;
    let acl = Writer::new().string("/x").int(entries);
    let acl = acl.int(permissions).string("world").string("anyone");
    let body = acl.int(ANY_VERSION).done();
    session.call(opcode::SET_ACL, &body).expect("it is allowed");
}

#[test]
fn by_default_followers_commit_early_only_while_no_observer_is_connected() {
    for_seeds(SEEDS, |seed| {
        let (mut ensemble, mut writer) = start_with_observer(seed, &[]);
        let mut reader = ensemble.session(OBSERVER);
        set(&mut writer, b"new");
        ensemble.run_for(DELAY);
        assert_eq!(get(&mut reader), b"new");
        assert!(time(&ensemble, || writer.sync()) < ONE_ROUND_TRIP_MAX);

        ensemble.kill(&[OBSERVER]);
        ensemble.run_for(SECOND);
        assert!(commits_early(&ensemble, &mut writer));

        ensemble.restart(&[OBSERVER]);
        assert!(!commits_early(&ensemble, &mut writer));
    });
}

#[test]
fn with_on_followers_commit_early_despite_an_observer_and_quotas() {
    for_seeds(SEEDS, |seed| {
        let (ensemble, mut writer) = start_with_observer(seed, &["ringkeeper.earlyCommit=on", "enforceQuota=true"]);
        assert!(commits_early(&ensemble, &mut writer));
    });
}

#[test]
fn with_off_the_leader_has_every_acknowledged_write() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start(seed, Settings::with(&["ringkeeper.earlyCommit=off"]));
        set(&mut clients.at_follower, b"new");
        assert_eq!(get(&mut clients.at_leader), b"new");
    });
}

#[test]
fn a_follower_sends_its_ack_before_its_reply() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start_on_one_thread(seed);
        // The leader's report then arrives first, so one event causes both the ACK and the reply.
        let [_, node, _] = clients.ensemble.roles();
        clients.ensemble.inject(Fault::SlowDisk { node, times: 10 });
        for _ in 0..5 {
            set(&mut clients.at_follower, b"new");
        }
    });
}

#[test]
fn the_leader_handles_an_ack_before_a_read_that_arrives_with_it() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start_on_one_thread(seed);
        let [leader, ..] = clients.ensemble.roles();
        set(&mut clients.at_follower, b"new");

        let pause = clients.ensemble.stall(leader, "replica");
        clients.at_leader.send(opcode::GET_DATA, &request::read("/x", NO_WATCH));
        clients.ensemble.run_for(2 * DELAY);
        clients.ensemble.lift(pause);
        let reply = clients.at_leader.receive_reply().expect("it serves");
        assert_eq!(reply.zxid, clients.at_follower.last_zxid);
    });
}

#[test]
fn the_leaders_eager_check_allows_what_an_acknowledged_acl_allows() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start(seed, Settings::with(&["enableEagerACLCheck=true"]));
        permit(&mut clients.at_leader, perms::ADMIN);
        let proposals = clients.ensemble.proposals();
        assert_eq!(clients.at_leader.set("/x", b"", ANY_VERSION), Err(code::NO_AUTH));
        assert_eq!(clients.ensemble.proposals(), proposals, "the refusal is eager");

        permit(&mut clients.at_follower, perms::ALL);
        set(&mut clients.at_leader, b"new");
    });
}

#[test]
fn a_hard_quota_counts_every_acknowledged_write() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start(seed, Settings::with(&["enforceQuota=true"]));
        for (path, data) in [
            ("/zookeeper/quota/x", ""),
            (
                "/zookeeper/quota/x/zookeeper_limits",
                "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2",
            ),
            ("/zookeeper/quota/x/zookeeper_stats", "count=0,bytes=0"),
            ("/x/first", ""),
        ] {
            clients
                .at_follower
                .create(path, data.as_bytes(), PERSISTENT)
                .expect("it is new");
        }
        let refused = clients.at_leader.create("/x/second", b"", PERSISTENT);
        assert_eq!(refused, Err(code::QUOTA_EXCEEDED));

        clients.at_follower.delete("/x/first", ANY_VERSION).expect("it exists");
        clients
            .at_leader
            .create("/x/second", b"", PERSISTENT)
            .expect("the quota has room");
    });
}

#[test]
fn an_operator_at_the_leader_finds_an_acknowledged_ephemeral() {
    for_seeds(SEEDS, |seed| {
        let mut clients = TwoClients::start(seed, Settings::with(&["skipACL=yes"]));
        let close = ControlRequest::CloseSession {
            session: clients.at_follower.id(),
            is_dry_run: true,
        };
        let mut count_ephemerals = || {
            let reply = clients.at_leader.call(CONTROL_OP, &encode(&close)).expect("it serves");
            match decode(&reply) {
                Ok(ControlReply::CloseSession { ephemeral_count, .. }) => ephemeral_count,
                other => panic!("{other:?}"),
            }
        };

        assert_eq!(count_ephemerals(), 0);
        clients.at_follower.create("/lock", b"", EPHEMERAL).expect("it is new");
        assert_eq!(count_ephemerals(), 1);
    });
}
