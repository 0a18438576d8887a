//! Members that start without their `server.` lines, and later return to their ensemble.

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::request::NO_WATCH;
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Crash;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

/// A standalone run has more transactions than the ensemble has meanwhile, so its log would win an election.
const OWN_WRITES: usize = 5;

/// Starts a stopped member as a standalone server, calls `work`, and kills the server.
pub(crate) fn run_standalone(ensemble: &mut SimEnsemble, node: NodeId, work: impl FnOnce(&SimEnsemble)) {
    // The checks would take the server for a second leader.
    ensemble.allow_data_loss();
    ensemble.damage(node, |_| ());

    ensemble.change_setup(|setup| setup.deployment.is_standalone = true);
    ensemble.restart(&[node]);
    work(ensemble);
    ensemble.kill(&[node]);
    ensemble.change_setup(|setup| setup.deployment.is_standalone = false);
}

fn write_alone(ensemble: &mut SimEnsemble, node: NodeId) {
    run_standalone(ensemble, node, |ensemble| {
        for number in 0..OWN_WRITES {
            ensemble.create(node, &format!("/own{number}"), b"");
        }
    });
}

/// Returns three members, of which a stopped follower has written on its own while the others created `/acknowledged`.
/// Also returns that follower.
fn with_diverged_follower(seed: Seed) -> (SimEnsemble, NodeId) {
    let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
    let [leader, follower, _] = ensemble.roles();
    ensemble.create(follower, "/before", b"");
    ensemble.kill(&[follower]);

    write_alone(&mut ensemble, follower);
    ensemble.create(leader, "/acknowledged", b"");
    (ensemble, follower)
}

fn assert_all_have_only_the_writes_of_the_ensemble(ensemble: &SimEnsemble) {
    for node in ensemble.all() {
        let mut session = ensemble.session(node);
        assert!(session.exists("/acknowledged", NO_WATCH).is_ok());
        assert!(session.exists("/own0", NO_WATCH).is_err());
    }
}

fn assert_own_writes_are_kept(ensemble: &SimEnsemble, node: NodeId) {
    let (segment, _) = ensemble.find_in_log(node, "/own0").expect("the write is on the disk");
    assert!(segment.to_string_lossy().contains("/standalone-"), "{segment:?}");
}

/// Regression: the member won the election, and its writes replaced those that the ensemble had acknowledged.
#[test]
fn a_member_with_writes_of_its_own_does_not_vote_until_it_has_the_state_of_the_ensemble() {
    for_seeds(SEEDS, |seed| {
        let (mut ensemble, diverged) = with_diverged_follower(seed.with_log());
        // A start without writes must not hide the earlier ones.
        run_standalone(&mut ensemble, diverged, |_| ());
        let others = ensemble.all_but(&[diverged]);
        ensemble.kill(&others);

        for _ in 0..2 {
            ensemble.spawn(&[diverged, others[0]]);
            ensemble.run_for(INIT_LIMIT);
            assert!(ensemble.status().iter().all(|status| !status.is_serving));
            ensemble.kill(&[diverged, others[0]]);
        }
        ensemble.assert_logged(diverged, "it has run standalone");

        ensemble.restart(&ensemble.all());
        assert_all_have_only_the_writes_of_the_ensemble(&ensemble);

        ensemble.kill(&ensemble.all());
        ensemble.restart(&[diverged, others[0]]);
        assert_own_writes_are_kept(&ensemble, diverged);
    });
}

#[test]
fn the_files_of_a_standalone_run_survive_power_cuts_and_a_later_healing() {
    for_seeds(SEEDS, |seed| {
        let (mut ensemble, diverged) = with_diverged_follower(seed);
        ensemble.spawn(&[diverged]);
        for delay_ms in 1..40 {
            ensemble.run_for(delay_ms * MILLI);
            let power_cut = ensemble.crash(diverged, Crash::Power);
            ensemble.lift(power_cut);
        }
        ensemble.wait_for_agreement();
        assert_all_have_only_the_writes_of_the_ensemble(&ensemble);
        ensemble.run_for(SECOND);

        ensemble.kill(&[diverged]);
        run_standalone(&mut ensemble, diverged, |ensemble| {
            ensemble.create(diverged, "/second", b"");
        });
        ensemble.restart(&[diverged]);
        ensemble.run_for(SECOND);

        assert_own_writes_are_kept(&ensemble, diverged);
        assert!(ensemble.find_in_log(diverged, "/second").is_some());
        assert!(ensemble.session(diverged).exists("/second", NO_WATCH).is_err());
    });
}

/// No member could heal if all of them waited for the others.
#[test]
fn members_that_have_all_run_standalone_without_a_write_elect_a_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/acknowledged", b"");
        ensemble.kill(&ensemble.all());
        for node in ensemble.all() {
            run_standalone(&mut ensemble, node, |_| ());
            run_standalone(&mut ensemble, node, |_| ());
        }

        ensemble.restart(&ensemble.all());
        assert_all_have_only_the_writes_of_the_ensemble(&ensemble);
    });
}

#[test]
fn one_of_two_voters_exits_instead_of_returning_with_writes_of_its_own() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 2, Settings::default());
        ensemble.kill(&[0]);
        write_alone(&mut ensemble, 0);

        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("has run standalone"), "{cause}");
        assert!(cause.contains("ringkeeper recover"), "{cause}");
    });
}
