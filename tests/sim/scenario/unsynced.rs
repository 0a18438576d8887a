//! With `forceSync=no`, members commit what their kernels have. Only a power cut can lose writes, and the members never
//! disagree about them.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::random::Random;
use support::wire::{code, opcode};

use super::ensemble::{ActiveFault, Settings, SimEnsemble};
use super::member_lists::{DYNAMIC, remove_members};
use super::request::{self, PERSISTENT};
use super::{SEEDS, for_seeds};
use sim::faults::{Crash, Fault};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const UNSYNCED: &str = "forceSync=no";
/// The factor by which a slow disk is slower.
const SLOWNESS: u64 = 5000;
/// The least time that a sync takes on such a disk. A write without one takes at most a third of that.
const SLOW_SYNC_MIN: Micros = 300 * MILLI;

fn slow_disks(ensemble: &SimEnsemble, nodes: &[NodeId]) -> Vec<ActiveFault> {
    let slow_down = |&node| ensemble.inject(Fault::SlowDisk { node, times: SLOWNESS });
    nodes.iter().map(slow_down).collect()
}

fn cut_power(ensemble: &SimEnsemble, nodes: &[NodeId]) -> Vec<ActiveFault> {
    nodes.iter().map(|&node| ensemble.crash(node, Crash::Power)).collect()
}

/// Creates znodes through `node`, one after another. Ten of them take several blocks, so a power cut hardly spares all.
fn create_numbered(ensemble: &SimEnsemble, node: NodeId, prefix: &str, count: usize) {
    let mut session = ensemble.session(node);
    for number in 0..count {
        let path = format!("{prefix}-{number}");
        session.create(&path, &[7; 2000], PERSISTENT).expect("a quorum serves");
    }
}

/// Returns the root's children, after asserting that all members have the same ones and that none has found damage.
fn agreed_children(ensemble: &SimEnsemble) -> Vec<String> {
    ensemble.wait_for_agreement();
    let children_at = |node| {
        let mut session = ensemble.session(node);
        session.sync();
        let mut children = session.children("/", NO_WATCH).expect("the root exists");
        children.sort();
        children
    };

    let agreed = children_at(0);
    for node in ensemble.all() {
        assert_eq!(children_at(node), agreed);
        assert_eq!(ensemble.status()[node].damaged_starts, 0);
        assert_eq!(ensemble.metric(node, "zk_digest_mismatches_count"), 0);
    }
    agreed
}

/// Regression: members ignored the setting.
#[test]
fn writes_do_not_wait_for_a_sync() {
    for voters in [1, 3] {
        for_seeds(SEEDS, |seed| {
            let settings = Settings::with(&[UNSYNCED, "standaloneEnabled=false"]);
            let ensemble = SimEnsemble::start(seed, voters, settings);
            let mut sessions: Vec<_> = ensemble.all().into_iter().map(|node| ensemble.session(node)).collect();
            slow_disks(&ensemble, &ensemble.all());
            for session in &mut sessions {
                let started_at = ensemble.now();
                session.set("/", b"", ANY_VERSION).expect("a quorum serves");
                assert!(ensemble.now() - started_at < SLOW_SYNC_MIN);
            }
        });
    }
}

/// Regression: writes were acknowledged from memory.
#[test]
fn killing_all_servers_loses_no_write() {
    for voters in [1, 3] {
        for_seeds(SEEDS, |seed| {
            let mut ensemble = SimEnsemble::start(seed, voters, Settings::with(&[UNSYNCED]));
            let slow = slow_disks(&ensemble, &ensemble.all());
            create_numbered(&ensemble, 0, "/kept", 10);

            ensemble.kill(&ensemble.all());
            ensemble.lift_all(slow);
            ensemble.restart(&ensemble.all());
            assert_eq!(agreed_children(&ensemble).len(), 10 + 1);
        });
    }
}

/// Regression: all writes stopped until the leader had not synced for `syncLimit`.
#[test]
fn a_leader_with_a_frozen_disk_delays_writes_only_briefly() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            layout: Some("replica+link+serve=0/log=1"),
            ..Settings::with(&[UNSYNCED])
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let leader = ensemble.wait_for_agreement();
        let mut session = ensemble.session(leader);

        let _freeze = ensemble.stall(leader, "log");
        let started_at = ensemble.now();
        for _ in 0..24 {
            session.set("/", &[7; 1000], ANY_VERSION).expect("the others commit");
        }
        let took = ensemble.now() - started_at;
        assert!(took < 1500 * MILLI, "{took} µs");
    });
}

/// Regression: the leader took its followers' early acknowledgements for faster disks, and resigned again and again.
#[test]
fn writes_that_outrun_all_disks_wait_without_an_election() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&[UNSYNCED]));
        let [leader, ..] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let set = request::set_data("/", Some(&[7; 2000]));
        // A sync takes longer than `suspectAfterMs`.
        let times = 3 * SLOWNESS;
        for node in ensemble.all() {
            ensemble.inject(Fault::SlowDisk { node, times });
        }

        let before = ensemble.status();
        let started_at = ensemble.now();
        for _ in 0..60 {
            session.call(opcode::SET_DATA, &set).expect("the leader stays");
        }
        assert!(ensemble.now() - started_at > 500 * MILLI, "no write has waited");
        // A follower whose sync outlasts `syncLimit` is dropped, and rejoins.
        assert_eq!(ensemble.status()[leader], before[leader]);
    });
}

/// Regression: a snapshot got ahead of the log, which the next start then took for damaged.
#[test]
fn a_standalone_server_starts_after_a_power_cut_that_follows_a_snapshot() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 1, Settings::with(&[UNSYNCED, "snapCount=10"]));
        ensemble.allow_data_loss();
        let before = ensemble.files(0, "snapshot.");
        let mut session = ensemble.session(0);
        for _ in 0..100 {
            session.set("/", b"", ANY_VERSION).expect("the server serves");
            ensemble.run_for(10 * MILLI);
        }
        assert_ne!(ensemble.files(0, "snapshot."), before, "the log was never idle");

        ensemble.lift_all(cut_power(&ensemble, &[0]));
        ensemble.run_for(SECOND);
        ensemble.wait_until_serving(&[0]);
        assert_eq!(ensemble.status()[0].damaged_starts, 0);
    });
}

#[test]
fn a_member_that_has_lost_its_tail_gets_it_back() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&[UNSYNCED]));
        for (round, role) in [0, 1].into_iter().enumerate() {
            let node = ensemble.roles()[role];
            create_numbered(&ensemble, node, &format!("/round-{round}"), 10);

            let power_cut = cut_power(&ensemble, &[node]);
            let is_lost = |number| {
                ensemble
                    .find_in_log(node, &format!("/round-{round}-{number}"))
                    .is_none()
            };
            assert!((0..10).any(is_lost));
            ensemble.run_for(2 * SECOND);
            ensemble.lift_all(power_cut);
            assert_eq!(agreed_children(&ensemble).len(), 10 * (round + 1) + 1);
        }
    });
}

#[test]
fn a_member_drops_the_writes_that_a_quorum_has_lost() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&[UNSYNCED]));
        ensemble.allow_data_loss();
        let [leader, follower, survivor] = ensemble.roles();
        let mut witness = ensemble.session(survivor);
        ensemble.run_for(SECOND);

        create_numbered(&ensemble, survivor, "/lost", 10);
        witness.exists("/lost-9", NO_WATCH).expect("it is committed");
        let isolation = ensemble.isolate(survivor);
        let power_cut = cut_power(&ensemble, &[leader, follower]);
        ensemble.lift_all(power_cut);
        ensemble.wait_until_serving(&[leader, follower]);
        ensemble.create(leader, "/later", b"");

        ensemble.lift(isolation);
        ensemble.run_for(3 * SECOND);
        let children = agreed_children(&ensemble);
        assert!(children.contains(&"later".to_owned()));
        let found = ensemble.session(survivor).exists("/lost-9", NO_WATCH);
        assert_eq!(found.err(), Some(code::NO_NODE));
        // A client that has seen a lost write must not go on as if it still held.
        assert!(witness.try_call(opcode::EXISTS, &request::read("/", NO_WATCH)).is_err());
        let resumed = ensemble.session_with(survivor, &witness.resume_handshake());
        assert_eq!(resumed.granted.timeout_ms, 0, "it has expired");
    });
}

#[test]
fn members_agree_after_any_power_cuts() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&[UNSYNCED, "snapCount=40"]));
        ensemble.allow_data_loss();
        let mut random = Random::new(seed.number);
        for round in 0..12 {
            let mut some_members = || -> Vec<NodeId> { (0..3).filter(|_| random.below(2) == 0).collect() };
            let unpowered = some_members();
            let last_to_return = random.below(3);
            create_numbered(&ensemble, random.below(3), &format!("/round-{round}"), random.below(30));

            let isolation = ensemble.isolate(last_to_return);
            let power_cut = cut_power(&ensemble, &unpowered);
            ensemble.lift_all(power_cut);
            ensemble.run_for(random.below(3000) as u64 * MILLI);
            ensemble.lift(isolation);
            ensemble.run_for(3 * SECOND);
            agreed_children(&ensemble);
        }
    });
}

/// If a quorum could forget the change, the old and the new members could each elect a leader.
#[test]
fn a_change_of_the_members_waits_for_the_disks() {
    for_seeds(SEEDS, |seed| {
        let lines = [&DYNAMIC[..], &[UNSYNCED]].concat();
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&lines));
        let [leader, _, leaving] = ensemble.roles();
        let mut operator = ensemble.session(leader);
        slow_disks(&ensemble, &ensemble.all());

        let started_at = ensemble.now();
        let change = remove_members(&(leaving + 1).to_string());
        operator.call(opcode::RECONFIG, &change).expect("all members run");
        assert!(ensemble.now() - started_at >= SLOW_SYNC_MIN);
    });
}
