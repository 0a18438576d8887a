//! The `wipes` profile. All servers lose power, a majority restarts with empty disks, and they return in any order.
//! Some return only after the others have settled, or not until the fault phase ends.

use support::random::Random;

use super::ranges::RandomRanges;
use super::{Crash, Fault, PlanLimits, PlannedFault};
use crate::choice::shuffled_nodes;
use crate::schedule::{MILLI, Micros};

/// The window within which the servers that return immediately restart.
const QUICK_RESTART_MAX: Micros = 150 * MILLI;

/// The window within which all servers lose power.
const OUTAGE_SPREAD: Micros = 5 * MILLI;
/// The shortest downtime. It exceeds [`OUTAGE_SPREAD`], so that all servers are down at once.
const DOWNTIME_MIN: Micros = 10 * MILLI;

/// Generates one outage, which follows an initial period without faults.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let members = shuffled_nodes(random, limits.servers);
    let majority = members.len() / 2 + 1;
    // A majority or more is wiped, within the limit of the plan. At least one member keeps its data.
    let wipes_max = limits.wipes_max.min(members.len() - 1);
    let wiped = (majority + random.below(majority)).min(wipes_max);

    let calm_time = limits.span / 4;
    let outage_window = limits.span / 8;
    let late_restart_max = limits.span / 2;
    let outage_at = random.micros_in(calm_time..calm_time + outage_window);

    let mut faults = Vec::new();
    for (index, node) in members.into_iter().enumerate() {
        let how = if index < wiped { Crash::Wiped } else { Crash::Power };
        let begin = outage_at + random.micros_in(0..OUTAGE_SPREAD);
        // One server in ten stays down to the end, half return at once, and the others return later.
        let extra_downtime = match random.below(10) {
            0 => limits.span,
            1..6 => random.micros_in(0..QUICK_RESTART_MAX),
            _ => random.micros_in(0..late_restart_max),
        };
        let end = (begin + DOWNTIME_MIN + extra_downtime).min(limits.span);
        faults.push(PlannedFault::new(begin, end, Fault::crash(node, how)));
    }
    faults
}
