//! Faults that are aimed at the member which leads when they begin.
//!
//! A random fault seldom leaves a leader with proposals that no other member has. Only then must a log be truncated.

use std::ops::{Range, RangeInclusive};

use support::random::Random;

use super::ranges::RandomRanges;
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
const TRUNCATION_OPERATIONS: usize = 40;
/// The duration of a stall that outlasts the shortest sessions, but not `syncLimit`.
const STALL: RandomDuration = RandomDuration {
    min: 400 * MILLI,
    spread: 550 * MILLI,
};

/// The additional latency from the leader to a learner that falls behind.
const SLOW_LINK_DELAY_MS: Range<u64> = 50..200;
/// The factor by which the leader's disk is slower while a follower catches up.
const LEADER_DISK_SLOWNESS: RangeInclusive<u64> = 32..=512;
/// The factor by which disks are slower while a learner rejoins.
const REJOIN_DISK_SLOWNESS: RangeInclusive<u64> = 256..=1024;
/// The factor by which all disks are slower before a leader favours one learner.
const COMMIT_DELAY_SLOWNESS: u64 = 512;
/// The additional latency to the leader from a follower that is ahead of it.
const SLOW_REPLIES_DELAY_MS: Range<u64> = 10..60;
/// The factor by which a follower's disk is slower, so that a sync outlasts the other follower's return.
const BYPASSED_DISK_SLOWNESS: RangeInclusive<u64> = 1024..=4096;
/// How often a rejoining learner's link to the leader breaks.
const REJOINS: usize = 3;

/// The percentage of muted leaders whose packets still reach one server.
const SPARED_SERVER_PERCENT: usize = 25;
/// The percentage of muted leaders that then crash.
const CRASH_PERCENT: usize = 70;
/// The percentage of truncations that a power failure interrupts.
const TRUNCATION_CRASH_PERCENT: usize = 30;
/// The percentage of the other truncations in which a call fails.
const FAILING_TRUNCATION_PERCENT: usize = 30;

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaderFault {
    /// The leader's packets to the other servers are lost.
    Muted {
        /// The server that still receives them, if any.
        except: Option<NodeId>,
    },
    /// The leader is cut off from the other servers.
    Isolated {
        /// The server that stays connected to the leader.
        except: NodeId,
    },
    /// The leader crashes.
    Crash(Crash),
    /// The leader gets SIGTERM.
    Stop,
    /// The replica of this server stalls.
    StallOther(NodeId),
    /// The leader loses power during its next truncation.
    CrashInTruncation {
        /// The number of disk operations from the start of the truncation to the crash.
        operations: u64,
    },
    /// The first one of these calls fails in the leader's next truncation.
    FailingTruncation(Calls),
    /// The leader's packets to one server are slow.
    SlowLink {
        /// The receiver.
        to: NodeId,
        /// The additional latency.
        extra_us: Micros,
    },
    /// The packets of one server to the leader are slow.
    SlowReplies {
        /// The sender.
        from: NodeId,
        /// The additional latency.
        extra_us: Micros,
    },
    /// The leader's disk is slow, so that its followers can commit without it.
    SlowDisk {
        /// The factor by which every operation's latency is multiplied.
        times: u64,
    },
    /// The leader's connections to this server are reset.
    Break(NodeId),
    /// The leader's thread with this role stalls.
    Stall(&'static str),
}

impl LeaderFault {
    /// Draws a power failure at any step of a truncation.
    pub fn draw_crash_in_truncation(random: &mut Random) -> LeaderFault {
        let operations = random.below(TRUNCATION_OPERATIONS) as u64;
        LeaderFault::CrashInTruncation { operations }
    }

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
            LeaderFault::SlowReplies { from, extra_us } => Fault::SlowLink {
                from,
                to: leader,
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
    let begin_window = limits.span * 3 / 4;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let fails_at = begin + MUTED.draw(random);
    let returns_at = fails_at + random.micros_up_to(DOWN_MAX);
    let end = returns_at.min(limits.span);

    let spared = if random.chance(SPARED_SERVER_PERCENT) {
        Some(random.below(limits.servers))
    } else {
        None
    };
    let muted = LeaderFault::Muted { except: spared }.among(limits.servers);
    let mut faults = vec![PlannedFault::new(begin, end, muted)];

    if random.chance(CRASH_PERCENT) {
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
    if random.chance(TRUNCATION_CRASH_PERCENT) {
        Some(LeaderFault::draw_crash_in_truncation(random))
    } else if random.chance(FAILING_TRUNCATION_PERCENT) {
        let rarer_calls = random.pick(&[Calls::Opens, Calls::Allocations, Calls::DirectorySyncs]);
        let calls = random.pick(&[Calls::Removals, rarer_calls]);
        Some(LeaderFault::FailingTruncation(calls))
    } else {
        None
    }
}

/// Generates faults that make a leader lose many proposals, and that disturb the removal of their segments.
pub(super) fn lose_segments(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin_window = limits.span / 8;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let crash = LeaderFault::draw_crash_in_truncation(random);
    let calls = random.pick(&[Calls::Removals, Calls::Removals, Calls::Opens]);
    let in_truncation = random.pick(&[LeaderFault::FailingTruncation(calls), crash]);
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
    let begin_window = limits.span / 4;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let slow_duration = limits.span / 8;
    let isolated_at = begin + slow_duration;

    let mut faults = favour_last_server(random, limits.servers, isolated_at..limits.span);
    for node in 0..limits.servers {
        let slow_disk = Fault::SlowDisk {
            node,
            times: COMMIT_DELAY_SLOWNESS,
        };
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
    let returns_at = fails_at + random.micros_up_to(DOWN_MAX);
    let end = returns_at.min(within.end);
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
    let begin_window = limits.span / 4;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let learner = random.below(limits.servers);
    let extra_us = random.whole_millis_in(SLOW_LINK_DELAY_MS);
    let fault = LeaderFault::SlowLink { to: learner, extra_us }.among(limits.servers);
    let duration = limits.span / 2;
    PlannedFault::new(begin, begin + duration, fault)
}

/// Generates the faults with which a follower falls behind, and catches up while the leader's disk is slow.
pub(super) fn outrun_disk(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    // The three fractions add up to less than the fault phase, so both faults end in time.
    let begun_by = limits.span / 2;
    let pause_max = limits.span / 4;
    let catch_up_time = limits.span / 5;

    let begin = random.micros_in(0..begun_by);
    let returns_at = begin + random.micros_up_to(pause_max);
    let times = random.doubling_in(LEADER_DISK_SLOWNESS);
    let slow_disk = LeaderFault::SlowDisk { times }.among(limits.servers);
    let follower = random.below(limits.servers);
    vec![
        PlannedFault::new(begin, returns_at + catch_up_time, slow_disk),
        PlannedFault::new(begin, returns_at, Fault::Pause { node: follower }),
    ]
}

/// Generates the faults with which learners rejoin their leader while its proposals wait for slow disks.
pub(super) fn rejoin_early(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begun_by = limits.span / 2;
    let duration = limits.span / 3;
    let begin = random.micros_in(0..begun_by);
    let end = begin + duration;

    let spared = random.below(limits.servers);
    let mut faults = Vec::new();
    for node in (0..limits.servers).filter(|node| *node != spared) {
        let times = random.doubling_in(REJOIN_DISK_SLOWNESS);
        faults.push(PlannedFault::new(begin, end, Fault::SlowDisk { node, times }));
    }

    for _ in 0..REJOINS {
        let breaks_at = random.micros_in(begin..end);
        let fault = LeaderFault::Break(spared).among(limits.servers);
        faults.push(PlannedFault::new(breaks_at, end, fault));
    }
    faults
}

/// Generates the faults with which a follower commits early, and the leader learns of that late or not at all.
pub(super) fn outrun_leader(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let begin_window = limits.span / 4;
    let duration = limits.span / 2;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    lose_acknowledgements(random, limits.servers, begin..begin + duration)
}

/// Generates faults for the time `within`: one follower's acknowledgements are slow, and its link breaks several times.
///
/// Another follower's disk is slow, so that among three voters only the leader and the first have the newest commits.
/// The two are the servers with the lowest ids, which seldom lead.
pub fn lose_acknowledgements(random: &mut Random, servers: usize, within: Range<Micros>) -> Vec<PlannedFault> {
    let Range { start: begin, end } = within;
    let (follower, other) = random.pick(&[(0, 1), (1, 0)]);
    let slow_replies = LeaderFault::SlowReplies {
        from: follower % servers,
        extra_us: random.whole_millis_in(SLOW_REPLIES_DELAY_MS),
    };
    let slow_disk = Fault::SlowDisk {
        node: other % servers,
        times: random.doubling_in(BYPASSED_DISK_SLOWNESS),
    };
    let mut faults = vec![
        PlannedFault::new(begin, end, slow_replies.among(servers)),
        PlannedFault::new(begin, end, slow_disk),
    ];

    for _ in 0..REJOINS {
        let breaks_at = random.micros_in(begin..end);
        let fault = LeaderFault::Break(follower % servers).among(servers);
        faults.push(PlannedFault::new(breaks_at, end, fault));
    }
    faults
}

/// Generates a stall that the leader survives.
pub(super) fn stall(random: &mut Random, limits: &PlanLimits) -> PlannedFault {
    let begin_window = limits.span / 2;
    let begin = limits.draw_begin_after_warm_up(random, begin_window);
    let end = (begin + STALL.draw(random)).min(limits.span);
    let role = random.pick(&["replica", "link"]);
    PlannedFault::new(begin, end, LeaderFault::Stall(role).among(limits.servers))
}
