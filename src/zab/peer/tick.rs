//! A member's timers, and how often the caller must tick.

use alloc::vec::Vec;

use ids::Millis;

use super::{Peer, PeerMode};
use crate::outbox::Outbox;

/// The minimum and maximum interval between ticks.
pub(super) const PAUSE_MIN_MS: i64 = 5;
const PAUSE_MAX_MS: i64 = 50;

impl Peer {
    /// Returns how long the next [`on_tick`](Peer::on_tick) can wait, in ms: until the next ping if all members are in
    /// sync, and only briefly during an election or a sync.
    pub fn pause_ms(&self, now: Millis) -> i64 {
        let pause = match &self.mode {
            PeerMode::Leading(leader) => leader.pause_ms(now),
            PeerMode::Learning(learner) if learner.is_serving() => self.limits.heartbeat_ms,
            PeerMode::Settling | PeerMode::Looking | PeerMode::Learning(_) => 0,
        };
        pause.clamp(PAUSE_MIN_MS, PAUSE_MAX_MS)
    }

    /// Handles timers. Call this after each [`pause_ms`](Peer::pause_ms), and only after passing in all received
    /// packets. Otherwise a slow caller would make peers look silent.
    pub fn on_tick(&mut self, now: Millis, out: &mut Outbox) {
        let mut votes = Vec::new();
        self.election.on_tick(now, &mut votes);
        self.run_election_actions(votes, now, out);
        self.update_grace(now, out);
        self.end_yield_if_due(now, out);
        self.update_minority(now, out);
        self.leave_unreached_leader(now, out);
        match &mut self.mode {
            PeerMode::Leading(leader) => leader.on_tick(&self.history, now, out),
            PeerMode::Learning(learner) => learner.on_tick(now, out),
            PeerMode::Settling | PeerMode::Looking => {}
        }
        self.close_expired_early(now, out);
        self.warn_if_leaderless(now, out);
        self.after_input(now, out);
    }
}
