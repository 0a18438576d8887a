//! The client process of a script. It only keeps what arrives, and the script sends and reads.

use std::collections::{BTreeMap, VecDeque};

use crate::stream::StreamId;
use crate::world::Event;

/// The connections of a script.
#[derive(Default)]
pub struct Remote {
    endpoints: BTreeMap<StreamId, Endpoint>,
}

/// What has happened on one connection.
#[derive(Default)]
pub struct Endpoint {
    /// Whether it was established.
    pub has_opened: bool,
    /// The bytes that the script has not read.
    pub received: VecDeque<u8>,
    /// Whether it has ended, or could not be established.
    pub has_ended: bool,
}

impl Remote {
    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>) {
        match event {
            Event::Opened { conn } => self.endpoint_or_insert(conn).has_opened = true,
            Event::Bytes { conn, bytes } => self.endpoint_or_insert(conn).received.extend(bytes),
            Event::Closed { conn, .. } => self.endpoint_or_insert(conn).has_ended = true,
            _ => {}
        }
    }

    /// Returns a connection on which something has happened.
    pub fn endpoint(&self, conn: StreamId) -> Option<&Endpoint> {
        self.endpoints.get(&conn)
    }

    /// Returns the state of a connection, and creates it if nothing has happened on the connection yet.
    pub fn endpoint_or_insert(&mut self, conn: StreamId) -> &mut Endpoint {
        self.endpoints.entry(conn).or_default()
    }
}
