//! Kinds of random choices that fault plans, workloads and the simulated hardware share.
//!
//! Invariant: each function takes a fixed sequence of numbers from the generator. Changing that sequence changes the
//! run of every seed, and therefore every fingerprint.

use support::random::Random;

use crate::network::NodeId;
use crate::schedule::Micros;

/// A duration that is uniformly distributed in `min..min + spread`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RandomDuration {
    pub(crate) min: Micros,
    pub(crate) spread: Micros,
}

impl RandomDuration {
    /// Draws one duration.
    pub(crate) fn draw(self, random: &mut Random) -> Micros {
        self.min + random.bits() % self.spread
    }
}

/// Picks one of `choices`, each with a probability that is proportional to its weight.
pub(crate) fn pick_weighted<T: Copy, const N: usize>(random: &mut Random, choices: [(T, u32); N]) -> T {
    let weights = choices.map(|(_, weight)| weight);
    let (choice, _) = choices[random.weighted(&weights)];
    choice
}

/// Returns the first `count` nodes in a random order.
pub(crate) fn shuffled_nodes(random: &mut Random, count: usize) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = (0..count).collect();
    for index in (1..count).rev() {
        nodes.swap(index, random.below(index + 1));
    }
    nodes
}
