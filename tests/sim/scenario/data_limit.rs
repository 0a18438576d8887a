//! A client that leaks znodes is stopped at `ringkeeper.dataMemoryMb`, and the members warn of it.

use proto::record::ANY_VERSION;
use support::wire::{code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::for_seeds;
use super::request::{self, EPHEMERAL, PERSISTENT, SEQUENTIAL};
use sim::schedule::SECOND;

const LIMIT_BYTES: i64 = 1 << 20;
/// The most that a znode with [`VALUE`] counts towards the limit.
const ZNODE_BYTES_MAX: i64 = 11_000;
const VALUE: &[u8] = &[7; 10_000];

/// Sends `count` creates at once, and returns how many were rejected.
fn count_rejected_creates(session: &mut Session, count: usize) -> i64 {
    let create = request::create("/leak/n", Some(VALUE), SEQUENTIAL);
    for _ in 0..count {
        session.send(opcode::CREATE, &create);
    }

    let mut rejected = 0;
    for _ in 0..count {
        let reply = session.receive_reply().expect("it stays connected");
        if reply.err != code::OK {
            assert_eq!(reply.err, code::SYSTEM_ERROR);
            rejected += 1;
        }
    }
    rejected
}

#[test]
fn a_leak_stops_at_the_limit_under_every_leader() {
    for_seeds(4, |seed| {
        let mut ensemble = SimEnsemble::start(seed.with_log(), 3, Settings::with(&["ringkeeper.dataMemoryMb=1"]));
        let [leader, follower, _] = ensemble.roles();
        let mut session = ensemble.session(follower);
        session.create("/leak", b"", PERSISTENT).unwrap();

        // About 100 znodes fit. The first 85 cause the warning, and 40 more exceed the limit.
        assert_eq!(count_rejected_creates(&mut session, 85), 0);
        ensemble.run_for(SECOND);
        ensemble.assert_logged(follower, "near its memory limit");
        ensemble.assert_logged(follower, "/leak");

        let rejected = count_rejected_creates(&mut session, 40);
        ensemble.run_for(SECOND);
        for node in ensemble.all() {
            let used = ensemble.metric(node, "zk_data_memory_bytes");
            assert!((LIMIT_BYTES - ZNODE_BYTES_MAX..=LIMIT_BYTES).contains(&used));
            assert_eq!(ensemble.metric(node, "zk_data_memory_limit_bytes"), LIMIT_BYTES);
            assert_eq!(ensemble.metric(node, "zk_writes_refused_data_limit_count"), rejected);
        }

        ensemble.kill(&[leader]);
        ensemble.restart(&[leader]);
        ensemble.wait_for_agreement();
        let mut session = ensemble.session(leader);
        assert_eq!(
            count_rejected_creates(&mut session, 2),
            2,
            "the limit outlasts the election"
        );

        // A delete makes room for one create. An ephemeral may then still use the reserve.
        session.delete("/leak/n0000000000", ANY_VERSION).unwrap();
        assert_eq!(count_rejected_creates(&mut session, 2), 1);
        session.create("/lock", VALUE, EPHEMERAL).unwrap();
    });
}
