//! Directed runs: some seeds have one sequence of faults and a workload that suits it, and nothing else.
//!
//! Each kind of directed run reaches a branch that independent choices reach too seldom for a sweep. The seed still
//! chooses the members, the requests and the timing.

mod plans;

use support::random::Random;

use super::Setup;
use super::deployment::THREE_FRONTENDS;
use super::extra_faults::can_spare_voter;
use super::features::ONLY_CLOSES;
use super::trial::RunParams;
use crate::faults::{FaultPlan, Profile};
use crate::schedule::MILLI;
use plans::LULL;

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
    /// A leader promises several epochs that no follower learns, and returns after another has begun the first of them.
    LonePromises,
    /// Clients list a wide znode while their large replies use up the server's memory.
    ListsWithoutMemory,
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
            Profile::Calm => &[
                (Self::SameServer, 8),
                (Self::LastPings, 6),
                (Self::ListsWithoutMemory, 6),
            ],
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
            Profile::Elections => &[
                (Self::InterruptedTruncations, 10),
                (Self::InterruptedJoins, 8),
                (Self::LonePromises, 20),
            ],
            Profile::Chaos => &[(Self::InterruptedTruncations, 10), (Self::InterruptedJoins, 8)],
            Profile::Failovers => &[(Self::DistantMember, 10)],
            Profile::Members => &[(Self::JoinerAhead, 35)],
            Profile::Partitions => &[(Self::LostAcknowledgements, 30), (Self::ClosedWhileMoving, 20)],
            Profile::Isolation
            | Profile::Wipes
            | Profile::Rolling
            | Profile::Lasting
            | Profile::Blips
            | Profile::Operators => &[],
        }
    }

    /// Returns whether a seed has the members that the run needs.
    fn suits(self, params: &RunParams) -> bool {
        let voters = params.setup.servers - params.observers - params.joiners;
        match self {
            Self::SameServer
            | Self::DistantMember
            | Self::FailedFirstSyncs
            | Self::LastPings
            | Self::ListsWithoutMemory => true,
            Self::LostSegments | Self::InterruptedTruncations | Self::StalledLeader => voters >= 3,
            Self::InterruptedJoins | Self::BusyHealing | Self::IdleHealing => can_spare_voter(params),
            Self::JoinerAhead => voters == 3 && params.joiners > 0,
            Self::LostAcknowledgements => voters == 3,
            Self::LonePromises => voters == 3 && params.setup.servers == 3,
            Self::ClosedWhileMoving => voters > 3,
        }
    }

    /// Draws all faults of the run.
    pub fn plan(self, random: &mut Random, params: &RunParams) -> FaultPlan {
        plans::draw(self, random, params)
    }

    /// Sets the workload and the settings. Unless the run needs something else, clients stay connected and pipeline
    /// writes, and the leader proposes them all.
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
            DirectedRun::InterruptedTruncations => scrub_truncated_segments(setup),
            DirectedRun::InterruptedJoins => send_snapshots(setup),
            DirectedRun::BusyHealing => write_steadily(setup),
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
            DirectedRun::LonePromises => workload.eager_percent = 0,
            DirectedRun::ListsWithoutMemory => {
                // The memory for replies shrinks with the slices.
                deployment.limits.slice_halvings = 9;
                deployment.set("ringkeeper.connectionMemoryMb=4");
                workload.read_large_replies();
            }
            DirectedRun::SameServer => return_to_same_server(setup),
            DirectedRun::ClosedWhileMoving => close_moving_sessions(setup),
            DirectedRun::JoinerAhead => {
                deployment.disk_slowness = DISK_SLOWNESS;
                workload.reconfig_percent = 0;
                workload.pre_fault_reconfig_percent = 100;
            }
            DirectedRun::LostAcknowledgements => {
                deployment.set("ringkeeper.earlyCommit=on");
                // Some acknowledgement is then in flight at most times.
                workload.think_time_max = 30 * MILLI;
                workload.reconnect_percent = 20;
            }
        }
    }
}

/// Lets snapshots and the scrubber meet the segments that were truncated.
fn scrub_truncated_segments(setup: &mut Setup) {
    // A truncated segment is then soon covered by a snapshot, but still retained.
    setup.deployment.set("snapCount=400");
    setup.deployment.set("ringkeeper.scrub.pauseMs=300");
    setup.workload.eager_percent = 30;
    setup.deployment.segment_kib = 64;
    setup.workload.fill_log();
}

/// Lets a member fall behind what the leader keeps for it.
fn send_snapshots(setup: &mut Setup) {
    // The leader then sends a snapshot instead of its log.
    setup.deployment.limits.history_bytes = 2 << 10;
    setup.deployment.limits.short_log_bytes = 0;
    setup.deployment.set("snapCount=200");
    setup.workload.eager_percent = 0;
    setup.workload.think_time_max = 40 * MILLI;
}

/// Keeps small writes in flight while the scrubber runs.
fn write_steadily(setup: &mut Setup) {
    // The damaged segment stays open, and only the scrubber asks for a snapshot.
    setup.deployment.set("snapCount=100000");
    setup.deployment.set("ringkeeper.scrub.pauseMs=300");
    setup.deployment.segment_kib = 256;
    setup.workload.large_writer_percent = 0;
    setup.workload.eager_percent = 0;
    setup.workload.think_time_max = 40 * MILLI;
}

/// Lets clients keep reconnecting to a server whose frontends wait for a CPU.
fn return_to_same_server(setup: &mut Setup) {
    setup.deployment.layout = THREE_FRONTENDS;
    setup.preemption_percent = 10;
    setup.workload.think_time_max = 20 * MILLI;
    setup.workload.eager_percent = 0;
    setup.workload.reconnect_percent = 60;
    setup.workload.return_percent = 90;
    setup.workload.late_close_percent = 10;
}

/// Lets clients keep reconnecting while an operator closes their sessions.
fn close_moving_sessions(setup: &mut Setup) {
    setup.workload.think_time_max = 30 * MILLI;
    setup.workload.eager_percent = 0;
    setup.workload.reconnect_percent = 40;
    // An operator's close is then often committed together with a resume of its session.
    setup.workload.control_percent = 30;
    setup.workload.control_weights = ONLY_CLOSES;
    setup.deployment.disk_slowness = DISK_SLOWNESS;
}
