//! The connections of one frontend, by id and by session.
//!
//! Invariant: the id of a removed connection never matches a later connection in the same slot, because each reuse of a
//! slot has a new generation. A session maps only to a connection that serves that session.

use std::collections::HashMap;
use std::mem::MaybeUninit;

use ids::SessionId;
use tree::compaction::is_sparse;

use super::Conn;
use crate::mailbox::messages::ConnId;

/// A frontend's connections.
#[derive(Default)]
pub(crate) struct ConnTable {
    /// The connections are boxed, so that free slots take little memory.
    slots: Vec<Option<Box<Conn>>>,
    /// The ids for new connections: one for each free slot, already with that slot's next generation.
    free: Vec<ConnId>,
    by_session: HashMap<SessionId, ConnId>,
    len: usize,
    /// The most connections since the last [`compact`](ConnTable::compact).
    peak_len: usize,
}

impl ConnTable {
    /// Returns the number of connections, with or without a session.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of sessions that have a connection here.
    pub(crate) fn session_count(&self) -> usize {
        self.by_session.len()
    }

    /// Returns the number of slots, including empty ones. Every connection's slot is below it.
    pub(crate) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// Reserves a slot, and stores the connection that `create` builds with its id.
    pub(crate) fn insert(&mut self, create: impl FnOnce(ConnId) -> Conn) -> &Conn {
        let id = match self.free.pop() {
            Some(id) => id,
            None => self.add_slot(),
        };
        let slot = &mut self.slots[id.slot as usize];
        assert!(slot.is_none(), "a free slot is empty");
        self.len += 1;
        self.peak_len = self.peak_len.max(self.len);
        slot.insert(Box::new(create(id)))
    }

    /// Returns a connection, unless it has been removed.
    #[inline]
    pub(crate) fn get(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.in_slot(id.slot).filter(|conn| conn.id() == id)
    }

    /// Like [`get`](ConnTable::get), for callers that need several connections at once.
    pub(crate) fn peek(&self, id: ConnId) -> Option<&Conn> {
        let conn = self.slots.get(id.slot as usize)?.as_deref();
        conn.filter(|conn| conn.id() == id)
    }

    /// Returns the connection that has a slot now, whatever its generation.
    #[inline]
    pub(crate) fn in_slot(&mut self, slot: u32) -> Option<&mut Conn> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// Iterates over the connections in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Conn> {
        self.slots.iter().filter_map(Option::as_deref)
    }

    /// Iterates over the connections in the order of their slots, to change them.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Conn> {
        self.slots.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// Records that a connection serves `session`, instead of any earlier one.
    pub(crate) fn bind(&mut self, session: SessionId, id: ConnId) {
        self.by_session.insert(session, id);
    }

    /// Forgets a session, and returns its connection.
    pub(crate) fn unbind(&mut self, session: SessionId) -> Option<&mut Conn> {
        let id = self.by_session.remove(&session)?;
        self.get(id)
    }

    /// Removes a connection. Its slot stays reserved until [`free`](ConnTable::free).
    pub(crate) fn remove(&mut self, id: ConnId) -> Option<Conn> {
        let conn = self.slots[id.slot as usize].take()?;
        assert_eq!(conn.id(), id, "only its own reader removes a connection");
        self.len -= 1;
        if self.by_session.get(&conn.session()) == Some(&id) {
            self.by_session.remove(&conn.session());
        }
        Some(*conn)
    }

    /// Makes the slot of a removed connection available, with the next generation.
    pub(crate) fn free(&mut self, id: ConnId) {
        self.free.push(ConnId {
            generation: id.generation.wrapping_add(1),
            ..id
        });
    }

    /// Frees the memory that past bursts of requests and of connections have left behind.
    pub(crate) fn trim(&mut self) {
        for conn in self.iter_mut() {
            conn.pipeline_mut().trim();
        }
        if is_sparse(self.len, self.peak_len) {
            self.compact();
        }
    }

    /// Asserts that the counts match the slots, and that each session finds a connection that has it.
    pub(crate) fn check(&self) {
        assert_eq!(self.len, self.iter().count());
        assert!(self.len + self.free.len() <= self.slots.len());
        for (session, id) in &self.by_session {
            let conn = self.slots[id.slot as usize]
                .as_ref()
                .expect("a session's slot has a connection");
            assert_eq!(conn.id(), *id);
            assert_eq!(conn.session(), *session);
        }
    }

    /// Moves the connections together, because a few survivors would keep the pages of many closed ones in use.
    fn compact(&mut self) {
        // All new boxes come first, or each would take the place of the previous old one.
        let moved: Vec<Box<MaybeUninit<Conn>>> = (0..self.len).map(|_| Box::new_uninit()).collect();
        for (slot, new_box) in self.slots.iter_mut().filter(|slot| slot.is_some()).zip(moved) {
            *slot = slot.take().map(|old_box| Box::write(new_box, *old_box));
        }
        self.by_session.shrink_to_fit();
        self.peak_len = self.len;
    }

    /// Appends an empty slot, and returns its first id.
    fn add_slot(&mut self) -> ConnId {
        let slot = u32::try_from(self.slots.len()).expect("descriptors, and so connections, are fewer than 2^32");
        self.slots.push(None);
        ConnId { slot, generation: 1 }
    }
}
