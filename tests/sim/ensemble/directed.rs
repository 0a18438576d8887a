//! Directed runs: some seeds have one sequence of faults and a workload that suits it, and nothing else.
//!
//! Each kind of directed run reaches a branch that independent choices reach too seldom for a sweep. The seed still
//! chooses the members, the requests and the timing.

use support::random::Random;

use super::Setup;
use super::client::workload::PathWeights;
use super::extra_faults::restart_all;
use super::trial::RunParams;
use crate::disk::Calls;
use crate::faults::leader::{self, LeaderFault};
use crate::faults::{FaultPlan, Profile};
use crate::schedule::{MILLI, Micros};

/// The percentage of the seeds with suitable members that run [`DirectedRun::LostSegments`].
const LOST_SEGMENTS_PERCENT: usize = 10;
/// The percentage of the seeds with suitable members that run [`DirectedRun::JoinerAhead`].
const JOINER_AHEAD_PERCENT: usize = 35;
/// The percentage of the seeds with suitable members that run [`DirectedRun::LostAcknowledgements`].
const LOST_ACKNOWLEDGEMENTS_PERCENT: usize = 30;
/// The time before the first fault, in which a leader is elected and the clients connect.
const WARM_UP: Micros = 700 * MILLI;
/// The time in which a leader fails, is replaced and returns.
const ROUND: Micros = 1300 * MILLI;
/// The number of leaders that lose proposals. A member has only a few KiB in flight, which seldom reach into the next
/// segment.
const LOSSES: u64 = 5;
/// A session timeout that outlasts an election.
const TIMEOUT_MIN_MS: i32 = 3000;
/// The path weights with which clients use only children of the root.
const ONLY_FLAT_PATHS: PathWeights = PathWeights {
    flat: 1,
    nested: 0,
    limited: 0,
};
/// Disks that are slower by this factor cannot commit a request that is sent just before a fault.
const DISK_SLOWNESS: u64 = 40;

/// A kind of directed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectedRun {
    /// Leaders lose proposals, cannot remove the segments that they truncate, and restart.
    LostSegments,
    /// A leader crashes during a reconfig, and the server that it adds has the longest log.
    JoinerAhead,
    /// A follower commits early and loses its link, while clients move between the members.
    LostAcknowledgements,
}

impl DirectedRun {
    /// Returns the kind of a run, if it is directed.
    pub fn of(profile: Profile, seed: u64, params: &RunParams) -> Option<DirectedRun> {
        let voters = params.setup.servers - params.observers - params.joiners;
        let (run, percent) = match profile {
            Profile::Crashes | Profile::Disks if voters >= 3 => (DirectedRun::LostSegments, LOST_SEGMENTS_PERCENT),
            Profile::Members if voters == 3 && params.joiners > 0 => (DirectedRun::JoinerAhead, JOINER_AHEAD_PERCENT),
            Profile::Partitions if voters == 3 => (DirectedRun::LostAcknowledgements, LOST_ACKNOWLEDGEMENTS_PERCENT),
            _ => return None,
        };
        // A separate generator keeps this choice independent of the seed's other choices.
        Random::new(seed.rotate_left(16)).chance(percent).then_some(run)
    }

    /// Draws all faults of the run.
    pub fn plan(self, random: &mut Random, params: &RunParams) -> FaultPlan {
        let plan = match self {
            DirectedRun::LostSegments => fail_truncations(random, params),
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
                deployment.segment_kib = 64;
                // Recovery reads only the segments after the newest snapshot.
                deployment.set("snapCount=100000");
                workload.large_writer_percent = 100;
                // A write that fails is small in the log, so clients use few znodes, which exist and have the open ACL.
                workload.path_weights = ONLY_FLAT_PATHS;
                workload.flat_paths = 3;
                workload.locality_percent = 0;
                workload.acl_percent = 0;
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
