//! Runs a few seeds of every profile. Use `sim/main.rs` to run more.

use super::forger::ForgedTrial;
use super::trial::{EnsembleTrial, StaleListTrial};
use crate::faults::Profile;
use crate::run::{Range, Trial, run_seeds};
use crate::trace::Detail;

/// The number of seeds per profile.
const SEEDS: u64 = 50;

#[test]
fn an_ensemble_keeps_its_guarantees_under_every_profile() {
    for profile in Profile::ALL {
        let summary = run_seeds(&EnsembleTrial { profile }, &Range { first: 1, seeds: SEEDS, jobs: 2 });
        if let Some(failure) = summary.failure {
            panic!("{} seed {}: {}\n{}", profile.name(), failure.seed, failure.message, failure.plan);
        }
    }
}

#[test]
fn a_forged_confirmation_is_found_as_a_stale_sync() {
    let summary = run_seeds(&ForgedTrial { profile: Profile::Isolation }, &Range { first: 1, seeds: 500, jobs: 2 });
    let failure = summary.failure.expect("a deposed leader answers a sync");
    assert!(failure.message.starts_with("stale sync"), "seed {}: {}", failure.seed, failure.message);
}

#[test]
fn a_member_that_trusts_a_stale_list_is_found() {
    let summary = run_seeds(&StaleListTrial, &Range { first: 1, seeds: 200, jobs: 2 });
    let failure = summary.failure.expect("a member votes without the list in effect");
    assert!(failure.message.contains("member lists"), "seed {}: {}", failure.seed, failure.message);
}

#[test]
fn a_seed_determines_the_run() {
    let trial = EnsembleTrial { profile: Profile::Chaos };
    for seed in 1..4 {
        let play = |detail| trial.play(seed, trial.plan(seed), detail).trace;
        let (one, other) = (play(Detail::Nothing), play(Detail::Messages));
        assert_eq!((one.events(), one.fingerprint()), (other.events(), other.fingerprint()));
    }
}
