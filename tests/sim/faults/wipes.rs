//! The `wipes` profile. All servers lose power, a majority restarts with empty disks, and they return in any order.
//! Some return only after the others have settled, or not until the fault phase ends.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};

/// The window within which the servers that return immediately restart.
const TOGETHER: Micros = 150 * MILLI;

/// Generates one outage, which follows an initial period without faults.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut members: Vec<NodeId> = (0..limits.servers).collect();
    for place in (1..members.len()).rev() {
        members.swap(place, random.below(place + 1));
    }
    let majority = members.len() / 2 + 1;
    let wiped = (majority + random.below(members.len() / 2 + 1))
        .min(members.len() - 1)
        .min(limits.wipes_max);
    let outage = limits.span / 4 + random.bits() % (limits.span / 8);
    let planned = |(place, node): (usize, NodeId)| {
        let how = if place < wiped { Crash::Wiped } else { Crash::Power };
        let begin = outage + random.bits() % (5 * MILLI);
        let away = match random.below(10) {
            0 => limits.span,
            1..6 => random.bits() % TOGETHER,
            _ => random.bits() % (limits.span / 2),
        };
        let end = (begin + 10 * MILLI + away).min(limits.span);
        PlannedFault {
            begin,
            end,
            fault: Fault::Crash {
                node,
                how,
                when: CrashPoint::Now,
            },
        }
    };
    members.into_iter().enumerate().map(planned).collect()
}
