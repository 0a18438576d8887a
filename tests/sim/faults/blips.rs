//! The `blips` profile: short pauses, cuts and frozen disks, which must cost the clients only time.
//!
//! Invariant: a fault lasts at most a fifth of [`SESSION_TIMEOUT`], and the ensemble settles before the next one.
//! Resets are left out, because the simulator can hide one from a member for half a minute.

use support::random::Random;

use super::ranges::RandomRanges;
use super::{Fault, PlanLimits, PlannedFault};
use crate::network::{first_nodes, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The session timeout of all clients.
pub const SESSION_TIMEOUT: Micros = 10 * SECOND;
/// The duration of a round: the time in which the ensemble settles, and then a fault.
pub const ROUND: Micros = SETTLING_TIME + FAULT_MAX;

const FAULT_MIN: Micros = 100 * MILLI;
const FAULT_MAX: Micros = SESSION_TIMEOUT / 5;
const SETTLING_TIME: Micros = 2500 * MILLI;

/// The percentage of faults that hit the last server, which is usually the first leader.
const LAST_SERVER_PERCENT: usize = 30;

/// What happens in a round.
#[derive(Clone, Copy)]
enum Blip {
    Pause,
    FrozenDisk,
    CutOff,
    LostOutput,
    LostInput,
    /// No server reaches another.
    Blackout,
}

const BLIPS: [Blip; 6] = [
    Blip::Pause,
    Blip::FrozenDisk,
    Blip::CutOff,
    Blip::LostOutput,
    Blip::LostInput,
    Blip::Blackout,
];

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    for round in 0..limits.span / ROUND {
        let begin = round * ROUND + SETTLING_TIME;
        let end = begin + random.micros_in(FAULT_MIN..FAULT_MAX);
        let fault = draw_fault(random, limits.servers);
        faults.push(PlannedFault::new(begin, end, fault));
    }
    faults
}

fn draw_fault(random: &mut Random, servers: usize) -> Fault {
    let node = if random.chance(LAST_SERVER_PERCENT) {
        servers - 1
    } else {
        random.below(servers)
    };
    let all = first_nodes(servers);
    let others = all & !only(node);

    match random.pick(&BLIPS) {
        Blip::Pause => Fault::Pause { node },
        Blip::FrozenDisk => Fault::Stall { node, role: "log" },
        Blip::CutOff => Fault::isolate(only(node), servers),
        Blip::LostOutput => Fault::OneWay {
            from: only(node),
            to: others,
        },
        Blip::LostInput => Fault::OneWay {
            from: others,
            to: only(node),
        },
        Blip::Blackout => Fault::OneWay { from: all, to: all },
    }
}
