//! Runs a few seeds of every recipe, and checks that injected bugs are detected.

use client::injected_bug::InjectedClientBug;

use sim::ensemble::users::trial::RecipeTrial;
use sim::ensemble::users::{ClientBug, Recipe};
use sim::faults::Profile;
use sim::run::{assert_passes, first_failure};

const SEEDS: u64 = 8;
/// The number of seeds within which each injected bug must be detected.
const SEEDS_MAX: u64 = 400;

#[test]
fn recipes_keep_their_guarantees_under_faults() {
    for recipe in Recipe::ALL {
        for profile in [Profile::Chaos, Profile::Partitions, Profile::Clocks] {
            let trial = RecipeTrial { recipe: Some(recipe), profile, mistake: None };
            println!("{trial:?}");
            assert_passes(&trial, 1..=SEEDS);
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
        (Recipe::Cache, ClientBug::TornRead),
        (Recipe::Candidate, blind),
    ] {
        // A request is repeated only if its reply is lost, which frequent elections make likely.
        let profile = if mistake == blind { Profile::Elections } else { Profile::Partitions };
        let trial = RecipeTrial { recipe: Some(recipe), profile, mistake: Some(mistake) };
        let found = first_failure(&trial, 1..=SEEDS_MAX);
        assert!(found.is_some(), "{recipe:?} with {mistake:?} was not detected in {SEEDS_MAX} seeds");
    }
}
