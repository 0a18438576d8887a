//! Acts on this member's leader priority: a learner reports it, and a leader hands over to a voter with a higher one.

use codec::quorum::PeerPacket;
use metrics::{Counter, Metrics};
use proto::quorum::payload::Capabilities;
use zab::leader::Priority;
use zab::message::LinkId;

use super::probes::Probes;
use crate::replica::member::Member;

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
    /// Sends the priority to the leader, if the priority or the link to the leader has changed.
    pub(super) fn update(&mut self, member: &mut Member) {
        let Some(link) = member.leader_link() else { return };
        let priority = member.reported_priority();
        let report = Report { link, priority };
        let is_new = self.last != Some(report);
        self.last = Some(report);

        if is_new && member.connections.supports(link, Capabilities::KNOWS_PRIORITY) {
            member.connections.send(link, &PeerPacket::Priority(priority));
        }
    }
}

/// Starts a handover if a voter with a higher priority is ready to lead, and the other voters have just reached it.
pub(super) fn hand_over_if_outranked(member: &mut Member, probes: &mut Probes, metrics: &mut Metrics) {
    let own = member.priority();
    let Some(better) = member.peer().better_leader(own, member.clock()) else {
        return;
    };
    if !probes.confirm(member, better) {
        return;
    }

    if let Some(successor) = member.input(|peer, clock, out| peer.hand_over_by_priority(own, clock, out)) {
        tracing::info!(
            successor = successor.to_u64(),
            "handing over to a member with a higher ringkeeper.leaderPriority"
        );
        metrics.count(Counter::PriorityHandovers, 1);
    }
}
