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

/// Each bug, a seed of the `crashes` profile that found it before, and the number of seeds within which it must be
/// found.
const FOUND_WITHIN: [(Bug, u64, u64); 10] = [
    (Bug::AckBeforeDisk, 134, 3_000),
    (Bug::ForgetPromise, 3_878, 10_000),
    (Bug::ForgetAccepted, 22, 100),
    (Bug::MinorityQuorum, 33, 100),
    (Bug::IgnoreAcceptedValue, 4, 50),
    (Bug::LowestAccepted, 115, 1_000),
    (Bug::AcceptBelowPromise, 8, 200),
    (Bug::PromiseBelow, 62, 500),
    (Bug::CountAnyBallot, 5_672, 20_000),
    (Bug::ReuseBallot, 481, 3_000),
];

#[test]
fn every_bug_is_found() {
    let tried: Vec<Bug> = FOUND_WITHIN.iter().map(|(bug, ..)| *bug).chain(RARE).collect();
    assert_eq!(tried, Bug::ALL);

    let mut missed = Vec::new();
    for (bug, known_seed, seeds) in FOUND_WITHIN {
        let trial = PaxosTrial {
            profile: Profile::Crashes,
            bug,
        };
        let candidates = std::iter::once(known_seed).chain(1..=seeds);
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
