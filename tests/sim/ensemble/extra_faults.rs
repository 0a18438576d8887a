//! The faults that depend on the members of an ensemble, and are added to those of a profile.

use std::ops::Range;

use support::random::Random;

use super::Setup;
use super::trial::RunParams;
use crate::check::housekeeping::repair_time;
use crate::choice::pick_weighted;
use crate::disk::FileChange;
use crate::faults::damage::Damage;
use crate::faults::ranges::RandomRanges;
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

/// The percentage of runs with damage whose clients mostly write large values.
const LONG_LOG_PERCENT: usize = 50;
/// The percentage of single wipes that hit a voter, if the ensemble also has observers.
const WIPED_VOTER_PERCENT: usize = 60;
/// The percentage of runs with [`DamageStyle::Mixed`] damage that enable read-only mode.
const READ_ONLY_MODE_PERCENT: usize = 60;
/// The percentage of damaged servers that restart while they are cut off.
const RESTART_WHILE_CUT_OFF_PERCENT: usize = 50;

/// The downtime of a machine that restarts at once.
const SHORT_DOWNTIME: Micros = 10 * MILLI;

/// Returns whether the other voters are certain to be a quorum without any single one. With weights, they may not be.
pub fn can_spare_voter(params: &RunParams) -> bool {
    let voters = params.setup.servers - params.observers;
    voters >= REDUNDANT_VOTERS_MIN && !params.has_groups
}

/// Delays the servers that are not members yet, so that they start without data while the others are running.
pub fn delay_joiners(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    let servers = params.setup.servers;
    for node in servers - params.joiners..servers {
        let end = random.micros_up_to(params.span);
        plan.add(0, end, Fault::crash(node, Crash::Wiped));
    }
}

/// Cuts the power of all servers after the other faults, so that each must recover from what those faults have left
/// on its disk.
pub fn restart_all(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    const DELAY: Range<Micros> = 0..600 * MILLI;

    let begin = plan.quiet_from + random.micros_in(DELAY);
    let end = begin + SHORT_DOWNTIME;
    for node in 0..params.setup.servers {
        plan.add(begin, end, Fault::crash(node, Crash::Power));
    }
    plan.quiet_from = end;
}

/// Crashes servers while they change their files. Each loses power again later, so that it also recovers what it has
/// written after the first recovery.
pub fn interrupt_file_changes(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    const CHANGES: [FileChange; 3] = [FileChange::NextSegment, FileChange::Rename, FileChange::Removal];
    /// The number of disk operations from the start of a change to the crash.
    const OPERATIONS: [u64; 6] = [0, 0, 0, 1, 2, 3];

    // The three steps below take at most a quarter each, so they end within the fault phase.
    let quarter = params.span / 4;
    for change in CHANGES {
        let node = random.below(params.setup.servers);
        let begin = random.micros_in(quarter / 2..quarter);
        let end = begin + quarter;
        let crash = Fault::Crash {
            node,
            how: random.pick(&[Crash::Power, Crash::Power, Crash::Process]),
            when: CrashPoint::InChange(change, random.pick(&OPERATIONS)),
        };
        plan.add(begin, end, crash);

        let fails_at = end + random.micros_in(quarter / 2..quarter);
        plan.add(fails_at, fails_at + SHORT_DOWNTIME, Fault::crash(node, Crash::Power));
    }
}

/// Cuts one server off for so long that it serves in read-only mode, if that is enabled, and then has to end that mode.
pub fn isolate_for_long(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    const DURATION: Micros = 4500 * MILLI;
    /// The time for which the clients go on after the server's return.
    const RETURN_TIME: Micros = 1500 * MILLI;

    let servers = params.setup.servers;
    let node = random.below(servers);
    let begin = random.micros_in(params.span / 4..params.span / 2);
    let end = begin + DURATION;
    plan.add(begin, end, Fault::isolate(only(node), servers));
    plan.quiet_from = plan.quiet_from.max(end + RETURN_TIME);
}

/// After the other faults, fills the disk of one server or of all. Then cuts one that stays full off from the others,
/// for longer than `syncLimit`. Its log takes no packets, so only their arrival shows whether it still has a leader.
pub fn isolate_full_server(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    /// The time in which the members and the clients recover from the other faults.
    const RECOVERY_TIME: Micros = SECOND;
    /// The time for which the clients write before the cut, so that the log uses up its segments.
    const FILLING_TIME: Range<Micros> = 300 * MILLI..2000 * MILLI;
    const CUT_DURATION: Micros = 1600 * MILLI;
    /// The percentage of cases in which the other disks are full too, until the cut.
    const ALL_FULL_PERCENT: usize = 50;

    let servers = params.setup.servers;
    let node = random.below(servers);
    let begin = plan.quiet_from + RECOVERY_TIME;
    let cut_at = begin + random.micros_in(FILLING_TIME);
    let end = cut_at + CUT_DURATION;
    plan.add(begin, end, Fault::FullDisk { node });
    plan.add(cut_at, end, Fault::isolate(only(node), servers));
    if random.chance(ALL_FULL_PERCENT) {
        for other in (0..servers).filter(|other| *other != node) {
            plan.add(begin, cut_at, Fault::FullDisk { node: other });
        }
    }
    plan.quiet_from = end;
}

/// Suits the workload to [`isolate_full_server`], if `plan` has its faults. Some clients fill the log. The others only
/// ping, as the holder of a lock does, because a full server disconnects a client that writes.
pub fn prepare_full_server(plan: &FaultPlan, setup: &mut Setup) {
    let mut faults = plan.faults.iter();
    if let Some(full) = faults.find(|planned| matches!(planned.fault, Fault::FullDisk { .. })) {
        setup.deployment.segment_kib = 64;
        setup.workload.fill_log();
        setup.workload.partial_lull = full.begin..full.end;
    }
}

/// Wipes one voter or observer after the other faults, when all other members are in sync and remain so.
pub fn wipe(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    /// The time in which all members catch up after the other faults.
    const SYNC_TIME: Micros = 4 * SECOND;
    const DOWNTIME: Micros = 1500 * MILLI;

    let servers = params.setup.servers;
    let is_voter = params.observers == 0 || random.chance(WIPED_VOTER_PERCENT);
    if is_voter && !can_spare_voter(params) {
        return;
    }

    let node = if is_voter {
        random.below(servers - params.observers)
    } else {
        servers - 1
    };
    let begin = plan.quiet_from + SYNC_TIME;
    let end = begin + DOWNTIME;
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
            Profile::Crashes | Profile::Chaos => 60,
            _ => 0,
        };
        // A separate generator keeps this choice independent of the seed's other choices.
        let random = &mut Random::new(seed.rotate_left(32));
        if !random.chance(percent) {
            return None;
        }

        let styles = [
            (DamageStyle::Mixed, 6),
            (DamageStyle::Scrubbed, 2),
            (DamageStyle::Late, 5),
            (DamageStyle::Harmless, 2),
        ];
        Some(pick_weighted(random, styles))
    }

    /// Lets the servers have the files that this style needs.
    pub fn prepare(self, random: &mut Random, setup: &mut Setup) {
        let deployment = &mut setup.deployment;
        deployment.segment_kib = 64;
        setup.workload.large_writer_percent = random.pick(&[30, 100, 100]);
        if random.chance(LONG_LOG_PERCENT) {
            setup.workload.fill_log();
        }
        match self {
            DamageStyle::Mixed => {
                let has_read_only_mode = random.chance(READ_ONLY_MODE_PERCENT);
                deployment.set(&format!("readonlymode.enabled={has_read_only_mode}"));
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

    /// Damages the files of `node` once, and keeps the server down meanwhile if the style requires that.
    fn damage_once(self, random: &mut Random, node: NodeId, plan: &mut FaultPlan, params: &RunParams) {
        // The damage spares the first third of the fault phase, so that there are snapshots and old segments.
        let earliest = params.span / 3;
        let window = params.span / 2;
        let last_moment = params.span - 1;
        let begin = match self {
            DamageStyle::Late => last_moment,
            _ => random.micros_in(earliest..earliest + window),
        };
        let is_down = match self {
            DamageStyle::Mixed => random.chance(DOWN_PERCENT),
            DamageStyle::Scrubbed | DamageStyle::Late => false,
            DamageStyle::Harmless => true,
        };

        let damages = match self {
            DamageStyle::Mixed => vec![Damage::draw(random, is_down)],
            DamageStyle::Scrubbed | DamageStyle::Late => vec![Damage::draw_scrubbable(random)],
            DamageStyle::Harmless => Damage::draw_harmless(random).to_vec(),
        };

        if damages.contains(&Damage::ErasedEnd) {
            restart_shortly_before(begin, node, plan);
        }
        if is_down {
            let killed_at = begin - MILLI;
            let restarts_at = begin + random.micros_up_to(downtime_after_damage_max(params));
            plan.add(killed_at, restarts_at, Fault::crash(node, Crash::Process));
        }
        for damage in damages {
            // Damage is instantaneous, but every planned fault must end after it begins.
            plan.add(begin, begin + 1, Fault::Damage { node, damage });
        }
        if self == DamageStyle::Mixed && random.chance(DELAYED_HEALING_PERCENT) {
            delay_healing(random, node, begin, plan, params);
        }
    }
}

/// Returns the longest time for which a server stays down after its files were damaged.
fn downtime_after_damage_max(params: &RunParams) -> Micros {
    params.span / 6
}

/// Restarts a server so that it records the end of its log, which a busy server seldom does.
fn restart_shortly_before(time: Micros, node: NodeId, plan: &mut FaultPlan) {
    const LEAD: Micros = 150 * MILLI;

    let killed_at = time - LEAD;
    plan.add(
        killed_at,
        killed_at + SHORT_DOWNTIME,
        Fault::crash(node, Crash::Process),
    );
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
    /// The shortest time for which the server runs with its damage before that restart.
    const UPTIME_MIN: Micros = SECOND / 2;
    const CUT_DURATION_MIN: Micros = 2500 * MILLI;

    if random.chance(RESTART_WHILE_CUT_OFF_PERCENT) {
        let killed_at = begin + downtime_after_damage_max(params) + UPTIME_MIN;
        let restarts_at = killed_at + MILLI;
        plan.add(killed_at, restarts_at, Fault::crash(node, Crash::Process));
    }

    plan.quiet_from = plan.quiet_from.max(begin + CUT_DURATION_MIN);
    plan.add(begin, plan.quiet_from, Fault::isolate(only(node), params.setup.servers));
}

/// Corrupts the trees of some members in memory. A member can reload its tree from its disk, so any number of
/// members may be affected at once.
pub fn corrupt_trees(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    for _ in 0..2 * params.setup.servers {
        let node = random.below(params.setup.servers);
        let begin = random.micros_in(0..params.span);
        plan.add(begin, params.span, Fault::CorruptTree { node });
    }
}

/// Repeatedly wipes the observers and crashes them while they receive a snapshot. This is safe, because no commit
/// depends on an observer.
pub fn replace_observers(random: &mut Random, plan: &mut FaultPlan, params: &RunParams) {
    /// The time from one wipe of an observer to the next.
    const WIPE_INTERVAL: Range<Micros> = 600 * MILLI..1600 * MILLI;
    /// The start and the end of the aimed crash, counted from the wipe.
    const CRASH_AFTER_WIPE: Range<Micros> = 20 * MILLI..520 * MILLI;
    /// No wipe begins within this time before the end of the fault phase.
    const END_MARGIN: Micros = SECOND;

    let servers = params.setup.servers;
    let quarter = params.span / 4;
    for node in servers - params.observers..servers {
        // The first wipe is in the second quarter of the fault phase. By then, the leader must send a snapshot instead
        // of its log.
        let mut begin = random.micros_in(quarter..2 * quarter);
        while begin + END_MARGIN < params.span {
            plan.add(begin, begin + SHORT_DOWNTIME, Fault::crash(node, Crash::Wiped));

            // The observer restarts empty, and then loses power while it installs the snapshot.
            let when = CrashPoint::Aimed(random.below(SNAPSHOT_OPERATIONS_MAX) as u64);
            let crash = Fault::Crash {
                node,
                how: Crash::Power,
                when,
            };
            plan.add(begin + CRASH_AFTER_WIPE.start, begin + CRASH_AFTER_WIPE.end, crash);

            begin += random.micros_in(WIPE_INTERVAL);
        }
    }
}
