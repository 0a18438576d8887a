//! Directed runs: some seeds have one sequence of faults and a workload that suits it, and nothing else.
//!
//! Each kind of directed run reaches a branch that independent choices reach too seldom for a sweep. The seed still
//! chooses the members, the requests and the timing.

use std::ops::Range;

use support::random::Random;

use super::Setup;
use super::deployment::THREE_FRONTENDS;
use super::extra_faults::{can_spare_voter, restart_all};
use super::features::ONLY_CLOSES;
use super::trial::RunParams;
use crate::disk::Calls;
use crate::faults::damage::Damage;
use crate::faults::leader::{self, LeaderFault};
use crate::faults::ranges::RandomRanges;
use crate::faults::{Crash, CrashPoint, Fault, FaultPlan, Profile};
use crate::schedule::{MILLI, Micros};

/// The additional latency between a distant member and each other one. A resume elsewhere takes less time.
const DISTANCE_MS: Range<u64> = 10..60;
/// The time before the first fault, in which a leader is elected and the clients connect.
const WARM_UP: Micros = 700 * MILLI;
/// The time in which a leader fails, is replaced and returns.
const ROUND: Micros = 1300 * MILLI;
/// The time in which the clients of an idle run only ping. It outlasts the time that a repair may take.
const LULL: Range<Micros> = 1500 * MILLI..8500 * MILLI;
/// The number of leaders that lose proposals. A member has only a few KiB in flight, which seldom reach into the next
/// segment.
const LOSSES: u64 = 5;
/// The number of truncations or joins that are interrupted.
const INTERRUPTIONS: u64 = 3;
/// A session timeout that outlasts an election.
const TIMEOUT_MIN_MS: i32 = 3000;
/// Disks that are slower by this factor cannot commit a request that is sent just before a fault.
const DISK_SLOWNESS: u64 = 40;

/// A kind of directed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectedRun {
    /// Leaders lose proposals, cannot remove the segments that they truncate, and restart.
    LostSegments,
    /// Leaders lose proposals, and lose power while they truncate them. Snapshots and the scrubber meet the results.
    InterruptedTruncations,
    /// Sessions overtake their own writes and closes, which are on their way from a distant member to the leader.
    DistantMember,
    /// An operator closes sessions while their clients move between the members.
    ClosedWhileMoving,
    /// Sessions return to the same server, and overtake their own writes on another one of its threads.
    SameServer,
    /// A leader crashes during a reconfig, and the server that it adds has the longest log.
    JoinerAhead,
    /// A follower commits early and loses its link, while clients move between the members.
    LostAcknowledgements,
    /// A follower stops or crashes while it installs its leader's snapshot.
    InterruptedJoins,
    /// The scrubber finds damage in a segment that ends with uncommitted transactions.
    BusyHealing,
    /// Servers recover the header of a segment from the page cache, because its sync has failed.
    FailedFirstSyncs,
    /// The scrubber finds damage while no client writes.
    IdleHealing,
    /// Clients only ping, and fall silent right after a reply.
    LastPings,
    /// The leader stalls for longer than a session timeout, while clients only ping.
    StalledLeader,
}

impl DirectedRun {
    /// Returns the kind of a run, if it is directed.
    pub fn of(profile: Profile, seed: u64, params: &RunParams) -> Option<DirectedRun> {
        // A separate generator keeps this choice independent of the seed's other choices.
        let choice = Random::new(seed.rotate_left(16)).below(100);
        let mut total_percent = 0;
        for &(run, percent) in DirectedRun::shares(profile) {
            if run.suits(params) {
                total_percent += percent;
            }
            if choice < total_percent {
                return Some(run);
            }
        }
        None
    }

    /// Returns the directed runs of a profile, each with its percentage of the seeds that suit it.
    fn shares(profile: Profile) -> &'static [(DirectedRun, usize)] {
        match profile {
            Profile::Calm => &[(Self::SameServer, 8), (Self::LastPings, 6)],
            Profile::Clocks => &[(Self::SameServer, 8), (Self::StalledLeader, 12)],
            Profile::Crashes => &[
                (Self::LostSegments, 10),
                (Self::InterruptedJoins, 10),
                (Self::BusyHealing, 8),
                (Self::IdleHealing, 6),
            ],
            Profile::Disks => &[
                (Self::LostSegments, 10),
                (Self::FailedFirstSyncs, 6),
                (Self::BusyHealing, 10),
                (Self::IdleHealing, 10),
            ],
            Profile::Elections | Profile::Chaos => &[(Self::InterruptedTruncations, 10), (Self::InterruptedJoins, 8)],
            Profile::Failovers => &[(Self::DistantMember, 10)],
            Profile::Members => &[(Self::JoinerAhead, 35)],
            Profile::Partitions => &[(Self::LostAcknowledgements, 30), (Self::ClosedWhileMoving, 20)],
            Profile::Isolation | Profile::Wipes | Profile::Rolling | Profile::Lasting => &[],
        }
    }

    /// Returns whether a seed has the members that the run needs.
    fn suits(self, params: &RunParams) -> bool {
        let voters = params.setup.servers - params.observers - params.joiners;
        match self {
            Self::SameServer | Self::DistantMember | Self::FailedFirstSyncs | Self::LastPings => true,
            Self::LostSegments | Self::InterruptedTruncations | Self::StalledLeader => voters >= 3,
            Self::InterruptedJoins | Self::BusyHealing | Self::IdleHealing => can_spare_voter(params),
            Self::JoinerAhead => voters == 3 && params.joiners > 0,
            Self::LostAcknowledgements => voters == 3,
            Self::ClosedWhileMoving => voters > 3,
        }
    }

    /// Draws all faults of the run.
    pub fn plan(self, random: &mut Random, params: &RunParams) -> FaultPlan {
        let plan = match self {
            DirectedRun::SameServer => FaultPlan::new(Vec::new(), WARM_UP + 3 * ROUND),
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

    /// Lets clients stay connected and pipeline writes, and lets the leader propose them all.
    pub fn prepare(self, setup: &mut Setup) {
        let Setup {
            deployment, workload, ..
        } = setup;
        deployment.set("globalOutstandingLimit=1000");
        deployment.set("testingonly.initialZxid=0");
        workload.pipeline_writes();
        workload.think_time_max = 100 * MILLI;
        workload.timeout_min_ms = TIMEOUT_MIN_MS;
        workload.reconnect_percent = 0;
        workload.silence_permille = 0;
        match self {
            DirectedRun::LostSegments => {
                // Recovery reads only the segments after the newest snapshot.
                deployment.set("snapCount=100000");
                deployment.segment_kib = 64;
                workload.fill_log();
            }
            DirectedRun::InterruptedTruncations => {
                // A truncated segment is then soon covered by a snapshot, but still retained.
                deployment.set("snapCount=400");
                deployment.set("ringkeeper.scrub.pauseMs=300");
                workload.eager_percent = 30;
                deployment.segment_kib = 64;
                workload.fill_log();
            }
            DirectedRun::InterruptedJoins => {
                // The leader then sends a snapshot instead of its log.
                deployment.limits.history_bytes = 2 << 10;
                deployment.limits.short_log_bytes = 0;
                deployment.set("snapCount=200");
                workload.eager_percent = 0;
                workload.think_time_max = 40 * MILLI;
            }
            DirectedRun::BusyHealing => {
                // The damaged segment stays open, and only the scrubber asks for a snapshot.
                deployment.set("snapCount=100000");
                deployment.set("ringkeeper.scrub.pauseMs=300");
                deployment.segment_kib = 256;
                workload.large_writer_percent = 0;
                workload.eager_percent = 0;
                workload.think_time_max = 40 * MILLI;
            }
            DirectedRun::FailedFirstSyncs => {
                deployment.set("snapCount=100000");
                deployment.segment_kib = 64;
                workload.eager_percent = 0;
                workload.fill_log();
            }
            DirectedRun::IdleHealing => {
                deployment.set("ringkeeper.scrub.pauseMs=300");
                workload.lull = LULL;
            }
            DirectedRun::LastPings => {
                workload.lull = 0..LULL.end;
                workload.timeout_min_ms = 1000;
                workload.last_ping_percent = 50;
            }
            DirectedRun::StalledLeader => {
                workload.lull = 0..LULL.end;
                workload.timeout_min_ms = 0;
                workload.think_time_max = 30 * MILLI;
            }
            DirectedRun::DistantMember => {
                workload.think_time_max = 30 * MILLI;
                workload.eager_percent = 0;
                workload.reconnect_percent = 25;
                workload.late_close_percent = 30;
            }
            DirectedRun::SameServer => {
                deployment.layout = THREE_FRONTENDS;
                setup.preemption_percent = 10;
                workload.think_time_max = 20 * MILLI;
                workload.eager_percent = 0;
                workload.reconnect_percent = 60;
                workload.return_percent = 90;
                workload.late_close_percent = 10;
            }
            DirectedRun::ClosedWhileMoving => {
                workload.think_time_max = 30 * MILLI;
                workload.eager_percent = 0;
                workload.reconnect_percent = 40;
                // An operator's close is then often committed together with a resume of its session.
                workload.control_percent = 30;
                workload.control_weights = ONLY_CLOSES;
                deployment.disk_slowness = DISK_SLOWNESS;
            }
            DirectedRun::JoinerAhead => {
                deployment.disk_slowness = DISK_SLOWNESS;
                workload.reconfig_percent = 0;
                workload.pre_fault_reconfig_percent = 100;
            }
            DirectedRun::LostAcknowledgements => {
                // Some acknowledgement is then in flight at most times.
                workload.think_time_max = 30 * MILLI;
                workload.reconnect_percent = 20;
            }
        }
    }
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
            let is_down = true;
            let damage = Damage::draw(random, is_down);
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
