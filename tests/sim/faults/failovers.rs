//! The `failovers` profile, for clients that stay connected through an election. In each round one member fails or
//! resets its connections while requests are in flight, and the others remain a quorum.
//!
//! Slow disks keep proposals uncommitted for long. One member hears late from the failing member and from the clients,
//! so it can miss that a client has moved.

use std::ops::{Range, RangeInclusive};

use support::random::Random;

use super::leader::LeaderFault;
use super::ranges::RandomRanges;
use super::{Crash, Fault, FaultPlan, PlanLimits, PlannedFault};
use crate::choice::RandomDuration;
use crate::network::{NodeId, only};
use crate::schedule::{MILLI, Micros};

/// The time before the first round, in which a leader is elected.
const WARM_UP: Micros = 300 * MILLI;
/// The duration of a round.
const ROUND: RandomDuration = RandomDuration {
    min: 500 * MILLI,
    spread: 500 * MILLI,
};
/// The longest time for which a member's requests do not arrive around a failure.
const LOSS_MAX: Micros = 80 * MILLI;
/// Disks that are slower by this factor keep a leader from committing its proposals in time for a handover.
const NO_HANDOVER_SLOWNESS: u64 = 4096;

/// The additional latency between the late and the failing member.
const SLOW_LINK_DELAY_MS: Range<u64> = 50..250;
/// The factor by which slow disks are slower.
const DISK_SLOWNESS: RangeInclusive<u64> = 8..=128;
/// The offset that puts the start or the end of another fault just before or just after the failure.
const FAILURE_MARGIN: Micros = MILLI;

/// The percentage of rounds in which the late member is delayed, unless it is the failing member.
const SLOW_LINK_PERCENT: usize = 60;
/// The percentage of rounds with that delay that also have slow disks. All other rounds have slow disks.
const ALSO_SLOW_DISKS_PERCENT: usize = 40;
/// The percentage of rounds in which a link breaks before the failure.
const REJOIN_PERCENT: usize = 50;
/// The percentage of rounds in which the next leader is stopped too, if there are more than three servers.
const SECOND_HANDOVER_PERCENT: usize = 40;
/// The percentage of members whose packets to the failing member are lost just before the failure.
const LOST_REQUESTS_PERCENT: usize = 50;
/// The percentage of members whose replica stalls during the failure.
const STALLED_REPLICA_PERCENT: usize = 30;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut plan = FaultPlan::default();
    // The first election favours the highest id. Each later election favours the highest id that has not failed.
    let mut failing_member = limits.servers - 1;
    let mut begin = WARM_UP;
    while begin + ROUND.min <= limits.span {
        let end = (begin + ROUND.draw(random)).min(limits.span);
        let round = Round {
            limits,
            failing_member,
            late_member: random.below(limits.servers),
            begin,
            fails_at: begin + (end - begin) / 2,
            end,
        };
        round.draw(random, &mut plan);

        let likely_leaders = limits.servers.min(2);
        failing_member = limits.servers - 1 - random.below(likely_leaders);
        begin = end;
    }
    plan.faults
}

/// A time in the middle of which one member fails.
struct Round<'a> {
    limits: &'a PlanLimits,
    /// The member that fails.
    failing_member: NodeId,
    /// The member that may hear late from the failing member and from the clients. Its disk stays fast.
    late_member: NodeId,
    begin: Micros,
    fails_at: Micros,
    end: Micros,
}

impl Round<'_> {
    fn draw(&self, random: &mut Random, plan: &mut FaultPlan) {
        let has_slow_link = random.chance(SLOW_LINK_PERCENT) && self.late_member != self.failing_member;
        if has_slow_link {
            self.delay_late_member(random, plan);
        }
        if !has_slow_link || random.chance(ALSO_SLOW_DISKS_PERCENT) {
            self.slow_down_disks(random, plan);
        }
        if random.chance(REJOIN_PERCENT) {
            self.force_rejoin(random, plan);
        }

        for node in self.servers_except(self.failing_member) {
            self.disturb_forwarding(random, node, plan);
        }
        if self.limits.servers > 3 && random.chance(SECOND_HANDOVER_PERCENT) {
            self.stop_next_leader(plan);
        }
        self.fail(random, plan);
    }

    fn servers_except(&self, excluded: NodeId) -> impl Iterator<Item = NodeId> {
        (0..self.limits.servers).filter(move |node| *node != excluded)
    }

    /// Slows down the link between the late and the failing member, and holds up the clients' packets to the late one.
    fn delay_late_member(&self, random: &mut Random, plan: &mut FaultPlan) {
        let extra_us = random.whole_millis_in(SLOW_LINK_DELAY_MS);
        for (from, to) in [
            (self.late_member, self.failing_member),
            (self.failing_member, self.late_member),
        ] {
            plan.add(self.begin, self.fails_at, Fault::SlowLink { from, to, extra_us });
        }

        for client in self.limits.servers..self.limits.nodes {
            let begin = self.fails_at - random.micros_in(0..extra_us);
            let cut = Fault::OneWay {
                from: only(client),
                to: only(self.late_member),
            };
            plan.add(begin, self.end, cut);
        }
    }

    fn slow_down_disks(&self, random: &mut Random, plan: &mut FaultPlan) {
        for node in self.servers_except(self.late_member) {
            let times = random.doubling_in(DISK_SLOWNESS);
            plan.add(self.begin, self.end, Fault::SlowDisk { node, times });
        }
    }

    /// Breaks one of the leader's links before the failure, so that a follower rejoins the same leader.
    fn force_rejoin(&self, random: &mut Random, plan: &mut FaultPlan) {
        let begin = random.micros_in(self.begin..self.fails_at);
        let fault = LeaderFault::Break(random.below(self.limits.servers));
        plan.add(begin, self.end, fault.among(self.limits.servers));
    }

    /// Disturbs the requests that `node` forwards around the failure.
    fn disturb_forwarding(&self, random: &mut Random, node: NodeId, plan: &mut FaultPlan) {
        // The requests are lost, so that the member must repeat them.
        if random.chance(LOST_REQUESTS_PERCENT) {
            let begin = self.fails_at - random.micros_up_to(LOSS_MAX);
            let cut = Fault::OneWay {
                from: only(node),
                to: only(self.failing_member),
            };
            plan.add(begin, self.fails_at + FAILURE_MARGIN, cut);
        }

        // The member's replica stalls, so its frontends pass on requests before they learn of the failure.
        if random.chance(STALLED_REPLICA_PERCENT) {
            let end = self.fails_at + random.micros_in(0..LOSS_MAX);
            plan.add(
                self.fails_at - FAILURE_MARGIN,
                end,
                Fault::Stall { node, role: "replica" },
            );
        }
    }

    /// Makes the next leader hand over before one of its learners has begun the term.
    fn stop_next_leader(&self, plan: &mut FaultPlan) {
        for fault in [LeaderFault::Stop, LeaderFault::StallOther(self.late_member)] {
            plan.add(
                self.fails_at + FAILURE_MARGIN,
                self.end,
                fault.among(self.limits.servers),
            );
        }
    }

    /// Adds the failure itself.
    fn fail(&self, random: &mut Random, plan: &mut FaultPlan) {
        // Of six cases, one resets a link, one cuts the power, one sends SIGTERM, and the rest kill the process.
        let fault = match random.below(6) {
            0 if self.late_member != self.failing_member => Fault::Break {
                one: self.failing_member,
                other: self.late_member,
            },
            1 => Fault::crash(self.failing_member, Crash::Power),
            4 => {
                self.prevent_handover(plan);
                Fault::Stop {
                    node: self.failing_member,
                }
            }
            _ => Fault::crash(self.failing_member, Crash::Process),
        };
        plan.add(self.fails_at, self.end, fault);
    }

    /// Slows down the disks of the other members, so that a leader that is stopped cannot hand over in time.
    fn prevent_handover(&self, plan: &mut FaultPlan) {
        // The disks become slow in the last quarter of the time before the failure.
        let lead = (self.fails_at - self.begin) / 4;
        let begin = self.fails_at - lead;
        let times = NO_HANDOVER_SLOWNESS;
        for node in self.servers_except(self.failing_member) {
            plan.add(begin, self.end, Fault::SlowDisk { node, times });
        }
    }
}
