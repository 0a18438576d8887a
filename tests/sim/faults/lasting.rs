//! The `lasting` profile, for service while faults last. Its faults begin early, and stay for the whole fault phase.
//!
//! Invariant: the healthy members are a majority, and one of them can exchange packets with all the others.

use support::random::Random;

use super::ranges::RandomRanges;
use super::{Crash, Fault, PlanLimits, PlannedFault};
use crate::choice::shuffled_nodes;
use crate::network::{NodeId, NodeSet, only, set_of};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time by which every fault has begun.
pub const BEGUN_BY: Micros = 1500 * MILLI;
/// The factor that gives every operation of a disk its maximum latency.
const FROZEN_DISK: u64 = 1_000_000;

/// The percentage of plans that always disable as many members as the ensemble can spare.
const BARE_MAJORITY_PERCENT: usize = 70;

/// Generates the faults. They affect at least one member or link.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let members = shuffled_nodes(random, limits.servers);
    let minority = (members.len() - 1) / 2;
    let victim_count = if random.chance(BARE_MAJORITY_PERCENT) {
        minority
    } else {
        random.number_in(0..=minority)
    };
    let (victims, healthy) = members.split_at(victim_count);

    let mut faults = Vec::new();
    for &victim in victims {
        faults.extend(disable(random, victim, limits));
    }
    // The first healthy member keeps all its links. If no member is disabled, all links between the others are cut.
    // Otherwise, either none or about half of them are cut.
    let cut_percent = if victims.is_empty() { 100 } else { random.pick(&[0, 50]) };
    for (index, &one) in healthy.iter().enumerate().skip(1) {
        for &other in &healthy[index + 1..] {
            if random.chance(cut_percent) {
                let fault = cut(random, only(one), only(other));
                let begin = draw_begin(random, limits);
                faults.push(PlannedFault::new(begin, limits.span, fault));
            }
        }
    }
    faults
}

/// Draws the time at which a fault begins: before [`BEGUN_BY`], and in the first half of the fault phase. The second
/// bound is for the runs of Paxos, which are shorter than [`BEGUN_BY`].
fn draw_begin(random: &mut Random, limits: &PlanLimits) -> Micros {
    let begun_by = BEGUN_BY.min(limits.span / 2);
    random.micros_in(0..begun_by)
}

/// Makes a member useless in one of many ways.
fn disable(random: &mut Random, node: NodeId, limits: &PlanLimits) -> Vec<PlannedFault> {
    let others = (0..limits.servers).filter(|other| *other != node);
    let begin = draw_begin(random, limits);
    // Each way has one of ten cases, except for the cut from all other servers, which has three.
    let faults = match random.below(10) {
        0 => vec![Fault::crash(node, random.pick(&[Crash::Process, Crash::Power]))],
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
        5 => return kill_every_second(node, begin, limits.span),
        6 => others.map(|other| cut(random, only(node), only(other))).collect(),
        _ => vec![cut(random, only(node), set_of(others))],
    };

    let until_end = |fault| PlannedFault::new(begin, limits.span, fault);
    faults.into_iter().map(until_end).collect()
}

/// Kills a member once a second from `begin` to `end`. The member stays down for half a second each time.
fn kill_every_second(node: NodeId, begin: Micros, end: Micros) -> Vec<PlannedFault> {
    let times = (begin..end.saturating_sub(SECOND)).step_by(SECOND as usize);
    let kill = |at| PlannedFault::new(at, at + SECOND / 2, Fault::crash(node, Crash::Process));
    times.map(kill).collect()
}

/// Cuts one direction between two sets of nodes, or both.
fn cut(random: &mut Random, one: NodeSet, other: NodeSet) -> Fault {
    match random.below(3) {
        0 => Fault::OneWay { from: one, to: other },
        1 => Fault::OneWay { from: other, to: one },
        _ => Fault::Partition { one, other },
    }
}
