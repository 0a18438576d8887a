//! Encodes the events of a large transaction once, for all its watchers.
//!
//! A connection that gets consecutive events only extends its *run*, a range of the encoded bytes. A long run enters its outbox
//! without a copy.
//!
//! Invariant: a connection's run ends before anything else enters its outbox.

use std::ops::Range;

use bytes::Bytes;
use ids::Zxid;
use net::buffer::SHARED_MIN_BYTES;
use tree::acl::perms;
use tree::effects::{ChangeKind, NodeChange};
use tree::scheme::Schemes;
use tree::watch_fire::{EventKind, Notification};

use super::{Sender, encode_frame};
use crate::frontend::connection::Conn;
use crate::frontend::connection::table::ConnTable;
use crate::mailbox::messages::ConnId;

/// The events of one block of changes.
pub(super) struct SharedEvents {
    of_nodes: Stream,
    of_parents: Stream,
    /// The index of the current change.
    current: usize,
    /// The connections that have a run.
    listeners: Vec<ConnId>,
}

/// The events for the changed nodes, or those for their parents. Each change has one, which may be empty.
struct Stream {
    frames: Bytes,
    /// The position of the first byte. The positions of the two streams neither overlap nor touch, so a run stays in one.
    start: usize,
    events: Vec<Event>,
}

struct Event {
    frame: Range<usize>,
    /// Whether its node has the same ACL as that of the previous event.
    repeats_acl: bool,
}

impl Stream {
    /// Encodes the kind, the path and the ACL of each change's event.
    fn encode<'a>(
        start: usize,
        zxid: Zxid,
        items: impl Iterator<Item = Option<(EventKind, &'a str, impl PartialEq + Copy)>>,
    ) -> Stream {
        let mut frames = Vec::new();
        let mut events = Vec::new();
        let mut previous_acl = None;
        for item in items {
            let from = start + frames.len();
            let mut repeats_acl = false;
            if let Some((kind, path, acl)) = item {
                encode_frame(&mut frames, zxid, kind, path);
                repeats_acl = previous_acl.replace(acl) == Some(acl);
            }
            events.push(Event {
                frame: from..start + frames.len(),
                repeats_acl,
            });
        }
        frames.shrink_to_fit();
        Stream {
            frames: frames.into(),
            start,
            events,
        }
    }
}

impl SharedEvents {
    pub fn encode(changes: &[NodeChange<'_>], zxid: Zxid) -> SharedEvents {
        let of_nodes = changes
            .iter()
            .map(|change| Some((EventKind::of(change.kind), change.path, change.acl)));
        let of_nodes = Stream::encode(0, zxid, of_nodes);
        let of_parents = changes.iter().map(|change| {
            let changes_list = change.kind != ChangeKind::DataChanged;
            changes_list.then(|| (EventKind::ChildrenChanged, change.parent_path(), change.parent_acl))
        });
        let of_parents = Stream::encode(of_nodes.frames.len() + 1, zxid, of_parents);
        SharedEvents {
            of_nodes,
            of_parents,
            current: 0,
            listeners: Vec::new(),
        }
    }

    /// Continues with the next change.
    pub fn advance(&mut self) {
        self.current += 1;
    }

    /// Adds the current event to a connection's run. Returns its length, or `None` if the client may not read the node.
    #[inline]
    pub fn add_current(
        &mut self,
        conn: &mut Conn,
        notification: &Notification<'_>,
        schemes: &Schemes,
        sender: &mut Sender<'_>,
    ) -> Option<usize> {
        let stream = if notification.kind == EventKind::ChildrenChanged {
            &self.of_parents
        } else {
            &self.of_nodes
        };
        let Event { frame, repeats_acl } = &stream.events[self.current];
        let has_previous = conn
            .notifications
            .run
            .as_ref()
            .is_some_and(|run| !run.is_empty() && run.end == frame.start);
        let is_allowed =
            (has_previous && *repeats_acl) || schemes.allow(notification.acl, perms::READ, &conn.identities);
        if !is_allowed {
            return None;
        }
        conn.stats.sent += 1;
        if let Some(run) = conn.notifications.run.as_mut().filter(|_| has_previous) {
            run.end = frame.end;
        } else {
            self.end_run(conn, sender);
            if conn.notifications.run.replace(frame.clone()).is_none() {
                self.listeners.push(conn.id);
            }
        }
        Some(frame.len())
    }

    /// Moves a connection's run into its outbox.
    pub fn end_run(&self, conn: &mut Conn, sender: &mut Sender<'_>) {
        if let Some(run) = conn.notifications.run.as_mut().map(std::mem::take) {
            let Stream { frames, start, .. } = if run.start < self.of_parents.start {
                &self.of_nodes
            } else {
                &self.of_parents
            };
            // A slice keeps the whole stream alive, but only its own length counts towards the limits.
            let is_shared = run.len() >= SHARED_MIN_BYTES.max(frames.len() / 2);
            sender.append(conn, frames.slice(run.start - start..run.end - start), is_shared);
        }
    }

    /// Ends all runs.
    pub fn finish(self, conns: &mut ConnTable, sender: &mut Sender<'_>) {
        for id in &self.listeners {
            let conn = conns
                .get(*id)
                .expect("no connection is removed while a transaction notifies");
            self.end_run(conn, sender);
            conn.notifications.run = None;
        }
    }
}
