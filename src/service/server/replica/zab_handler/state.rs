//! The part of a member's data that only the `ZabHandler` uses. It lasts as long as the process.

use std::sync::Arc;

use ids::Millis;
use process::signals::Stop;
use shared::Shared;
use tree::txn::Txn;

use super::election_port::ElectionPort;
use super::heartbeats::Heartbeats;
use super::priority::PriorityReport;
use super::probes::Probes;
use super::receiving::IncomingSnapshot;
use super::redial::Redial;
use super::sending::LearnerTransfers;
use super::stats::MemberStats;
use crate::link::messages::SocketId;
use crate::mailbox::messages::DigestDifference;
use crate::replica::digests::FrontendDigests;
use crate::replica::member::MemberParts;

/// The state of a member's election port, heartbeats, probes, state transfers and statistics. The fields that come from
/// [`MemberParts`] are described there.
pub(crate) struct ZabState {
    pub(super) election: ElectionPort,
    pub(super) heartbeats: Heartbeats,
    pub(super) priority: PriorityReport,
    pub(super) probes: Probes,
    pub(super) redial: Redial,
    pub(super) sending: LearnerTransfers,
    pub(super) receiving: Option<IncomingSnapshot>,
    pub(super) stats: MemberStats,
    pub(super) frontend_digests: FrontendDigests,
    /// Connections whose next packet cannot be handled yet.
    pub(super) blocked: Vec<SocketId>,
    /// The transaction decoded from the packet being handled, for the `Append` action that may follow.
    pub(super) staged: Option<Txn>,
    /// Whether the member lists with which the peer started have been applied.
    pub(super) has_started: bool,
    /// Whether the member is giving up leadership or leaving the ensemble, because the server stops.
    pub(super) is_stopping: bool,
    /// Whether it has left the ensemble for shutdown. It then handles no more packets and begins no term, because its
    /// log is about to end.
    pub(super) has_resigned: bool,
    pub(super) superseded_config: u64,
    pub(super) first_counter: u32,
    pub(super) tick_ms: i64,
    pub(super) read_only_after_ms: Option<i64>,
    pub(super) stop: Stop,
    pub(super) shared: Arc<Shared>,
}

impl ZabState {
    /// Creates the data of a member that has no connections yet.
    pub(crate) fn new(parts: &MemberParts, shared: Arc<Shared>, now: Millis) -> ZabState {
        ZabState {
            election: ElectionPort::new(parts, &shared, now),
            heartbeats: Heartbeats::new(&parts.limits, now),
            priority: PriorityReport::default(),
            probes: Probes::default(),
            redial: Redial::default(),
            sending: LearnerTransfers::default(),
            receiving: None,
            stats: MemberStats::default(),
            frontend_digests: FrontendDigests::default(),
            blocked: Vec::new(),
            staged: None,
            has_started: false,
            is_stopping: false,
            has_resigned: false,
            superseded_config: parts.superseded_config,
            first_counter: parts.first_counter,
            tick_ms: parts.limits.tick_ms,
            read_only_after_ms: parts.read_only_after_ms,
            stop: parts.stop.clone(),
            shared,
        }
    }

    /// Whether the member is giving up leadership or leaving the ensemble, because the server stops.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Stores a frontend's difference from the leader's digest, for the next comparison with the other members.
    pub(crate) fn on_digest_difference(&mut self, report: DigestDifference) {
        self.frontend_digests.on_report(report);
    }
}
