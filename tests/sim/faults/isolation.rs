//! The `isolation` profile, for stale answers of a deposed leader. In each round one member is cut off from the other
//! members, but not from the clients, for longer than the others need to elect a leader.
//!
//! A leader that keeps running resigns before it is replaced. It is therefore often paused, and then resumes with the
//! requests that arrived after its successor's writes.

use support::random::Random;

use super::{Fault, PlanLimits, PlannedFault};
use crate::network::NodeSet;
use crate::schedule::{MILLI, Micros};

/// The duration of a cut and of the pause at its start: the minimum and the random spread.
const CUT: (Micros, Micros) = (900 * MILLI, 300 * MILLI);
const PAUSE: (Micros, Micros) = (450 * MILLI, 400 * MILLI);
/// The time before each cut, in which members join and clients connect.
const REST: Micros = 500 * MILLI;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    let servers: NodeSet = (1 << limits.servers) - 1;
    let mut begin = REST;
    // The first election favours the highest id, and each later one the highest of the others.
    for node in (0..limits.servers).rev().take(2).cycle() {
        if begin + CUT.0 > limits.span {
            break;
        }
        let end = (begin + CUT.0 + random.bits() % CUT.1).min(limits.span);
        // Sometimes a learner stays with it, and forwards syncs to it.
        let one = (1 << node) | NodeSet::from(limits.servers > 3 && random.chance(30));
        faults.push(PlannedFault {
            begin,
            end,
            fault: Fault::Partition {
                one,
                other: servers & !one,
            },
        });
        if random.chance(70) {
            let end = begin + PAUSE.0 + random.bits() % PAUSE.1;
            faults.push(PlannedFault {
                begin,
                end,
                fault: Fault::Pause { node },
            });
        }
        begin = end + REST;
    }
    faults
}
