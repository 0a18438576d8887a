//! Members leave an elected leader that they cannot reach, long before `initLimit`.

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::faults::Fault;
use sim::schedule::{MILLI, SECOND};

/// Regression: in a rolling update, the leader handed over to a member whose new address the others did not know yet.
/// That member also won the next election, and its voters dialled the old address until `initLimit`.
#[test]
fn a_successor_with_a_stale_address_is_replaced() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::default());
        ensemble.restart(&[0, 1]);
        for node in [0, 1] {
            ensemble.inject(Fault::StaleDns { node, target: 2 });
        }
        ensemble.restart(&[2]);
        ensemble.session(2).create("/before", b"", 0).expect("it is new");
        let (leader, began) = (ensemble.wait_for_agreement(), ensemble.now());
        ensemble.terminate(leader);
        ensemble.spawn(&[leader]);
        assert_ne!(ensemble.wait_for_agreement(), 2);
        assert!(ensemble.now() - began < INIT_LIMIT / 3, "{} µs", ensemble.now() - began);
    });
}

/// Regression: the votes and pings of such a leader kept its voters waiting until `initLimit`. The fault begins at each
/// step of the election and of the new term. The remaining members are a bare quorum, so all of them must leave.
#[test]
fn a_leader_that_can_send_but_not_receive_is_replaced() {
    const DEAF: usize = 3;
    for_seeds(2, |seed| {
        for step in 0..14 {
            let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
            assert_eq!(ensemble.wait_for_agreement(), 4);
            ensemble.run_for(SECOND);
            // The leader hears member 1 earlier than the others, so that only that member may have completed a step.
            for (from, delay_ms) in [(0, 10), (1, 40), (2, 40)] {
                ensemble.inject(Fault::SlowLink { from, to: DEAF, extra_us: delay_ms * MILLI });
            }
            ensemble.kill(&[4]);
            ensemble.run_for((1 + 20 * step) * MILLI);
            ensemble.inject(Fault::OneWay { from: 0b111, to: 1 << DEAF });
            let took = ensemble.wait_for("other leader", |servers| servers[..DEAF].iter().any(|server| server.leads));
            assert!(took < INIT_LIMIT / 3, "step {step}: {took} µs");
        }
    });
}
