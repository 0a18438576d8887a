//! Runs a few seeds of every recipe, and checks that injected bugs are detected.

use sim::ensemble::users::tampering::SessionBug;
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

/// A counter sets no watch, so this bug only changes its xids. That must not count as a detection below.
#[test]
fn tampering_alone_breaks_nothing() {
    let trial = RecipeTrial {
        recipe: Some(Recipe::Counter),
        profile: Profile::Partitions,
        bug: Some(ClientBug::Session(SessionBug::WatchesTheParent)),
    };
    assert_passes(&trial, 1..=SEEDS);
}

#[test]
fn injected_bugs_are_detected() {
    let blind_retry = ClientBug::Session(SessionBug::RepeatsBlindly);
    let wrong_watch = ClientBug::Session(SessionBug::WatchesTheParent);
    // Each case has the recipe, the injected bug, a seed that is known to find it, and the check that reports it.
    let cases = [
        (Recipe::Lock, blind_retry, 1, "liveness"),
        (Recipe::Lock, wrong_watch, 3, "liveness"),
        (Recipe::Lock, ClientBug::NoFencing, 30, "fencing"),
        (Recipe::Election, blind_retry, 1, "liveness"),
        (Recipe::Election, wrong_watch, 3, "liveness"),
        (Recipe::Semaphore, blind_retry, 4, "liveness"),
        (Recipe::Counter, blind_retry, 3, "counting"),
        // In most seeds, the confused producer first asks for a znode's kind, which the model of replies lacks.
        (Recipe::Queue, blind_retry, 5, "queue"),
        (Recipe::Topic, blind_retry, 1, "topic"),
        (Recipe::Barrier, wrong_watch, 1, "liveness"),
        (Recipe::Cache, ClientBug::TornRead, 9, "cache"),
        (Recipe::Candidate, blind_retry, 5, "liveness"),
    ];

    for (recipe, mistake, known_seed, check) in cases {
        let trial = RecipeTrial {
            recipe: Some(recipe),
            profile: Profile::Partitions,
            bug: Some(mistake),
        };
        println!("{trial:?}");
        let (seed, message) = find_bug(&trial, known_seed, 1..=SEEDS_MAX).expect("some seed fails");
        assert!(message.starts_with(check), "seed {seed}: {message}");
    }
}
