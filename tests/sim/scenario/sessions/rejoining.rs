//! The sessions of a follower that loses its leader again and again, and rejoins it each time.

use proto::record::NO_WATCH;
use support::wire::{code, opcode};

use crate::ensemble::{Session, Settings, SimEnsemble};
use crate::request::{self, EPHEMERAL};
use crate::{SEEDS, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const TIMEOUT_MS: i32 = 6000;
const TIMEOUT: Micros = TIMEOUT_MS as Micros * MILLI;
const TICK: Micros = 2 * SECOND;
/// Long enough for the follower to leave its leader.
const CUT: Micros = 800 * MILLI;

fn take_lock(ensemble: &SimEnsemble, node: NodeId) -> Session {
    let mut holder = ensemble.session_with_timeout(node, TIMEOUT_MS);
    holder.create("/lock", b"", EPHEMERAL).expect("the lock is free");
    holder
}

/// Regression: the leader took the claim of a session for its activity, so a dead client kept its lock for ever.
#[test]
fn a_silent_session_ends_in_time() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut rival = ensemble.session(leader);
        let _holder = take_lock(&ensemble, follower);

        let period = (TIMEOUT + TICK) / 2;
        for _ in 0..2 {
            ensemble.run_for(period - CUT - SECOND);
            let cut = ensemble.isolate(follower);
            ensemble.run_for(CUT);
            ensemble.lift(cut);
            ensemble.run_for(SECOND);
        }
        ensemble.run_for(100 * MILLI);
        assert_eq!(rival.exists("/lock", NO_WATCH).err(), Some(code::NO_NODE));
        assert_eq!(ensemble.wait_for_agreement(), leader);
    });
}

/// The follower answers each ping just after its link was cut, so no ordinary report reaches the leader.
#[test]
fn a_session_lives_although_all_its_reports_are_lost() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut holder = take_lock(&ensemble, follower);

        for _ in 0..10 {
            ensemble.run_for(TIMEOUT / 3 - CUT);
            let cut = ensemble.isolate(follower);
            holder
                .call(opcode::PING, &[])
                .expect("the follower suspects nothing yet");
            ensemble.run_for(CUT);
            ensemble.lift(cut);
        }
        let exists = request::read("/lock", NO_WATCH);
        let found = ensemble.session(leader).call(opcode::EXISTS, &exists);
        assert_eq!(found.err(), None);
    });
}
