//! The `lasting` profile, for service while faults last. Its faults begin early, and stay for the whole fault phase.
//!
//! Invariant: the healthy members are a majority, and one of them can exchange packets with all the others.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::network::{NodeId, NodeSet};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time by which every fault has begun.
pub const BEGUN_BY: Micros = 1500 * MILLI;
/// The factor that gives every operation of a disk its maximum latency.
const FROZEN_DISK: u64 = 1_000_000;

/// Generates the faults. They affect at least one member or link.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut members: Vec<NodeId> = (0..limits.servers).collect();
    for place in (1..members.len()).rev() {
        members.swap(place, random.below(place + 1));
    }
    let minority = (members.len() - 1) / 2;
    let (victims, healthy) = members.split_at(if random.chance(70) {
        minority
    } else {
        random.below(minority + 1)
    });
    let mut faults = Vec::new();
    for &victim in victims {
        faults.extend(disable(random, victim, limits));
    }
    // The first healthy member keeps all its links.
    let cut_percent = if victims.is_empty() { 100 } else { random.pick(&[0, 50]) };
    for (place, &one) in healthy.iter().enumerate().skip(1) {
        for &other in &healthy[place + 1..] {
            if random.chance(cut_percent) {
                let fault = cut(random, 1 << one, 1 << other);
                faults.push(PlannedFault {
                    begin: draw_begin(random, limits),
                    end: limits.span,
                    fault,
                });
            }
        }
    }
    faults
}

/// Draws the time at which a fault begins. The runs of Paxos are shorter than [`BEGUN_BY`].
fn draw_begin(random: &mut Random, limits: &PlanLimits) -> Micros {
    random.bits() % BEGUN_BY.min(limits.span / 2)
}

/// Makes a member useless in one of many ways.
fn disable(random: &mut Random, node: NodeId, limits: &PlanLimits) -> Vec<PlannedFault> {
    let others = (0..limits.servers).filter(|other| *other != node);
    let crash = |how| Fault::Crash {
        node,
        how,
        when: CrashPoint::Now,
    };
    let begin = draw_begin(random, limits);
    let faults = match random.below(10) {
        0 => vec![crash(random.pick(&[Crash::Process, Crash::Power]))],
        1 => vec![Fault::Pause { node }],
        2 => vec![Fault::Stall {
            node,
            role: random.pick(&["replica", "link", "log"]),
        }],
        3 => vec![Fault::SlowDisk {
            node,
            times: FROZEN_DISK,
        }],
        4 => others
            .map(|other| Fault::StaleDns {
                node: other,
                target: node,
            })
            .collect(),
        5 => {
            let begins = (begin..limits.span.saturating_sub(SECOND)).step_by(SECOND as usize);
            let killed = |begin| PlannedFault {
                begin,
                end: begin + SECOND / 2,
                fault: crash(Crash::Process),
            };
            return begins.map(killed).collect();
        }
        6 => others.map(|other| cut(random, 1 << node, 1 << other)).collect(),
        _ => vec![cut(random, 1 << node, others.fold(0, |set, other| set | 1 << other))],
    };
    faults
        .into_iter()
        .map(|fault| PlannedFault {
            begin,
            end: limits.span,
            fault,
        })
        .collect()
}

/// Cuts one direction between two sets of nodes, or both.
fn cut(random: &mut Random, one: NodeSet, other: NodeSet) -> Fault {
    match random.below(3) {
        0 => Fault::OneWay { from: one, to: other },
        1 => Fault::OneWay { from: other, to: one },
        _ => Fault::Partition { one, other },
    }
}
