//! Faults that are aimed at the member which leads when they begin.
//!
//! A random fault seldom leaves a leader with proposals that no other member has. Only then must a log be truncated.

use support::random::Random;

use super::{Crash, CrashPoint, Fault, PlanLimits, PlannedFault};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};

/// The time for which a leader's packets are lost before it crashes: the minimum and the random spread. The others do not
/// suspect it within that time.
const MUTED: (Micros, Micros) = (30 * MILLI, 220 * MILLI);
/// The longest time for which it then stays down.
const DOWN_MAX: Micros = 700 * MILLI;
/// The duration of a stall that outlasts the shortest sessions, but not `syncLimit`: the minimum and the random spread.
const STALL: (Micros, Micros) = (400 * MILLI, 550 * MILLI);

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaderFault {
    /// Its packets to the other servers are lost, except for those to one of them, if that is given.
    Muted(Option<NodeId>),
    /// It crashes.
    Crash(Crash),
    /// Its disk is slower by this factor, so that its followers can commit without it.
    SlowDisk(u64),
    /// Its connections to this server are reset.
    Break(NodeId),
    /// Its thread with this role stalls.
    Stall(&'static str),
}

impl LeaderFault {
    /// Returns the fault for this leader, which is one of the first `servers` nodes.
    pub fn aim(self, leader: NodeId, servers: usize) -> Fault {
        match self {
            LeaderFault::Muted(spared) => {
                let spared = spared.map_or(0, |node| 1 << node) | 1 << leader;
                Fault::OneWay { from: 1 << leader, to: ((1 << servers) - 1) & !spared }
            }
            LeaderFault::Crash(how) => Fault::Crash { node: leader, how, when: CrashPoint::Now },
            LeaderFault::Break(other) => Fault::Break { one: leader, other },
            LeaderFault::Stall(role) => Fault::Stall { node: leader, role },
            LeaderFault::SlowDisk(times) => Fault::SlowDisk { node: leader, times },
        }
    }
}

/// Generates the faults with which a leader loses its last proposals.
pub(super) fn lose_proposals(random: &mut Random, shape: &PlanLimits) -> Vec<PlannedFault> {
    let begin = shape.span / 8 + random.bits() % (shape.span * 3 / 4);
    let fails_at = begin + MUTED.0 + random.bits() % MUTED.1;
    let end = fails_at + 1 + random.bits() % DOWN_MAX;
    let spared = random.chance(25).then(|| random.below(shape.servers));
    let mut faults = vec![(begin, end, LeaderFault::Muted(spared))];
    if random.chance(70) {
        faults.push((fails_at, end, LeaderFault::Crash(random.pick(&[Crash::Process, Crash::Power]))));
    }
    let planned = |(begin, end, fault): (Micros, Micros, LeaderFault)| PlannedFault {
        begin,
        end: end.min(shape.span),
        fault: Fault::OnLeader { servers: shape.servers, fault },
    };
    faults.into_iter().map(planned).filter(|planned| planned.begin < planned.end).collect()
}

/// Generates the faults with which a follower falls behind, and catches up while the leader's disk is slow.
pub(super) fn outrun_disk(random: &mut Random, shape: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (shape.span / 2);
    let returns_at = begin + 1 + random.bits() % (shape.span / 4);
    let slow = Fault::OnLeader { servers: shape.servers, fault: LeaderFault::SlowDisk(32 << random.below(5)) };
    vec![
        PlannedFault { begin, end: returns_at + shape.span / 5, fault: slow },
        PlannedFault { begin, end: returns_at, fault: Fault::Pause { node: random.below(shape.servers) } },
    ]
}

/// Generates the faults with which learners rejoin their leader while its proposals wait for slow disks.
pub(super) fn rejoin_early(random: &mut Random, shape: &PlanLimits) -> Vec<PlannedFault> {
    let begin = random.bits() % (shape.span / 2);
    let end = begin + shape.span / 3;
    let spared = random.below(shape.servers);
    let mut faults = Vec::new();
    for node in (0..shape.servers).filter(|node| *node != spared) {
        faults.push(PlannedFault { begin, end, fault: Fault::SlowDisk { node, times: 256 << random.below(3) } });
    }
    for _ in 0..3 {
        let fault = Fault::OnLeader { servers: shape.servers, fault: LeaderFault::Break(spared) };
        faults.push(PlannedFault { begin: begin + random.bits() % (end - begin), end, fault });
    }
    faults
}

/// Generates a stall that the leader survives.
pub(super) fn stall(random: &mut Random, shape: &PlanLimits) -> PlannedFault {
    let begin = shape.span / 8 + random.bits() % (shape.span / 2);
    let end = (begin + STALL.0 + random.bits() % STALL.1).min(shape.span);
    let fault = LeaderFault::Stall(random.pick(&["replica", "link"]));
    PlannedFault { begin, end, fault: Fault::OnLeader { servers: shape.servers, fault } }
}
