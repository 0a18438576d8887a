//! Runs a few seeds of every profile with ClickHouse Keeper's extensions, and checks that injected bugs are found.

use std::collections::BTreeSet;

use support::wire::code::{NO_NODE, NODE_EXISTS, NOT_EMPTY};

use sim::ensemble::keeper::wire::{CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, FILTERED_LIST, REMOVE_RECURSIVE};
use sim::ensemble::keeper::{KeeperTrial, Reached};
use sim::ensemble::proxied::bugs::ProxyBug;
use sim::faults::Profile;
use sim::run::assert_passes;

use crate::find_bug;

/// The number of seeds for each profile.
const SEEDS: u64 = 2;

/// Asserts that `check` reports the bug. Only even seeds have proxies.
fn is_found(bug: ProxyBug, profile: Profile, known_seed: u64, check: &str) {
    let found = find_bug(&KeeperTrial::new(profile, Some(bug)), known_seed, (2..200).step_by(2));
    let (seed, message) = found.expect("some seed fails");
    assert!(message.starts_with(check), "seed {seed}: {message}");
}

/// A filtered list that is not alone is in Keeper's multiRead, which is the fifth extension.
#[test]
fn seeds_reach_every_extension_and_keep_the_guarantees() {
    let mut reached = BTreeSet::new();
    for (index, profile) in (0..).zip(Profile::ALL) {
        println!("{}", profile.name());
        let trial = KeeperTrial::new(profile, None);
        assert_passes(&trial, index * SEEDS + 1..=(index + 1) * SEEDS);
        reached.extend(trial.reached());
    }
    for (opcode, err) in [
        (FILTERED_LIST, NO_NODE),
        (CHECK_NOT_EXISTS, NODE_EXISTS),
        (CREATE_IF_NOT_EXISTS, NO_NODE),
        (REMOVE_RECURSIVE, NOT_EMPTY),
    ] {
        for (is_alone, is_proxied) in [(false, false), (false, true), (true, false), (true, true)] {
            for kind in [None, Some(err)].map(|err| Reached { opcode, is_alone, err, is_proxied }) {
                assert!(reached.contains(&kind), "no seed has {kind:?}");
            }
        }
    }
}

#[test]
fn a_move_that_loses_the_extensions_is_found() {
    is_found(ProxyBug::ForgetsFlags, Profile::Failovers, 2, "panicked: dialect");
}

#[test]
fn a_recursive_delete_that_leaves_znodes_behind_is_found() {
    is_found(ProxyBug::RemovesPartly, Profile::Calm, 2, "effects");
}
