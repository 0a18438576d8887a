//! The state of connections, indexed by their ids and their sides.

use std::ops::{Index, IndexMut};

use super::flow::Flow;
use super::{Side, StreamId};
use crate::network::NodeId;

/// All connections that were ever dialed. A connection's id is its position.
#[derive(Debug, Default)]
pub(super) struct Conns {
    by_id: Vec<Conn>,
}

/// One connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) ends: BySide<End>,
    /// The data in flight from each side.
    pub(super) flows: BySide<Flow>,
    /// The acceptor's port.
    pub(super) port: u16,
    /// Whether the dialer still waits for an answer.
    pub(super) is_dialing: bool,
    /// A middlebox has broken the connection, so further data is discarded.
    pub(super) is_broken: bool,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) node: NodeId,
    /// The number of the process that owns it.
    pub(super) process: u32,
    pub(super) is_open: bool,
}

/// A value for each side of a connection.
#[derive(Debug, Default)]
pub(super) struct BySide<T> {
    dialer: T,
    acceptor: T,
}

impl Conns {
    /// Returns the id that the next connection will get.
    pub(super) fn next_id(&self) -> StreamId {
        StreamId(self.by_id.len() as u64)
    }

    /// Adds a connection under the next id, and returns that.
    pub(super) fn add(&mut self, conn: Conn) -> StreamId {
        let id = self.next_id();
        self.by_id.push(conn);
        id
    }

    /// Returns a connection, unless it has not been dialed yet.
    pub(super) fn get(&self, id: StreamId) -> Option<&Conn> {
        self.by_id.get(id.0 as usize)
    }
}

impl Conn {
    /// Creates a connection that `process` on the node `from` has just dialed.
    pub(super) fn dialed(from: NodeId, process: u32, to: NodeId, port: u16) -> Conn {
        let dialer = End {
            node: from,
            process,
            is_open: true,
        };
        // The accepting process is determined when the SYN arrives.
        let acceptor = End {
            node: to,
            process: 0,
            is_open: false,
        };
        Conn {
            ends: BySide { dialer, acceptor },
            flows: BySide::default(),
            port,
            is_dialing: true,
            is_broken: false,
        }
    }

    /// Marks `side` as closed. For the dialer, that also ends the attempt to connect.
    pub(super) fn close(&mut self, side: Side) {
        self.ends[side].is_open = false;
        if side == Side::Dialer {
            self.is_dialing = false;
        }
    }

    /// Returns the side that is on `node`.
    pub(super) fn side_of(&self, node: NodeId) -> Option<Side> {
        Side::BOTH.into_iter().find(|&side| self.ends[side].node == node)
    }

    /// Returns the side that is on `node`, if it is open.
    pub(super) fn open_side_of(&self, node: NodeId) -> Option<Side> {
        self.side_of(node).filter(|&side| self.ends[side].is_open)
    }

    /// Returns whether both sides are closed and nothing is in flight.
    pub(super) fn is_finished(&self) -> bool {
        let is_done = |side| !self.ends[side].is_open && self.flows[side].is_empty();
        !self.is_dialing && Side::BOTH.into_iter().all(is_done)
    }
}

impl Index<StreamId> for Conns {
    type Output = Conn;

    fn index(&self, id: StreamId) -> &Conn {
        &self.by_id[id.0 as usize]
    }
}

impl IndexMut<StreamId> for Conns {
    fn index_mut(&mut self, id: StreamId) -> &mut Conn {
        &mut self.by_id[id.0 as usize]
    }
}

impl<T> Index<Side> for BySide<T> {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        match side {
            Side::Dialer => &self.dialer,
            Side::Acceptor => &self.acceptor,
        }
    }
}

impl<T> IndexMut<Side> for BySide<T> {
    fn index_mut(&mut self, side: Side) -> &mut T {
        match side {
            Side::Dialer => &mut self.dialer,
            Side::Acceptor => &mut self.acceptor,
        }
    }
}
