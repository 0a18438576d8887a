//! The `elections` profile. Every few hundred milliseconds a different set of members is connected, usually a bare
//! majority. Each term therefore depends on the state that a few members carry over from the previous one, and some of
//! those crash during the transition.
//!
//! The crashes are aimed at the few disk operations that promise an epoch, adopt or truncate a history, or install a
//! snapshot. A crash at a random time would hit these only once in a few thousand runs.

use std::ops::RangeInclusive;

use support::random::Random;

use super::ranges::RandomRanges;
use super::{Crash, CrashPoint, Fault, FaultPlan, PlanLimits, PlannedFault};
use crate::choice::{RandomDuration, shuffled_nodes};
use crate::network::{NodeId, set_of};
use crate::schedule::{MILLI, Micros};

/// The duration of a round. An election alone takes about 100 ms.
const ROUND: RandomDuration = RandomDuration {
    min: 150 * MILLI,
    spread: 700 * MILLI,
};
/// The end of the fault phase cuts the last round short. That round has faults only if it is longer than this.
const LAST_ROUND_MIN: Micros = 10 * MILLI;

/// An aimed crash happens within this many disk operations of the start of a critical disk update.
const AIMED_OPERATIONS_MAX: usize = 10;

/// The additional latency of a slow link.
const SLOW_LINK_DELAY: RangeInclusive<Micros> = MILLI..=128 * MILLI;

/// The percentage of rounds in which only a bare majority is connected.
const BARE_MAJORITY_PERCENT: usize = 80;
/// The percentage of connected members that get an aimed crash in a round.
const AIMED_CRASH_PERCENT: usize = 40;
/// The percentage of aimed crashes that are power failures. The others kill the process.
const POWER_FAILURE_PERCENT: usize = 70;
/// The percentage of chosen links that are slow during the round.
const SLOW_LINK_PERCENT: usize = 40;
/// The percentage of chosen links that break in the middle of the round.
const BROKEN_LINK_PERCENT: usize = 30;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut plan = FaultPlan::default();
    let mut begin = random.micros_in(0..ROUND.spread);
    while begin < limits.span {
        let end = (begin + ROUND.draw(random)).min(limits.span);
        if end - begin > LAST_ROUND_MIN {
            Round { limits, begin, end }.draw(random, &mut plan);
        }
        begin = end;
    }
    plan.faults
}

/// A time in which one set of members is connected.
struct Round<'a> {
    limits: &'a PlanLimits,
    begin: Micros,
    end: Micros,
}

impl Round<'_> {
    fn draw(&self, random: &mut Random, plan: &mut FaultPlan) {
        let members = shuffled_nodes(random, self.limits.servers);
        let minority = (members.len() - 1) / 2;
        let absent_len = if random.chance(BARE_MAJORITY_PERCENT) {
            minority
        } else {
            0
        };
        let (absent, present) = members.split_at(absent_len);

        self.disconnect(random, absent, present, plan);
        for &node in present {
            if random.chance(AIMED_CRASH_PERCENT) {
                self.aim_crash(random, node, plan);
            }
        }
        self.disturb_link(random, plan);
    }

    /// Makes the `absent` members unreachable, through a partition, a pause or a power failure.
    fn disconnect(&self, random: &mut Random, absent: &[NodeId], present: &[NodeId], plan: &mut FaultPlan) {
        // Half of the cases are partitions.
        match random.below(4) {
            _ if absent.is_empty() => {}
            0 | 1 => {
                let one = set_of(present.iter().copied());
                let other = set_of(absent.iter().copied());
                plan.add(self.begin, self.end, Fault::Partition { one, other });
            }
            2 => {
                for &node in absent {
                    plan.add(self.begin, self.end, Fault::Pause { node });
                }
            }
            _ => {
                for &node in absent {
                    plan.add(self.begin, self.end, Fault::crash(node, Crash::Power));
                }
            }
        }
    }

    /// Crashes `node` during its next critical disk update.
    fn aim_crash(&self, random: &mut Random, node: NodeId, plan: &mut FaultPlan) {
        let how = if random.chance(POWER_FAILURE_PERCENT) {
            Crash::Power
        } else {
            Crash::Process
        };
        let when = CrashPoint::Aimed(random.below(AIMED_OPERATIONS_MAX) as u64);

        // The fault begins in the first half of the round, and lasts from a quarter of a round to five quarters.
        let round_len = self.end - self.begin;
        let duration_min = round_len / 4;
        let begin = self.begin + random.micros_in(0..round_len / 2);
        let duration = random.micros_in(duration_min..duration_min + round_len);
        let end = (begin + duration).min(self.limits.span);
        plan.add(begin, end, Fault::Crash { node, how, when });
    }

    /// Sometimes slows down or breaks the link between two members.
    fn disturb_link(&self, random: &mut Random, plan: &mut FaultPlan) {
        let from = random.below(self.limits.servers);
        let to = random.below(self.limits.servers);
        if from == to {
            return;
        }

        if random.chance(SLOW_LINK_PERCENT) {
            // The receiver learns of commits slightly later than the others, but does not suspect the sender.
            let extra_us = random.doubling_in(SLOW_LINK_DELAY);
            plan.add(self.begin, self.end, Fault::SlowLink { from, to, extra_us });
        }
        if random.chance(BROKEN_LINK_PERCENT) {
            let middle = self.begin + (self.end - self.begin) / 2;
            plan.add(middle, self.end, Fault::Break { one: from, other: to });
        }
    }
}
