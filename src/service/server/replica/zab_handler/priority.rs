//! Acts on this member's priority, which also shows whether it is fit to lead. A learner reports it. A leader steps
//! aside if it is unfit, and hands over to a voter with a higher priority.
//!
//! Invariant: a handover that can wait starts only after the voters have confirmed that they reach the successor.

use codec::quorum::PeerPacket;
use metrics::{Counter, Metrics};
use proto::quorum::payload::Capabilities;
use shared::Shared;
use status::refusal::WriteRefusal;
use zab::leader::{Priority, StepAside};
use zab::message::LinkId;

use super::probes::Probes;
use crate::monitor;
use crate::replica::member::Member;

/// How long a member lacks space before it gives up its role, if it cannot free any, in ms. Equal volumes fill
/// together, and the followers report that in the meantime.
const OBSTACLE_GRACE_MS: i64 = 500;
/// The same time while the member may still get space, in ms. The log checks for space once per second.
const SHORTAGE_GRACE_MS: i64 = 1_200;

/// Keeps the leader informed of this member's priority.
#[derive(Default)]
pub(super) struct PriorityReport {
    last: Option<Report>,
}

/// A priority, and the link of the leader that it was meant for.
#[derive(Clone, Copy, PartialEq)]
struct Report {
    link: LinkId,
    priority: Priority,
}

impl PriorityReport {
    /// Passes the priority to the peer. Also sends it to the leader, if the priority or the link has changed.
    pub(super) fn update(&mut self, member: &mut Member) {
        let priority = member.reported_priority();
        member.input(|peer, clock, _| peer.on_own_priority(priority, clock));

        let Some(link) = member.leader_link() else { return };
        let report = Report { link, priority };
        let is_new = self.last != Some(report);
        self.last = Some(report);

        if is_new && member.connections.supports(link, Capabilities::KNOWS_PRIORITY) {
            member.connections.send(link, &PeerPacket::Priority(priority));
        }
    }
}

/// Makes this leader give up leadership if its fitness or its priority calls for that, and another voter can take it.
pub(super) fn give_way_if_due(member: &mut Member, probes: &mut Probes, shared: &Shared, metrics: &mut Metrics) {
    match member.peer().own_priority() {
        Priority::NO_SPACE => step_aside_for_space(member, shared.disk_space.obstacle()),
        Priority::DRAINING => step_aside_for_drain(member, probes),
        _ => hand_over_if_outranked(member, probes, metrics),
    }
}

/// Returns whether this member has lacked disk space for so long that its clients are better served by another.
pub(super) fn has_lasting_shortage(member: &Member, shared: &Shared) -> bool {
    let grace_ms = space_grace_ms(shared.disk_space.obstacle());
    member.peer().has_lacked_space(grace_ms, member.clock())
}

fn space_grace_ms(obstacle: Option<WriteRefusal>) -> i64 {
    match obstacle {
        Some(_) => OBSTACLE_GRACE_MS,
        None => SHORTAGE_GRACE_MS,
    }
}

/// Writes are failing, so this relies on the last probes instead of waiting for new ones.
fn step_aside_for_space(member: &mut Member, obstacle: Option<WriteRefusal>) {
    if let Some(plan) = member.peer().plan_step_aside(space_grace_ms(obstacle), member.clock()) {
        let cause = obstacle.unwrap_or(WriteRefusal::DiskFull).text();
        tracing::warn!(cause, "giving up leadership, because this member lacks disk space");
        member.input(|peer, clock, out| peer.step_aside(plan, clock, out));
    }
}

fn step_aside_for_drain(member: &mut Member, probes: &mut Probes) {
    let grace_ms = 0;
    let Some(plan) = member.peer().plan_step_aside(grace_ms, member.clock()) else {
        return;
    };
    if let StepAside::HandOver(successor) = plan
        && probes.confirm(member, successor).is_err()
    {
        return;
    }

    tracing::info!("giving up leadership, because this member is draining");
    member.input(|peer, clock, out| peer.step_aside(plan, clock, out));
}

fn hand_over_if_outranked(member: &mut Member, probes: &mut Probes, metrics: &mut Metrics) {
    let own = member.priority();
    let Some(better) = member.peer().better_leader(own, member.clock()) else {
        return;
    };
    if probes.confirm(member, better).is_err() {
        return;
    }

    if let Some(successor) = member.input(|peer, clock, out| peer.hand_over_by_priority(own, clock, out)) {
        tracing::info!(
            successor = successor.to_u64(),
            "handing over to a member with a higher ringkeeper.leaderPriority"
        );
        monitor::notify(|monitor| monitor.on_successor_chosen(successor));
        metrics.count(Counter::PriorityHandovers, 1);
    }
}
