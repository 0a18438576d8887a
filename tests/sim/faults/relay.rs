//! Elections again and again: every few hundred milliseconds other members can talk, hardly ever more than a bare majority,
//! so that each term rests on what a few have brought over from the last; and some of those die in the midst of it.
//!
//! Aimed crashes strike within the few disk operations by which an epoch is promised, a history taken over or cut, a state
//! adopted: a crash at any time would hit them once in some thousand runs.

use support::random::Random;

use super::{Crash, Fault, Planned, Shape, When};
use crate::network::{NodeId, NodeSet};
use crate::schedule::{MILLI, Micros};

/// How long a round takes: least and spread. An election alone takes some 100 ms.
const ROUND: (Micros, Micros) = (150 * MILLI, 700 * MILLI);

/// Disk operations into a delicate moment within which a crash strikes.
const OPERATIONS: usize = 10;

/// All rounds.
pub(super) fn draw(random: &mut Random, shape: &Shape) -> Vec<Planned> {
    let mut faults = Vec::new();
    let mut begin = random.bits() % ROUND.1;
    while begin < shape.span {
        let end = (begin + ROUND.0 + random.bits() % ROUND.1).min(shape.span);
        if end - begin > 10 * MILLI {
            round(random, shape, begin, end, &mut faults);
        }
        begin = end;
    }
    faults
}

fn round(random: &mut Random, shape: &Shape, begin: Micros, end: Micros, faults: &mut Vec<Planned>) {
    let mut members: Vec<NodeId> = (0..shape.servers).collect();
    for place in (1..members.len()).rev() {
        members.swap(place, random.below(place + 1));
    }
    let absent_len = (members.len() - 1) / 2;
    let (absent, present) = members.split_at(if random.chance(80) { absent_len } else { 0 });
    let mut plan = |begin, end, fault| faults.push(Planned { begin, end, fault });
    let set = |members: &[NodeId]| members.iter().fold(0, |set: NodeSet, member| set | 1 << member);
    match random.below(4) {
        _ if absent.is_empty() => {}
        0 | 1 => plan(begin, end, Fault::Partition { one: set(present), other: set(absent) }),
        2 => absent.iter().for_each(|&node| plan(begin, end, Fault::Pause { node })),
        _ => {
            let fault = |node| Fault::Crash { node, how: Crash::Power, when: When::Now };
            absent.iter().for_each(|&node| plan(begin, end, fault(node)));
        }
    }
    let len = end - begin;
    for &node in present {
        if random.chance(40) {
            let how = if random.chance(70) { Crash::Power } else { Crash::Process };
            let fault = Fault::Crash { node, how, when: When::Aimed(random.below(OPERATIONS) as u64) };
            let from = begin + random.bits() % (len / 2);
            plan(from, (from + len / 4 + random.bits() % len).min(shape.span), fault);
        }
    }
    let (one, other) = (random.below(shape.servers), random.below(shape.servers));
    if one != other && random.chance(40) {
        // One that hears of commits a little later than the others, and does not know it.
        plan(begin, end, Fault::SlowLink { from: one, to: other, extra_us: MILLI << random.below(8) });
    }
    if one != other && random.chance(30) {
        plan(begin + len / 2, end, Fault::Break { one, other });
    }
}
