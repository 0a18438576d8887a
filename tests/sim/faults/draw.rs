//! Generates a random fault plan. The profile determines which faults occur and how often.

use support::random::Random;

use super::{
    Crash, CrashPoint, Fault, FaultPlan, PlannedFault, Profile, elections, failovers, isolation, lasting, leader,
    rolling, wipes,
};
use crate::disk::Calls;
use crate::network::{NodeId, NodeSet, first_nodes, only};
use crate::schedule::{MILLI, Micros, SECOND};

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

/// A category of fault.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Crash,
    Pause,
    OneWay,
    Partition,
    Loss,
    SlowLink,
    Break,
    SlowDisk,
    FailingDisk,
    FullDisk,
    WallJump,
    Drift,
    Stall,
    Stop,
    NoDns,
    NewAddress,
}

/// Every kind, in the order of its declaration.
const KINDS: [Kind; 16] = [
    Kind::Crash,
    Kind::Pause,
    Kind::OneWay,
    Kind::Partition,
    Kind::Loss,
    Kind::SlowLink,
    Kind::Break,
    Kind::SlowDisk,
    Kind::FailingDisk,
    Kind::FullDisk,
    Kind::WallJump,
    Kind::Drift,
    Kind::Stall,
    Kind::Stop,
    Kind::NoDns,
    Kind::NewAddress,
];

/// The threads that can stall. An executor is named after its roles.
const THREADS: [&str; 6] = ["replica", "replica", "link", "log", "serve", "heartbeat"];

/// The kinds of faults in the `crashes` profile, each with its relative frequency.
const CRASHES_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 10),
    (Kind::Pause, 1),
    (Kind::Loss, 1),
    (Kind::Break, 1),
    (Kind::SlowDisk, 1),
    (Kind::Stall, 1),
    (Kind::Stop, 4),
    (Kind::NewAddress, 1),
];

/// The kinds of faults in the `partitions` profile, each with its relative frequency.
const PARTITIONS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 1),
    (Kind::OneWay, 5),
    (Kind::Partition, 6),
    (Kind::Loss, 2),
    (Kind::SlowLink, 3),
    (Kind::Break, 4),
    (Kind::NoDns, 2),
    (Kind::NewAddress, 2),
];

/// The kinds of faults in the `disks` profile, each with its relative frequency.
const DISKS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 3),
    (Kind::SlowDisk, 3),
    (Kind::FailingDisk, 7),
    (Kind::FullDisk, 2),
    (Kind::Stop, 1),
];

/// The kinds of faults in the `clocks` profile, each with its relative frequency.
const CLOCKS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 1),
    (Kind::Pause, 6),
    (Kind::Partition, 1),
    (Kind::SlowLink, 1),
    (Kind::WallJump, 4),
    (Kind::Drift, 5),
    (Kind::Stall, 6),
    (Kind::Stop, 1),
];

/// The kinds of faults in the `members` profile, each with its relative frequency.
const MEMBERS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 8),
    (Kind::Pause, 2),
    (Kind::OneWay, 2),
    (Kind::Partition, 5),
    (Kind::Loss, 1),
    (Kind::SlowLink, 1),
    (Kind::Break, 2),
    (Kind::SlowDisk, 1),
    (Kind::Stall, 1),
    (Kind::Stop, 2),
    (Kind::NoDns, 1),
    (Kind::NewAddress, 1),
];

/// The kinds of faults in the `chaos` profile, each with its relative frequency.
const CHAOS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 10),
    (Kind::Pause, 4),
    (Kind::OneWay, 4),
    (Kind::Partition, 5),
    (Kind::Loss, 2),
    (Kind::SlowLink, 3),
    (Kind::Break, 3),
    (Kind::SlowDisk, 3),
    (Kind::FailingDisk, 2),
    (Kind::FullDisk, 1),
    (Kind::WallJump, 2),
    (Kind::Drift, 2),
    (Kind::Stall, 4),
    (Kind::Stop, 3),
    (Kind::NoDns, 1),
    (Kind::NewAddress, 1),
];

/// Returns the kinds of faults that a profile mixes, each with its relative frequency.
fn frequencies(profile: Profile) -> &'static [(Kind, u32)] {
    match profile {
        // These profiles have no faults, or plan them in a module of their own.
        Profile::Calm
        | Profile::Elections
        | Profile::Failovers
        | Profile::Isolation
        | Profile::Wipes
        | Profile::Rolling
        | Profile::Lasting => &[],
        Profile::Crashes => CRASHES_MIX,
        Profile::Partitions => PARTITIONS_MIX,
        Profile::Disks => DISKS_MIX,
        Profile::Clocks => CLOCKS_MIX,
        Profile::Members => MEMBERS_MIX,
        Profile::Chaos => CHAOS_MIX,
    }
}

/// Returns the relative frequency of every kind in a profile, in the order of [`KINDS`].
fn weights(profile: Profile) -> [u32; KINDS.len()] {
    let mut weights = [0; KINDS.len()];
    for &(kind, weight) in frequencies(profile) {
        weights[kind as usize] = weight;
    }
    weights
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
        if matches!(profile, Profile::Partitions | Profile::Failovers | Profile::Chaos) && random.chance(20) {
            plan.faults.extend(delay_one_server(random, limits));
        }
        if profile == Profile::Disks && random.chance(15) {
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
            Profile::Crashes
            | Profile::Partitions
            | Profile::Disks
            | Profile::Clocks
            | Profile::Members
            | Profile::Chaos => draw_mix(random, weights(profile), limits),
        };
        FaultPlan::new(faults, limits.span)
    }
}

/// Draws faults at independent times, whose kinds have these relative frequencies.
fn draw_mix(random: &mut Random, weights: [u32; KINDS.len()], limits: &PlanLimits) -> Vec<PlannedFault> {
    let weights = disable_random_subset(weights, random);
    let count = 1 + random.below(limits.faults_max);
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
    let begin = random.bits() % span;
    let waits_for_call = matches!(fault, Fault::FailingCall { .. });
    let longest = if waits_for_call || random.chance(15) {
        span
    } else {
        span / 5
    };
    let end = (begin + 1 + random.bits() % longest).min(span);
    PlannedFault::new(begin, end, fault)
}

/// Draws the crashes that accompany or follow a fault.
fn draw_related(random: &mut Random, planned: &PlannedFault, limits: &PlanLimits) -> Vec<PlannedFault> {
    let PlannedFault { begin, end, .. } = *planned;
    let mut related = Vec::new();
    match planned.fault {
        Fault::Crash { node, how, .. } => {
            match random.below(10) {
                0 | 1 => related.extend(outage(random, limits, begin, end)),
                2 | 3 => related.extend(crash_loop(random, limits, node, end)),
                _ => {}
            }
            if how == Crash::Process && random.chance(30) {
                related.extend(later_power_failure(random, limits, node, end));
            }
        }
        Fault::FailingSync { node, .. } if random.chance(30) => {
            related.extend(later_power_failure(random, limits, node, end));
        }
        // A container gets its new address when it restarts.
        Fault::NewAddress { node } if random.chance(60) => {
            related.push(PlannedFault::new(begin, end, Fault::crash(node, Crash::Process)));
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
        Profile::Clocks => return (0..random.below(3)).map(|_| leader::stall(random, limits)).collect(),
        _ => return Vec::new(),
    };

    let mut faults = Vec::new();
    if limits.span > 2 * SECOND && random.chance(15) {
        faults.extend(leader::lose_segments(random, limits));
    } else {
        for _ in 0..random.below(losses_max + 1) {
            faults.extend(leader::lose_proposals(random, limits));
        }
    }

    if random.chance(slow_percent) {
        faults.extend(leader::outrun_disk(random, limits));
    } else if random.chance(slow_percent) {
        faults.extend(leader::rejoin_early(random, limits));
    }
    if profile == Profile::Members && random.chance(50) {
        faults.extend(leader::favour_learner(random, limits));
    }

    if random.chance(25) {
        faults.push(leader::delay_learner(random, limits));
    }
    faults
}

/// Draws one fault of this kind, with its target.
fn draw_fault(random: &mut Random, kind: Kind, limits: &PlanLimits, wipes_left: &mut usize) -> Fault {
    let server = random.below(limits.servers);
    // Clients also crash and pause, but less often, because that only affects their own state.
    let any_node = if random.chance(15) {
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
            percent: 5 + random.below(60),
        },
        Kind::SlowLink => {
            let (from, to) = two_nodes(random, limits.nodes);
            let extra_us = MILLI << random.below(9);
            Fault::SlowLink { from, to, extra_us }
        }
        Kind::Break => {
            let (one, other) = two_nodes(random, limits.nodes);
            Fault::Break { one, other }
        }
        Kind::SlowDisk => Fault::SlowDisk {
            node: server,
            times: 4 << random.below(9),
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

    let is_sync = random.chance(60);
    let skip = random.below(10);
    if is_sync {
        Fault::FailingSync { node, skip }
    } else {
        Fault::FailingWrite { node, skip }
    }
}

fn wall_jump(random: &mut Random, node: NodeId) -> Fault {
    let size = 1_i64 << random.below(32);
    let by_ms = if random.chance(50) { size } else { -size };
    Fault::WallJump { node, by_ms }
}

fn drift(random: &mut Random, node: NodeId) -> Fault {
    // A poor oscillator is off by 200 ppm. A virtual machine's clock can temporarily be far worse.
    let ppm_max: i64 = if random.chance(30) { 100_000 } else { 500 };
    // The clock is fast or slow with equal probability.
    let ppm = random.below(2 * ppm_max as usize) as i64 - ppm_max;
    Fault::Drift { node, ppm }
}

fn server_crash(random: &mut Random, node: NodeId, wipes_left: &mut usize) -> Fault {
    let how = match random.below(10) {
        // Without a wipe left, these two cases are plain power failures.
        0 | 1 if *wipes_left > 0 => {
            *wipes_left -= 1;
            Crash::Wiped
        }
        0..6 => Crash::Power,
        _ => Crash::Process,
    };

    let when = match random.below(4) {
        0 => CrashPoint::Now,
        1 => CrashPoint::MidTurn(random.below(4)),
        _ => CrashPoint::AtOperation(1 + random.below(12) as u64),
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

/// Plans that one server's packets to the others are slightly late, so that a client's next connection overtakes its
/// last writes.
fn delay_one_server(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let from = random.below(limits.servers);
    let extra_us = (4 * MILLI) << random.below(4);
    let slow_link = |to| PlannedFault::new(0, limits.span, Fault::SlowLink { from, to, extra_us });
    (0..limits.servers).filter(|to| *to != from).map(slow_link).collect()
}

/// Plans that all disks are full for long, so that no other member can take over the writes.
fn fill_disks(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span / 4);
    let full_disk = |node| PlannedFault::new(begin, limits.span, Fault::FullDisk { node });
    (0..limits.servers).map(full_disk).collect()
}

/// Plans a power failure for a server that may have restarted with unsynced data in the page cache.
fn later_power_failure(random: &mut Random, limits: &PlanLimits, node: NodeId, from: Micros) -> Option<PlannedFault> {
    let begin = from + random.bits() % (limits.span / 3);
    let end = begin + 1 + limits.span / 50;
    if node >= limits.servers || end > limits.span {
        return None;
    }
    Some(PlannedFault::new(begin, end, Fault::crash(node, Crash::Power)))
}

/// Plans a crash loop, in which a process is killed repeatedly, soon after each start.
fn crash_loop(random: &mut Random, limits: &PlanLimits, node: NodeId, from: Micros) -> Vec<PlannedFault> {
    let period = limits.span / 80 + random.bits() % (limits.span / 10);
    let rounds = 2 + random.below(6) as u64;

    let mut faults = Vec::new();
    for round in 0..rounds {
        let begin = from + period * round;
        let end = begin + 1 + period / 8;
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
    let distance = 1 + random.below(nodes - 1);
    (one, (one + distance) % nodes)
}

/// Picks two disjoint sets of nodes: one node against the rest, or a random split. Some nodes may be in neither set.
fn disjoint_sets(random: &mut Random, nodes: usize) -> (NodeSet, NodeSet) {
    let all = first_nodes(nodes);
    let mut one = if random.chance(40) {
        only(random.below(nodes))
    } else {
        random.bits() & all
    };

    let mut other = all & !one;
    if random.chance(30) {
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

                assert_eq!(plan, redrawn);
                assert_eq!(plan.faults.is_empty(), profile == Profile::Calm);
                let wipes = plan.faults.iter().filter(|planned| planned.fault.is_wipe()).count();
                assert!(wipes <= LIMITS.wipes_max);
                for planned in &plan.faults {
                    assert!(planned.begin < planned.end, "{planned}");
                    assert!(planned.end <= plan.quiet_from, "{planned}");
                }
            }
        }
    }
}
