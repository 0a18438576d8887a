//! Prepares the heartbeats that the heartbeat thread sends while this member is stalled, and handles those of others.
//!
//! A serving member's *partners* are its leader or its learners, if they run Ringkeeper. At each tick, the member reports
//! to the link role that it is running, and keeps an election connection to each partner. A partner's heartbeat on that
//! connection postpones suspicion, like bytes on the quorum connection.
//!
//! Invariant: only a stall that began within `suspectAfterMs` of the last bytes on a quorum connection postpones
//! suspicion, and only until that stall ends or its budget is used up. Later stalls cannot keep a dead connection alive.
//! The election never sees a heartbeat.

use std::sync::Arc;

use ids::{Epoch, Millis, Sid};
use runtime::clock::Now;
use zab::message::LinkId;
use zab::outbox::ServingState;
use zab::settings::ZabLimits;

use crate::link::messages::{Heartbeat, Pulse, SocketId, ToLink};
use crate::link::stalls::{ExpiryDelay, HeartbeatTiming, Stalled};
use crate::replica::Replica;

/// A member's heartbeat, and the times of its ticks on the monotonic clock.
pub(super) struct Heartbeats {
    /// What the heartbeat thread was last given.
    prepared: Heartbeat,
    /// Whether the last leader that greeted this member runs Ringkeeper.
    pub(super) is_leader_ringkeeper: bool,
    ticked_at: Millis,
    expiry: ExpiryDelay,
    /// The interval between pings to a ZooKeeper learner.
    java_ping_ms: i64,
}

impl Heartbeats {
    pub(super) fn new(limits: &ZabLimits, now: Millis) -> Heartbeats {
        let timing = HeartbeatTiming::new(limits.heartbeat_ms, limits.suspect_ms, limits.sync_ms);
        let (term, pulse) = ((Sid::new(0), Epoch::new(0)), Pulse::default());
        pulse.set(now);
        Heartbeats {
            prepared: Heartbeat { sockets: Vec::new(), term, config: Arc::default(), pulse, timing },
            is_leader_ringkeeper: false,
            ticked_at: now,
            expiry: ExpiryDelay::default(),
            java_ping_ms: limits.tick_ms / 2,
        }
    }
}

impl Replica {
    /// Returns the monotonic time up to which sessions may be expired. This is `now`, except during and shortly after a
    /// stall of the replica or the link, when the reports of active sessions have not arrived yet.
    pub fn expiry_horizon(&mut self, now: Now) -> Millis {
        let Some(member) = &mut self.member else { return now.monotonic };
        member.observe_stall(now.monotonic);
        let Heartbeats { prepared, expiry, java_ping_ms, .. } = &member.heartbeats;
        let has_java = member.peer.handlers().any(|(_, handler)| !handler.is_ringkeeper);
        expiry.horizon(now.monotonic, if has_java { *java_ping_ms } else { 0 }, &prepared.timing)
    }

    /// Reports a tick to the link role, and keeps the heartbeat current. Call this before the peer's tick.
    pub(super) fn tick_heartbeats(&mut self, now: Now) {
        let member = self.member_mut();
        member.observe_stall(now.monotonic);
        let (partners, link_stall) = (member.partners(), member.link_stall());
        member.heartbeats.ticked_at = now.monotonic;
        member.link.post(ToLink::Tick(member.heartbeats.prepared.pulse.clone(), now.monotonic));
        // The learners only seem silent, because the link's executor is not reading. A learner must not excuse its leader
        // in this way: it would keep serving clients whose sessions the leader expires.
        if let Some(stall) = link_stall
            && !matches!(member.standing, ServingState::Learning { .. })
        {
            partners.iter().for_each(|(_, link)| self.postpone_suspicion(*link, Stalled::OwnLink, stall, now));
        }
        let mut sockets = Vec::new();
        for (sid, _) in partners {
            self.drive_manager(now, |manager, clock, out| {
                sockets.extend(manager.keep_connected(sid, clock, out).map(|conn| SocketId::from_u64(conn.0)));
            });
        }
        self.member_mut().prepare_heartbeat(sockets);
    }

    /// Handles a heartbeat that `from` sent during `stall` for the given leader and epoch.
    pub(super) fn on_heartbeat(&mut self, from: Sid, term: (Sid, Epoch), stall: Millis, now: Now) {
        let member = self.member_mut();
        if member.term() == Some(term)
            && let Some((_, link)) = member.partners().into_iter().find(|(sid, _)| *sid == from)
        {
            self.postpone_suspicion(link, Stalled::Partner, stall, now);
        }
    }

    fn postpone_suspicion(&mut self, link: LinkId, stalled: Stalled, stall: Millis, now: Now) {
        let member = self.member_mut();
        let (clock, timing) = (member.now(now), member.heartbeats.prepared.timing);
        let connection = member.connections.of(link).and_then(|id| member.connections.get_mut(id));
        if connection.is_some_and(|connection| connection.stalls.accepts(stalled, stall, clock, &timing)) {
            self.drive_peer(now, |peer, clock, _| peer.on_read_paused(link, clock));
        }
    }
}

impl super::Member {
    /// Returns the leader and the epoch, while this member serves.
    fn term(&self) -> Option<(Sid, Epoch)> {
        Some((self.peer.leader()?, self.peer.epochs().current))
    }

    /// Returns the last tick that a separate link executor has handled, if it is stalled and heartbeats can cover that.
    fn link_stall(&self) -> Option<Millis> {
        let Heartbeats { prepared: Heartbeat { pulse, timing, .. }, ticked_at, .. } = &self.heartbeats;
        let handled_at = pulse.get();
        let lag_ms = ticked_at.to_i64() - handled_at.to_i64();
        (!self.link.is_near() && (timing.after_ms..timing.until_ms).contains(&lag_ms)).then_some(handled_at)
    }

    /// Postpones session expiry if the replica or the link has been stalled until `now`. A link that is stalled for longer
    /// than `syncLimit` has no learners left to wait for.
    fn observe_stall(&mut self, now: Millis) {
        let Heartbeats { prepared: Heartbeat { pulse, timing, .. }, ticked_at, expiry, .. } = &mut self.heartbeats;
        let handled_at = Some(pulse.get()).filter(|at| !self.link.is_near() && now <= at.plus(timing.sync_ms));
        expiry.observe(handled_at.unwrap_or(*ticked_at), now, timing);
    }

    /// Returns the members that expect this one to respond within `suspectAfterMs`, with their quorum connections.
    fn partners(&self) -> Vec<(Sid, LinkId)> {
        if let ServingState::Learning { leader, link } = self.standing {
            return Vec::from_iter(self.heartbeats.is_leader_ringkeeper.then_some((leader, link)));
        }
        let learners = self.peer.handlers().filter(|(_, handler)| handler.is_ringkeeper && handler.is_serving);
        learners.map(|(link, handler)| (handler.sid, link)).collect()
    }

    /// Gives the heartbeat thread the heartbeat for `sockets`, if it has changed.
    fn prepare_heartbeat(&mut self, sockets: Vec<SocketId>) {
        let (term, sockets) = self.term().map_or((self.heartbeats.prepared.term, Vec::new()), |term| (term, sockets));
        let prepared = &mut self.heartbeats.prepared;
        if prepared.sockets != sockets || prepared.term != term || !Arc::ptr_eq(&prepared.config, &self.config_text) {
            (prepared.sockets, prepared.term, prepared.config) = (sockets, term, Arc::clone(&self.config_text));
            self.link.post(ToLink::Heartbeat(Box::new(prepared.clone())));
        }
    }
}
