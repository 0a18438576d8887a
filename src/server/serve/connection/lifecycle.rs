//! Comings and goings of connections: taken in below the limits, closed for a reason, forgotten.
//!
//! Invariant  whoever is told to close is forgotten by the task that reads it, which `resume` wakes if it waits.

use std::rc::Rc;

use config::Config;
use ids::SessionId;

use super::client_link::ClientLink;
use super::{Conn, Phase};
use crate::executor::shared::{ConnectionLimits, Crowded};
use crate::mailbox::messages::{ConnId, Mode, ToReplica};
use crate::metrics::Counter;
use crate::security::audit;
use crate::serve::queue::{Queue, Wait};
use crate::serve::{Frontend, Slot, watching};
use crate::task::clock::{self, Now};
use crate::task::notify::Notify;

impl Frontend {
    /// Takes a new connection in, unless a limit forbids it: then it is to be closed at once.
    pub fn connect(&mut self, link: Rc<dyn ClientLink>, now: Now) -> Option<(ConnId, Rc<Notify>)> {
        let address = link.peer_addr().ip();
        let limits =
            ConnectionLimits { per_address: self.settings.max_client_cnxns, total: self.settings.max_cnxns as usize };
        if let Err(Crowded { from_address, total }) = self.shared.enter(address, limits) {
            self.metrics.count(Counter::ConnectionRejected, 1);
            tracing::warn!(%address, from_address, total, "connection refused: maxClientCnxns or maxCnxns reached");
            return None;
        }
        self.connections += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, conn: None });
            u32::try_from(self.slots.len() - 1).expect("descriptors, and so connections, are fewer than 2^32")
        });
        let place = &mut self.slots[slot as usize];
        assert!(place.conn.is_none(), "a free slot has no tenant");
        place.generation = place.generation.wrapping_add(1);
        let id = ConnId { slot, generation: place.generation };
        let conn = Conn::new(id, link, Queue::new(&self.waiting), &crate::serve::auth::java_address(address), now.wall);
        let resume = Rc::clone(&conn.resume);
        place.conn = Some(conn);
        Some((id, resume))
    }

    /// The connection is over: forgets it, its watches and its place in every queue. Its session lives on.
    pub fn disconnect(&mut self, id: ConnId) {
        let Some(place) = self.slots.get_mut(id.slot as usize).filter(|place| place.generation == id.generation) else {
            return;
        };
        if place.conn.is_none() {
            return;
        }
        self.leave_line(id);
        let Some(conn) = self.slots[id.slot as usize].conn.take() else { return };
        // Neither side had decided on its end.
        if matches!(conn.phase, Phase::Handshake | Phase::Serving) && !conn.link.is_closed() {
            self.metrics.count(Counter::ConnectionDrop, 1);
        }
        self.change_held(conn.weight, 0);
        self.free.push(id.slot);
        self.connections -= 1;
        if let Some(Wait::Listing(listing)) = conn.queue.front().map(|entry| &entry.wait) {
            self.tree.borrow_mut().listing_cancel(listing.id());
        }
        conn.link.close();
        self.shared.leave(conn.link.peer_addr().ip());
        self.shared.unassign(self.core);
        self.watches.remove_watcher(watching::watcher(id));
        if conn.session != SessionId::NONE {
            if self.by_session.get(&conn.session) == Some(&id) {
                self.by_session.remove(&conn.session);
            }
            self.to_replica.post(ToReplica::Detach { origin: self.origin(id), session: conn.session });
        }
    }

    /// Closes the connection that has `session`, without a word. The client learns when it comes back.
    pub(crate) fn close_session_connection(&mut self, session: SessionId) {
        if let Some(id) = self.by_session.remove(&session)
            && let Some(conn) = self.conn(id)
        {
            conn.link.close();
            conn.resume.ring();
            if conn.phase != Phase::Finished {
                conn.phase = Phase::Closing;
            }
        }
    }

    /// Another connection has taken over this one's session, or it has expired.
    pub(crate) fn kick(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            tracing::debug!(peer = %conn.link.peer_addr(), session = %conn.session, "the session is no longer this connection's; closing it");
            self.close(id);
        }
    }

    /// Closes a connection without an answer.
    pub(crate) fn close(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            conn.link.close();
            conn.phase = Phase::Closing;
            conn.resume.ring();
        }
    }

    /// Closes the connection if it has not finished its handshake by now.
    pub fn expire_handshake(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id)
            && conn.phase == Phase::Handshake
        {
            conn.link.close();
            conn.resume.ring();
            self.metrics.count(Counter::SessionlessExpired, 1);
        }
    }

    /// Whether clients are served: not without a leader, nor by a leader with `leaderServes=no`.
    pub(crate) fn takes_clients(&self) -> bool {
        match self.mode {
            Mode::Idle => false,
            Mode::Leader => self.settings.config.membership.as_ref().is_none_or(|membership| membership.leader_serves),
            Mode::Standalone | Mode::Follower | Mode::Observer | Mode::ReadOnly => true,
        }
    }

    /// What this server is to clients from now on. Those that it does not serve any more look for another member.
    pub(crate) fn stand(&mut self, mode: Mode) {
        let is_new = self.mode != mode;
        self.mode = mode;
        if is_new {
            self.stands_since = clock::monotonic();
            self.tell_mode();
        }
        if self.takes_clients() {
            return;
        }
        self.audit.forget_all();
        let ids: Vec<ConnId> = self.all().filter(|conn| conn.phase != Phase::Handshake).map(|conn| conn.id).collect();
        for id in ids {
            self.close(id);
        }
    }

    /// Goes on with other settings.
    pub fn reload(&mut self, config: Config) {
        self.settings = Rc::new(self.settings.reloaded(config));
    }

    /// Clients can connect from now on, and this core is the one that tells the log as what they are served.
    pub fn open(&mut self) {
        self.is_open = true;
        self.tell_mode();
        self.settings.audit.iter().for_each(audit::start);
    }

    fn tell_mode(&self) {
        if self.is_open && self.mode != Mode::Idle {
            tracing::info!(mode = self.mode.name(), "serving clients");
        }
    }

    /// Tells every connection's task to finish: the server stops.
    pub fn finish_all(&mut self) {
        for place in &mut self.slots {
            if let Some(conn) = &mut place.conn {
                conn.link.close();
                conn.resume.ring();
            }
        }
    }
}
