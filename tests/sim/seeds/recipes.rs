//! Runs a few seeds of every recipe, and checks that injected bugs are detected.

use client::injected_bug::InjectedClientBug;

use sim::ensemble::users::trial::RecipeTrial;
use sim::ensemble::users::{ClientBug, Recipe};
use sim::faults::Profile;
use sim::run::assert_passes;

use crate::find_bug;

/// The number of seeds for each recipe and profile.
const SEEDS: u64 = 8;
/// The number of seeds within which each injected bug must be detected.
const SEEDS_MAX: u64 = 400;

#[test]
fn recipes_keep_their_guarantees_under_faults() {
    for recipe in Recipe::ALL {
        for profile in [Profile::Chaos, Profile::Partitions, Profile::Clocks] {
            let trial = RecipeTrial {
                recipe: Some(recipe),
                profile,
                bug: None,
            };
            println!("{trial:?}");
            assert_passes(&trial, 1..=SEEDS);
        }
    }
}

#[test]
fn injected_bugs_are_detected() {
    let blind = ClientBug::Session(InjectedClientBug::RepeatsBlindly);
    let wrong_watch = ClientBug::Session(InjectedClientBug::WatchesTheParent);
    let cases = [
        (Recipe::Lock, blind, 60),
        (Recipe::Lock, wrong_watch, 3),
        (Recipe::Lock, ClientBug::NoFencing, 37),
        (Recipe::Election, blind, 60),
        (Recipe::Election, wrong_watch, 3),
        (Recipe::Semaphore, blind, 5),
        (Recipe::Counter, blind, 3),
        (Recipe::Queue, blind, 2),
        (Recipe::Topic, blind, 5),
        (Recipe::Topic, wrong_watch, 1),
        (Recipe::Barrier, wrong_watch, 1),
        (Recipe::Cache, ClientBug::TornRead, 7),
        (Recipe::Candidate, blind, 3),
    ];

    for (recipe, mistake, known_seed) in cases {
        // A request is repeated only if its reply is lost, which frequent elections make likely.
        let profile = if mistake == blind {
            Profile::Elections
        } else {
            Profile::Partitions
        };
        let trial = RecipeTrial {
            recipe: Some(recipe),
            profile,
            bug: Some(mistake),
        };
        println!("{trial:?}");
        let found = find_bug(&trial, known_seed, 1..=SEEDS_MAX);
        assert!(
            found.is_some(),
            "{recipe:?} with {mistake:?} was not detected in {SEEDS_MAX} seeds"
        );
    }
}
