//! Faults that are aimed at the member which leads when they begin.
//!
//! A random fault seldom leaves a leader with proposals that no other member has. Only then must a log be truncated.

use std::ops::Range;

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::disk::Calls;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};

/// The time for which a leader's packets are lost before it crashes: the minimum and the random spread. The others do not
/// suspect it within that time.
const MUTED: (Micros, Micros) = (30 * MILLI, 220 * MILLI);
/// The longest time for which it then stays down.
const DOWN_MAX: Micros = 700 * MILLI;
/// The time after its return within which a fault may hit its truncation.
const TRUNCATION_TIME: Micros = SECOND;
/// A power failure hits a truncation within this many disk operations.
const TRUNCATION_OPERATIONS: usize = 24;
/// The duration of a stall that outlasts the shortest sessions, but not `syncLimit`: the minimum and the random spread.
const STALL: (Micros, Micros) = (400 * MILLI, 550 * MILLI);

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaderFault {
    /// Its packets to the other servers are lost, except for those to one of them, if that is given.
    Muted(Option<NodeId>),
    /// It is cut off from all other servers but this one.
    Isolated(NodeId),
    /// It crashes.
    Crash(Crash),
    /// It gets SIGTERM.
    Stop,
    /// The replica of this server stalls.
    StallOther(NodeId),
    /// It loses power this many disk operations into its next truncation.
    CrashInTruncation(u64),
    /// The first one of these calls fails in its next truncation.
    FailingTruncation(Calls),
    /// Its packets to this server take this much longer.
    SlowLink(NodeId, Micros),
    /// Its disk is slower by this factor, so that its followers can commit without it.
    SlowDisk(u64),
    /// Its connections to this server are reset.
    Break(NodeId),
    /// Its thread with this role stalls.
    Stall(&'static str),
}

impl LeaderFault {
    /// Returns whether it begins only once there is a leader.
    pub fn waits_for_leader(self) -> bool {
        matches!(self, LeaderFault::Stop | LeaderFault::StallOther(_))
    }

    /// Returns the fault for this leader, which is one of the first `servers` nodes.
    pub fn aim(self, leader: NodeId, servers: usize) -> Fault {
        match self {
            LeaderFault::Muted(spared) => {
                let spared = spared.map_or(0, |node| 1 << node) | 1 << leader;
                Fault::OneWay {
                    from: 1 << leader,
                    to: ((1 << servers) - 1) & !spared,
                }
            }
            LeaderFault::Isolated(spared) => Fault::Partition {
                one: 1 << leader,
                other: ((1 << servers) - 1) & !(1 << leader | 1 << spared),
            },
            LeaderFault::Crash(how) => Fault::Crash {
                node: leader,
                how,
                when: CrashPoint::Now,
            },
            LeaderFault::CrashInTruncation(count) => Fault::Crash {
                node: leader,
                how: Crash::Power,
                when: CrashPoint::InTruncation(count),
            },
            LeaderFault::FailingTruncation(calls) => Fault::FailingTruncation { node: leader, calls },
            LeaderFault::SlowLink(to, extra_us) => Fault::SlowLink {
                from: leader,
                to,
                extra_us,
            },
            LeaderFault::Stop => Fault::Stop { node: leader },
            LeaderFault::StallOther(node) => Fault::Stall { node, role: "replica" },
            LeaderFault::Break(other) => Fault::Break { one: leader, other },
            LeaderFault::Stall(role) => Fault::Stall { node: leader, role },
            LeaderFault::SlowDisk(times) => Fault::SlowDisk { node: leader, times },
        }
    }
}

/// Generates the faults with which a leader loses its last proposals.
pub(super) fn lose_proposals(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let on_leader = |fault| Fault::OnLeader {
        servers: limits.servers,
        fault,
    };
    let mut faults = Vec::new();
    let mut plan = |begin, end: Micros, fault| {
        faults.push(PlannedFault {
            begin,
            end: end.min(limits.span),
            fault,
        })
    };
    let begin = limits.span / 8 + random.bits() % (limits.span * 3 / 4);
    let fails_at = begin + MUTED.0 + random.bits() % MUTED.1;
    let end = fails_at + 1 + random.bits() % DOWN_MAX;
    let spared = random.chance(25).then(|| random.below(limits.servers));
    plan(begin, end, on_leader(LeaderFault::Muted(spared)));
    if random.chance(70) {
        plan(
            fails_at,
            end,
            on_leader(LeaderFault::Crash(random.pick(&[Crash::Process, Crash::Power]))),
        );
    }
    if random.chance(30) {
        let count = random.below(TRUNCATION_OPERATIONS) as u64;
        plan(
            begin,
            end + TRUNCATION_TIME,
            on_leader(LeaderFault::CrashInTruncation(count)),
        );
    } else if random.chance(30) {
        let other = random.pick(&[Calls::Opens, Calls::Allocations, Calls::DirectorySyncs]);
        let calls = random.pick(&[Calls::Removals, other]);
        plan(
            begin,
            end + TRUNCATION_TIME,
            on_leader(LeaderFault::FailingTruncation(calls)),
        );
    }
    faults.retain(|planned| planned.begin < planned.end);
    faults
}

/// Generates the faults with which a leader loses many proposals, and meets a fault when it drops their segments.
pub(super) fn lose_segments(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span / 8);
    let count = random.below(TRUNCATION_OPERATIONS) as u64;
    let calls = random.pick(&[Calls::Removals, Calls::Removals, Calls::Opens]);
    let in_truncation = random.pick(&[
        LeaderFault::FailingTruncation(calls),
        LeaderFault::CrashInTruncation(count),
    ]);
    disturb_truncation(limits.servers, begin..limits.span, in_truncation)
}

/// Generates the faults with which a leader loses its proposals from the start of `within`, and then meets `in_truncation`.
pub fn disturb_truncation(servers: usize, within: Range<Micros>, in_truncation: LeaderFault) -> Vec<PlannedFault> {
    let on_leader = |fault| Fault::OnLeader { servers, fault };
    let begin = within.start;
    let fails_at = begin + MUTED.0 + MUTED.1;
    let end = fails_at + DOWN_MAX;
    vec![
        PlannedFault {
            begin,
            end,
            fault: on_leader(LeaderFault::Muted(None)),
        },
        PlannedFault {
            begin: fails_at,
            end,
            fault: on_leader(LeaderFault::Crash(Crash::Process)),
        },
        PlannedFault {
            begin,
            end: within.end,
            fault: on_leader(in_truncation),
        },
    ]
}

/// Generates the faults with which a leader crashes while slow disks delay its commits, and one learner is ahead of the others.
pub(super) fn favour_learner(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = limits.span / 8 + random.bits() % (limits.span / 4);
    let isolated_at = begin + limits.span / 8;
    let mut faults = favour_last_server(random, limits.servers, isolated_at..limits.span);
    for node in 0..limits.servers {
        faults.push(PlannedFault {
            begin,
            end: isolated_at,
            fault: Fault::SlowDisk { node, times: 512 },
        });
    }
    faults
}

/// Generates the faults with which a leader reaches only the last server from the start of `within`, and then crashes.
///
/// Clients try to add that server just before a fault.
pub fn favour_last_server(random: &mut Random, servers: usize, within: Range<Micros>) -> Vec<PlannedFault> {
    let on_leader = |fault| Fault::OnLeader { servers, fault };
    let fails_at = within.start + MUTED.0 + random.bits() % MUTED.1;
    let end = (fails_at + 1 + random.bits() % DOWN_MAX).min(within.end);
    vec![
        PlannedFault {
            begin: within.start,
            end,
            fault: on_leader(LeaderFault::Isolated(servers - 1)),
        },
        PlannedFault {
            begin: fails_at,
            end,
            fault: on_leader(LeaderFault::Crash(Crash::Process)),
        },
    ]
}

/// Generates a slow link, on which a learner falls behind the commits.
pub(super) fn delay_learner(random: &mut Random, limits: &PlanLimits) -> PlannedFault {
    let begin = limits.span / 8 + random.bits() % (limits.span / 4);
    let fault = LeaderFault::SlowLink(random.below(limits.servers), (50 + random.bits() % 150) * MILLI);
    PlannedFault {
        begin,
        end: begin + limits.span / 2,
        fault: Fault::OnLeader {
            servers: limits.servers,
            fault,
        },
    }
}

/// Generates the faults with which a follower falls behind, and catches up while the leader's disk is slow.
pub(super) fn outrun_disk(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (limits.span / 2);
    let returns_at = begin + 1 + random.bits() % (limits.span / 4);
    let slow = Fault::OnLeader {
        servers: limits.servers,
        fault: LeaderFault::SlowDisk(32 << random.below(5)),
    };
    vec![
        PlannedFault {
            begin,
            end: returns_at + limits.span / 5,
            fault: slow,
        },
        PlannedFault {
            begin,
            end: returns_at,
            fault: Fault::Pause {
                node: random.below(limits.servers),
            },
        },
    ]
}

/// Generates the faults with which learners rejoin their leader while its proposals wait for slow disks.
pub(super) fn rejoin_early(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (limits.span / 2);
    let end = begin + limits.span / 3;
    let spared = random.below(limits.servers);
    let mut faults = Vec::new();
    for node in (0..limits.servers).filter(|node| *node != spared) {
        faults.push(PlannedFault {
            begin,
            end,
            fault: Fault::SlowDisk {
                node,
                times: 256 << random.below(3),
            },
        });
    }
    for _ in 0..3 {
        let fault = Fault::OnLeader {
            servers: limits.servers,
            fault: LeaderFault::Break(spared),
        };
        faults.push(PlannedFault {
            begin: begin + random.bits() % (end - begin),
            end,
            fault,
        });
    }
    faults
}

/// Generates a stall that the leader survives.
pub(super) fn stall(random: &mut Random, limits: &PlanLimits) -> PlannedFault {
    let begin = limits.span / 8 + random.bits() % (limits.span / 2);
    let end = (begin + STALL.0 + random.bits() % STALL.1).min(limits.span);
    let fault = LeaderFault::Stall(random.pick(&["replica", "link"]));
    PlannedFault {
        begin,
        end,
        fault: Fault::OnLeader {
            servers: limits.servers,
            fault,
        },
    }
}
