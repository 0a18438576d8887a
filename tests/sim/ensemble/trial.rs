//! Derives an ensemble and its faults from a seed.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use support::random::Random;
use zab::config::EnsembleConfig;

use super::checker::{EnsembleChecker, NoProtocolChecker};
use super::client::workload::Workload;
use super::deployment::Deployment;
use super::directed::DirectedRun;
use super::extra_faults::{
    DamageStyle, corrupt_trees, delay_joiners, interrupt_file_changes, isolate_for_long, isolate_full_server,
    prepare_full_server, replace_observers, restart_all, wipe,
};
use super::operator::Operator;
use super::remedy::Backup;
use super::{Process, ServerBug, Setup, features, interventions, line, log_capture};
use crate::check::progress::STEADY;
use crate::choice::RandomDuration;
use crate::faults::leader::LeaderFault;
use crate::faults::ranges::RandomRanges;
use crate::faults::{CrashPoint, Fault, FaultPlan, PlanLimits, Profile, blips};
use crate::network::{NetworkQuality, first_nodes};
use crate::run::{Outcome, Trial};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::trace::Detail;
use crate::world::{Checker, World, WorldConfig};

/// The duration of the fault phase.
const SPAN: RandomDuration = RandomDuration {
    min: 1500 * MILLI,
    spread: 4500 * MILLI,
};
/// The duration of the fault phase when a majority is wiped. It is longer, so that some members return after the others
/// have settled.
const SPAN_OF_WIPES: RandomDuration = RandomDuration {
    min: 8 * SECOND,
    spread: 6 * SECOND,
};
/// The time that [`EnsembleTrial::draw_direct`] adds to the fault phase.
const EXTRA_SPAN: Micros = 4 * SECOND;
/// The duration of the fault phase for each member, when the members fail in turn.
const SPAN_PER_MEMBER: Micros = 5 * SECOND;

/// In `operators`: the number of updates in the backup, from which an unrelated ensemble may be restored.
const BACKUP_UPDATES: usize = 20;

/// The number of faults in the `blips` profile.
const BLIP_ROUNDS: Micros = 3;

/// The percentage of runs in which the clients go on after the last fault. Most limits on time apply only then.
const CALM_END_PERCENT: usize = 25;
/// The time for which the clients of such a run go on.
const CALM_END: Micros = 3500 * MILLI;

/// The percentage of runs that have a given focus.
const FOCUS_PERCENT: usize = 16;
/// The same percentage in [`EnsembleTrial::draw_direct`].
const DIRECT_FOCUS_PERCENT: usize = 30;

/// The percentage of suitable ensembles whose quorums are defined by groups and weights.
const GROUPS_PERCENT: usize = 12;
/// The percentage of single servers that are standalone, and not an ensemble of one.
const STANDALONE_PERCENT: usize = 65;

/// In `rolling`: the percentage of restarted servers whose tree is declared wrong.
const DIVERGENCE_PERCENT: usize = 50;
/// The percentage of runs with large writes, among those with a fault that needs them.
const LARGE_WRITES_PERCENT: usize = 70;
/// The percentage of suitable runs whose servers have a small volume.
const SMALL_VOLUME_PERCENT: usize = 20;

/// The number of servers that are not members initially, if the membership can change.
const JOINERS: RangeInclusive<usize> = 0..=2;
/// The number of clients.
const CLIENTS: RangeInclusive<usize> = 2..=4;
/// The number of clients that [`EnsembleTrial::draw_direct`] adds.
const EXTRA_CLIENTS: RangeInclusive<usize> = 1..=2;
/// The number of observers, if the ensemble has any.
const OBSERVERS: RangeInclusive<usize> = 1..=2;
/// The weight of a voter in a group.
const VOTER_WEIGHT: RangeInclusive<usize> = 0..=2;

/// The percentage of suitable runs that have a rough network.
const ROUGH_NETWORK_PERCENT: usize = 25;
/// The percentage of suitable runs that end with a power failure of all servers.
const RESTART_ALL_PERCENT: usize = 35;
/// The percentage of suitable runs in which servers crash while they change their files.
const INTERRUPTED_CHANGES_PERCENT: usize = 30;
/// The percentage of suitable runs that end with the wipe of one member.
const WIPE_PERCENT: usize = 10;
/// The percentage of suitable runs in which members find their trees corrupt.
const CORRUPT_TREES_PERCENT: usize = 30;
/// The percentage of suitable runs in which one server is cut off for long.
const LONG_ISOLATION_PERCENT: usize = 30;
/// The percentage of suitable runs in which a server is cut off while its disk is full.
const FULL_ISOLATION_PERCENT: usize = 25;

/// Runs ensembles with random clients under one fault profile.
#[derive(Clone, Copy, Debug)]
pub struct EnsembleTrial {
    /// The fault profile.
    pub profile: Profile,
}

/// Runs ensembles with random clients and an injected bug of the servers.
#[derive(Clone, Copy, Debug)]
pub struct ServerBugTrial {
    /// The fault profile.
    pub profile: Profile,
    /// The bug.
    pub bug: ServerBug,
}

/// The parameters of a run, derived from its seed.
pub struct RunParams {
    /// The configuration shared by all nodes.
    pub setup: Setup,
    /// The number of nodes.
    pub nodes: usize,
    pub(super) observers: usize,
    /// The number of servers that are not members initially.
    pub(super) joiners: usize,
    pub(super) has_groups: bool,
    /// The number of machines for outsiders, which follow the other `nodes`.
    pub(super) outsiders: usize,
    /// The duration of the fault phase.
    pub span: Micros,
    /// The quality of the network.
    pub quality: NetworkQuality,
}

impl RunParams {
    /// Returns the world at its start, and its checker, which includes `protocol_checker`.
    pub fn start<C: Checker<Process>>(
        self,
        profile: Profile,
        seed: u64,
        plan: FaultPlan,
        detail: Detail,
        protocol_checker: C,
    ) -> (World<Process>, EnsembleChecker<C>) {
        log_capture::install();
        let RunParams {
            mut setup,
            nodes,
            outsiders,
            quality,
            ..
        } = self;
        setup.outsiders = first_nodes(outsiders) << nodes;
        features::draw_overlap(seed, &mut setup);
        features::draw_bootstrap(seed, profile, &mut setup.deployment);
        // After a majority was wiped, the members that have data may refuse to join it.
        if profile != Profile::Wipes {
            setup.may_fail = plan.failed_disks(Micros::MAX);
        }

        let config = WorldConfig {
            seed,
            setup,
            nodes: nodes + outsiders,
            quality,
            plan,
            detail,
        };
        let checker = EnsembleChecker::new(&config, profile, protocol_checker);
        (World::new(config), checker)
    }
}

impl EnsembleTrial {
    /// Draws the parameters of a run.
    pub fn draw(&self, random: &mut Random) -> RunParams {
        let is_dynamic = self.profile == Profile::Members;
        let voters = self.draw_voters(random);
        let observers = self.draw_observers(random);
        let joiners = if is_dynamic { random.number_in(JOINERS) } else { 0 };
        let members = voters + observers;
        let servers = members + joiners;
        let clients = random.number_in(CLIENTS);

        let needs_majorities = matches!(
            self.profile,
            Profile::Members | Profile::Wipes | Profile::Rolling | Profile::Lasting | Profile::Operators
        );
        let may_have_groups = !needs_majorities && voters >= 3;
        let text = config_text(random, voters, members, may_have_groups);
        let config = Arc::new(EnsembleConfig::parse(&text).expect("the generated configuration is valid"));
        let operator = is_dynamic.then(|| Rc::new(RefCell::new(Operator::new(servers, Arc::clone(&config)))));

        let mut deployment = Deployment::draw(random);
        deployment.is_standalone = servers == 1 && random.chance(STANDALONE_PERCENT);
        if let Some(operator) = &operator {
            operator.borrow_mut().stale_percent = random.pick(&[50, 50, 100]);
            deployment.set("reconfigEnabled=true");
        }

        if self.profile == Profile::Lasting {
            deployment.set("testingonly.initialZxid=0");
        }
        let workload = Workload::draw(random, self.profile, FOCUS_PERCENT);
        let setup = Setup {
            operator,
            workload,
            ..Setup::new(servers, config, deployment)
        };

        RunParams {
            setup,
            nodes: servers + clients,
            observers,
            joiners,
            has_groups: text.contains("group"),
            outsiders: 0,
            span: self.draw_span(random, servers),
            quality: self.draw_quality(random),
        }
    }

    /// Draws the parameters of a run with random requests and without proxies. It has more clients and focuses than
    /// other runs, and is longer in some profiles, because most races need several clients and many attempts.
    pub(super) fn draw_direct(&self, random: &mut Random) -> RunParams {
        let mut params = self.draw(random);
        params.setup.workload = Workload::draw(random, self.profile, DIRECT_FOCUS_PERCENT);
        let is_long_already = matches!(
            self.profile,
            Profile::Wipes | Profile::Rolling | Profile::Lasting | Profile::Operators
        );
        if !is_long_already {
            params.nodes += random.number_in(EXTRA_CLIENTS);
        }
        if matches!(self.profile, Profile::Calm | Profile::Failovers) {
            params.span += EXTRA_SPAN;
        }
        if self.profile == Profile::Operators {
            params.outsiders = interventions::OUTSIDER_NODES;
            params.setup.backup = Backup::with_updates(BACKUP_UPDATES);
        }
        params
    }

    /// Draws the duration of the fault phase.
    fn draw_span(&self, random: &mut Random, servers: usize) -> Micros {
        let span = match self.profile {
            Profile::Wipes => SPAN_OF_WIPES,
            Profile::Rolling => RandomDuration {
                min: servers as Micros * SPAN_PER_MEMBER,
                spread: SECOND,
            },
            // A spread of 1 makes the duration fixed.
            Profile::Lasting => RandomDuration {
                min: STEADY.end,
                spread: 1,
            },
            Profile::Blips => RandomDuration {
                min: BLIP_ROUNDS * blips::ROUND,
                spread: 1,
            },
            _ => SPAN,
        };
        span.draw(random)
    }

    fn draw_quality(&self, random: &mut Random) -> NetworkQuality {
        let may_be_rough = !matches!(
            self.profile,
            Profile::Calm | Profile::Rolling | Profile::Lasting | Profile::Blips | Profile::Operators
        );
        if may_be_rough && random.chance(ROUGH_NETWORK_PERCENT) {
            NetworkQuality::ROUGH
        } else {
            NetworkQuality::LOCAL
        }
    }

    /// Draws the number of voters.
    fn draw_voters(&self, random: &mut Random) -> usize {
        // A size is repeated to make it more likely.
        let sizes: &[usize] = match self.profile {
            Profile::Members => &[2, 3, 3, 4],
            Profile::Wipes | Profile::Failovers | Profile::Isolation | Profile::Blips => &[3, 3, 3, 4, 5],
            Profile::Lasting => &[3, 3, 3, 4, 5, 5],
            Profile::Operators => &[2, 3, 3, 3, 3, 3, 3, 4, 5, 5],
            Profile::Rolling => &[3, 3, 3, 3, 3, 3, 3, 3, 4, 5],
            _ => &[1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 7],
        };
        random.pick(sizes)
    }

    /// Draws the number of observers.
    fn draw_observers(&self, random: &mut Random) -> usize {
        let observer_percent = match self.profile {
            Profile::Elections => 60,
            Profile::Wipes | Profile::Lasting => 0,
            Profile::Rolling => 10,
            _ => 25,
        };

        if random.chance(observer_percent) {
            random.number_in(OBSERVERS)
        } else {
            0
        }
    }

    fn stresses_recovery(&self) -> bool {
        matches!(self.profile, Profile::Disks | Profile::Crashes | Profile::Chaos)
    }

    fn cuts_links(&self) -> bool {
        matches!(self.profile, Profile::Partitions | Profile::Isolation)
    }

    /// Draws the faults of a run with these parameters.
    pub fn draw_plan(&self, random: &mut Random, params: &RunParams) -> FaultPlan {
        let servers = params.setup.servers;
        let wipes_max = if self.profile == Profile::Wipes { servers } else { 0 };
        let limits = PlanLimits {
            servers,
            nodes: params.nodes,
            span: params.span,
            faults_max: 12,
            wipes_max,
        };

        let mut plan = FaultPlan::draw_for_ensemble(random, self.profile, &limits);
        if self.profile == Profile::Elections {
            replace_observers(random, &mut plan, params);
        }
        delay_joiners(random, &mut plan, params);

        let truncates_logs = matches!(
            self.profile,
            Profile::Elections | Profile::Partitions | Profile::Isolation
        );
        let may_restart_all = self.stresses_recovery() || truncates_logs;
        if may_restart_all && random.chance(RESTART_ALL_PERCENT) {
            restart_all(random, &mut plan, params);
        }
        if self.stresses_recovery() && random.chance(WIPE_PERCENT) {
            wipe(random, &mut plan, params);
        }

        let has_fixed_end = matches!(
            self.profile,
            Profile::Calm | Profile::Wipes | Profile::Rolling | Profile::Lasting
        );

        if !has_fixed_end && random.chance(CALM_END_PERCENT) {
            plan.quiet_from += CALM_END;
        }
        plan
    }
}

/// Returns the text of an ensemble configuration. Most use majority quorums, and some use groups.
fn config_text(random: &mut Random, voters: usize, members: usize, may_have_groups: bool) -> String {
    let mut text = String::new();
    for node in 0..members {
        let role = if node < voters { "participant" } else { "observer" };
        text += &line(node, role);
        text.push('\n');
    }

    if may_have_groups && random.chance(GROUPS_PERCENT) {
        text += &draw_group_lines(random, voters);
    }
    text + "version=0"
}

/// Returns the lines that divide the voters into one or three groups, and give each voter a weight.
fn draw_group_lines(random: &mut Random, voters: usize) -> String {
    let mut text = String::new();
    let groups = if voters >= 5 { random.pick(&[1, 3]) } else { 1 };
    for group in 0..groups {
        let nodes = (group..voters).step_by(groups);
        let sids: Vec<String> = nodes.map(|node| (node + 1).to_string()).collect();
        text += &format!("group.{}={}\n", group + 1, sids.join(":"));
    }

    for node in 0..voters {
        // The first voter always has a weight, so that there is a quorum.
        let weight = if node == 0 { 1 } else { random.number_in(VOTER_WEIGHT) };
        text += &format!("weight.{}={weight}\n", node + 1);
    }
    text
}

impl Trial for EnsembleTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let mut random = Random::new(seed);
        let params = self.draw_direct(&mut random);
        if let Some(run) = DirectedRun::of(self.profile, seed, &params) {
            return run.plan(&mut random, &params);
        }
        if self.profile == Profile::Operators {
            return interventions::plan(&mut random, &params);
        }
        let mut plan = self.draw_plan(&mut random, &params);
        if self.stresses_recovery() && random.chance(INTERRUPTED_CHANGES_PERCENT) {
            interrupt_file_changes(&mut random, &mut plan, &params);
        }
        if let Some(style) = DamageStyle::of(self.profile, seed) {
            style.plan(&mut random, &mut plan, &params);
        }

        let may_corrupt_trees = matches!(self.profile, Profile::Failovers | Profile::Elections | Profile::Chaos);
        if may_corrupt_trees && random.chance(CORRUPT_TREES_PERCENT) {
            corrupt_trees(&mut random, &mut plan, &params);
        }
        if self.cuts_links() && random.chance(LONG_ISOLATION_PERCENT) {
            isolate_for_long(&mut random, &mut plan, &params);
        } else if self.cuts_links() && random.chance(FULL_ISOLATION_PERCENT) {
            isolate_full_server(&mut random, &mut plan, &params);
        }
        plan
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        self.play_with(self.draw_direct(&mut Random::new(seed)), seed, plan, detail)
    }
}

impl Trial for ServerBugTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        EnsembleTrial { profile: self.profile }.plan(seed)
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let trial = EnsembleTrial { profile: self.profile };
        let mut params = trial.draw_direct(&mut Random::new(seed));
        params.setup.bug = Some(self.bug);
        if let Some(operator) = &params.setup.operator {
            operator.borrow_mut().trusts_configuration = self.bug == ServerBug::TrustsStaleList;
        }
        trial.play_with(params, seed, plan, detail)
    }
}

impl EnsembleTrial {
    /// Runs one seed with these parameters. It first adds the features that runs with proxies or recipes lack.
    pub(super) fn play_with(&self, mut params: RunParams, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        params.setup.damaged = plan.damaged_disks(Micros::MAX);
        match DirectedRun::of(self.profile, seed, &params) {
            Some(run) => run.prepare(&mut params.setup),
            None => self.draw_features(&mut params, seed, &plan),
        }
        let (mut world, mut checker) = params.start(self.profile, seed, plan, detail, NoProtocolChecker);
        Outcome {
            result: checker.run(&mut world),
            trace: world.into_trace(),
        }
    }

    /// Draws the optional settings and workloads of a run that is not directed, so that they suit its faults.
    fn draw_features(&self, params: &mut RunParams, seed: u64, plan: &FaultPlan) {
        // A separate generator keeps the features independent of the parameters and of the plan.
        let random = &mut Random::new(!seed);

        if self.profile == Profile::Blips {
            return features::draw_for_blips(random, params);
        }
        // Only in `rolling` does a member have time to heal before the next one fails.
        if self.profile == Profile::Rolling {
            params.setup.divergence_percent = DIVERGENCE_PERCENT;
        }

        features::draw(random, self.profile, params);
        let setup = &mut params.setup;
        if let Some(style) = DamageStyle::of(self.profile, seed) {
            style.prepare(random, setup);
        }
        if self.profile == Profile::Operators && setup.damaged != 0 {
            DamageStyle::Mixed.prepare(random, setup);
        }

        if plan.has(needs_large_writes) && random.chance(LARGE_WRITES_PERCENT) {
            setup.deployment.segment_kib = 64;
            setup.workload.large_writer_percent = 100;
            setup.workload.eager_percent = 40;
        }

        if self.cuts_links() {
            prepare_full_server(plan, setup);
        }

        // In `members`, a replaced server's old directory stays on its volume. In `rolling` and `lasting`, the members
        // without a fault must never refuse a write. In `operators`, `repair` must have space.
        let may_limit_volume = !matches!(
            self.profile,
            Profile::Members | Profile::Rolling | Profile::Lasting | Profile::Operators
        );
        if random.chance(SMALL_VOLUME_PERCENT) && may_limit_volume {
            features::limit_volume(random, &mut setup.deployment);
        }
    }
}

/// Returns whether a fault matters most when the log reaches the end of a segment, or a link's buffers fill.
fn needs_large_writes(fault: &Fault) -> bool {
    use LeaderFault::{CrashInTruncation, FailingTruncation, SlowLink};
    matches!(
        fault,
        Fault::FullDisk { .. }
            | Fault::Crash {
                when: CrashPoint::InChange(..),
                ..
            }
            | Fault::OnLeader {
                fault: CrashInTruncation { .. } | FailingTruncation(_) | SlowLink { .. },
                ..
            }
    )
}
