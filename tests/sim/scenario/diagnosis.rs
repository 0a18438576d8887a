//! The members' own measurements name the cause of a slowdown, and the stages of a write add up to its time.

use std::iter;

use proto::record::ANY_VERSION;
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};
use status::diagnosis::{COMMAND, Cause, Figures, diagnose};

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, for_seeds};

/// Longer than the period of the figures.
const PERIOD: Micros = 13 * SECOND;
/// The delay in each direction of a slow link.
const DELAY: Micros = 30 * MILLI;

/// Writes at `node` for a whole period. Returns the mean time that the client has waited.
fn write_for_a_period(ensemble: &SimEnsemble, node: NodeId) -> Micros {
    let mut session = ensemble.session(node);
    ensemble.four_letter(node, "srst");
    let end = ensemble.now() + PERIOD;
    let mut waits = Vec::new();
    while ensemble.now() < end {
        let sent_at = ensemble.now();
        session.set("/", b"", ANY_VERSION).expect("it serves");
        waits.push(ensemble.now() - sent_at);
        ensemble.run_for(100 * MILLI);
    }
    waits.iter().sum::<Micros>() / waits.len() as Micros
}

fn figures(ensemble: &SimEnsemble, node: NodeId) -> Figures {
    // Unlike a real network, this one can split eleven bytes. The server then answers the first four.
    let mut responses = iter::repeat_with(|| ensemble.four_letter(node, COMMAND)).take(10);
    let response = responses.find(|response| !response.starts_with("Zookeeper version"));
    let response = response.expect("the command arrives in one piece");
    Figures::parse(&response).unwrap_or_else(|| panic!("no figures in {response}"))
}

fn findings(ensemble: &SimEnsemble) -> Vec<(NodeId, Cause)> {
    let nodes = ensemble.roles();
    let by_member = diagnose(&nodes.map(|node| figures(ensemble, node)));
    let mut found = Vec::new();
    for (node, findings) in nodes.into_iter().zip(by_member) {
        found.extend(findings.iter().map(|finding| (node, finding.cause)));
    }
    found
}

/// Regression: the stages of a distant follower added up to a fifteenth of its writes' time.
#[test]
fn a_distant_follower_measures_its_link_and_its_stages_add_up() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, far, _] = ensemble.roles();
        let faults = [
            ensemble.slow_link(leader, far, DELAY),
            ensemble.slow_link(far, leader, DELAY),
        ];
        let waited_us = write_for_a_period(&ensemble, far) as f64;

        let mean_us = |stage| {
            let value = |statistic| ensemble.metric(far, &format!("zk_{statistic}_stage_{stage}_us")) as f64;
            value("sum") / value("cnt")
        };
        let stages_us: f64 = ["forward", "sync", "quorum", "apply", "flush"]
            .map(mean_us)
            .iter()
            .sum();
        // The rest is the client's own round trip.
        assert!(
            (0.9..1.0).contains(&(stages_us / waited_us)),
            "{stages_us} of {waited_us} us"
        );

        let round_trip_ms = figures(&ensemble, far).round_trip_ms().expect("it has a leader");
        assert!((60.0..63.0).contains(&round_trip_ms), "{round_trip_ms} ms");
        assert_eq!(findings(&ensemble), [(far, Cause::Link)]);

        ensemble.lift_all(faults);
        write_for_a_period(&ensemble, far);
        assert_eq!(findings(&ensemble), []);
    });
}

#[test]
fn a_slow_disk_is_named_although_no_write_waits_for_it() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, _, slow] = ensemble.roles();
        ensemble.inject(Fault::SlowDisk { node: slow, times: 100 });

        let waited_us = write_for_a_period(&ensemble, leader);
        assert!(waited_us < 10 * MILLI, "{waited_us} us");
        assert_eq!(findings(&ensemble), [(slow, Cause::Disk)]);
    });
}

#[test]
fn an_idle_ensemble_locates_a_distant_leader() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, first, second] = ensemble.roles();
        ensemble.slow_link(leader, first, DELAY);
        ensemble.slow_link(leader, second, DELAY);

        ensemble.run_for(PERIOD);
        assert_eq!(findings(&ensemble), [(leader, Cause::Link)]);
    });
}
