//! Faults that are aimed at the member which leads when they begin.
//!
//! A random fault seldom leaves a leader with proposals that no other member has. Only then must a log be truncated.

use std::ops::Range;

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::choice::RandomDuration;
use crate::disk::Calls;
use crate::network::{NodeId, first_nodes, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time for which a leader's packets are lost before it crashes. The others do not suspect it within that time.
const MUTED: RandomDuration = RandomDuration {
    min: 30 * MILLI,
    spread: 220 * MILLI,
};
/// The longest time for which the leader stays down after that crash.
const DOWN_MAX: Micros = 700 * MILLI;
/// The time after the former leader's return within which a fault may hit the truncation of its log.
const TRUNCATION_TIME: Micros = SECOND;
/// A power failure hits a truncation within this many disk operations.
const TRUNCATION_OPERATIONS: usize = 24;
/// The duration of a stall that outlasts the shortest sessions, but not `syncLimit`.
const STALL: RandomDuration = RandomDuration {
    min: 400 * MILLI,
    spread: 550 * MILLI,
};

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaderFault {
    /// Its packets to the other servers are lost.
    Muted {
        /// The server that still receives them, if any.
        except: Option<NodeId>,
    },
    /// It is cut off from the other servers.
    Isolated {
        /// The server that stays connected to it.
        except: NodeId,
    },
    /// It crashes.
    Crash(Crash),
    /// It gets SIGTERM.
    Stop,
    /// The replica of this server stalls.
    StallOther(NodeId),
    /// It loses power during its next truncation.
    CrashInTruncation {
        /// The number of disk operations from the start of the truncation to the crash.
        operations: u64,
    },
    /// The first one of these calls fails in its next truncation.
    FailingTruncation(Calls),
    /// Its packets to one server are slow.
    SlowLink {
        /// The receiver.
        to: NodeId,
        /// The additional latency.
        extra_us: Micros,
    },
    /// Its disk is slow, so that its followers can commit without it.
    SlowDisk {
        /// The factor by which every operation's latency is multiplied.
        times: u64,
    },
    /// Its connections to this server are reset.
    Break(NodeId),
    /// Its thread with this role stalls.
    Stall(&'static str),
}

impl LeaderFault {
    /// Returns whether the fault is postponed while no member leads.
    pub fn waits_for_leader(self) -> bool {
        matches!(self, LeaderFault::Stop | LeaderFault::StallOther(_))
    }

    /// Returns the fault that hits whichever of the first `servers` nodes leads when it begins.
    pub fn among(self, servers: usize) -> Fault {
        Fault::OnLeader { servers, fault: self }
    }

    /// Returns the fault for this leader, which is one of the first `servers` nodes.
    pub fn aim(self, leader: NodeId, servers: usize) -> Fault {
        let others = first_nodes(servers) & !only(leader);
        match self {
            LeaderFault::Muted { except } => Fault::OneWay {
                from: only(leader),
                to: others & !except.map_or(0, only),
            },
            LeaderFault::Isolated { except } => Fault::Partition {
                one: only(leader),
                other: others & !only(except),
            },
            LeaderFault::Crash(how) => Fault::crash(leader, how),
            LeaderFault::CrashInTruncation { operations } => Fault::Crash {
                node: leader,
                how: Crash::Power,
                when: CrashPoint::InTruncation(operations),
            },
            LeaderFault::FailingTruncation(calls) => Fault::FailingTruncation { node: leader, calls },
            LeaderFault::SlowLink { to, extra_us } => Fault::SlowLink {
                from: leader,
                to,
                extra_us,
            },
            LeaderFault::Stop => Fault::Stop { node: leader },
            LeaderFault::StallOther(node) => Fault::Stall { node, role: "replica" },
            LeaderFault::Break(other) => Fault::Break { one: leader, other },
            LeaderFault::Stall(role) => Fault::Stall { node: leader, role },
            LeaderFault::SlowDisk { times } => Fault::SlowDisk { node: leader, times },
        }
    }
}

/// Generates the faults with which a leader loses its last proposals.
pub(super) fn lose_proposals(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span * 3 / 4);
    let fails_at = begin + MUTED.draw(random);
    let returns_at = fails_at + 1 + random.bits() % DOWN_MAX;
    let end = returns_at.min(limits.span);

    let spared = if random.chance(25) {
        Some(random.below(limits.servers))
    } else {
        None
    };
    let muted = LeaderFault::Muted { except: spared }.among(limits.servers);
    let mut faults = vec![PlannedFault::new(begin, end, muted)];

    if random.chance(70) {
        let how = random.pick(&[Crash::Process, Crash::Power]);
        let crash = LeaderFault::Crash(how).among(limits.servers);
        faults.push(PlannedFault::new(fails_at, end, crash));
    }
    if let Some(fault) = draw_truncation_fault(random) {
        let truncated_by = (returns_at + TRUNCATION_TIME).min(limits.span);
        faults.push(PlannedFault::new(begin, truncated_by, fault.among(limits.servers)));
    }

    faults.retain(|planned| planned.begin < planned.end);
    faults
}

/// Draws the fault that hits a leader's next truncation, in about half of the cases.
fn draw_truncation_fault(random: &mut Random) -> Option<LeaderFault> {
    if random.chance(30) {
        let operations = random.below(TRUNCATION_OPERATIONS) as u64;
        Some(LeaderFault::CrashInTruncation { operations })
    } else if random.chance(30) {
        let rarer_calls = random.pick(&[Calls::Opens, Calls::Allocations, Calls::DirectorySyncs]);
        let calls = random.pick(&[Calls::Removals, rarer_calls]);
        Some(LeaderFault::FailingTruncation(calls))
    } else {
        None
    }
}

/// Generates faults that make a leader lose many proposals, and that disturb the removal of their segments.
pub(super) fn lose_segments(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span / 8);
    let operations = random.below(TRUNCATION_OPERATIONS) as u64;
    let calls = random.pick(&[Calls::Removals, Calls::Removals, Calls::Opens]);
    let in_truncation = random.pick(&[
        LeaderFault::FailingTruncation(calls),
        LeaderFault::CrashInTruncation { operations },
    ]);
    disturb_truncation(limits.servers, begin..limits.span, in_truncation)
}

/// Generates three faults: a leader's proposals are lost from the start of `within`, the leader crashes, and
/// `in_truncation` hits it when it drops these proposals after its restart.
pub fn disturb_truncation(servers: usize, within: Range<Micros>, in_truncation: LeaderFault) -> Vec<PlannedFault> {
    let begin = within.start;
    let fails_at = begin + MUTED.min + MUTED.spread;
    let end = fails_at + DOWN_MAX;
    vec![
        PlannedFault::new(begin, end, LeaderFault::Muted { except: None }.among(servers)),
        PlannedFault::new(fails_at, end, LeaderFault::Crash(Crash::Process).among(servers)),
        PlannedFault::new(begin, within.end, in_truncation.among(servers)),
    ]
}

/// Generates the faults with which a leader crashes while slow disks delay its commits, and one learner is ahead of the
/// others.
pub(super) fn favour_learner(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span / 4);
    let isolated_at = begin + limits.span / 8;
    let mut faults = favour_last_server(random, limits.servers, isolated_at..limits.span);
    for node in 0..limits.servers {
        let slow_disk = Fault::SlowDisk { node, times: 512 };
        faults.push(PlannedFault::new(begin, isolated_at, slow_disk));
    }
    faults
}

/// Generates the faults with which a leader reaches only the last server from the start of `within`, and then crashes.
///
/// Clients try to add that server just before a fault.
pub fn favour_last_server(random: &mut Random, servers: usize, within: Range<Micros>) -> Vec<PlannedFault> {
    let last_server = servers - 1;
    let fails_at = within.start + MUTED.draw(random);
    let end = (fails_at + 1 + random.bits() % DOWN_MAX).min(within.end);
    vec![
        PlannedFault::new(
            within.start,
            end,
            LeaderFault::Isolated { except: last_server }.among(servers),
        ),
        PlannedFault::new(fails_at, end, LeaderFault::Crash(Crash::Process).among(servers)),
    ]
}

/// Generates a slow link, on which a learner falls behind the commits.
pub(super) fn delay_learner(random: &mut Random, limits: &PlanLimits) -> PlannedFault {
    let begin = limits.span / 8 + random.bits() % (limits.span / 4);
    let learner = random.below(limits.servers);
    let extra_us = (50 + random.bits() % 150) * MILLI;
    let fault = LeaderFault::SlowLink { to: learner, extra_us }.among(limits.servers);
    PlannedFault::new(begin, begin + limits.span / 2, fault)
}

/// Generates the faults with which a follower falls behind, and catches up while the leader's disk is slow.
pub(super) fn outrun_disk(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (limits.span / 2);
    let returns_at = begin + 1 + random.bits() % (limits.span / 4);
    let times = 32 << random.below(5);
    let slow_disk = LeaderFault::SlowDisk { times }.among(limits.servers);
    let follower = random.below(limits.servers);
    vec![
        PlannedFault::new(begin, returns_at + limits.span / 5, slow_disk),
        PlannedFault::new(begin, returns_at, Fault::Pause { node: follower }),
    ]
}

/// Generates the faults with which learners rejoin their leader while its proposals wait for slow disks.
pub(super) fn rejoin_early(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (limits.span / 2);
    let end = begin + limits.span / 3;
    let spared = random.below(limits.servers);
    let mut faults = Vec::new();
    for node in (0..limits.servers).filter(|node| *node != spared) {
        let times = 256 << random.below(3);
        faults.push(PlannedFault::new(begin, end, Fault::SlowDisk { node, times }));
    }

    for _ in 0..3 {
        let breaks_at = begin + random.bits() % (end - begin);
        let fault = LeaderFault::Break(spared).among(limits.servers);
        faults.push(PlannedFault::new(breaks_at, end, fault));
    }
    faults
}

/// Generates a stall that the leader survives.
pub(super) fn stall(random: &mut Random, limits: &PlanLimits) -> PlannedFault {
    let begin = limits.span / 8 + random.bits() % (limits.span / 2);
    let end = (begin + STALL.draw(random)).min(limits.span);
    let role = random.pick(&["replica", "link"]);
    PlannedFault::new(begin, end, LeaderFault::Stall(role).among(limits.servers))
}
