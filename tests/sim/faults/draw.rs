//! Generates a random fault plan. The profile determines which faults occur and how often.

use std::ops::RangeInclusive;

use support::random::Random;

use super::mix::{KINDS, Kind, weights};
use super::ranges::RandomRanges;
use super::{
    Crash, CrashPoint, Fault, FaultPlan, PlannedFault, Profile, blips, elections, failovers, isolation, lasting,
    leader, rolling, wipes,
};
use crate::disk::Calls;
use crate::network::{NodeId, NodeSet, first_nodes, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The threads that can stall. An executor is named after its roles.
const THREADS: [&str; 6] = ["replica", "replica", "link", "log", "serve", "heartbeat"];

/// The percentage of suitable plans in which the packets of one server are late throughout.
const DELAYED_SERVER_PERCENT: usize = 20;
/// The percentage of plans of the `disks` profile in which all disks fill up.
const ALL_DISKS_FULL_PERCENT: usize = 15;
/// The percentage of faults that may last for the whole fault phase.
const LONG_FAULT_PERCENT: usize = 15;
/// The percentage of crashes, pauses and clock faults that choose among all nodes, including the clients.
const ANY_NODE_PERCENT: usize = 15;
/// The percentage of killed processes and failed syncs that a power failure follows.
const LATER_POWER_FAILURE_PERCENT: usize = 30;
/// The percentage of address changes that come with a restart.
const RESTART_WITH_ADDRESS_PERCENT: usize = 60;
/// The percentage of new addresses that DNS lacks until the fault phase ends.
const CACHED_ADDRESS_PERCENT: usize = 50;
/// The percentage of failing syncs among the failing syncs and writes.
const FAILING_SYNC_PERCENT: usize = 60;
/// The percentage of cuts that have a single node on one side.
const SINGLE_NODE_SIDE_PERCENT: usize = 40;
/// The percentage of cuts that may leave some nodes connected to both sides.
const PARTIAL_CUT_PERCENT: usize = 30;

/// A leader loses whole segments only in a fault phase that is longer than this.
const LOST_SEGMENTS_SPAN_MIN: Micros = 2 * SECOND;
/// The percentage of such plans in which a leader loses whole segments.
const LOST_SEGMENTS_PERCENT: usize = 15;
/// The percentage of plans of the `members` profile in which a leader fails while one learner is ahead.
const FAVOURED_LEARNER_PERCENT: usize = 50;
/// The percentage of suitable plans in which the link from the leader to a learner is slow.
const DELAYED_LEARNER_PERCENT: usize = 25;
/// The percentage of suitable plans in which a follower commits long before its leader.
const OUTRUN_LEADER_PERCENT: usize = 25;
/// How often the leader stalls in a plan of the `clocks` profile.
const LEADER_STALLS: RangeInclusive<usize> = 0..=2;

/// The additional loss of datagrams.
const EXTRA_LOSS_PERCENT: RangeInclusive<usize> = 5..=64;
/// The additional latency of a slow link.
const SLOW_LINK_DELAY: RangeInclusive<Micros> = MILLI..=256 * MILLI;
/// The additional latency of a server whose packets are late throughout.
const LATE_SERVER_DELAY: RangeInclusive<Micros> = 4 * MILLI..=32 * MILLI;
/// The factor by which a slow disk is slower.
const DISK_SLOWNESS: RangeInclusive<u64> = 4..=1024;
/// The number of syncs or writes that succeed before one fails.
const CALLS_BEFORE_FAILURE: RangeInclusive<usize> = 0..=9;
/// The size of a jump of the wall clock: from a millisecond to about 25 days.
const WALL_JUMP_MS: RangeInclusive<u64> = 1..=1 << 31;
/// The number of outputs that take effect before a crash in the middle of a turn.
pub(super) const OUTPUTS_BEFORE_CRASH: RangeInclusive<usize> = 0..=3;
/// The disk operation during which a server crashes, counted from the start of the fault.
const CRASHING_OPERATION: RangeInclusive<usize> = 1..=12;
/// How often a crash loop kills its process.
const CRASH_LOOP_ROUNDS: RangeInclusive<usize> = 2..=7;

/// The bound of an ordinary drift. A poor oscillator is off by 200 ppm.
const DRIFT_PPM_MAX: i64 = 500;
/// The bound of a severe drift, which a virtual machine's clock can have for a while.
const SEVERE_DRIFT_PPM_MAX: i64 = 100_000;
/// The percentage of drifts that may be severe.
const SEVERE_DRIFT_PERCENT: usize = 30;

/// The shortest downtime. A crash must end after it begins, even if a fraction of the fault phase rounds to zero.
const DOWNTIME_MIN: Micros = 1;

/// The limits within which a plan is generated.
#[derive(Clone, Copy, Debug)]
pub struct PlanLimits {
    /// The number of servers, which are the first nodes and have data on disk. Most faults target them.
    pub servers: usize,
    /// The total number of nodes.
    pub nodes: usize,
    /// The duration of the fault phase.
    pub span: Micros,
    /// The maximum number of faults to draw. A crash may add related crashes.
    pub faults_max: usize,
    /// The maximum number of wiped disks. Most protocols guarantee nothing if a quorum loses its data.
    pub wipes_max: usize,
}

impl PlanLimits {
    /// Draws the start of a fault that needs a working ensemble. The fault spares the first eighth of the fault phase,
    /// and begins within `window` after that warm-up.
    pub(super) fn draw_begin_after_warm_up(&self, random: &mut Random, window: Micros) -> Micros {
        let warm_up = self.span / 8;
        random.micros_in(warm_up..warm_up + window)
    }
}

/// Sets a random subset of `weights` to zero in half of the runs, but never all of them. A uniform mix hides bugs that
/// need many events of a few kinds.
pub fn disable_random_subset<const N: usize>(mut weights: [u32; N], random: &mut Random) -> [u32; N] {
    if random.chance(50) {
        let kept = random.weighted(&weights);
        for (kind, weight) in weights.iter_mut().enumerate() {
            if kind != kept && random.chance(50) {
                *weight = 0;
            }
        }
    }
    weights
}

impl FaultPlan {
    /// Generates a random plan for `profile`, in which some faults are aimed at the leader of an ensemble.
    pub fn draw_for_ensemble(random: &mut Random, profile: Profile, limits: &PlanLimits) -> Self {
        let mut plan = FaultPlan::draw(random, profile, limits);
        plan.faults.extend(aim_at_leader(random, profile, limits));
        if matches!(profile, Profile::Partitions | Profile::Failovers | Profile::Chaos)
            && random.chance(DELAYED_SERVER_PERCENT)
        {
            plan.faults.extend(delay_one_server(random, limits));
        }
        if profile == Profile::Disks && random.chance(ALL_DISKS_FULL_PERCENT) {
            plan.faults.extend(fill_disks(random, limits));
        }
        plan.faults.sort_by_key(|planned| planned.begin);
        plan
    }

    /// Generates a random plan for `profile`.
    pub fn draw(random: &mut Random, profile: Profile, limits: &PlanLimits) -> Self {
        let faults = match profile {
            Profile::Calm => Vec::new(),
            Profile::Elections => elections::draw(random, limits),
            Profile::Failovers => failovers::draw(random, limits),
            Profile::Isolation => isolation::draw(random, limits),
            Profile::Wipes => wipes::draw(random, limits),
            Profile::Rolling => rolling::draw(random, limits),
            Profile::Lasting => lasting::draw(random, limits),
            Profile::Blips => blips::draw(random, limits),
            Profile::Crashes
            | Profile::Partitions
            | Profile::Disks
            | Profile::Clocks
            | Profile::Members
            | Profile::Operators
            | Profile::Chaos => draw_mix(random, weights(profile), limits),
        };
        FaultPlan::new(faults, limits.span)
    }
}

/// Draws faults at independent times, whose kinds have these relative frequencies.
fn draw_mix(random: &mut Random, weights: [u32; KINDS.len()], limits: &PlanLimits) -> Vec<PlannedFault> {
    let weights = disable_random_subset(weights, random);
    let count = random.number_in(1..=limits.faults_max);
    let mut wipes_left = limits.wipes_max;

    let mut faults = Vec::new();
    for _ in 0..count {
        let kind = KINDS[random.weighted(&weights)];
        let fault = draw_fault(random, kind, limits, &mut wipes_left);
        let planned = draw_time(random, fault, limits.span);
        faults.extend(draw_related(random, &planned, limits));
        faults.push(planned);
    }
    faults
}

/// Places `fault` within the fault phase. Most faults are short, so that many combinations occur. A few may last for
/// the whole phase.
fn draw_time(random: &mut Random, fault: Fault, span: Micros) -> PlannedFault {
    let short_duration_max = span / 5;

    let begin = random.micros_in(0..span);
    let waits_for_call = matches!(fault, Fault::FailingCall { .. });
    let duration_max = if waits_for_call || random.chance(LONG_FAULT_PERCENT) {
        span
    } else {
        short_duration_max
    };
    let duration = random.micros_up_to(duration_max);
    let end = (begin + duration).min(span);
    PlannedFault::new(begin, end, fault)
}

/// Draws the crashes that accompany or follow a fault.
fn draw_related(random: &mut Random, planned: &PlannedFault, limits: &PlanLimits) -> Vec<PlannedFault> {
    let PlannedFault { begin, end, .. } = *planned;
    let mut related = Vec::new();
    match planned.fault {
        Fault::Crash { node, how, .. } => {
            // One crash in five is part of an outage, and one in five starts a crash loop.
            match random.below(10) {
                0 | 1 => related.extend(outage(random, limits, begin, end)),
                2 | 3 => related.extend(crash_loop(random, limits, node, end)),
                _ => {}
            }
            if how == Crash::Process && random.chance(LATER_POWER_FAILURE_PERCENT) {
                related.extend(later_power_failure(random, limits, node, end));
            }
        }
        Fault::FailingSync { node, .. } if random.chance(LATER_POWER_FAILURE_PERCENT) => {
            related.extend(later_power_failure(random, limits, node, end));
        }
        Fault::NewAddress { node } => {
            // A container gets its new address when it restarts.
            if random.chance(RESTART_WITH_ADDRESS_PERCENT) {
                related.push(PlannedFault::new(begin, end, Fault::crash(node, Crash::Process)));
            }
            if random.chance(CACHED_ADDRESS_PERCENT) {
                let cached = Fault::CachedAddress { node };
                related.push(PlannedFault::new(begin.saturating_sub(1), limits.span.max(end), cached));
            }
        }
        _ => {}
    }
    related
}

/// Draws the faults of `profile` that hit whichever member leads when they begin.
fn aim_at_leader(random: &mut Random, profile: Profile, limits: &PlanLimits) -> Vec<PlannedFault> {
    // At most `losses_max` leaders lose their last proposals. `slow_percent` is the chance of each of the two sequences
    // with slow disks below.
    let (losses_max, slow_percent) = match profile {
        Profile::Members => (3, 10),
        Profile::Crashes | Profile::Partitions | Profile::Elections => (2, 10),
        Profile::Disks | Profile::Chaos => (1, 30),
        Profile::Clocks => {
            let stalls = random.number_in(LEADER_STALLS);
            return (0..stalls).map(|_| leader::stall(random, limits)).collect();
        }
        _ => return Vec::new(),
    };

    let mut faults = Vec::new();
    if limits.span > LOST_SEGMENTS_SPAN_MIN && random.chance(LOST_SEGMENTS_PERCENT) {
        faults.extend(leader::lose_segments(random, limits));
    } else {
        let losses = random.number_in(0..=losses_max);
        for _ in 0..losses {
            faults.extend(leader::lose_proposals(random, limits));
        }
    }

    if random.chance(slow_percent) {
        faults.extend(leader::outrun_disk(random, limits));
    } else if random.chance(slow_percent) {
        faults.extend(leader::rejoin_early(random, limits));
    }
    if profile == Profile::Members && random.chance(FAVOURED_LEARNER_PERCENT) {
        faults.extend(leader::favour_learner(random, limits));
    }

    if random.chance(DELAYED_LEARNER_PERCENT) {
        faults.push(leader::delay_learner(random, limits));
    }
    if random.chance(OUTRUN_LEADER_PERCENT) {
        faults.extend(leader::outrun_leader(random, limits));
    }
    faults
}

/// Draws one fault of this kind, with its target.
fn draw_fault(random: &mut Random, kind: Kind, limits: &PlanLimits, wipes_left: &mut usize) -> Fault {
    let server = random.below(limits.servers);
    // Clients also crash and pause, but less often, because that only affects their own state.
    let any_node = if random.chance(ANY_NODE_PERCENT) {
        random.below(limits.nodes)
    } else {
        server
    };

    match kind {
        Kind::Crash if any_node < limits.servers => server_crash(random, any_node, wipes_left),
        Kind::Crash => Fault::crash(any_node, Crash::Process),
        Kind::Pause => Fault::Pause { node: any_node },
        Kind::Stall => Fault::Stall {
            node: server,
            role: random.pick(&THREADS),
        },
        Kind::Stop => Fault::Stop { node: server },
        Kind::NoDns if random.chance(50) => {
            let (node, target) = two_nodes(random, limits.servers);
            Fault::StaleDns { node, target }
        }
        Kind::NoDns => Fault::NoDns { node: server },
        Kind::NewAddress => Fault::NewAddress { node: server },
        Kind::OneWay => {
            let (from, to) = disjoint_sets(random, limits.nodes);
            Fault::OneWay { from, to }
        }
        Kind::Partition => {
            let (one, other) = disjoint_sets(random, limits.nodes);
            Fault::Partition { one, other }
        }
        Kind::Loss => Fault::Loss {
            percent: random.number_in(EXTRA_LOSS_PERCENT),
        },
        Kind::SlowLink => {
            let (from, to) = two_nodes(random, limits.nodes);
            let extra_us = random.doubling_in(SLOW_LINK_DELAY);
            Fault::SlowLink { from, to, extra_us }
        }
        Kind::Break => {
            let (one, other) = two_nodes(random, limits.nodes);
            Fault::Break { one, other }
        }
        Kind::SlowDisk => Fault::SlowDisk {
            node: server,
            times: random.doubling_in(DISK_SLOWNESS),
        },
        Kind::FailingDisk => disk_failure(random, server),
        Kind::FullDisk => Fault::FullDisk { node: server },
        Kind::WallJump => wall_jump(random, any_node),
        Kind::Drift => drift(random, any_node),
    }
}

fn disk_failure(random: &mut Random, node: NodeId) -> Fault {
    if random.chance(50) {
        let calls = random.pick(&Calls::ALL);
        return Fault::FailingCall { node, calls };
    }

    let is_sync = random.chance(FAILING_SYNC_PERCENT);
    let skip = random.number_in(CALLS_BEFORE_FAILURE);
    if is_sync {
        Fault::FailingSync { node, skip }
    } else {
        Fault::FailingWrite { node, skip }
    }
}

fn wall_jump(random: &mut Random, node: NodeId) -> Fault {
    let size_ms = random.doubling_in(WALL_JUMP_MS) as i64;
    let by_ms = if random.chance(50) { size_ms } else { -size_ms };
    Fault::WallJump { node, by_ms }
}

fn drift(random: &mut Random, node: NodeId) -> Fault {
    let ppm_max = if random.chance(SEVERE_DRIFT_PERCENT) {
        SEVERE_DRIFT_PPM_MAX
    } else {
        DRIFT_PPM_MAX
    };
    // The drift is in `-ppm_max..ppm_max`, so the clock is as likely to be fast as slow.
    let ppm = random.below(2 * ppm_max as usize) as i64 - ppm_max;
    Fault::Drift { node, ppm }
}

fn server_crash(random: &mut Random, node: NodeId, wipes_left: &mut usize) -> Fault {
    // Of ten crashes, six are power failures. Two of those six also wipe the disk, if a wipe is left.
    let how = match random.below(10) {
        0 | 1 if *wipes_left > 0 => {
            *wipes_left -= 1;
            Crash::Wiped
        }
        0..6 => Crash::Power,
        _ => Crash::Process,
    };

    // Half of the crashes interrupt a disk operation.
    let when = match random.below(4) {
        0 => CrashPoint::Now,
        1 => CrashPoint::MidTurn(random.number_in(OUTPUTS_BEFORE_CRASH)),
        _ => CrashPoint::AtOperation(random.number_in(CRASHING_OPERATION) as u64),
    };
    Fault::Crash { node, how, when }
}

/// Plans a simultaneous power failure for a random subset of the servers.
fn outage(random: &mut Random, limits: &PlanLimits, begin: Micros, end: Micros) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    for node in 0..limits.servers {
        if random.chance(50) {
            faults.push(PlannedFault::new(begin, end, Fault::crash(node, Crash::Power)));
        }
    }
    faults
}

/// Delays one server's packets to the other servers for the whole fault phase. A client that leaves this server can
/// then reach the next one before its last writes reach the leader.
fn delay_one_server(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let sender = random.below(limits.servers);
    let extra_us = random.doubling_in(LATE_SERVER_DELAY);

    let mut faults = Vec::new();
    for receiver in (0..limits.servers).filter(|node| *node != sender) {
        let slow_link = Fault::SlowLink {
            from: sender,
            to: receiver,
            extra_us,
        };
        faults.push(PlannedFault::new(0, limits.span, slow_link));
    }
    faults
}

/// Fills all disks from early in the fault phase to its end, so that no other member can take over the writes.
fn fill_disks(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin_window = limits.span / 4;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let full_disk = |node| PlannedFault::new(begin, limits.span, Fault::FullDisk { node });
    (0..limits.servers).map(full_disk).collect()
}

/// Plans a short power failure for a server that may have restarted with unsynced data in the page cache.
///
/// Returns `None` if `node` is a client, or if the power failure would outlast the fault phase.
fn later_power_failure(
    random: &mut Random,
    limits: &PlanLimits,
    node: NodeId,
    restarted_at: Micros,
) -> Option<PlannedFault> {
    let uptime_max = limits.span / 3;
    let downtime = DOWNTIME_MIN + limits.span / 50;

    let begin = restarted_at + random.micros_in(0..uptime_max);
    let end = begin + downtime;
    if node >= limits.servers || end > limits.span {
        return None;
    }
    Some(PlannedFault::new(begin, end, Fault::crash(node, Crash::Power)))
}

/// Plans a crash loop, in which a process is killed at regular intervals from `first_kill_at` on. Rounds that would
/// outlast the fault phase are left out.
fn crash_loop(random: &mut Random, limits: &PlanLimits, node: NodeId, first_kill_at: Micros) -> Vec<PlannedFault> {
    // A round takes about 1 to 11 % of the fault phase, and the process is down for the first eighth of each round.
    let period_min = limits.span / 80;
    let period_spread = limits.span / 10;
    let period = random.micros_in(period_min..period_min + period_spread);
    let downtime = DOWNTIME_MIN + period / 8;
    let rounds = random.number_in(CRASH_LOOP_ROUNDS) as u64;

    let mut faults = Vec::new();
    for round in 0..rounds {
        let begin = first_kill_at + period * round;
        let end = begin + downtime;
        if end <= limits.span {
            faults.push(PlannedFault::new(begin, end, Fault::crash(node, Crash::Process)));
        }
    }
    faults
}

/// Picks two different nodes, unless there is only one.
fn two_nodes(random: &mut Random, nodes: usize) -> (NodeId, NodeId) {
    if nodes == 1 {
        return (0, 0);
    }
    let one = random.below(nodes);
    let distance_max = nodes - 1;
    let distance = random.number_in(1..=distance_max);
    (one, (one + distance) % nodes)
}

/// Picks two disjoint sets of nodes: one node against the rest, or a random split. Some nodes may be in neither set.
fn disjoint_sets(random: &mut Random, nodes: usize) -> (NodeSet, NodeSet) {
    let all = first_nodes(nodes);
    let mut one = if random.chance(SINGLE_NODE_SIDE_PERCENT) {
        only(random.below(nodes))
    } else {
        random.bits() & all
    };

    let mut other = all & !one;
    if random.chance(PARTIAL_CUT_PERCENT) {
        other &= random.bits();
    }
    if random.chance(50) {
        std::mem::swap(&mut one, &mut other);
    }
    (one, other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::SECOND;

    const LIMITS: PlanLimits = PlanLimits {
        servers: 5,
        nodes: 8,
        span: 10 * SECOND,
        faults_max: 12,
        wipes_max: 1,
    };

    #[test]
    fn every_fault_ends_by_quiet_from() {
        for profile in Profile::ALL {
            for seed in 0..200 {
                let plan = FaultPlan::draw_for_ensemble(&mut Random::new(seed), profile, &LIMITS);
                let redrawn = FaultPlan::draw_for_ensemble(&mut Random::new(seed), profile, &LIMITS);

                let case = format!("{profile:?}, seed {seed}");
                assert_eq!(plan, redrawn, "{case}");
                assert_eq!(plan.faults.is_empty(), profile == Profile::Calm, "{case}");
                let wipes = plan.faults.iter().filter(|planned| planned.fault.is_wipe()).count();
                assert!(wipes <= LIMITS.wipes_max, "{case}");
                for planned in &plan.faults {
                    assert!(planned.begin < planned.end, "{case}: {planned}");
                    assert!(planned.end <= plan.quiet_from, "{case}: {planned}");
                }
            }
        }
    }
}
