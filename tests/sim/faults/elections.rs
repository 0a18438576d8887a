//! The `elections` profile. Every few hundred milliseconds a different set of members is connected, usually a bare
//! majority. Each term therefore depends on the state that a few members carry over from the previous one, and some of
//! those crash during the transition.
//!
//! The crashes are aimed at the few disk operations that promise an epoch, adopt or truncate a history, or install a
//! snapshot. A crash at a random time would hit these only once in a few thousand runs.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::network::{NodeId, NodeSet};
use crate::schedule::{MILLI, Micros};

/// The duration of a round: the minimum and the random spread. An election alone takes about 100 ms.
const ROUND: (Micros, Micros) = (150 * MILLI, 700 * MILLI);

/// An aimed crash happens within this many disk operations of the start of a critical disk update.
const OPERATIONS: usize = 10;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    let mut begin = random.bits() % ROUND.1;
    while begin < limits.span {
        let end = (begin + ROUND.0 + random.bits() % ROUND.1).min(limits.span);
        if end - begin > 10 * MILLI {
            round(random, limits, begin, end, &mut faults);
        }
        begin = end;
    }
    faults
}

fn round(random: &mut Random, limits: &PlanLimits, begin: Micros, end: Micros, faults: &mut Vec<PlannedFault>) {
    let mut members: Vec<NodeId> = (0..limits.servers).collect();
    for place in (1..members.len()).rev() {
        members.swap(place, random.below(place + 1));
    }
    let absent_len = (members.len() - 1) / 2;
    let (absent, present) = members.split_at(if random.chance(80) { absent_len } else { 0 });
    let mut plan = |begin, end, fault| faults.push(PlannedFault { begin, end, fault });
    let set = |members: &[NodeId]| members.iter().fold(0, |set: NodeSet, member| set | 1 << member);
    match random.below(4) {
        _ if absent.is_empty() => {}
        0 | 1 => plan(
            begin,
            end,
            Fault::Partition {
                one: set(present),
                other: set(absent),
            },
        ),
        2 => {
            for &node in absent.iter() {
                plan(begin, end, Fault::Pause { node });
            }
        }
        _ => {
            let fault = |node| Fault::Crash {
                node,
                how: Crash::Power,
                when: CrashPoint::Now,
            };
            for &node in absent.iter() {
                plan(begin, end, fault(node));
            }
        }
    }
    let len = end - begin;
    for &node in present {
        if random.chance(40) {
            let how = if random.chance(70) {
                Crash::Power
            } else {
                Crash::Process
            };
            let fault = Fault::Crash {
                node,
                how,
                when: CrashPoint::Aimed(random.below(OPERATIONS) as u64),
            };
            let from = begin + random.bits() % (len / 2);
            plan(from, (from + len / 4 + random.bits() % len).min(limits.span), fault);
        }
    }
    let one = random.below(limits.servers);
    let other = random.below(limits.servers);
    if one != other && random.chance(40) {
        // Make one member learn of commits slightly later than the others, without noticing.
        plan(
            begin,
            end,
            Fault::SlowLink {
                from: one,
                to: other,
                extra_us: MILLI << random.below(8),
            },
        );
    }
    if one != other && random.chance(30) {
        plan(begin + len / 2, end, Fault::Break { one, other });
    }
}
