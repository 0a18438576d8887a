//! A server without data votes only if its address in the member list leads to it.
//!
//! A *stranger* is an empty server on another host that has a member's id and the ensemble's member list, as when a
//! manifest is applied to the wrong namespace.

use std::ops::Range;

use proto::record::NO_WATCH;
use support::wire::opcode;

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::lists::{assert_all_have, list_of, prepare_reconfigurable, spawn_with, start_with};
use super::member_lists::add_members;
use super::request::PERSISTENT;
use super::{SEEDS, Seed, for_seeds};
use sim::ensemble::line;
use sim::faults::Fault;
use sim::faults::damage::has_adopted_epoch;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const MEMBERS: [NodeId; 3] = [0, 1, 2];
const STRANGERS: [NodeId; 3] = [3, 4, 5];
const WAITS_FOR_ADDRESS: &str = "does not join until its address in the member list leads to it";

/// Returns three members and three strangers, none of which runs.
fn prepare(seed: Seed) -> SimEnsemble {
    let settings = Settings {
        strangers: STRANGERS.len(),
        ..Settings::with(&["quorumListenOnAllIPs=true"])
    };
    SimEnsemble::prepare(seed.with_log(), MEMBERS.len(), settings)
}

/// Creates a znode for each of the `numbers` through `node`, over a few seconds.
fn write(ensemble: &SimEnsemble, node: NodeId, numbers: Range<usize>) {
    let mut session = ensemble.session(node);
    for number in numbers {
        let created = session.create(&format!("/{number}"), b"", PERSISTENT);
        created.expect("a majority of the members runs");
        ensemble.run_for(300 * MILLI);
    }
}

fn assert_never_joined(ensemble: &SimEnsemble, node: NodeId) {
    let status = &ensemble.status()[node];
    assert_eq!((status.promises, status.role_changes), (0, 0), "n{node} has joined");
    assert!(!ensemble.disk(node, has_adopted_epoch), "n{node} has data");
}

/// Regression: the strangers took the places of the absent members, copied the data and led. Acknowledged writes were lost.
#[test]
fn strangers_take_no_members_place_during_rolling_restarts() {
    const WRITES_PER_RESTART: usize = 10;
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare(seed);
        ensemble.restart(&MEMBERS);
        ensemble.spawn(&STRANGERS);

        let mut written = 0;
        for _ in 0..2 {
            for node in MEMBERS {
                ensemble.terminate(node);
                ensemble.run_for(SECOND);
                write(&ensemble, (node + 1) % 3, written..written + WRITES_PER_RESTART);
                written += WRITES_PER_RESTART;
                ensemble.restart(&[node]);
            }
            for stranger in STRANGERS {
                assert_never_joined(&ensemble, stranger);
                ensemble.assert_logged(stranger, WAITS_FOR_ADDRESS);
            }
            ensemble.kill(&STRANGERS);
            ensemble.spawn(&STRANGERS);
        }

        for node in MEMBERS {
            let mut session = ensemble.session(node);
            for number in 0..written {
                assert!(session.exists(&format!("/{number}"), NO_WATCH).is_ok(), "/{number}");
            }
        }
    });
}

/// A stalled leader keeps its role only while the election connections to its followers carry its heartbeats.
#[test]
fn strangers_do_not_disturb_running_members() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare(seed);
        ensemble.restart(&MEMBERS);
        ensemble.run_for(SECOND);

        let leader = ensemble.wait_for_agreement();
        let before = ensemble.status();
        ensemble.spawn(&STRANGERS);
        ensemble.run_for(10 * SECOND);
        let stall = ensemble.stall(leader, "replica");
        ensemble.run_for(3 * SECOND);
        ensemble.lift(stall);
        ensemble.run_for(SECOND);
        assert_eq!(ensemble.status(), before);
        assert!(ensemble.four_letter(STRANGERS[0], "srvr").contains(WAITS_FOR_ADDRESS));
    });
}

#[test]
fn strangers_neither_create_an_ensemble_nor_complete_a_new_one() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare(seed);
        ensemble.spawn(&STRANGERS);
        ensemble.run_for(5 * SECOND);
        ensemble.spawn(&[0, 1]);
        ensemble.run_for(10 * SECOND);
        for node in ensemble.all() {
            assert_never_joined(&ensemble, node);
        }

        ensemble.spawn(&[2]);
        ensemble.wait_until_serving(&MEMBERS);
    });
}

#[test]
fn a_wiped_member_joins_at_once_beside_a_stranger_with_its_id() {
    for_seeds(2, |seed| {
        let mut ensemble = prepare(seed);
        ensemble.restart(&MEMBERS);
        ensemble.create(0, "/kept", b"");
        ensemble.spawn(&STRANGERS);

        for node in MEMBERS {
            ensemble.wipe(&[node]);
            ensemble.run_for(2 * SECOND);
            ensemble.spawn(&[node]);
            let took = ensemble.wait_until_serving(&[node]);
            assert!(took < SECOND, "n{node} took {took} µs");
            assert!(ensemble.session(node).exists("/kept", NO_WATCH).is_ok());
            assert_never_joined(&ensemble, STRANGERS[node]);
        }
    });
}

/// A simulated server cannot connect to itself, like one behind NAT. Only the voters' view of its address matters.
#[test]
fn a_wiped_member_with_a_new_address_joins_once_dns_has_it() {
    for_seeds(2, |seed| {
        for node in MEMBERS {
            let mut ensemble = prepare(seed);
            ensemble.restart(&MEMBERS);
            let stale_name = ensemble.inject(Fault::CachedAddress { node });
            ensemble.wipe(&[node]);
            ensemble.inject(Fault::NewAddress { node });
            ensemble.spawn(&[node]);
            ensemble.run_for(20 * SECOND);
            assert!(!ensemble.disk(node, has_adopted_epoch));
            ensemble.assert_logged(node, WAITS_FOR_ADDRESS);
            ensemble.assert_logged(node, "file named initialize");

            ensemble.lift(stale_name);
            // A dial to the old address may have to time out first.
            let took = ensemble.wait_until_serving(&[node]);
            assert!(took < 8 * SECOND, "n{node} took {took} µs");
        }
    });
}

#[test]
fn a_stranger_with_a_voters_id_gains_nothing_by_listing_itself_as_an_observer() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = prepare(seed);
        ensemble.restart(&MEMBERS);
        ensemble.kill(&[2]);

        spawn_with(&mut ensemble, &[STRANGERS[2]], &list_of(&[0, 1], &[2]));
        ensemble.run_for(INIT_LIMIT);
        assert_never_joined(&ensemble, STRANGERS[2]);
        ensemble.assert_logged(STRANGERS[2], WAITS_FOR_ADDRESS);
    });
}

#[test]
fn a_stranger_with_an_observers_id_leaves_when_that_id_gets_a_vote() {
    const OBSERVER: NodeId = 2;
    const STRANGER: NodeId = STRANGERS[OBSERVER];
    for_seeds(SEEDS, |seed| {
        let list = list_of(&[0, 1], &[OBSERVER]);
        let mut ensemble = prepare_reconfigurable(seed, MEMBERS.len(), STRANGERS.len());
        // The checks identify a member by its host.
        ensemble.allow_data_loss();
        start_with(&mut ensemble, &[0, 1, STRANGER], &list);

        let promotion = add_members(&[line(OBSERVER, "participant")]);
        let promoted = ensemble.session(0).call(opcode::RECONFIG, &promotion);
        promoted.expect("two of the three voters run");
        ensemble.create(0, "/promoted", b"");
        ensemble.run_for(10 * SECOND);
        assert!(ensemble.find_in_log(STRANGER, "/promoted").is_none());
        assert!(ensemble.four_letter(STRANGER, "srvr").contains(WAITS_FOR_ADDRESS));

        ensemble.kill(&[1]);
        ensemble.run_for(INIT_LIMIT);
        assert!(ensemble.status().iter().all(|status| !status.is_serving));

        ensemble.restart(&[1, OBSERVER]);
        assert_all_have(&ensemble, &MEMBERS, "/promoted");
        assert!(!ensemble.status()[STRANGER].is_serving);
    });
}

/// Regression: it closed their connections, and repeated its query only after a pause of up to a second.
#[test]
fn an_empty_member_repeats_its_check_as_soon_as_a_voter_returns() {
    for_seeds(SEEDS, |seed| {
        for wait_ms in [5000, 5500] {
            let mut ensemble = SimEnsemble::start(seed, MEMBERS.len(), Settings::default());
            ensemble.create(0, "/a", b"");
            ensemble.wait_for_agreement();
            ensemble.kill(&[1, 2]);
            ensemble.wipe(&[0]);
            ensemble.spawn(&[0]);
            ensemble.run_for(wait_ms * MILLI);

            ensemble.restart(&[1, 2]);
            let took = ensemble.wait_until_serving(&[0]);
            assert!(took < 300 * MILLI, "{took} us");
        }
    });
}
