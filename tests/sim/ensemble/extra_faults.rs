//! The faults that depend on the members of an ensemble, and are added to those of a profile.

use support::random::Random;

use super::Setup;
use super::trial::RunParams;
use crate::check::housekeeping::repair_time;
use crate::choice::pick_weighted;
use crate::faults::damage::Damage;
use crate::faults::{Crash, CrashPoint, Fault, FaultPlan, Profile};
use crate::network::{NodeId, NodeSet, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The pause between two passes of the scrubber, if a run tests it.
const SCRUB_PAUSE: Micros = 300 * MILLI;
/// A crash hits the installation of a snapshot within this many disk operations.
const SNAPSHOT_OPERATIONS_MAX: usize = 40;
/// The fewest voters that still have a quorum after one of them has lost its data.
const REDUNDANT_VOTERS_MIN: usize = 3;
/// The percentage of [`DamageStyle::Mixed`] damage that happens while the server is down.
const DOWN_PERCENT: usize = 70;
/// The percentage of [`DamageStyle::Mixed`] damage after which the server is cut off.
const DELAYED_HEALING_PERCENT: usize = 25;

/// Returns whether the other voters are certain to be a quorum without any single one. With weights, they may not be.
fn can_spare_voter(params: &RunParams) -> bool {
    let voters = params.setup.servers - params.observers;
    voters >= REDUNDANT_VOTERS_MIN && !params.has_groups
}

/// Delays the servers that are not members yet, so that they start without data while the others are running.
pub fn delay_joiners(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    let servers = params.setup.servers;
    for node in servers - params.joiners..servers {
        let end = 1 + random.bits() % params.span;
        plan.add(0, end, Fault::crash(node, Crash::Wiped));
    }
}

/// Cuts the power of all servers after the other faults, so that each must recover from what those have left on its
/// disk.
pub fn restart_all(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    let begin = plan.quiet_from + random.bits() % (600 * MILLI);
    let end = begin + 10 * MILLI;
    for node in 0..params.setup.servers {
        plan.add(begin, end, Fault::crash(node, Crash::Power));
    }
    plan.quiet_from = end;
}

/// Wipes one voter or observer after the other faults, when all other members are in sync and remain so.
pub fn wipe(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    let servers = params.setup.servers;
    let is_voter = params.observers == 0 || random.chance(60);
    if is_voter && !can_spare_voter(params) {
        return;
    }

    let node = if is_voter {
        random.below(servers - params.observers)
    } else {
        servers - 1
    };
    let begin = plan.quiet_from + 4 * SECOND;
    let end = begin + 1500 * MILLI;
    plan.add(begin, end, Fault::crash(node, Crash::Wiped));
    plan.quiet_from = end;
}

/// How a run damages the files of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageStyle {
    /// Any damage, while the server runs or is down. The server may need the other members to heal.
    Mixed,
    /// Damage while the server runs. The scrubber gets enough time for the repair, and a restart then tests the result.
    Scrubbed,
    /// Damage at the end of the fault phase. Few writes follow, so only the scrubber can make the damaged files
    /// unnecessary.
    Late,
    /// Damage to redundant data while the server is down. The server recovers without help.
    Harmless,
}

impl DamageStyle {
    /// Returns the style of a run, if it has any damage.
    pub fn of(profile: Profile, seed: u64) -> Option<DamageStyle> {
        let percent = match profile {
            Profile::Disks => 75,
            Profile::Crashes | Profile::Chaos => 45,
            _ => 0,
        };
        // A separate generator keeps this choice independent of the seed's other choices.
        let random = &mut Random::new(seed.rotate_left(32));
        if !random.chance(percent) {
            return None;
        }

        let styles = [
            (DamageStyle::Mixed, 6),
            (DamageStyle::Scrubbed, 1),
            (DamageStyle::Late, 4),
            (DamageStyle::Harmless, 2),
        ];
        Some(pick_weighted(random, styles))
    }

    /// Lets the servers have the files that this style needs.
    pub fn prepare(self, random: &mut Random, setup: &mut Setup) {
        let deployment = &mut setup.deployment;
        deployment.segment_kib = 64;
        setup.workload.large_writer_percent = random.pick(&[30, 100, 100]);
        match self {
            DamageStyle::Mixed => {
                deployment.set(&format!("readonlymode.enabled={}", random.chance(60)));
                // Recovery reads only the segments after the newest snapshot.
                deployment.set(&format!("snapCount={}", random.pick(&[20, 200, 1000, 1000])));
            }
            DamageStyle::Scrubbed => {
                deployment.set(&format!("ringkeeper.scrub.pauseMs={}", SCRUB_PAUSE / MILLI));
                // A regular snapshot would make the damaged files unnecessary too.
                deployment.set("snapCount=100000");
                setup.workload.think_time_max = 150 * MILLI;
            }
            DamageStyle::Late => {
                deployment.set(&format!("ringkeeper.scrub.pauseMs={}", SCRUB_PAUSE / MILLI));
                deployment.set(&format!("snapCount={}", random.pick(&[20, 60, 200, 1000])));
            }
            DamageStyle::Harmless => deployment.set("snapCount=20"),
        }
    }

    /// Adds damage to the files of one random server. Adds nothing if the run wipes a disk, or if the server could lose
    /// data that a quorum depends on.
    pub fn plan(self, random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
        let node = random.below(params.setup.servers);
        let voters = params.setup.servers - params.observers;
        let has_wipe = plan.has(Fault::is_wipe);
        let is_needed_for_quorum = node < voters && !can_spare_voter(params);
        if has_wipe || (is_needed_for_quorum && self != DamageStyle::Harmless) {
            return;
        }

        let count = if self == DamageStyle::Harmless {
            1
        } else {
            random.pick(&[1, 1, 1, 2, 3])
        };
        for _ in 0..count {
            self.damage_once(random, node, plan, params);
        }

        if self == DamageStyle::Scrubbed {
            restart_after_repair(node, plan);
        }
    }

    /// Damages a file of `node` once, and keeps the server down meanwhile if the style requires that.
    fn damage_once(self, random: &mut Random, node: NodeId, plan: &mut FaultPlan, params: &RunParams) {
        // Late in the run, so that there are snapshots and old segments.
        let begin = match self {
            DamageStyle::Late => params.span - 1,
            _ => params.span / 3 + random.bits() % (params.span / 2),
        };
        let is_down = match self {
            DamageStyle::Mixed => random.chance(DOWN_PERCENT),
            DamageStyle::Scrubbed | DamageStyle::Late => false,
            DamageStyle::Harmless => true,
        };

        let damage = match self {
            DamageStyle::Mixed => Damage::draw(random, is_down),
            DamageStyle::Scrubbed | DamageStyle::Late => Damage::draw_scrubbable(random),
            DamageStyle::Harmless => Damage::draw_harmless(random),
        };

        if is_down {
            let restarts_at = begin + 1 + random.bits() % (params.span / 6);
            plan.add(begin - MILLI, restarts_at, Fault::crash(node, Crash::Process));
        }
        plan.add(begin, begin + 1, Fault::Damage { node, damage });
        if self == DamageStyle::Mixed && random.chance(DELAYED_HEALING_PERCENT) {
            delay_healing(random, node, begin, plan, params);
        }
    }
}

/// Restarts a damaged server after all other faults, once its scrubber must have repaired the files.
fn restart_after_repair(node: NodeId, plan: &mut FaultPlan) {
    const MARGIN: Micros = SECOND / 2;
    const DOWNTIME_MIN: Micros = 100 * MILLI;

    let healthy_from = plan.disturbed_until(NodeSet::MAX, Micros::MAX);
    let killed_at = healthy_from + repair_time(SCRUB_PAUSE) + MARGIN;
    plan.quiet_from = plan.quiet_from.max(killed_at + DOWNTIME_MIN);
    plan.add(killed_at, plan.quiet_from, Fault::crash(node, Crash::Process));
}

/// Cuts a damaged server off from `begin` on, so that it cannot heal for a while. It may restart meanwhile.
fn delay_healing(random: &mut Random, node: NodeId, begin: Micros, plan: &mut FaultPlan, params: &RunParams) {
    if random.chance(50) {
        let restarts_at = begin + params.span / 6 + SECOND / 2;
        plan.add(restarts_at, restarts_at + MILLI, Fault::crash(node, Crash::Process));
    }

    plan.quiet_from = plan.quiet_from.max(begin + 5 * SECOND / 2);
    plan.add(begin, plan.quiet_from, Fault::isolate(only(node), params.setup.servers));
}

/// Corrupts the trees of some members in memory. They can reload them, so any number may be affected at once.
pub fn corrupt_trees(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    for _ in 0..2 * params.setup.servers {
        let node = random.below(params.setup.servers);
        let begin = random.bits() % params.span;
        plan.add(begin, params.span, Fault::CorruptTree { node });
    }
}

/// Repeatedly wipes the observers and crashes them while they receive a snapshot. This is safe, because no commit
/// depends on an observer.
pub fn replace_observers(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    let servers = params.setup.servers;
    for node in servers - params.observers..servers {
        // Start late enough that the leader must send a snapshot instead of its log.
        let mut begin = params.span / 4 + random.bits() % (params.span / 4);
        while begin + SECOND < params.span {
            plan.add(begin, begin + 10 * MILLI, Fault::crash(node, Crash::Wiped));

            // The observer restarts empty, and then loses power while it installs the snapshot.
            let when = CrashPoint::Aimed(random.below(SNAPSHOT_OPERATIONS_MAX) as u64);
            let crash = Fault::Crash {
                node,
                how: Crash::Power,
                when,
            };
            plan.add(begin + 20 * MILLI, begin + 520 * MILLI, crash);

            begin += 600 * MILLI + random.bits() % SECOND;
        }
    }
}
