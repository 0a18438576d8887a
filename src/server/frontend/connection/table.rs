//! The connections of one frontend, by id and by session.
//!
//! Invariant: an id never finds a later connection in the same slot. A session finds only a connection that has it.

use std::collections::HashMap;

use ids::SessionId;

use super::Conn;
use crate::mailbox::messages::ConnId;

/// A frontend's connections.
#[derive(Default)]
pub struct ConnTable {
    slots: Vec<Option<Conn>>,
    /// The next id of each slot that may be reused.
    free: Vec<ConnId>,
    by_session: HashMap<SessionId, ConnId>,
    len: usize,
}

impl ConnTable {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn session_count(&self) -> usize {
        self.by_session.len()
    }

    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    pub fn insert(&mut self, create: impl FnOnce(ConnId) -> Conn) -> &Conn {
        let id = self.free.pop().unwrap_or_else(|| {
            let slot = u32::try_from(self.slots.len()).expect("descriptors, and so connections, are fewer than 2^32");
            self.slots.push(None);
            ConnId { slot, generation: 1 }
        });
        assert!(self.slots[id.slot as usize].is_none(), "a free slot is empty");
        self.len += 1;
        self.slots[id.slot as usize].insert(create(id))
    }

    #[inline]
    pub fn get(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.in_slot(id.slot).filter(|conn| conn.id == id)
    }

    #[inline]
    pub fn in_slot(&mut self, slot: u32) -> Option<&mut Conn> {
        self.slots.get_mut(slot as usize)?.as_mut()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Conn> {
        self.slots.iter().flatten()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Conn> {
        self.slots.iter_mut().flatten()
    }

    pub fn bind(&mut self, session: SessionId, id: ConnId) {
        self.by_session.insert(session, id);
    }

    /// Forgets a session, and returns its connection.
    pub fn unbind(&mut self, session: SessionId) -> Option<&mut Conn> {
        self.by_session.remove(&session).and_then(|id| self.get(id))
    }

    /// Removes a connection. Its slot stays reserved until [`free`](ConnTable::free).
    pub fn remove(&mut self, id: ConnId) -> Option<Conn> {
        let conn = self.slots[id.slot as usize].take()?;
        assert_eq!(conn.id, id, "only its own task removes a connection");
        self.len -= 1;
        if self.by_session.get(&conn.session) == Some(&id) {
            self.by_session.remove(&conn.session);
        }
        Some(conn)
    }

    pub fn free(&mut self, id: ConnId) {
        self.free.push(ConnId {
            generation: id.generation.wrapping_add(1),
            ..id
        });
    }

    pub fn check(&self) {
        assert!(self.len == self.iter().count() && self.len + self.free.len() <= self.slots.len());
        for (session, id) in &self.by_session {
            assert_eq!(
                self.slots[id.slot as usize]
                    .as_ref()
                    .map(|conn| (conn.session, conn.id)),
                Some((*session, *id))
            );
        }
    }
}
