//! Switches optional settings and kinds of clients on, each in some runs.

use std::ops::RangeInclusive;

use support::random::Random;

use super::Setup;
use super::client::workload::{ControlWeights, Focus, Workload};
use super::deployment::Deployment;
use super::trial::RunParams;
use crate::choice::{RandomDuration, pick_weighted};
use crate::faults::ranges::RandomRanges;
use crate::faults::{Profile, blips};
use crate::schedule::{MILLI, Micros};

/// The weights of an operator who sends `transfer-leader`, `drain` and `close-session`.
const ALL_CONTROLS: ControlWeights = ControlWeights {
    transfer_leader: 2,
    drain: 1,
    close_session: 1,
};
/// The weights of an operator who sends no request but `close-session`.
pub(super) const ONLY_CLOSES: ControlWeights = ControlWeights {
    transfer_leader: 0,
    drain: 0,
    close_session: 1,
};

/// The values of a low `ringkeeper.maxEphemeralsPerSession`.
const EPHEMERALS_LIMIT: RangeInclusive<usize> = 1..=4;
/// The values of a low `maxClientCnxns`.
const CONNECTIONS_LIMIT: RangeInclusive<usize> = 1..=2;

/// The percentage of runs that enforce quotas.
const QUOTA_PERCENT: usize = 80;
/// The percentage of runs that throttle requests early.
const THROTTLE_PERCENT: usize = 15;
/// The percentage of runs that skip ACL checks, unless they concentrate on access control.
const SKIP_ACL_PERCENT: usize = 10;
/// The percentage of runs that switch `closeSessionTxn.enabled` off.
const NO_CLOSE_SESSION_TXN_PERCENT: usize = 20;
/// The percentage of runs in which sliced work is slow.
const SLOW_WORK_PERCENT: usize = 40;
/// The percentage of suitable runs in which clients act as an operator.
const OPERATOR_PERCENT: usize = 33;
/// The percentage of suitable runs that break links while a learner synchronizes.
const SYNC_BREAK_PERCENT: usize = 40;
/// The percentage of runs in which followers of two versions are mixed.
const MIXED_VERSIONS_PERCENT: usize = 15;
/// The percentage of runs with local sessions, among those that do not concentrate on sessions or limits.
const LOCAL_SESSION_PERCENT: usize = 15;
/// The percentage of runs that enable read-only mode.
const READ_ONLY_MODE_PERCENT: usize = 50;
/// The percentage of runs with a visitor, among those that do not concentrate on sessions or limits.
const VISITOR_PERCENT: usize = 70;
/// The percentage of runs whose clients take their steps at the same moments.
const LOCKSTEP_PERCENT: usize = 35;
/// The percentage of runs that keep containers which never had a child, as the default settings do.
const KEPT_CONTAINERS_PERCENT: usize = 50;
/// The percentage of runs with overlapping writes in which servers sometimes start without them.
const SWITCHED_OVERLAP_PERCENT: usize = 25;
/// The percentage of runs in which a quorum of empty voters may create an ensemble.
const QUORUM_BOOTSTRAP_PERCENT: usize = 40;
/// The percentage of runs with a lull.
const LULL_PERCENT: usize = 25;
/// The usual duration of a lull. It outlasts the longest wait that `progress` allows.
const LULL: RandomDuration = RandomDuration {
    min: 1300 * MILLI,
    spread: 700 * MILLI,
};

/// Whether the writes to a log overlap.
#[derive(Clone, Copy)]
enum Overlap {
    Off,
    /// They do if the disk is slow, as in a real server.
    Adaptive,
    /// They always do, up to a fixed number.
    Fixed,
}

/// Draws whether the writes to the logs overlap. This applies to every protocol, and to directed runs.
pub fn draw_overlap(seed: u64, setup: &mut Setup) {
    // A separate generator keeps this choice independent of the seed's other choices.
    let random = &mut Random::new(seed.rotate_left(40));
    // No injected bug concerns the log, so a change to the pace of its writes should not alter the seeds that find one.
    let overlap = if setup.has_injected_bug() {
        Overlap::Off
    } else {
        pick_weighted(random, [(Overlap::Off, 3), (Overlap::Adaptive, 3), (Overlap::Fixed, 4)])
    };

    let deployment = &mut setup.deployment;
    match overlap {
        Overlap::Off => return deployment.set("ringkeeper.log.overlap=off"),
        Overlap::Adaptive => deployment.set("ringkeeper.log.overlap=auto"),
        Overlap::Fixed => {
            deployment.set("ringkeeper.log.overlap=on");
            deployment.limits.overlap_depth = Some(random.pick(&[2, 4, 8]));
        }
    }
    setup.switches_overlap = random.chance(SWITCHED_OVERLAP_PERCENT);
}

/// Draws `ringkeeper.bootstrapNeedsAll`. This applies to every protocol, and to directed runs.
pub fn draw_bootstrap(seed: u64, profile: Profile, deployment: &mut Deployment) {
    // A separate generator keeps this choice independent of the seed's other choices.
    let random = &mut Random::new(seed.rotate_left(20));
    // In `lasting`, a quorum must serve although a voter may fail before its first answer.
    if profile == Profile::Lasting || random.chance(QUORUM_BOOTSTRAP_PERCENT) {
        deployment.set("ringkeeper.bootstrapNeedsAll=false");
    }
}

/// Draws the limits and the pace of the servers, which apply with and without proxies.
pub fn draw_limits(random: &mut Random, setup: &mut Setup) {
    draw_service_limits(random, &setup.workload, &mut setup.deployment);
    draw_pace(random, setup);
    draw_early_commit(random, &mut setup.deployment);
}

/// Draws `ringkeeper.earlyCommit`. Most runs have `on`, under which followers are ahead of their leader most often.
fn draw_early_commit(random: &mut Random, deployment: &mut Deployment) {
    let value = random.pick(&["on", "on", "on", "on", "on", "auto", "auto", "off"]);
    deployment.set(&format!("ringkeeper.earlyCommit={value}"));
    if value == "auto" {
        // With hard quotas, `auto` would be the same as `off`.
        deployment.set("enforceQuota=false");
    }
}

/// Draws the limits and the options that clients can observe.
fn draw_service_limits(random: &mut Random, workload: &Workload, deployment: &mut Deployment) {
    let percent = limit_percent(workload);
    if random.chance(QUOTA_PERCENT) {
        deployment.set("enforceQuota=true");
    }
    if random.chance(percent) {
        deployment.set(&format!(
            "ringkeeper.maxEphemeralsPerSession={}",
            random.number_in(EPHEMERALS_LIMIT)
        ));
    }

    if random.chance(percent) {
        deployment.set(&format!("multiRead.maxOps={}", random.pick(&[2, 3, 20, 300])));
    }
    if random.chance(percent) {
        let bytes = random.pick(&[100, 300, 6000, 100_000]);
        deployment.set(&format!("multiRead.maxResponseBytes={bytes}"));
    }

    // The data limit is low in more runs than the other limits.
    let data_limit_percent = percent + 10;
    if random.chance(data_limit_percent) {
        deployment.data_limit_bytes = random.pick(&[3_000, 6_000, 20_000]);
    }
    if random.chance(THROTTLE_PERCENT) {
        deployment.set(&format!("request_throttle_max_requests={}", random.pick(&[2, 10])));
    }

    if random.chance(SKIP_ACL_PERCENT) && !workload.has_focus(Focus::Access) {
        deployment.set("skipACL=yes");
    }
    if random.chance(NO_CLOSE_SESSION_TXN_PERCENT) {
        deployment.set("closeSessionTxn.enabled=false");
    }
}

/// Draws how fast the servers commit, synchronize learners and do sliced work.
fn draw_pace(random: &mut Random, setup: &mut Setup) {
    let deployment = &mut setup.deployment;
    // A learner that is slightly behind gets its transactions from memory, from the log, or in a snapshot.
    deployment.limits.history_bytes = random.pick(&[2 << 10, 2 << 10, 8 << 10, 64 << 10]);
    deployment.limits.short_log_bytes = random.pick(&[0, 4 << 10, 4 << 20, 4 << 20]);
    // Requests and faults meet transactions in flight only if a commit takes some time.
    deployment.disk_slowness = random.pick(&[1, 1, 10, 40]);
    setup.has_slow_work = random.chance(SLOW_WORK_PERCENT);
    if setup.workload.has_focus(Focus::Scans) {
        deployment.limits.slice_halvings = random.pick(&[7, 9]);
        deployment.set(&format!("snapCount={}", random.pick(&[20, 60])));
        setup.has_slow_work = true;
    }
}

/// Returns the percentage of runs in which each limit is low.
fn limit_percent(workload: &Workload) -> usize {
    if workload.has_focus(Focus::Limits) { 50 } else { 10 }
}

/// Draws the features of a run without proxies.
pub fn draw(random: &mut Random, profile: Profile, params: &mut RunParams) {
    let RunParams { setup, nodes, span, .. } = params;
    let keeps_leader = matches!(
        profile,
        Profile::Wipes | Profile::Rolling | Profile::Lasting | Profile::Operators
    );

    draw_limits(random, setup);
    if random.chance(OPERATOR_PERCENT) && !keeps_leader {
        draw_operator(random, &mut setup.workload);
    }
    draw_session_features(random, setup, *nodes);
    draw_client_limits(random, setup, *nodes);
    draw_lull(random, *span, &mut setup.workload);
    if random.chance(SYNC_BREAK_PERCENT) && !keeps_leader && profile != Profile::Calm {
        setup.sync_break_percent = random.pick(&[5, 20]);
    }
    if random.chance(MIXED_VERSIONS_PERCENT) {
        setup.without_extensions_percent = 50;
    }
    draw_priorities(random, profile, setup);
    if random.chance(KEPT_CONTAINERS_PERCENT) {
        setup.deployment.set("-Dznode.container.maxNeverUsedIntervalMs=0");
    }
}

/// Draws the features of a run with the `blips` profile and without proxies.
pub fn draw_for_blips(random: &mut Random, params: &mut RunParams) {
    let RunParams { setup, span, .. } = params;
    draw_limits(random, setup);
    prepare_for_blips(setup);
    draw_lull(random, *span, &mut setup.workload);
    if random.chance(LOCAL_SESSION_PERCENT) {
        setup.deployment.set("localSessionsEnabled=true");
        setup.deployment.set("localSessionsUpgradingEnabled=true");
    }
}

/// Prepares a run in which no client may lose its connection. It has a real server's proportions: clients neither move
/// nor fall silent, leadership moves only after a fault, and the log outlasts every fault.
pub fn prepare_for_blips(setup: &mut Setup) {
    setup.keeps_all_connections = true;
    setup.has_slow_work = false;

    let workload = &mut setup.workload;
    workload.timeout_min_ms = (blips::SESSION_TIMEOUT / MILLI) as i32;
    workload.reconnect_percent = 0;
    workload.silence_permille = 0;
    workload.last_ping_percent = 0;

    let deployment = &mut setup.deployment;
    deployment.limits.short_log_bytes = u64::MAX;
    // The longest session timeout is 20 ticks.
    deployment.set("tickTime=500");
    deployment.set("syncLimit=10");
    deployment.set("snapCount=100000");
    deployment.set("snapSizeLimitInKb=0");
    deployment.set("testingonly.initialZxid=0");
}

/// In some runs, lets all clients rest for a part of the fault phase, which has the duration `span`.
pub fn draw_lull(random: &mut Random, span: Micros, workload: &mut Workload) {
    if !random.chance(LULL_PERCENT) {
        return;
    }

    // In a long run, the lull outlasts the longest session timeout.
    let duration = LULL.draw(random).max(span / 3);
    // Before the lull, the clients fill the tree and the log. A short run therefore cuts the lull short.
    let earliest = span / 3;
    let latest = span.saturating_sub(duration).max(earliest);
    let begin = random.micros_in(earliest..latest + 1);
    let end = begin + duration;
    workload.lull = begin..end.min(span);
}

/// Lets clients act as an operator, who sends either a few requests of all kinds or many `close-session`.
fn draw_operator(random: &mut Random, workload: &mut Workload) {
    let (percent, weights) = random.pick(&[(3, ALL_CONTROLS), (20, ONLY_CLOSES)]);
    workload.control_percent = percent;
    workload.control_weights = weights;
}

/// Draws local sessions, read-only mode, the visitor, and whether the clients' requests race.
fn draw_session_features(random: &mut Random, setup: &mut Setup, nodes: usize) {
    let stresses_sessions = setup.workload.has_focus(Focus::Sessions) || setup.workload.has_focus(Focus::Limits);
    let local_session_percent = if stresses_sessions { 35 } else { LOCAL_SESSION_PERCENT };
    if random.chance(local_session_percent) {
        setup.deployment.set("localSessionsEnabled=true");
        setup.deployment.set("localSessionsUpgradingEnabled=true");
    }
    if random.chance(READ_ONLY_MODE_PERCENT) {
        setup.deployment.set("readonlymode.enabled=true");
    }

    let clients = nodes - setup.servers;
    let wants_visitor = random.chance(VISITOR_PERCENT) || stresses_sessions;
    if wants_visitor && clients > 2 {
        setup.visitor = Some(nodes - 1);
    }

    // `close-session` meets requests in flight only if the session's client and the operator act at the same moment.
    if random.chance(LOCKSTEP_PERCENT) || setup.workload.control_weights == ONLY_CLOSES {
        setup.workload.steps_in_lockstep = true;
        setup.preemption_percent = random.pick(&[3, 10, 30]);
    }
}

/// Gives the servers leader priorities in some runs.
fn draw_priorities(random: &mut Random, profile: Profile, setup: &mut Setup) {
    // Some profiles aim their faults at the member that leads without priorities.
    let percent = if matches!(profile, Profile::Failovers | Profile::Isolation) {
        30
    } else {
        50
    };

    let deployment = &mut setup.deployment;
    if random.chance(percent) && !deployment.is_standalone && profile != Profile::Lasting {
        deployment.priorities = (0..setup.servers).map(|_| random.pick(&[0, 1, 1, 2, 100])).collect();
        deployment.limits.priority_wait_ms = random.pick(&[1, 50, 300, 1000]);
    }
}

/// Draws limits on connections, sessions and watches.
///
/// A visitor reaches these limits. So does an ordinary client, if the server still counts a connection that the client
/// has abandoned.
fn draw_client_limits(random: &mut Random, setup: &mut Setup, nodes: usize) {
    let percent = limit_percent(&setup.workload);
    let visitors = usize::from(setup.visitor.is_some());
    let clients = nodes - setup.servers - visitors;

    let deployment = &mut setup.deployment;
    if random.chance(percent) {
        deployment.set(&format!("maxClientCnxns={}", random.number_in(CONNECTIONS_LIMIT)));
    } else if random.chance(percent) {
        deployment.set(&format!("maxCnxns={clients}"));
    }
    if random.chance(percent) {
        deployment.set(&format!("ringkeeper.maxSessions={clients}"));
    }
    if random.chance(percent) {
        deployment.set("ringkeeper.watchMemoryMb=1");
    }
}

/// Gives each server a volume of a few log segments.
pub fn limit_volume(random: &mut Random, deployment: &mut Deployment) {
    const DATA_BYTES: u64 = 128 << 10;

    let log_bytes = random.pick(&[4, 5, 8]) * (u64::from(deployment.segment_kib) << 10);
    // As with `auto`, the data may take a third of the space that the segments leave.
    if deployment.data_limit_bytes == 0 {
        deployment.data_limit_bytes = DATA_BYTES;
    }
    deployment.volume_bytes = Some(log_bytes + 3 * DATA_BYTES);
}
