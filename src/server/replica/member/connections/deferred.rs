//! Continues with the packets that earlier turns have left over, because their connection had used up its slice.
//!
//! Invariant: the end of a connection is handled after those packets, unless the connection becomes blocked. The last
//! one may be a handover. A blocked connection ends at once and loses its packets, so that a full log cannot hide the
//! loss of the leader.

use std::iter;

use runtime::clock::Now;

use crate::link::messages::FromLink;
use crate::replica::Replica;

impl Replica {
    /// Handles messages from the link role, with at most one slice of work per connection. The rest is left for
    /// [`announce`](Replica::announce).
    pub fn receive_from_link(&mut self, messages: impl Iterator<Item = FromLink>, now: Now) {
        for message in messages {
            if let FromLink::Closed { socket, .. } = message
                && let Some(connection) = self.member_mut().connections.get_mut(socket)
                && connection.is_deferred
            {
                connection.end = Some(message);
            } else {
                self.on_link(iter::once(message), now);
            }
        }
    }

    /// Handles the next slice of every connection that has packets left over.
    pub(in crate::replica) fn resume_deferred(&mut self, now: Now) {
        if !self.has_deferred() {
            return;
        }
        let member = self.member_mut();
        let sockets = member.connections.by_socket.iter().filter(|(_, connection)| connection.is_deferred);
        let mut sockets: Vec<_> = sockets.map(|(socket, _)| *socket).collect();
        // The order of a hash map would make the simulator's runs differ.
        sockets.sort_unstable();
        let mut ends = Vec::new();
        for socket in sockets {
            let connection = member.connections.get_mut(socket).expect("it was just found");
            connection.is_deferred = false;
            ends.extend(connection.end.take());
            member.blocked.push(socket);
        }
        self.retry_blocked(now);
        self.receive_from_link(ends.into_iter(), now);
        self.update_looking(now);
    }

    /// Continues with the learners that had to wait for the held requests.
    pub(in crate::replica) fn resume_learners(&mut self, now: Now) {
        if self.member.is_some() && self.leads() {
            self.retry_blocked(now);
            self.update_looking(now);
        }
    }

    /// Whether any connection has packets left over.
    pub(in crate::replica) fn has_deferred(&self) -> bool {
        let mut connections = self.member.iter().flat_map(|member| member.connections.by_socket.values());
        connections.any(|connection| connection.is_deferred)
    }
}
