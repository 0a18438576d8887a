//! The `rolling` profile: each member in turn is killed and restarted, and each is frozen once.
//!
//! Invariant: one member fails at a time, and it has at least half of its round to recover before the next one fails.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::schedule::Micros;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut waiting = Vec::new();
    for node in 0..limits.servers {
        let how = if random.chance(25) {
            Crash::Power
        } else {
            Crash::Process
        };
        let when = if random.chance(50) {
            CrashPoint::Now
        } else {
            CrashPoint::MidTurn(random.below(4))
        };
        waiting.extend([Fault::Crash { node, how, when }, Fault::Pause { node }]);
    }
    let rounds = waiting.len() as Micros;
    let half = limits.span / rounds / 2;
    let plan = |round| {
        let begin = (2 * round + 1) * half;
        let end = begin + half / 8 + random.bits() % (half - half / 8);
        PlannedFault {
            begin,
            end,
            fault: waiting.swap_remove(random.below(waiting.len())),
        }
    };
    (0..rounds).map(plan).collect()
}
