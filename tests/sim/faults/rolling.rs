//! The `rolling` profile: each member in turn is killed and restarted, and each is frozen once.
//!
//! Invariant: one member fails at a time, and it has at least half of its round to recover before the next one fails.

use support::random::Random;

use super::draw::OUTPUTS_BEFORE_CRASH;
use super::ranges::RandomRanges;
use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::schedule::Micros;

/// The percentage of crashes that are power failures. The others kill the process.
const POWER_FAILURE_PERCENT: usize = 25;
/// The percentage of crashes that happen at once. The others happen in the middle of a turn.
const IMMEDIATE_CRASH_PERCENT: usize = 50;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut unplanned = Vec::new();
    for node in 0..limits.servers {
        let how = if random.chance(POWER_FAILURE_PERCENT) {
            Crash::Power
        } else {
            Crash::Process
        };
        let when = if random.chance(IMMEDIATE_CRASH_PERCENT) {
            CrashPoint::Now
        } else {
            CrashPoint::MidTurn(random.number_in(OUTPUTS_BEFORE_CRASH))
        };
        unplanned.extend([Fault::Crash { node, how, when }, Fault::Pause { node }]);
    }

    let rounds = unplanned.len() as Micros;
    let half_round = limits.span / rounds / 2;
    let duration_min = half_round / 8;

    let mut faults = Vec::new();
    for round in 0..rounds {
        // The first half of a round is free of faults, so that the previous member recovers.
        let round_begins = round * 2 * half_round;
        let begin = round_begins + half_round;
        let end = begin + random.micros_in(duration_min..half_round);
        let fault = unplanned.swap_remove(random.below(unplanned.len()));
        faults.push(PlannedFault::new(begin, end, fault));
    }
    faults
}
