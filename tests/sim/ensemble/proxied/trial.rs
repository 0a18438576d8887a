//! Derives an ensemble, its proxies, its clients and its faults from a seed.

use std::ops::RangeInclusive;
use std::sync::Mutex;

use client::balance::POLICIES;
use proxy::core::{CloseReason, Stats};
use support::random::Random;

use super::bugs::ProxyBug;
use super::{HEADER_PORT, PIPELINE_WRITES, ProxySetup};
use crate::ensemble::checker::NoProtocolChecker;
use crate::ensemble::client::requests::Kind;
use crate::ensemble::client::workload::Focus;
use crate::ensemble::trial::{EnsembleTrial, RunParams};
use crate::ensemble::{Process, Setup, features};
use crate::faults::ranges::RandomRanges;
use crate::faults::{Crash, CrashPoint, Fault, FaultPlan, PlannedFault, Profile};
use crate::network::{NodeId, only};
use crate::run::{Outcome, Trial};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::trace::Detail;
use crate::world::World;

const PROXIES: usize = 2;
/// A size at which a server's ring of results holds all results of a run.
const RING_BYTES_MAX: usize = 4 << 20;
/// The most faults of proxies in a run, in addition to those of the profile.
const PROXY_FAULTS_MAX: usize = 3;

/// The longest duration of a fault of a proxy.
const PROXY_FAULT_DURATION_MAX: Micros = 3 * SECOND;
/// The number of outputs that take effect before a proxy crashes in the middle of a turn.
const OUTPUTS_BEFORE_CRASH: RangeInclusive<usize> = 0..=2;
/// The percentage of runs whose members have a port for the PROXY protocol.
const HEADER_PORT_PERCENT: usize = 50;
/// The percentage of runs whose proxies pipeline writes, among those in which clients may notice faults.
const PIPELINE_WRITES_PERCENT: usize = 50;

/// Runs ensembles behind proxies under one fault profile.
#[derive(Debug)]
pub struct ProxyTrial {
    ensemble: EnsembleTrial,
    bug: Option<ProxyBug>,
    totals: Mutex<Stats>,
}

impl ProxyTrial {
    /// Creates a trial, with an injected bug if one is given.
    pub fn new(profile: Profile, bug: Option<ProxyBug>) -> ProxyTrial {
        ProxyTrial {
            ensemble: EnsembleTrial { profile },
            bug,
            totals: Mutex::default(),
        }
    }

    /// Returns the sum of the statistics of all proxies at the end of their runs.
    pub fn into_totals(self) -> Stats {
        self.totals.into_inner().expect("adding cannot panic")
    }

    /// Returns whether the proxies must hide all faults of the profile.
    pub fn is_seamless(&self) -> bool {
        matches!(self.ensemble.profile, Profile::Calm | Profile::Rolling | Profile::Blips)
    }

    fn draw(&self, random: &mut Random) -> (RunParams, ProxySetup) {
        let mut params = self.ensemble.draw(random);
        let (policy_name, _) = random.pick(&POLICIES);
        let mut proxies = ProxySetup {
            nodes: params.nodes..params.nodes + PROXIES,
            flags: vec![
                format!("--policy={policy_name}"),
                format!("--threads={}", random.pick(&[1, 1, 2])),
            ],
            has_header_port: random.chance(HEADER_PORT_PERCENT),
            direct_percent: 15,
            break_percent: 0,
            is_seamless: self.is_seamless(),
            bug: self.bug,
        };

        let setup = &mut params.setup;
        if proxies.has_header_port {
            let deployment = &mut setup.deployment;
            deployment.set(&format!("ringkeeper.proxyProtocolPort={HEADER_PORT}"));
            deployment.set("ringkeeper.proxyProtocolSenders=10.0.0.0/16");
        }

        if self.is_seamless() {
            self.draw_seamless(random, setup, &mut proxies);
        } else {
            self.draw_non_seamless(random, setup, &mut proxies);
        }

        if self.ensemble.profile == Profile::Blips {
            proxies.break_percent = 0;
            features::prepare_for_blips(setup);
        }
        features::draw_lull(random, params.span, &mut setup.workload);

        if self.targets_skipped_sync(setup) {
            setup.deployment.is_standalone = false;
            setup.deployment.limits.result_buffer_bytes_max = RING_BYTES_MAX;
            setup.deployment.set("globalOutstandingLimit=3");
            setup.workload.pipeline_writes();
            setup.workload.timeout_min_ms = 4000;
        }

        params.nodes += PROXIES;
        params.setup.proxies = Some(proxies.clone());
        (params, proxies)
    }

    /// Draws the settings of a run in which the proxies must hide all faults.
    fn draw_seamless(&self, random: &mut Random, setup: &mut Setup, proxies: &mut ProxySetup) {
        let workload = &mut setup.workload;
        // The shortest session timeout for which the default settings are made.
        workload.timeout_min_ms = 4000;
        workload.silence_permille = 0;
        // A failure right after the reply to a late auth packet closes the connection.
        workload.late_auth_percent = 0;

        // A move can take the session from a client that has just reconnected. A run therefore has either moves or
        // reconnects.
        if self.ensemble.profile == Profile::Calm {
            proxies.flags.push("--moves-per-second=0".to_owned());
        } else {
            workload.reconnect_percent = 0;
            proxies.direct_percent = 0;
            proxies.break_percent = random.pick(&[0, 5, 10, 15]);
            workload.think_time_max = random.pick(&[60, 200, 200, 400]) * MILLI;
        }

        setup.deployment.set("testingonly.initialZxid=0");
        setup.deployment.limits.result_buffer_bytes_max = RING_BYTES_MAX;
        features::draw_limits(random, setup);
        // With the small limits of a run, a member with a slow disk may not catch up before the next one fails.
        setup.deployment.disk_slowness = 1;
    }

    /// Draws the settings of a run in which clients may notice faults.
    fn draw_non_seamless(&self, random: &mut Random, setup: &mut Setup, proxies: &mut ProxySetup) {
        let workload = &mut setup.workload;
        workload.timeout_min_ms = workload.timeout_min_ms.max(random.pick(&[400, 2000, 4000]));

        let (interval_ms, timeout_ms) = random.pick(&[(100, 700), (40, 150)]);
        proxies.flags.push(format!("--check-interval-ms={interval_ms}"));
        proxies.flags.push(format!("--check-timeout-ms={timeout_ms}"));
        if random.chance(PIPELINE_WRITES_PERCENT) || self.bug == Some(ProxyBug::RepeatsReads) {
            proxies.flags.push(PIPELINE_WRITES.to_owned());
        }

        let mut ring_bytes = random.pick(&[0, 4 << 10, 8 << 10, RING_BYTES_MAX, RING_BYTES_MAX, RING_BYTES_MAX]);
        proxies.break_percent = random.pick(&[0, 3, 10, 10, 20, 20]);
        setup.preemption_percent = random.pick(&[0, 0, 10]);
        workload.late_auth_percent = workload.late_auth_percent.max(random.pick(&[0, 5, 20]));
        if self.bug == Some(ProxyBug::BackdatesAuth) {
            // This bug has an effect only in a replay after a late auth packet, of an event that an ACL has hidden.
            ring_bytes = RING_BYTES_MAX;
            // At twice this rate, every link would break at the reply to the auth packet, before the bug has acted.
            proxies.break_percent = 10;
            workload.concentrate(Focus::Access, random);
            workload.early_auth_percent = 0;
            workload.late_auth_percent = 20;
            workload.acl_percent = 80;
            workload.reconnect_percent = 8;
            workload.request_weights[Kind::ChangeWatches as usize] = 40;
        }

        setup.deployment.limits.result_buffer_bytes_max = ring_bytes;
        features::draw_limits(random, setup);
    }

    /// Returns whether the run is directed at [`ProxyBug::SkipsSync`]. That bug has an effect only if a session with
    /// queued writes returns to a slow leader, which is certain with a single server.
    fn targets_skipped_sync(&self, setup: &Setup) -> bool {
        self.bug == Some(ProxyBug::SkipsSync) && setup.servers == 1
    }

    /// Adds the statistics of a run's proxies to the totals, and returns their sum.
    fn collect_stats(&self, world: &World<Process>, proxies: &ProxySetup) -> Stats {
        let mut sum = Stats::default();
        for node in proxies.nodes.clone() {
            let Some(Process::Proxy(proxy)) = world.node(node) else {
                continue;
            };
            for stats in proxy.stats() {
                add_stats(&mut sum, &stats);
            }
        }
        add_stats(&mut self.totals.lock().expect("adding cannot panic"), &sum);
        sum
    }
}

fn add_stats(sum: &mut Stats, stats: &Stats) {
    for (cause, count) in &stats.moves {
        *sum.moves.entry(*cause).or_default() += count;
    }
    for (reason, count) in &stats.closes {
        *sum.closes.entry(*reason).or_default() += count;
    }

    sum.requests += stats.requests;
    sum.recovered_writes += stats.recovered_writes;
    sum.resent_requests += stats.resent_requests;
    sum.replayed_events += stats.replayed_events;
}

/// Checks that the proxies have closed connections only for reasons that their settings allow.
fn check_closes(stats: &Stats, proxies: &ProxySetup) -> Result<(), String> {
    for reason in stats.closes.keys() {
        let is_allowed = match reason {
            CloseReason::OutOfOrder => proxies.pipelines_writes(),
            CloseReason::InvalidFrame => false,
            _ => true,
        };
        if !is_allowed {
            return Err(format!(
                "kept connections: a proxy has closed a connection as {reason:?}"
            ));
        }
    }
    Ok(())
}

impl Trial for ProxyTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let mut random = Random::new(seed);
        let (params, proxies) = self.draw(&mut random);
        let mut plan = self.ensemble.draw_plan(&mut random, &params);
        // A proxy finds members only through DNS, and the checks do not allow for the 5 s after which it looks again.
        plan.faults
            .retain(|planned| !matches!(planned.fault, Fault::CachedAddress { .. }));
        if !self.is_seamless() && self.ensemble.profile != Profile::Lasting {
            let fault_count = random.number_in(0..=PROXY_FAULTS_MAX);
            for _ in 0..fault_count {
                let proxy = proxies.nodes.start + random.below(PROXIES);
                plan.faults.push(proxy_fault(&mut random, proxy, &params));
            }
        }

        if self.targets_skipped_sync(&params.setup) {
            let fault = Fault::SlowDisk { node: 0, times: 512 };
            plan.faults = vec![PlannedFault::new(params.span / 4, params.span, fault)];
        }
        plan.faults.sort_by_key(|planned| planned.begin);
        plan
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        self.play_with(|_| (), seed, plan, detail)
    }
}

impl ProxyTrial {
    /// Runs one seed after `adjust` has changed its setup.
    pub fn play_with(&self, adjust: impl FnOnce(&mut Setup), seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let (mut params, proxies) = self.draw(&mut Random::new(seed));
        adjust(&mut params.setup);
        let profile = self.ensemble.profile;
        let (mut world, mut checker) = params.start(profile, seed, plan, detail, NoProtocolChecker);

        let result = checker.run(&mut world);
        let stats = self.collect_stats(&world, &proxies);
        let result = result.and(check_closes(&stats, &proxies));

        Outcome {
            result,
            trace: world.into_trace(),
        }
    }
}

/// Pauses or kills a proxy, fails its name lookups, or resets or cuts its connections to another node.
fn proxy_fault(random: &mut Random, node: NodeId, params: &RunParams) -> PlannedFault {
    let other = random.below(params.nodes - PROXIES);
    // Pauses and resets are twice as likely as each of the other faults.
    let fault = match random.below(7) {
        0 | 1 => Fault::Pause { node },
        2 => Fault::Crash {
            node,
            how: Crash::Process,
            when: CrashPoint::MidTurn(random.number_in(OUTPUTS_BEFORE_CRASH)),
        },
        3 => Fault::Partition {
            one: only(node),
            other: only(other),
        },
        4 => Fault::NoDns { node },
        _ => Fault::Break { one: node, other },
    };

    let begin = random.micros_in(0..params.span);
    let duration = random.micros_up_to(PROXY_FAULT_DURATION_MAX);
    let end = (begin + duration).min(params.span);
    PlannedFault::new(begin, end, fault)
}
