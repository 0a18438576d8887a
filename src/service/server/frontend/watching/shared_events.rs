//! Encodes the events of a large transaction once, for all its watchers.
//!
//! A connection that gets consecutive events only extends its *run*, a range of the encoded bytes. A long run enters
//! its outbox without a copy.
//!
//! Invariant: a connection's run ends before anything else enters its outbox.

use std::ops::Range;

use bytes::Bytes;
use ids::Zxid;
use net::buffer::SHARED_MIN_BYTES;
use tree::acl::AclList;
use tree::effects::{ChangeKind, NodeChange};
use tree::scheme::Schemes;
use tree::watch_fire::{EventKind, Notification};

use super::{Delivery, Sender, encode_frame};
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
    /// The position of this stream's first byte. Runs are ranges of such positions. The positions of the two streams
    /// neither overlap nor touch, so a run always lies within one stream.
    start: usize,
    events: Vec<Event>,
}

struct Event {
    frame: Range<usize>,
    /// Whether its node has the same ACL as that of the previous event.
    repeats_acl: bool,
}

/// What an event reports, and the ACL that decides who may see it.
struct Subject<'a> {
    kind: EventKind,
    path: &'a str,
    acl: &'a AclList,
}

impl<'a> Subject<'a> {
    fn of_node(change: &NodeChange<'a>) -> Subject<'a> {
        Subject {
            kind: EventKind::of(change.kind),
            path: change.path,
            acl: change.acl,
        }
    }

    /// Returns `None` if the change leaves the parent's children as they are.
    fn of_parent(change: &'a NodeChange<'a>) -> Option<Subject<'a>> {
        if change.kind == ChangeKind::DataChanged {
            return None;
        }
        Some(Subject {
            kind: EventKind::ChildrenChanged,
            path: change.parent_path(),
            acl: change.parent_acl,
        })
    }
}

impl Stream {
    /// Encodes one event per subject, at positions from `start` on. A missing subject gets an empty event.
    fn encode<'a>(start: usize, zxid: Zxid, subjects: impl Iterator<Item = Option<Subject<'a>>>) -> Stream {
        let mut frames = Vec::new();
        let mut events = Vec::new();
        let mut previous_acl = None;
        for subject in subjects {
            let from = start + frames.len();
            let mut repeats_acl = false;
            if let Some(Subject { kind, path, acl }) = subject {
                encode_frame(&mut frames, zxid, kind, path);
                repeats_acl = previous_acl == Some(acl);
                previous_acl = Some(acl);
            }
            let frame = from..start + frames.len();
            events.push(Event { frame, repeats_acl });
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
    /// Encodes the events for all `changes` of the transaction `zxid`. The first change is then the current one.
    pub(crate) fn encode(changes: &[NodeChange<'_>], zxid: Zxid) -> SharedEvents {
        let nodes = changes.iter().map(|change| Some(Subject::of_node(change)));
        let of_nodes = Stream::encode(0, zxid, nodes);
        let parents = changes.iter().map(Subject::of_parent);
        // The gap of one position keeps a run from continuing into the second stream.
        let of_parents = Stream::encode(of_nodes.frames.len() + 1, zxid, parents);
        SharedEvents {
            of_nodes,
            of_parents,
            current: 0,
            listeners: Vec::new(),
        }
    }

    /// Continues with the next change.
    pub(crate) fn advance(&mut self) {
        self.current += 1;
    }

    /// Adds the current event to a connection's run. Returns its length, or `None` if the client may not read the node.
    #[inline]
    pub(crate) fn add_current(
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
        let run = conn.notifications().run.as_ref();
        let extends_run = run.is_some_and(|run| !run.is_empty() && run.end == frame.start);
        // The client has just received the previous event, so it may read a node with the same ACL.
        let is_known_readable = extends_run && *repeats_acl && notification.target_acl.is_none();
        if !is_known_readable && !schemes.allow_read(notification.acl, notification.target_acl, conn.identities()) {
            return None;
        }

        conn.stats_mut().sent += 1;
        match &mut conn.notifications_mut().run {
            Some(run) if extends_run => run.end = frame.end,
            Some(_) => {
                self.end_run(conn, sender);
                conn.notifications_mut().run = Some(frame.clone());
            }
            None => {
                conn.notifications_mut().run = Some(frame.clone());
                self.listeners.push(conn.id());
            }
        }
        Some(frame.len())
    }

    /// Moves a connection's run into its outbox, and leaves it without one.
    fn end_run(&self, conn: &mut Conn, sender: &mut Sender<'_>) {
        let Some(run) = conn.notifications_mut().run.take() else {
            return;
        };
        let stream = if run.start < self.of_parents.start {
            &self.of_nodes
        } else {
            &self.of_parents
        };
        // A shared slice keeps the whole stream in memory, but only the slice's length counts towards the limits. A run
        // is therefore shared only if it covers at least half of the stream, and is copied otherwise.
        let shared_min_bytes = SHARED_MIN_BYTES.max(stream.frames.len() / 2);
        let delivery = if run.len() >= shared_min_bytes {
            Delivery::Shared
        } else {
            Delivery::Copied
        };
        let frames = stream.frames.slice(run.start - stream.start..run.end - stream.start);
        sender.append(conn, frames, delivery);
    }

    /// Ends all runs.
    pub(crate) fn finish(self, conns: &mut ConnTable, sender: &mut Sender<'_>) {
        for id in &self.listeners {
            let conn = conns
                .get(*id)
                .expect("no connection is removed while a transaction notifies");
            self.end_run(conn, sender);
        }
    }
}
