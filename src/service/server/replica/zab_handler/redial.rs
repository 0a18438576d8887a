//! Backoff for a leader whose quorum port accepts connections and closes them without a reply, as a proxy does.
//!
//! Such a connection ends the learner's term, and the next election names the same leader at once. The delay therefore
//! has to outlast the term, and is kept here instead of in the Zab peer.
//!
//! Invariant: a dial is delayed only after repeated hangups by the same member, and never after it has restarted.

use ids::{Millis, Sid};
use zab::election_conns::DialTiming;

use crate::link::messages::{SocketId, ToLink};

/// The state of this member's attempts to reach a leader.
#[derive(Default)]
pub(super) struct Redial {
    /// The leader that was dialled last.
    leader: Option<Sid>,
    /// The connection to that leader, until the leader has replied on it.
    unanswered: Option<SocketId>,
    /// The number of consecutive connections that `leader` has closed without a reply.
    hangups: u32,
    not_before: Millis,
    /// The command that dials `unanswered`, while it waits for `not_before`.
    delayed: Option<ToLink>,
}

impl Redial {
    /// Queues the command that connects `socket` to `leader`. `take_due` returns it.
    pub(super) fn dial(&mut self, leader: Sid, socket: SocketId, command: ToLink) {
        if self.leader != Some(leader) {
            *self = Redial {
                leader: Some(leader),
                ..Redial::default()
            };
        }
        self.unanswered = Some(socket);
        self.delayed = Some(command);
    }

    /// Returns the queued command and its socket, once the backoff has ended.
    pub(super) fn take_due(&mut self, now: Millis) -> Option<(SocketId, ToLink)> {
        if self.hangups > 0 && now < self.not_before {
            return None;
        }
        let command = self.delayed.take()?;
        Some((self.unanswered?, command))
    }

    /// Called when the leader has replied.
    pub(super) fn on_reply(&mut self) {
        *self = Redial::default();
    }

    /// Called when `sid` has connected to the election port, which a restarted member does first.
    pub(super) fn on_introduced(&mut self, sid: Sid) {
        if self.leader == Some(sid) {
            self.hangups = 0;
        }
    }

    /// Called when the peer has closed an established connection. Returns whether the next dial is delayed because of
    /// it.
    pub(super) fn on_closed(&mut self, socket: SocketId, now: Millis) -> bool {
        if self.unanswered != Some(socket) {
            return false;
        }
        self.hangups = self.hangups.saturating_add(1);
        self.not_before = now.plus(DialTiming::default().hangup_delay_ms(self.hangups));
        now < self.not_before
    }

    /// Whether the leader closed the last connection without a reply.
    pub(super) fn has_hung_up(&self) -> bool {
        self.hangups > 0
    }
}
