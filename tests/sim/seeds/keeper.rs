//! Runs a few seeds of every profile with ClickHouse Keeper's extensions, and checks that injected bugs are found.

use sim::ensemble::keeper::KeeperTrial;
use sim::ensemble::proxied::bugs::ProxyBug;
use sim::faults::Profile;
use sim::run::assert_passes;

use crate::find_bug;

/// The number of seeds for each profile.
const SEEDS: u64 = 2;

/// Asserts that `check` reports the bug. Only even seeds have proxies.
fn assert_is_found(bug: ProxyBug, profile: Profile, known_seed: u64, check: &str) {
    let trial = KeeperTrial::new(profile, Some(bug));
    let found = find_bug(&trial, known_seed, (2..200).step_by(2));
    let (seed, message) = found.expect("some seed fails");
    assert!(message.starts_with(check), "seed {seed}: {message}");
}

#[test]
fn the_extensions_keep_the_guarantees_under_every_profile() {
    let profiles = Profile::ALL
        .into_iter()
        .filter(|profile| *profile != Profile::Operators);
    for (index, profile) in (0..).zip(profiles) {
        println!("{}", profile.name());
        let trial = KeeperTrial::new(profile, None);
        let first_seed = index * SEEDS + 1;
        assert_passes(&trial, first_seed..first_seed + SEEDS);
    }
}

#[test]
fn a_move_that_loses_the_extensions_is_found() {
    let known_seed = 10;
    assert_is_found(ProxyBug::ForgetsFlags, Profile::Failovers, known_seed, "dialect");
}

#[test]
fn a_recursive_delete_that_leaves_znodes_behind_is_found() {
    let known_seed = 16;
    assert_is_found(ProxyBug::RemovesPartly, Profile::Calm, known_seed, "effects");
}
