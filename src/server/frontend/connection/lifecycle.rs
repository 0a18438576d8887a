//! The lifecycle of connections: admitting them within the limits, closing them and removing their state.
//!
//! Invariant: a closed connection is removed by its reader task, which `resume` wakes if it is waiting.

use std::rc::Rc;

use config::Config;
use ids::SessionId;
use metrics::Counter;
use process::shared::{ConnectionLimits, LimitReached};
use runtime::clock::{self, Now};
use runtime::notify::Notify;
use runtime::work::{self, Slice};
use security::audit;
use status::roles::Mode;

use super::client_link::ClientLink;
use super::{Conn, Phase};
use crate::frontend::queue::{Queue, Wait};
use crate::frontend::{Frontend, Slot, watching};
use crate::mailbox::messages::{ConnId, ToReplica};

impl Frontend {
    /// Registers a new connection. Returns `None` if a limit is reached, in which case the caller must close it.
    pub fn connect(&mut self, link: Rc<dyn ClientLink>, now: Now) -> Option<(ConnId, Rc<Notify>)> {
        let address = link.peer_addr().ip();
        let limits =
            ConnectionLimits { per_address: self.settings.max_client_cnxns, total: self.settings.max_cnxns as usize };
        if let Err(LimitReached { from_address, total }) = self.shared.enter(address, limits) {
            self.metrics.count(Counter::ConnectionRejected, 1);
            tracing::warn!(%address, from_address, total, "connection refused: maxClientCnxns or maxCnxns reached");
            return None;
        }
        self.connections += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 1, conn: None });
            u32::try_from(self.slots.len() - 1).expect("descriptors, and so connections, are fewer than 2^32")
        });
        let place = &mut self.slots[slot as usize];
        assert!(place.conn.is_none(), "a free slot is empty");
        let id = ConnId { slot, generation: place.generation };
        let conn = Conn::new(id, link, Queue::new(&self.waiting), &status::report::java_address(address), now.wall);
        let resume = Rc::clone(&conn.resume);
        place.conn = Some(conn);
        Some((id, resume))
    }

    /// Removes a connection, its watches and its wait queue entries. Its session stays alive.
    pub fn disconnect(&mut self, id: ConnId) {
        while self.disconnect_in_slices(id) {}
    }

    /// Like [`disconnect`](Frontend::disconnect), but removes only one slice of the watches. Returns true if it must be
    /// called again. The slot is not reused until then, and the remaining watches notify no client.
    pub fn disconnect_in_slices(&mut self, id: ConnId) -> bool {
        if self.slots.get(id.slot as usize).is_none_or(|place| place.generation != id.generation) {
            return false;
        }
        self.remove_connection(id);
        let slice = Slice::begin();
        while self.watches.remove_one_of(watching::watcher(id)) {
            work::charge(1);
            if slice.is_used_up() {
                return true;
            }
        }
        // The id is invalid from here on, so the slot cannot be freed twice.
        self.slots[id.slot as usize].generation = id.generation.wrapping_add(1);
        self.free.push(id.slot);
        false
    }

    fn remove_connection(&mut self, id: ConnId) {
        self.leave_wait_queue(id);
        let Some(conn) = self.slots[id.slot as usize].conn.take() else { return };
        // Neither side had started an orderly close.
        if matches!(conn.phase, Phase::Handshake | Phase::Serving) && !conn.link.is_closed() {
            self.metrics.count(Counter::ConnectionDrop, 1);
        }
        self.change_held(conn.weight, 0);
        self.unflushed_bytes -= conn.unflushed_bytes;
        self.connections -= 1;
        if let Some(Wait::Listing(listing)) = conn.queue.front().map(|entry| &entry.wait) {
            self.tree.borrow_mut().listing_cancel(listing.id());
        }
        conn.link.close();
        self.shared.leave(conn.link.peer_addr().ip());
        self.shared.unassign(self.index);
        if conn.session != SessionId::NONE {
            if self.by_session.get(&conn.session) == Some(&id) {
                self.by_session.remove(&conn.session);
            }
            self.to_replica.post(ToReplica::Release { origin: self.origin(id), session: conn.session });
        }
    }

    /// Closes the connection of `session` without a reply. The client finds out why when it reconnects.
    pub(crate) fn close_session_connection(&mut self, session: SessionId) {
        if let Some(id) = self.by_session.remove(&session)
            && let Some(conn) = self.conn(id)
        {
            conn.link.close();
            conn.resume.notify();
            if conn.phase != Phase::Finished {
                conn.phase = Phase::Closing;
            }
        }
    }

    /// Closes a connection whose session has moved to another connection or has expired.
    pub(crate) fn disconnect_client(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            tracing::debug!(peer = %conn.link.peer_addr(), session = %conn.session, "closing a connection: its session has moved or expired");
            self.close(id);
        }
    }

    /// Closes a connection without a reply.
    pub(crate) fn close(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            conn.link.close();
            conn.phase = Phase::Closing;
            conn.resume.notify();
        }
    }

    /// Closes the connection if it has not finished its handshake by now.
    pub fn expire_handshake(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id)
            && conn.phase == Phase::Handshake
        {
            conn.link.close();
            conn.resume.notify();
            self.metrics.count(Counter::SessionlessExpired, 1);
        }
    }

    /// Returns whether clients are served. They are not without a leader, or on a leader with `leaderServes=no`.
    pub(crate) fn serves_clients(&self) -> bool {
        match self.mode {
            Mode::Idle => false,
            Mode::Leader => self.settings.config.membership.as_ref().is_none_or(|membership| membership.leader_serves),
            Mode::Standalone | Mode::Follower | Mode::Observer | Mode::ReadOnly => true,
        }
    }

    /// Sets the server's mode. If the new mode does not serve clients, closes their connections so that they try
    /// another member.
    pub(crate) fn set_mode(&mut self, mode: Mode) {
        let is_new = self.mode != mode;
        (self.mode, self.is_suspended) = (mode, false);
        if is_new {
            self.mode_since = clock::monotonic();
            self.log_mode();
        }
        if self.serves_clients() {
            return;
        }
        // A new leader still executes the writes of the clients that it turns away.
        if mode == Mode::Idle {
            self.audit.forget_all();
        }
        let ids: Vec<ConnId> = self.all().filter(|conn| conn.phase != Phase::Handshake).map(|conn| conn.id).collect();
        for id in ids {
            self.close(id);
        }
    }

    /// Stops reading requests and accepting sessions, but keeps the connections, until the mode is set again.
    pub(crate) fn suspend(&mut self) {
        (self.mode, self.is_suspended, self.mode_since) = (Mode::Idle, true, clock::monotonic());
    }

    /// Applies a reloaded configuration.
    pub fn reload(&mut self, config: Config) {
        self.settings = Rc::new(self.settings.reloaded(config));
    }

    /// Marks the client port as open, and makes this frontend the one that logs mode changes.
    pub fn open(&mut self) {
        self.is_open = true;
        self.log_mode();
        self.settings.audit.iter().for_each(audit::start);
    }

    fn log_mode(&self) {
        if self.is_open && self.mode != Mode::Idle {
            tracing::info!(mode = self.mode.name(), "serving clients");
        }
    }

    /// Closes every connection and wakes its task, because the server is stopping.
    pub fn finish_all(&mut self) {
        for place in &mut self.slots {
            if let Some(conn) = &mut place.conn {
                conn.link.close();
                conn.resume.notify();
            }
        }
    }
}
