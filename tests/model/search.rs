//! Searches the states of a model, and checks the result.
//!
//! The search is breadth-first, on one thread and without a time limit, so its result is the same in every run.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

/// Asserts that every invariant holds in all states, and that each `sometimes` property holds in one.
///
/// `states` is the expected number of states. It reveals a change that makes the search smaller by accident.
pub(crate) fn assert_safe<M>(model: M, states: usize)
where
    M: Model<State: Hash + Clone + Debug + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>,
    M: Send + Sync + 'static,
{
    let checker = model
        .checker()
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();

    let (invariants, examples): (Vec<_>, Vec<_>) = checker
        .model()
        .properties()
        .into_iter()
        .partition(|property| property.expectation == Expectation::Always);
    for Property { name, .. } in invariants {
        if let Some(path) = checker.discovery(name) {
            panic!("\"{name}\" is violated after {:?}", path.into_actions());
        }
    }
    for Property { name, .. } in examples {
        assert!(checker.discovery(name).is_some(), "\"{name}\" is never reached");
    }

    assert_eq!(
        checker.unique_state_count(),
        states,
        "the number of states has changed: update README.md too"
    );
}

/// Asserts that a reachable state violates `invariant`, and prints the shortest path to such a state.
pub(crate) fn assert_violates<M>(model: M, invariant: &'static str)
where
    M: Model<State: Hash + Clone + Debug + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>,
    M: Send + Sync + 'static,
{
    let checker = model
        .checker()
        .finish_when(HasDiscoveries::AllOf([invariant].into()))
        .spawn_bfs()
        .join();
    let path = checker
        .discovery(invariant)
        .unwrap_or_else(|| panic!("\"{invariant}\" holds in every state"));
    println!("\"{invariant}\" is violated after {:?}", path.into_actions());
}
