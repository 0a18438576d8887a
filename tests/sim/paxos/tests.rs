//! Checks that Paxos is correct under every profile, and that each injected bug is detected.

use super::trial::PaxosTrial;
use super::*;
use crate::faults::Profile;
use crate::run::{Trial, assert_passes, first_failure};
use crate::trace::Detail;

#[test]
fn members_agree_under_every_profile() {
    for profile in Profile::ALL {
        let trial = PaxosTrial {
            profile,
            bug: Bug::None,
        };
        assert_passes(&trial, 1..=60);
    }
}

#[test]
fn a_run_is_the_same_every_time() {
    for profile in Profile::ALL {
        let trial = PaxosTrial {
            profile,
            bug: Bug::None,
        };
        for seed in 1..20 {
            let play = |detail| trial.play(seed, trial.plan(seed), detail).trace;
            let silent = play(Detail::Nothing);
            let traced = play(Detail::Messages);
            assert_eq!(silent.fingerprint(), traced.fingerprint(), "{} {seed}", profile.name());
            assert_eq!(silent.events(), traced.events());
        }
    }
}

/// Bugs that are too rare for a regular test. `ForgetRound` needs about 20,000 seeds of the `crashes` profile: from
/// four starting seeds, 20,000 runs found it twice (18571, 2727) and missed it twice. Use `sim --bug ForgetRound` to
/// search for it.
const RARE: [Bug; 1] = [Bug::ForgetRound];

/// How a bug is searched for under the `crashes` profile.
struct Search {
    bug: Bug,
    /// A seed that has found the bug before. It is tried first.
    known_seed: u64,
    /// The number of seeds within which the bug must be found.
    seeds_max: u64,
}

const SEARCHES: [Search; 10] = [
    Search {
        bug: Bug::AckBeforeDisk,
        known_seed: 134,
        seeds_max: 3_000,
    },
    Search {
        bug: Bug::ForgetPromise,
        known_seed: 3_878,
        seeds_max: 10_000,
    },
    Search {
        bug: Bug::ForgetAccepted,
        known_seed: 22,
        seeds_max: 100,
    },
    Search {
        bug: Bug::MinorityQuorum,
        known_seed: 33,
        seeds_max: 100,
    },
    Search {
        bug: Bug::IgnoreAcceptedValue,
        known_seed: 4,
        seeds_max: 50,
    },
    Search {
        bug: Bug::LowestAccepted,
        known_seed: 115,
        seeds_max: 1_000,
    },
    Search {
        bug: Bug::AcceptBelowPromise,
        known_seed: 8,
        seeds_max: 200,
    },
    Search {
        bug: Bug::PromiseBelow,
        known_seed: 62,
        seeds_max: 500,
    },
    Search {
        bug: Bug::CountAnyBallot,
        known_seed: 5_672,
        seeds_max: 20_000,
    },
    Search {
        bug: Bug::ReuseBallot,
        known_seed: 481,
        seeds_max: 3_000,
    },
];

#[test]
fn every_bug_is_found() {
    let tried: Vec<Bug> = SEARCHES.iter().map(|search| search.bug).chain(RARE).collect();
    assert_eq!(tried, Bug::ALL);

    let mut missed = Vec::new();
    for Search {
        bug,
        known_seed,
        seeds_max,
    } in SEARCHES
    {
        let trial = PaxosTrial {
            profile: Profile::Crashes,
            bug,
        };
        let candidates = std::iter::once(known_seed).chain(1..=seeds_max);
        match first_failure(&trial, candidates) {
            Some((seed, message)) => {
                // Each bug must break agreement. A liveness failure would mean that it is not the intended bug.
                assert!(message.starts_with("agreement"), "{bug:?}, seed {seed}: {message}");
                println!("{bug:?}: seed {seed}: {message}");
            }
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
