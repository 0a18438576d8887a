//! Switches optional settings and kinds of clients on, each in some runs.

use support::random::Random;

use super::Setup;
use super::deployment::Deployment;
use crate::faults::Profile;

/// The weights of an operator who sends no request but `close-session`.
const ONLY_CLOSES: [u32; 3] = [0, 0, 1];

/// Draws the limits on requests, which apply with and without proxies.
pub fn draw_limits(random: &mut Random, deployment: &mut Deployment) {
    if random.chance(70) {
        deployment.set("enforceQuota=true");
    }
    if random.chance(20) {
        deployment.set(&format!("ringkeeper.maxEphemeralsPerSession={}", 1 + random.below(4)));
    }
    if random.chance(15) {
        deployment.set(&format!("multiRead.maxOps={}", random.pick(&[2, 3, 20])));
    }
    if random.chance(15) {
        deployment.set(&format!("multiRead.maxResponseBytes={}", random.pick(&[100, 300, 6000])));
    }
    if random.chance(25) {
        deployment.data_limit_bytes = random.pick(&[3_000, 6_000, 20_000]);
    }
    if random.chance(10) {
        deployment.set("skipACL=yes");
    }
}

/// Draws the features of a run with `nodes` servers and clients, and without proxies.
pub fn draw(random: &mut Random, profile: Profile, setup: &mut Setup, nodes: usize) {
    let keeps_leader = matches!(profile, Profile::Wipes | Profile::Rolling | Profile::Lasting);
    let Setup { deployment, workload, .. } = setup;
    draw_limits(random, deployment);
    if random.chance(33) && !keeps_leader {
        (workload.control_percent, workload.control_weights) = random.pick(&[(3, [2, 1, 1]), (20, ONLY_CLOSES)]);
    }
    if random.chance(20) {
        deployment.set("localSessionsEnabled=true");
        deployment.set("localSessionsUpgradingEnabled=true");
    }
    if random.chance(50) {
        deployment.set("readonlymode.enabled=true");
    }
    if random.chance(75) && nodes - setup.servers > 2 {
        setup.visitor = Some(nodes - 1);
    }
    // A session that is closed has requests in flight only if they race with the operator's.
    if random.chance(25) || workload.control_weights == ONLY_CLOSES {
        workload.are_in_step = true;
        setup.preemption_percent = random.pick(&[3, 10, 30]);
    }
    // A visitor reaches these limits, and so does a client if the server still has a connection that it has given up.
    if random.chance(15) {
        deployment.set("maxClientCnxns=1");
    } else if random.chance(10) {
        deployment.set(&format!("maxCnxns={}", nodes - setup.servers));
    }
    if random.chance(10) {
        deployment.set(&format!("ringkeeper.maxSessions={}", nodes - setup.servers));
    }
    if random.chance(40) && !keeps_leader && profile != Profile::Calm {
        setup.sync_break_percent = random.pick(&[5, 20]);
    }
    if random.chance(50) && !deployment.is_standalone && profile != Profile::Lasting {
        deployment.priorities = (0..setup.servers).map(|_| random.pick(&[0, 1, 1, 2, 100])).collect();
        deployment.limits.priority_wait_ms = random.pick(&[50, 300, 1000]);
    }
}

/// Gives each server a volume of a few log segments.
pub fn limit_volume(random: &mut Random, deployment: &mut Deployment) {
    let log_bytes = random.pick(&[4, 5, 8]) * (u64::from(deployment.segment_kib) << 10);
    // As with `auto`, the data may take a third of the space that the segments leave.
    if deployment.data_limit_bytes == 0 {
        deployment.data_limit_bytes = 128 << 10;
    }
    deployment.volume_bytes = Some(log_bytes + (384 << 10));
}
