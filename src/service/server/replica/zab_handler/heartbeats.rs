//! Prepares the heartbeats that the heartbeat thread sends while this member is stalled, and handles those of others.
//!
//! A serving member's *partners* are its leader or its learners, if they run Ringkeeper. At each tick, the member
//! reports to the link role that it is running, and keeps an election connection to each partner. A partner's heartbeat
//! on that connection postpones suspicion, like bytes on the quorum connection.
//!
//! Invariant: only a stall that began within `suspectAfterMs` of the last bytes on a quorum connection postpones
//! suspicion, and only until that stall ends or its budget is used up. Later stalls cannot keep a dead connection
//! alive. The election never sees a heartbeat.

use std::sync::Arc;

use ids::{Epoch, Millis, Sid};
use zab::message::LinkId;
use zab::outbox::ServingState;
use zab::settings::ZabLimits;

use super::election_port::ElectionPort;
use crate::link::messages::{Heartbeat, Pulse, SocketId, ToLink};
use crate::link::stalls::{HeartbeatTiming, Stalled};
use crate::replica::member::Member;

/// A member's heartbeat, and the times of its ticks on the monotonic clock.
pub(crate) struct Heartbeats {
    /// What the heartbeat thread was last given.
    prepared: Heartbeat,
    ticked_at: Millis,
    /// The interval between pings to a ZooKeeper learner.
    java_ping_ms: i64,
}

impl Heartbeats {
    /// Creates a heartbeat without receivers, whose pulse starts at `now`.
    pub(crate) fn new(limits: &ZabLimits, now: Millis) -> Heartbeats {
        let timing = HeartbeatTiming::new(limits.heartbeat_ms, limits.suspect_ms, limits.sync_ms);
        // No heartbeat is sent with this term, because there are no receivers yet.
        let term = (Sid::new(0), Epoch::new(0));
        let pulse = Pulse::default();
        pulse.set(now);
        let prepared = Heartbeat {
            sockets: Vec::new(),
            term,
            config: Arc::default(),
            pulse,
            timing,
        };
        Heartbeats {
            prepared,
            ticked_at: now,
            java_ping_ms: limits.tick_ms / 2,
        }
    }

    /// Returns when the link role was last known to run. On the replica's executor, it runs whenever the replica does.
    pub(crate) fn link_running_at(&self, member: &Member) -> Millis {
        if member.link().is_near() {
            self.ticked_at
        } else {
            self.prepared.pulse.get()
        }
    }

    /// Returns how much later than the others a ZooKeeper learner reports its active sessions, or 0 if there is none.
    pub(crate) fn java_report_delay_ms(&self, member: &Member) -> i64 {
        let has_java = member.peer().handlers().any(|(_, handler)| !handler.is_ringkeeper);
        if has_java { self.java_ping_ms } else { 0 }
    }

    /// Reports a tick to the link role, and keeps the heartbeat current. Call this before the peer's tick.
    pub(crate) fn on_tick(&mut self, member: &mut Member, election: &mut ElectionPort, now: Millis) {
        let partners = partners(member);
        let previous_tick = self.ticked_at;
        // Read this before the new tick is posted, because the link role may handle that at once.
        let last_handled_tick = self.prepared.pulse.get();
        self.ticked_at = now;
        member.link().post(ToLink::Tick(self.prepared.pulse.clone(), now));

        // A stalled link role is not reading the sockets either, so the learners only seem silent. Only a leader
        // postpones suspicion for this reason. A learner that did so would keep serving clients whose sessions the
        // leader is expiring.
        let link_lag_ms = previous_tick.to_i64() - last_handled_tick.to_i64();
        let is_learner = member.leader_link().is_some();
        if self.is_link_stalled(member, link_lag_ms) && !is_learner {
            for (_, link) in &partners {
                self.postpone_suspicion(member, *link, Stalled::OwnLink, last_handled_tick);
            }
        }

        let sockets = keep_connected(member, election, &partners);
        self.prepare(member, sockets);
    }

    /// Returns whether the link role, which is `lag_ms` late in handling the ticks, is in a stall that postpones
    /// suspicion. A link role on the replica's executor cannot stall by itself.
    fn is_link_stalled(&self, member: &Member, lag_ms: i64) -> bool {
        let timing = &self.prepared.timing;
        let shares_executor = member.link().is_near();
        !shares_executor && (timing.after_ms..timing.until_ms).contains(&lag_ms)
    }

    /// Gives the heartbeat thread a new heartbeat for `sockets`, if anything has changed. Between terms the heartbeat
    /// has no receivers.
    fn prepare(&mut self, member: &Member, sockets: Vec<SocketId>) {
        let prepared = &mut self.prepared;
        let config = member.config_text();
        let (term, sockets) = match current_term(member) {
            Some(term) => (term, sockets),
            None => (prepared.term, Vec::new()),
        };

        let is_current = prepared.sockets == sockets && prepared.term == term && Arc::ptr_eq(&prepared.config, config);
        if !is_current {
            prepared.sockets = sockets;
            prepared.term = term;
            prepared.config = Arc::clone(config);
            member.link().post(ToLink::Heartbeat(Box::new(prepared.clone())));
        }
    }

    /// Handles a heartbeat that `from` sent during `stall`. `term` is the leader and the epoch that the heartbeat
    /// names.
    pub(crate) fn on_heartbeat(
        &self,
        member: &mut Member,
        from: Sid,
        term: (Sid, Epoch),
        stall: Millis,
        received_at: Millis,
    ) {
        if current_term(member) == Some(term)
            && let Some((_, link)) = partners(member).into_iter().find(|(sid, _)| *sid == from)
        {
            member.on_contact(link, received_at);
            self.postpone_suspicion(member, link, Stalled::Partner, stall);
        }
    }

    fn postpone_suspicion(&self, member: &mut Member, link: LinkId, stalled: Stalled, stall: Millis) {
        let clock = member.clock();
        let Some(connection) = member.connections.on_link(link) else {
            return;
        };
        if connection.stalls.accepts(stalled, stall, clock, &self.prepared.timing) {
            member.input(|peer, clock, _| peer.on_read_paused(link, clock));
        }
    }
}

/// Returns the leader and the epoch, while this member serves.
fn current_term(member: &Member) -> Option<(Sid, Epoch)> {
    Some((member.peer().leader()?, member.peer().epochs().current))
}

/// Keeps an election connection to each partner, and returns the sockets of those that are connected.
fn keep_connected(member: &mut Member, election: &mut ElectionPort, partners: &[(Sid, LinkId)]) -> Vec<SocketId> {
    let mut sockets = Vec::new();
    for (sid, _) in partners {
        let conn = election.drive(member, |manager, clock, out| manager.keep_connected(*sid, clock, out));
        if let Some(conn) = conn {
            sockets.push(SocketId::from_u64(conn.0));
        }
    }
    sockets
}

/// Returns the members that expect this one to respond within `suspectAfterMs`, with their quorum connections.
fn partners(member: &Member) -> Vec<(Sid, LinkId)> {
    if let ServingState::Learning { leader, link } = member.serving_state() {
        return if member.is_leader_ringkeeper {
            vec![(leader, link)]
        } else {
            Vec::new()
        };
    }
    let learners = member
        .peer()
        .handlers()
        .filter(|(_, handler)| handler.is_ringkeeper && handler.is_serving());
    learners.map(|(link, handler)| (handler.sid, link)).collect()
}
