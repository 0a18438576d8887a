//! The `failovers` profile, for clients that stay connected through an election. In each round one member fails or
//! resets its connections while requests are in flight, and the others remain a quorum.
//!
//! Slow disks keep proposals uncommitted for long. One member hears late from the failing member and from the clients,
//! so it can miss that a client has moved.

use support::random::Random;

use super::leader::LeaderFault;
use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::schedule::{MILLI, Micros};

/// The duration of a round: the minimum and the random spread.
const ROUND: (Micros, Micros) = (500 * MILLI, 500 * MILLI);
/// The longest time for which a member's requests do not arrive around a failure.
const LOSS_MAX: Micros = 80 * MILLI;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    // The first election favours the highest id, and each later one the highest of the others.
    let mut failing = limits.servers - 1;
    let mut begin = 300 * MILLI;
    while begin + ROUND.0 <= limits.span {
        let end = (begin + ROUND.0 + random.bits() % ROUND.1).min(limits.span);
        round(random, limits, failing, (begin, end), &mut faults);
        failing = limits.servers - 1 - random.below(limits.servers.min(2));
        begin = end;
    }
    faults
}

fn round(
    random: &mut Random,
    limits: &PlanLimits,
    failing: usize,
    span: (Micros, Micros),
    faults: &mut Vec<PlannedFault>,
) {
    let (begin, end) = span;
    let fails_at = begin + (end - begin) / 2;
    let mut plan = |begin, end, fault| faults.push(PlannedFault { begin, end, fault });
    let late = random.below(limits.servers);
    let has_slow_link = random.chance(60) && late != failing;
    if has_slow_link {
        let extra_us = (50 + random.bits() % 200) * MILLI;
        plan(
            begin,
            fails_at,
            Fault::SlowLink {
                from: late,
                to: failing,
                extra_us,
            },
        );
        plan(
            begin,
            fails_at,
            Fault::SlowLink {
                from: failing,
                to: late,
                extra_us,
            },
        );
        for client in limits.servers..limits.nodes {
            plan(
                fails_at - random.bits() % extra_us,
                end,
                Fault::OneWay {
                    from: 1 << client,
                    to: 1 << late,
                },
            );
        }
    }
    if !has_slow_link || random.chance(40) {
        for node in (0..limits.servers).filter(|node| *node != late) {
            plan(
                begin,
                end,
                Fault::SlowDisk {
                    node,
                    times: 8 << random.below(5),
                },
            );
        }
    }
    // A follower rejoins the same leader.
    if random.chance(50) {
        plan(
            begin + random.bits() % (fails_at - begin),
            end,
            Fault::Break {
                one: failing,
                other: random.below(limits.servers),
            },
        );
    }
    for node in (0..limits.servers).filter(|node| *node != failing) {
        // The requests that this member forwards are lost, and it must repeat them.
        if random.chance(50) {
            plan(
                fails_at - 1 - random.bits() % LOSS_MAX,
                fails_at + MILLI,
                Fault::OneWay {
                    from: 1 << node,
                    to: 1 << failing,
                },
            );
        }
        // Its frontends pass on requests before they learn of the failure.
        if random.chance(30) {
            plan(
                fails_at - MILLI,
                fails_at + random.bits() % LOSS_MAX,
                Fault::Stall { node, role: "replica" },
            );
        }
    }
    // The next leader hands over before one of its learners has begun the term.
    if limits.servers > 3 && random.chance(40) {
        for fault in [LeaderFault::Stop, LeaderFault::StallOther(late)] {
            plan(
                fails_at + MILLI,
                end,
                Fault::OnLeader {
                    servers: limits.servers,
                    fault,
                },
            );
        }
    }
    let fault = match random.below(6) {
        // The leader cannot commit its proposals in time for a handover.
        4 => {
            for node in (0..limits.servers).filter(|node| *node != failing) {
                plan(
                    fails_at - (fails_at - begin) / 4,
                    end,
                    Fault::SlowDisk { node, times: 4096 },
                );
            }
            Fault::Stop { node: failing }
        }
        0 if late != failing => Fault::Break {
            one: failing,
            other: late,
        },
        1 => Fault::Crash {
            node: failing,
            how: Crash::Power,
            when: CrashPoint::Now,
        },
        _ => Fault::Crash {
            node: failing,
            how: Crash::Process,
            when: CrashPoint::Now,
        },
    };
    plan(fails_at, end, fault);
}
