//! The `wipes` profile. All servers lose power, a majority restarts with empty disks, and they return in any order.
//! Some return only after the others have settled, or not until the fault phase ends.

use support::random::Random;

use super::{Crash, Fault, PlanLimits, PlannedFault};
use crate::choice::shuffled_nodes;
use crate::schedule::{MILLI, Micros};

/// The window within which the servers that return immediately restart.
const QUICK_RESTART_MAX: Micros = 150 * MILLI;

/// Generates one outage, which follows an initial period without faults.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let members = shuffled_nodes(random, limits.servers);
    let majority = members.len() / 2 + 1;
    // At least one member keeps its data.
    let wipes_max = limits.wipes_max.min(members.len() - 1);
    let wiped = (majority + random.below(majority)).min(wipes_max);
    let outage_at = limits.span / 4 + random.bits() % (limits.span / 8);

    let mut faults = Vec::new();
    for (index, node) in members.into_iter().enumerate() {
        let how = if index < wiped { Crash::Wiped } else { Crash::Power };
        let begin = outage_at + random.bits() % (5 * MILLI);
        // One server in ten stays down to the end, half return at once, and the others return later.
        let downtime = match random.below(10) {
            0 => limits.span,
            1..6 => random.bits() % QUICK_RESTART_MAX,
            _ => random.bits() % (limits.span / 2),
        };
        let end = (begin + 10 * MILLI + downtime).min(limits.span);
        faults.push(PlannedFault::new(begin, end, Fault::crash(node, how)));
    }
    faults
}
