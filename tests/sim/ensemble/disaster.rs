//! Runs in which most members are lost for good, and the operator uses `recover` or `restore`.
//!
//! The profile's faults occur before the disaster, and again after the ensemble is back. Clients run throughout, so
//! some of them have seen writes that are lost.
//!
//! With the `operators` profile, the lost hosts return in the end, and a survivor may serve alone.

use std::ops::RangeInclusive;
use std::sync::Arc;

use support::random::Random;

use super::client::workload::Workload;
use super::interventions::{OUTSIDER_NODES, return_of_lost_hosts};
use super::remedy::Backup;
use super::trial::{EnsembleTrial, RunParams};
use super::voters;
use crate::faults::ranges::RandomRanges;
use crate::faults::{Crash, Fault, FaultPlan, PlanLimits, PlannedFault, Profile, Remedy};
use crate::network::{NetworkQuality, NodeId, only};
use crate::run::{Outcome, Trial};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::trace::Detail;

/// The time without faults in which an ensemble starts, both at first and after the disaster.
const START_TIME: Micros = 1500 * MILLI;
/// The time until the lost members are replaced. It covers the operator's reaction, the 5 s for which `recover` tries
/// to reach the lost members, and the start of the survivor.
const OUTAGE: Micros = 10 * SECOND;
/// The longest time for which the survivor is cut off before the disaster.
const LAG_MAX: Micros = SECOND;
/// How far the wall clocks jump ahead for a second restore.
///
/// Two restores are ordered only if at most one election per second happened between them. A run has many more, because
/// its zxid counter overflows early.
const SECOND_RESTORE_JUMP_MS: i64 = 600_000;

/// The number of updates in the backup.
const BACKUP_UPDATES: RangeInclusive<usize> = 1..=200;
/// The percentage of disasters that end with `recover`. The others end with `restore`.
const RECOVER_PERCENT: usize = 60;
/// The percentage of recoveries in which the survivor loses power at about the time of its first term.
const FIRST_TERM_CRASH_PERCENT: usize = 50;
/// The time from the start of the empty members within which that happens.
const FIRST_TERM_TIME: Micros = 100 * MILLI;
/// The longest time for which the survivor is then down.
const DOWNTIME_MAX: Micros = 500 * MILLI;
/// In `operators`: the percentage of recoveries after which the survivor serves alone.
const ALONE_PERCENT: usize = 45;
/// The percentage of restores that a second disaster and restore follow.
const SECOND_RESTORE_PERCENT: usize = 50;

/// Runs ensembles through a disaster, with the faults of one profile.
#[derive(Clone, Copy, Debug)]
pub struct DisasterTrial {
    /// The fault profile.
    pub profile: Profile,
}

impl DisasterTrial {
    fn draw(self, random: &mut Random) -> RunParams {
        let mut params = EnsembleTrial { profile: Profile::Calm }.draw(random);
        let servers = random.pick(&[3, 3, 3, 4, 5]);
        let clients = params.nodes - params.setup.servers;
        params.setup.servers = servers;
        params.setup.config = Arc::new(voters(servers));
        params.setup.deployment.is_standalone = false;
        // Without writes there would be nothing to recover.
        params.setup.workload.request_weights = Workload::default().request_weights;
        params.setup.backup = Backup::with_updates(random.number_in(BACKUP_UPDATES));
        let has_outsiders = self.profile == Profile::Operators;
        RunParams {
            nodes: servers + clients,
            outsiders: if has_outsiders { OUTSIDER_NODES } else { 0 },
            span: params.span / 2,
            quality: NetworkQuality::LOCAL,
            ..params
        }
    }

    fn draw_remedy(self, random: &mut Random, survivor: NodeId) -> Remedy {
        if !random.chance(RECOVER_PERCENT) {
            Remedy::Restore
        } else if self.profile == Profile::Operators && random.chance(ALONE_PERCENT) {
            Remedy::RecoverAlone { survivor }
        } else {
            Remedy::Recover { survivor }
        }
    }
}

impl Trial for DisasterTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let mut random = Random::new(seed);
        let RunParams { setup, nodes, span, .. } = self.draw(&mut random);
        let servers = setup.servers;
        let limits = PlanLimits {
            servers,
            nodes,
            span,
            faults_max: 6,
            wipes_max: 0,
        };
        let mut plan = FaultPlan::default();
        plan.append(
            START_TIME,
            FaultPlan::draw_for_ensemble(&mut random, self.profile, &limits),
        );

        // The survivor falls behind just before the disaster, so that it misses committed writes.
        let survivor = random.below(servers);
        let end = plan.quiet_from;
        let cut_off_at = end - random.micros_up_to(LAG_MAX);
        plan.add(cut_off_at, end, Fault::isolate(only(survivor), servers));

        let remedy = self.draw_remedy(&mut random, survivor);
        plan.append(MILLI, disaster(servers, remedy));
        let replaced_at = plan.quiet_from;
        plan.append(
            START_TIME,
            FaultPlan::draw_for_ensemble(&mut random, self.profile, &limits),
        );

        if self.profile == Profile::Operators {
            plan.append(START_TIME, return_of_lost_hosts(&mut random, servers, nodes, remedy));
        } else if remedy == Remedy::Restore && random.chance(SECOND_RESTORE_PERCENT) {
            plan.append(START_TIME, second_restore(servers));
        }
        if remedy != Remedy::Restore && random.chance(FIRST_TERM_CRASH_PERCENT) {
            let begin = replaced_at + random.micros_up_to(FIRST_TERM_TIME);
            let end = begin + random.micros_up_to(DOWNTIME_MAX);
            plan.add(begin, end, Fault::crash(survivor, Crash::Power));
        }
        plan
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let mut params = self.draw(&mut Random::new(seed));
        params.setup.may_meet_originals = self.profile == Profile::Operators && plan.has(Fault::is_restore);
        let ensemble = EnsembleTrial { profile: Profile::Calm };
        ensemble.play_with(params, seed, plan, detail)
    }
}

/// Returns the plan of a second disaster that ends with a restore, while the wall clocks are ahead.
fn second_restore(servers: usize) -> FaultPlan {
    let mut plan = disaster(servers, Remedy::Restore);
    for node in 0..servers {
        let by_ms = SECOND_RESTORE_JUMP_MS;
        plan.add(0, OUTAGE, Fault::WallJump { node, by_ms });
    }
    plan
}

/// Returns the plan that consists of one disaster.
fn disaster(servers: usize, remedy: Remedy) -> FaultPlan {
    let fault = PlannedFault::new(0, OUTAGE, Fault::Disaster { servers, remedy });
    FaultPlan::new(vec![fault], OUTAGE)
}
