//! The `rolling` profile: each member in turn is killed and restarted, and each is frozen once.
//!
//! Invariant: one member fails at a time, and it has at least half of its round to recover before the next one fails.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::choice::RandomDuration;
use crate::schedule::Micros;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut unplanned = Vec::new();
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
        unplanned.extend([Fault::Crash { node, how, when }, Fault::Pause { node }]);
    }

    let rounds = unplanned.len() as Micros;
    let half_round = limits.span / rounds / 2;
    let duration = RandomDuration {
        min: half_round / 8,
        spread: half_round - half_round / 8,
    };

    let mut faults = Vec::new();
    for round in 0..rounds {
        // The first half of a round is free of faults, so that the previous member recovers.
        let round_begins = round * 2 * half_round;
        let begin = round_begins + half_round;
        let end = begin + duration.draw(random);
        let fault = unplanned.swap_remove(random.below(unplanned.len()));
        faults.push(PlannedFault::new(begin, end, fault));
    }
    faults
}
