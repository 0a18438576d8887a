//! Without `reconfigEnabled`, a leader admits only the ids that a voter lists.

use std::io::{Read as _, Write as _};

use proto::quorum::kind;
use support::wire::Writer;

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::lists::{assert_all_have, list_of, prepare_reconfigurable, prepare_static, spawn_with, start_with};
use super::{SEEDS, for_seeds};
use sim::faults::damage::has_adopted_epoch;
use sim::network::NodeId;
use sim::schedule::SECOND;

const VOTERS: [NodeId; 3] = [0, 1, 2];
const ADDED: NodeId = 3;
const REFUSES: &str = "refusing server 4, because no voter lists it";
const IS_REFUSED: &str = "does not admit this server, because its member list has no server.4";

/// Regression: the server received all data, and its own super user could change every znode.
#[test]
fn a_server_that_no_voter_lists_gets_no_data() {
    for_seeds(2, |seed| {
        for own_list in [list_of(&VOTERS, &[ADDED]), list_of(&[0, 1, 2, ADDED], &[])] {
            let mut ensemble = prepare_static(seed, 4);
            start_with(&mut ensemble, &VOTERS, &list_of(&VOTERS, &[]));
            ensemble.create(0, "/protected", b"");
            let leader = ensemble.wait_for_agreement();

            spawn_with(&mut ensemble, &[ADDED], &own_list);
            ensemble.run_for(2 * INIT_LIMIT);
            assert_eq!(ensemble.status()[ADDED].role_changes, 0, "it has served");
            assert!(!ensemble.disk(ADDED, has_adopted_epoch));

            assert!(ensemble.four_letter(ADDED, "srvr").contains(IS_REFUSED));
            assert_eq!(ensemble.count_logged(ADDED, IS_REFUSED), 1);
            assert!((1..=4).contains(&ensemble.count_logged(leader, REFUSES)));
            assert!(ensemble.count_logged(ADDED, "leaving the leader") <= 2);
            assert!(!ensemble.has_logged(ADDED, "ringkeeper recover"));
        }
    });
}

#[test]
fn an_observer_is_admitted_for_as_long_as_any_voter_lists_it() {
    for_seeds(SEEDS, |seed| {
        let without = list_of(&VOTERS, &[]);
        let with = list_of(&VOTERS, &[ADDED]);
        let mut ensemble = prepare_static(seed, 4);
        start_with(&mut ensemble, &VOTERS, &without);
        ensemble.create(0, "/kept", b"");
        let [_, follower, _] = ensemble.roles();
        spawn_with(&mut ensemble, &[ADDED], &with);
        ensemble.run_for(10 * SECOND);

        ensemble.terminate(follower);
        start_with(&mut ensemble, &[follower], &with);
        let took = ensemble.wait_until_serving(&[ADDED]);
        assert!(took < 2 * SECOND, "{took} µs");
        assert_all_have(&ensemble, &[ADDED], "/kept");

        ensemble.terminate(follower);
        start_with(&mut ensemble, &[follower], &without);
        ensemble.create(follower, "/later", b"");
        ensemble.run_for(10 * SECOND);
        assert!(!ensemble.status()[ADDED].is_serving);
        assert!(ensemble.find_in_log(ADDED, "/later").is_none());
    });
}

/// The new voters must get the data before the leader has the new list. Otherwise only the three old ones could vote, and
/// all of them would be needed.
#[test]
fn three_voters_grow_to_five_and_serve_during_each_restart() {
    const ALL: [NodeId; 5] = [0, 1, 2, 3, 4];
    for_seeds(SEEDS, |seed| {
        for leader_turn in 0..3 {
            let five = list_of(&ALL, &[]);
            let mut ensemble = prepare_static(seed, 5);
            start_with(&mut ensemble, &VOTERS, &list_of(&VOTERS, &[]));
            let mut order = ensemble.roles();
            order.swap(0, leader_turn);
            spawn_with(&mut ensemble, &[3, 4], &five);
            ensemble.run_for(10 * SECOND);

            for node in order {
                ensemble.terminate(node);
                ensemble.run_for(2 * SECOND);
                ensemble.create((node + 1) % 3, &format!("/{node}"), b"");
                start_with(&mut ensemble, &[node], &five);
                ensemble.wait_until_serving(&ALL);
            }

            ensemble.kill(&[0, 1]);
            ensemble.run_for(2 * SECOND);
            for node in VOTERS {
                assert_all_have(&ensemble, &[2, 3, 4], &format!("/{node}"));
            }
        }
    });
}

#[test]
fn with_reconfig_an_unlisted_server_follows_so_that_it_can_be_added() {
    for_seeds(2, |seed| {
        let mut ensemble = prepare_reconfigurable(seed, 4, 0);
        start_with(&mut ensemble, &VOTERS, &list_of(&VOTERS, &[]));
        ensemble.create(0, "/kept", b"");
        start_with(&mut ensemble, &[ADDED], &list_of(&[0, 1, 2, ADDED], &[]));
        assert_all_have(&ensemble, &[ADDED], "/kept");
    });
}

/// Returns whether a leader answers the observer with the id `sid` on a port of `node`.
fn is_greeted(ensemble: &SimEnsemble, node: NodeId, port: u16, sid: i64) -> bool {
    const PROTOCOL_VERSION: i32 = 0x10000;
    const NO_AUTH_INFO: i32 = -1;
    let zxid = 0;
    let info = Writer::new().long(sid).int(PROTOCOL_VERSION).done();
    let head = Writer::new().int(kind::OBSERVER_INFO).long(zxid);
    let hello = head.buffer(Some(&info)).int(NO_AUTH_INFO).done();

    let mut stream = ensemble.stream(node, port);
    stream.write_all(&hello).expect("a write cannot fail");
    let mut reply = [0; 4];
    stream.read_exact(&mut reply).is_ok()
}

/// A follower refuses by itself, because its leader could run ZooKeeper.
#[test]
fn an_observer_master_admits_only_listed_observers() {
    const PORT: u16 = 2191;
    for_seeds(2, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::with(&["observerMasterPort=2191"])
        };
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 3, settings);
        ensemble.restart(&VOTERS);
        ensemble.run_for(SECOND);

        let [leader, follower, _] = ensemble.roles();
        for node in [follower, leader] {
            assert!(is_greeted(&ensemble, node, PORT, 4), "n{node}");
            assert!(!is_greeted(&ensemble, node, PORT, 9), "n{node}");
            ensemble.assert_logged(node, "server.9");
        }
    });
}
