//! Notifies the watchers of a transaction's changes.
//!
//! Invariant: a notification enters the outbox before any reply that reflects its transaction. A client without READ
//! permission on the node is not notified, but a one-shot watch is still consumed (as in ZooKeeper since 3.9.2).

use std::borrow::Cow;

use ids::Zxid;
use metrics::{Counter, Metrics, Summary};
use net::buffer::ReplyBuffer;
use proto::jute::{Record as _, Writer};
use proto::record::{ReplyHeader, WatcherEvent, xid};
use runtime::work;
use tree::acl::perms;
use tree::effects::{ChangeKind, Effects};
use tree::scheme::Schemes;
use tree::watch::{WatcherId, Watches};
use tree::watch_fire::{EventKind, Notification};

use super::connection::table::ConnTable;
use super::connection::{Conn, Notifications};
use super::output::{Output, UNSENT_NOTIFICATIONS_MAX_BYTES};
use crate::mailbox::messages::ConnId;

/// Represents the null path, using a path that no node can have. ZooKeeper stores watches on null, which never fire. A
/// client that watches this literal path gets the same watches.
const NULL_PATH: &str = "\0";

/// The handler of a transaction's notifications.
pub struct Notifier<'a> {
    pub watches: &'a mut Watches,
    pub conns: &'a mut ConnTable,
    pub output: &'a mut Output,
    pub schemes: &'a Schemes,
    pub metrics: &'a mut Metrics,
}

impl Notifier<'_> {
    pub fn notify(self, effects: &Effects, zxid: Zxid) {
        for change in effects.changes() {
            let (mut of_node, mut of_children, mut bytes) = (0, 0, 0);
            self.watches.fire(&change, |notification| {
                let Some(conn) = self.conns.in_slot(notification.watcher.0) else { return };
                let Some(len) = send_notification(conn, &notification, zxid, self.schemes) else { return };
                self.output.on_notification(conn, len);
                *if notification.kind == EventKind::ChildrenChanged { &mut of_children } else { &mut of_node } += 1;
                bytes += len as u64;
            });
            work::charge(of_node + of_children);
            self.metrics.packets_sent += of_node + of_children;
            self.metrics.count(Counter::WatchBytes, bytes);
            let summary = match change.kind {
                ChangeKind::Created => Summary::NodeCreated,
                ChangeKind::Deleted => Summary::NodeDeleted,
                ChangeKind::DataChanged => Summary::NodeChanged,
            };
            let counts = [(summary, of_node), (Summary::NodeChildren, of_children)].into_iter();
            counts.filter(|(_, count)| *count > 0).for_each(|(summary, count)| self.metrics.record(summary, count));
        }
    }
}

/// Returns a connection's watcher id. This is its slot, which is reused only after its watches are removed.
pub(super) fn watcher(id: ConnId) -> WatcherId {
    WatcherId(id.slot)
}

/// Returns the path under which a watch is stored.
pub fn watched<'r>(path: &'r Option<Cow<'_, str>>) -> &'r str {
    path.as_deref().unwrap_or(NULL_PATH)
}

/// Appends a notification to a connection's outbox, or holds it until the long reply in progress ends. Returns its length,
/// or `None` if the client may not read the node.
pub fn send_notification(
    conn: &mut Conn,
    notification: &Notification<'_>,
    zxid: Zxid,
    schemes: &Schemes,
) -> Option<usize> {
    if !schemes.allow(notification.acl, perms::READ, &conn.identities) {
        return None;
    }
    conn.stats.sent += 1;
    let is_held = conn.pipeline.long_reply().is_some();
    let Notifications { held, unsent_bytes, .. } = &mut conn.notifications;
    let len = if is_held {
        let mut body = Vec::new();
        encode_event(&mut Writer::new(&mut body), zxid.to_wire(), notification.kind, notification.path);
        Writer::new(held).buffer(Some(&body));
        proto::frame::HEADER_LEN + body.len()
    } else {
        put_event(&mut conn.link.outbox(), zxid.to_wire(), notification.kind, notification.path)
    };
    *unsent_bytes = (*unsent_bytes + len).max(held.len());
    // Account for the bytes that a flush task has sent meanwhile.
    if *unsent_bytes > UNSENT_NOTIFICATIONS_MAX_BYTES && !is_held {
        *unsent_bytes = conn.link.pending_bytes().min(*unsent_bytes);
    }
    if *unsent_bytes > UNSENT_NOTIFICATIONS_MAX_BYTES {
        let bytes = std::mem::take(unsent_bytes);
        tracing::warn!(peer = %conn.peer(), session = %conn.session, bytes, "disconnecting a client that does not read its notifications; it can restore its watches when it reconnects");
        conn.notifications.held = Vec::new();
        conn.link.close();
    }
    Some(len)
}

/// Appends one notification frame and returns its length.
pub fn put_event(outbox: &mut ReplyBuffer, zxid: i64, kind: EventKind, path: &str) -> usize {
    let mut frame = outbox.frame();
    encode_event(&mut frame.writer(), zxid, kind, path);
    frame.finish()
}

fn encode_event(writer: &mut Writer<'_>, zxid: i64, kind: EventKind, path: &str) {
    ReplyHeader { xid: xid::NOTIFICATION, zxid, err: 0 }.encode(writer);
    WatcherEvent::new(kind.to_wire(), path).encode(writer);
}
