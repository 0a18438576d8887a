//! Runs a few seeds of every recipe, and checks that injected bugs are detected. Use `sim/main.rs` to run more.

use client::injected_bug::InjectedClientBug;

use super::trial::RecipeTrial;
use super::{ClientBug, Recipe};
use crate::faults::Profile;
use crate::run::{Range, run_seeds};

const SEEDS: u64 = 20;
/// The number of seeds within which each injected bug must be detected.
const SEEDS_MAX: u64 = 400;

#[test]
fn recipes_keep_their_guarantees_under_faults() {
    for recipe in Recipe::ALL {
        for profile in [Profile::Chaos, Profile::Partitions, Profile::Clocks] {
            let trial = RecipeTrial { recipe: Some(recipe), profile, mistake: None };
            if let Some(failure) = run_seeds(&trial, &Range { first: 1, seeds: SEEDS, jobs: 2 }).failure {
                panic!("{recipe:?}, {} seed {}: {}\n{}", profile.name(), failure.seed, failure.message, failure.plan);
            }
        }
    }
}

#[test]
fn injected_bugs_are_detected() {
    let blind = ClientBug::Session(InjectedClientBug::RepeatsBlindly);
    let wrong_watch = ClientBug::Session(InjectedClientBug::WatchesTheParent);
    for (recipe, mistake) in [
        (Recipe::Lock, blind),
        (Recipe::Lock, wrong_watch),
        (Recipe::Lock, ClientBug::NoFencing),
        (Recipe::Election, blind),
        (Recipe::Election, wrong_watch),
        (Recipe::Semaphore, blind),
        (Recipe::Counter, blind),
        (Recipe::Queue, blind),
        (Recipe::Topic, blind),
        (Recipe::Topic, wrong_watch),
        (Recipe::Barrier, wrong_watch),
    ] {
        let trial = RecipeTrial { recipe: Some(recipe), profile: Profile::Partitions, mistake: Some(mistake) };
        let found = run_seeds(&trial, &Range { first: 1, seeds: SEEDS_MAX, jobs: 2 }).failure;
        assert!(found.is_some(), "{recipe:?} with {mistake:?} was not detected in {SEEDS_MAX} seeds");
    }
}
