//! The faults of each kind of directed run.

use std::ops::Range;

use support::random::Random;

use super::DirectedRun;
use crate::disk::Calls;
use crate::ensemble::extra_faults::restart_all;
use crate::ensemble::trial::RunParams;
use crate::faults::damage::Damage;
use crate::faults::leader::{self, LeaderFault};
use crate::faults::ranges::RandomRanges;
use crate::faults::{Crash, CrashPoint, Fault, FaultPlan};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};

/// The additional latency between a distant member and each other one. A resume elsewhere takes less time.
const DISTANCE_MS: Range<u64> = 10..60;
/// The time before the first fault, in which a leader is elected and the clients connect.
const WARM_UP: Micros = 700 * MILLI;
/// The time in which a leader fails, is replaced and returns.
const ROUND: Micros = 1300 * MILLI;
/// The time in which the clients of an idle run only ping. It outlasts the time that a repair may take.
pub(crate) const LULL: Range<Micros> = 1500 * MILLI..8500 * MILLI;
/// The number of leaders that lose proposals. A member has only a few KiB in flight, which seldom reach into the next
/// segment.
const LOSSES: u64 = 5;
/// The number of interrupted truncations, interrupted joins or stalls in a run.
const INTERRUPTIONS: u64 = 3;

/// Draws all faults of a run.
pub(crate) fn draw(run: DirectedRun, random: &mut Random, params: &RunParams) -> FaultPlan {
    let plan = match run {
        DirectedRun::SameServer => FaultPlan::new(Vec::new(), WARM_UP + 3 * ROUND),
        DirectedRun::ListsWithoutMemory => FaultPlan::new(Vec::new(), WARM_UP + ROUND),
        DirectedRun::LonePromises => lose_promises(),
        DirectedRun::InterruptedJoins => interrupt_joins(random, params),
        DirectedRun::BusyHealing => damage_busy_log(random, params),
        DirectedRun::FailedFirstSyncs => fail_first_syncs(random, params),
        DirectedRun::IdleHealing => damage_idle_server(random, params),
        DirectedRun::LastPings => FaultPlan::new(Vec::new(), LULL.end),
        DirectedRun::StalledLeader => stall_leader(random, params),
        DirectedRun::LostSegments => fail_truncations(random, params),
        DirectedRun::InterruptedTruncations => interrupt_truncations(random, params),
        DirectedRun::DistantMember | DirectedRun::ClosedWhileMoving => delay_first_server(random, params),
        DirectedRun::JoinerAhead => {
            let quiet_from = WARM_UP + ROUND;
            let faults = leader::favour_last_server(random, params.setup.servers, WARM_UP..quiet_from);
            FaultPlan { faults, quiet_from }
        }
        DirectedRun::LostAcknowledgements => {
            let quiet_from = WARM_UP + 2 * ROUND;
            let faults = leader::lose_acknowledgements(random, params.setup.servers, WARM_UP..quiet_from);
            FaultPlan { faults, quiet_from }
        }
    };
    FaultPlan::new(plan.faults, plan.quiet_from)
}

/// Plans slow links between the first server, which seldom leads, and all others.
fn delay_first_server(random: &mut Random, params: &RunParams) -> FaultPlan {
    let end = WARM_UP + 3 * ROUND;
    let extra_us = random.whole_millis_in(DISTANCE_MS);
    let mut plan = FaultPlan::new(Vec::new(), end);
    for other in 1..params.setup.servers {
        for (from, to) in [(0, other), (other, 0)] {
            plan.add(WARM_UP, end, Fault::SlowLink { from, to, extra_us });
        }
    }
    plan
}

/// Plans that one leader after another loses proposals and then its power, and that all servers restart. The scrubbers
/// have time for a pass afterwards.
fn interrupt_truncations(random: &mut Random, params: &RunParams) -> FaultPlan {
    let mut plan = FaultPlan::new(Vec::new(), WARM_UP);
    for _ in 0..INTERRUPTIONS {
        let in_truncation = LeaderFault::draw_crash_in_truncation(random);
        let faults = leader::disturb_truncation(params.setup.servers, 0..ROUND, in_truncation);
        plan.append(0, FaultPlan::new(faults, ROUND));
    }
    restart_all(random, &mut plan, params);
    plan.quiet_from += WARM_UP;
    plan
}

/// Plans that one leader after another loses proposals and cannot remove their segments, and that all servers restart.
fn fail_truncations(random: &mut Random, params: &RunParams) -> FaultPlan {
    let mut plan = FaultPlan {
        faults: Vec::new(),
        quiet_from: WARM_UP + LOSSES * ROUND,
    };
    for round in 0..LOSSES {
        let within = WARM_UP + round * ROUND..plan.quiet_from;
        let in_truncation = LeaderFault::FailingTruncation(Calls::Removals);
        let faults = leader::disturb_truncation(params.setup.servers, within, in_truncation);
        plan.faults.extend(faults);
    }
    restart_all(random, &mut plan, params);
    plan
}

/// Plans that the first server repeatedly falls behind, and fails while it catches up. It may also have damaged files.
fn interrupt_joins(random: &mut Random, params: &RunParams) -> FaultPlan {
    const DAMAGE_PERCENT: usize = 30;
    /// A crash hits the installation of a snapshot within this many disk operations.
    const OPERATIONS_MAX: usize = 60;

    let node = 0;
    let returns_at = ROUND / 3;
    let mut plan = FaultPlan::new(Vec::new(), WARM_UP);
    for _ in 0..INTERRUPTIONS {
        let mut round = FaultPlan::new(Vec::new(), ROUND);
        round.add(0, returns_at, Fault::crash(node, Crash::Process));
        if random.chance(DAMAGE_PERCENT) {
            let damage = Damage::draw_for_stopped_server(random);
            round.add(MILLI, MILLI + 1, Fault::Damage { node, damage });
        }

        let when = CrashPoint::Aimed(random.below(OPERATIONS_MAX) as u64);
        let fault = match random.pick(&[Some(Crash::Power), Some(Crash::Process), None]) {
            Some(how) => Fault::Crash { node, how, when },
            None => Fault::StopWhileJoining { node },
        };
        round.add(returns_at + 1, 2 * returns_at, fault);
        plan.append(0, round);
    }
    restart_all(random, &mut plan, params);
    plan
}

/// Plans damage to the newest records of a server whose log is ahead of the commits, because the other disks are slow.
fn damage_busy_log(random: &mut Random, params: &RunParams) -> FaultPlan {
    const SLOWNESS: u64 = 400;

    let end = WARM_UP + 2 * ROUND;
    let mut plan = FaultPlan::new(Vec::new(), end);
    let node = random.below(params.setup.servers);
    for other in (0..params.setup.servers).filter(|other| *other != node) {
        plan.add(
            WARM_UP,
            end,
            Fault::SlowDisk {
                node: other,
                times: SLOWNESS,
            },
        );
    }

    let damage = Damage::WrongRecentByte {
        batch_choice: random.bits() as u16,
        byte_choice: random.bits() as u32,
    };
    let damaged_at = random.micros_in(WARM_UP..ROUND);
    plan.add(damaged_at, damaged_at + 1, Fault::Damage { node, damage });
    restart_all(random, &mut plan, params);
    plan
}

/// Plans that each server fails to sync the start of a segment, and that all servers then lose their page caches.
fn fail_first_syncs(random: &mut Random, params: &RunParams) -> FaultPlan {
    let end = WARM_UP + 2 * ROUND;
    let mut plan = FaultPlan::new(Vec::new(), end);
    for node in 0..params.setup.servers {
        let begin = random.micros_in(WARM_UP..WARM_UP + ROUND);
        let calls = Calls::FirstSyncs;
        plan.add(begin, end, Fault::FailingCall { node, calls });
    }
    restart_all(random, &mut plan, params);
    plan
}

/// Plans damage to the files of a server after the last write.
fn damage_idle_server(random: &mut Random, params: &RunParams) -> FaultPlan {
    let mut plan = FaultPlan::new(Vec::new(), LULL.end);
    let node = random.below(params.setup.servers);
    let damage = Damage::draw_scrubbable(random);
    let damaged_at = LULL.start + WARM_UP;
    plan.add(damaged_at, damaged_at + 1, Fault::Damage { node, damage });
    plan
}

/// Plans that the last of three servers is elected again and again, and is killed while it stores each epoch. The other
/// two then elect a leader without it.
fn lose_promises() -> FaultPlan {
    const TERMS: u64 = 6;
    const TERM: Micros = ROUND / 3;
    const ABSENT: NodeId = 1;
    const LEADER: NodeId = 2;

    let lone_until = WARM_UP + TERMS * TERM;
    let mut plan = FaultPlan::new(Vec::new(), lone_until + ROUND);
    plan.add(WARM_UP, lone_until, Fault::crash(ABSENT, Crash::Process));
    plan.add(WARM_UP, WARM_UP + 1, Fault::crash(LEADER, Crash::Process));
    for term in 0..TERMS {
        let begin = WARM_UP + term * TERM;
        let crash = Fault::Crash {
            node: LEADER,
            how: Crash::Process,
            when: CrashPoint::Aimed(0),
        };
        plan.add(begin + 2, begin + TERM, crash);
    }
    plan.add(lone_until - 1, lone_until + ROUND, Fault::crash(LEADER, Crash::Process));
    plan
}

/// Plans stalls of the leader that are shorter than `syncLimit`, so that it keeps its followers.
fn stall_leader(random: &mut Random, params: &RunParams) -> FaultPlan {
    const DURATION: Range<Micros> = 500 * MILLI..950 * MILLI;

    let mut plan = FaultPlan::new(Vec::new(), LULL.end);
    for round in 0..INTERRUPTIONS {
        let begin = LULL.start + 2 * round * ROUND;
        let end = begin + random.micros_in(DURATION);
        let stall = LeaderFault::Stall(random.pick(&["replica", "link"]));
        plan.add(begin, end, stall.among(params.setup.servers));
    }
    plan
}
