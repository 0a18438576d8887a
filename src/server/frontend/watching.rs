//! Watches: registered by reads, removed or restored by their own requests, and fired when transactions are applied.
//!
//! Invariant: a notification enters the outbox before any reply that reflects its transaction. A client without READ
//! permission on the node is not notified, but a one-shot watch is still consumed (as in ZooKeeper since 3.9.2).

use std::borrow::Cow;
use std::collections::VecDeque;

use codec::request::decoded;
use ids::Zxid;
use metrics::{Counter, Summary};
use net::buffer::ReplyBuffer;
use proto::jute::Record as _;
use proto::opcode::OpCode;
use proto::record::{
    AddWatchRequest, CheckWatchesRequest, RemoveWatchesRequest, ReplyHeader, SetWatches, SetWatches2, WatchList,
    WatcherEvent, xid,
};
use runtime::work;
use tree::code::Code;
use tree::effects::{ChangeKind, Effects};
use tree::watch::{Watch, WatcherId, WatcherType};
use tree::watch_fire::{EventKind, Notification, Rewatch};

use super::connection::{PendingRewatch, RequestContext};
use super::{Frontend, Slot, UNSENT_NOTIFICATIONS_MAX_BYTES};
use crate::mailbox::messages::ConnId;

/// Returns a connection's watcher id. This is its slot, which is reused only after its watches are removed.
pub(super) fn watcher(id: ConnId) -> WatcherId {
    WatcherId(id.slot)
}

/// Represents the null path, using a path that no node can have. ZooKeeper stores watches on null, which never fire. A
/// client that watches this literal path gets the same watches.
const NULL_PATH: &str = "\0";

/// Returns the path under which a watch is stored.
fn watched<'r>(path: &'r Option<Cow<'_, str>>) -> &'r str {
    path.as_deref().unwrap_or(NULL_PATH)
}

impl Frontend {
    pub(super) fn watch(&mut self, id: ConnId, path: &str, watch: Watch) {
        self.watches.add(watcher(id), path, watch);
    }

    pub(super) fn add_watch(&mut self, id: ConnId, body: &[u8]) -> Result<(), Code> {
        let request: AddWatchRequest<'_> = decoded(body)?;
        let watch = Watch::from_add_mode(request.mode).ok_or(Code::MarshallingError)?;
        self.watch(id, watched(&request.path), watch);
        Ok(())
    }

    pub(super) fn check_watches(&self, id: ConnId, body: &[u8]) -> Result<(), Code> {
        let request: CheckWatchesRequest<'_> = decoded(body)?;
        let kind = WatcherType::from_wire(request.watcher_type).ok_or(Code::MarshallingError)?;
        if self.watches.contains(watcher(id), watched(&request.path), kind) { Ok(()) } else { Err(Code::NoWatcher) }
    }

    pub(super) fn remove_watches(&mut self, id: ConnId, body: &[u8]) -> Result<(), Code> {
        let request: RemoveWatchesRequest<'_> = decoded(body)?;
        let kind = WatcherType::from_wire(request.watcher_type).ok_or(Code::MarshallingError)?;
        if self.watches.remove(watcher(id), watched(&request.path), kind) { Ok(()) } else { Err(Code::NoWatcher) }
    }

    /// Decodes the watches of a reconnected client, which `continue_rewatch` then restores. As in ZooKeeper, those before
    /// an invalid null still take effect.
    pub(super) fn set_watches(&mut self, request: RequestContext, op: OpCode, body: &[u8]) {
        let record = if op == OpCode::SetWatches2 {
            decoded::<SetWatches2<'_>>(body)
        } else {
            decoded::<SetWatches<'_>>(body).map(|record| SetWatches2 {
                relative_zxid: record.relative_zxid,
                data_watches: record.data_watches,
                exist_watches: record.exist_watches,
                child_watches: record.child_watches,
                persistent_watches: Some(Vec::new()),
                persistent_recursive_watches: Some(Vec::new()),
            })
        };
        self.queue_rewatch(request, record, body.len());
    }

    /// Stores the watches of a request of `body_len` bytes in its connection, until they are restored.
    pub(super) fn queue_rewatch(
        &mut self,
        request: RequestContext,
        record: Result<SetWatches2<'_>, Code>,
        body_len: usize,
    ) {
        let Some(conn) = self.conn(request.conn) else { return };
        let (mut watches, mut paths) = (VecDeque::new(), String::with_capacity(body_len));
        let relative_zxid = record.as_ref().map_or(0, |record| record.relative_zxid);
        let outcome = record.and_then(|record| {
            in_order(&record, |list, path| {
                watches.push_back((list, u32::try_from(path.len()).expect("a path is shorter than its frame")));
                paths.push_str(path);
            })
        });
        work::charge(work::units_of_item(body_len));
        conn.rewatch = Some(Box::new(PendingRewatch { request, relative_zxid, watches, paths, done_len: 0, outcome }));
    }

    /// Notifies all watchers of a transaction's changes.
    pub(super) fn notify(&mut self, effects: &Effects, zxid: Zxid) {
        if self.watches.is_empty() {
            return;
        }
        for change in effects.changes() {
            let mut told = NotificationCounts::default();
            let (slots, dirty, settings) = (&mut self.slots, &mut self.dirty, &self.settings);
            self.watches.fire(&change, |notification| {
                let Some(conn) =
                    slots.get_mut(notification.watcher.0 as usize).and_then(|slot: &mut Slot| slot.conn.as_mut())
                else {
                    return;
                };
                if !settings.schemes.allow(notification.acl, tree::acl::perms::READ, &conn.identities) {
                    return;
                }
                let bytes = send_notification(conn, &notification, zxid);
                told.count(notification.kind, bytes);
                if conn.unflushed_bytes == 0 {
                    dirty.push_back(conn.id);
                }
                conn.unflushed_bytes += bytes;
            });
            self.unflushed_bytes += told.bytes as usize;
            self.record_notifications(change.kind, &told);
        }
    }

    fn record_notifications(&mut self, kind: ChangeKind, told: &NotificationCounts) {
        work::charge(told.node + told.children);
        self.metrics.packets_sent += told.node + told.children;
        self.metrics.count(Counter::WatchBytes, told.bytes);
        let summary = match kind {
            ChangeKind::Created => Summary::NodeCreated,
            ChangeKind::Deleted => Summary::NodeDeleted,
            ChangeKind::DataChanged => Summary::NodeChanged,
        };
        if told.node > 0 {
            self.metrics.record(summary, told.node);
        }
        if told.children > 0 {
            self.metrics.record(Summary::NodeChildren, told.children);
        }
    }
}

/// Iterates over the lists as ZooKeeper does (`DataTree.setWatches`). Fails at a null list, or at a null path whose
/// node must be looked up.
fn in_order<'r>(request: &'r SetWatches2<'_>, mut rewatch: impl FnMut(Rewatch, &'r str)) -> Result<(), Code> {
    let lists: [(Rewatch, &WatchList<'_>); 5] = [
        (Rewatch::Data, &request.data_watches),
        (Rewatch::Exist, &request.exist_watches),
        (Rewatch::Child, &request.child_watches),
        (Rewatch::Persistent, &request.persistent_watches),
        (Rewatch::PersistentRecursive, &request.persistent_recursive_watches),
    ];
    for (list, paths) in lists {
        let looks_for_node = matches!(list, Rewatch::Data | Rewatch::Exist | Rewatch::Child);
        for path in paths.as_ref().ok_or(Code::MarshallingError)? {
            if path.is_none() && looks_for_node {
                return Err(Code::MarshallingError);
            }
            rewatch(list, watched(path));
        }
    }
    Ok(())
}

/// Counts the notifications sent for one change.
#[derive(Default)]
struct NotificationCounts {
    node: u64,
    children: u64,
    bytes: u64,
}

impl NotificationCounts {
    fn count(&mut self, kind: EventKind, bytes: usize) {
        self.bytes += bytes as u64;
        if kind == EventKind::ChildrenChanged {
            self.children += 1;
        } else {
            self.node += 1;
        }
    }
}

/// Appends a notification to a connection's outbox, or holds it until the listing in progress ends.
pub(super) fn send_notification(
    conn: &mut super::connection::Conn,
    notification: &Notification<'_>,
    zxid: Zxid,
) -> usize {
    conn.stats.sent += 1;
    let mut outbox = conn.link.outbox();
    let bytes = if conn.is_listing() {
        let mut held = Vec::new();
        put_event_bytes(&mut held, zxid.to_wire(), notification.kind, notification.path);
        let len = held.len();
        conn.held.push(held.into());
        len
    } else {
        put_event(&mut outbox, zxid.to_wire(), notification.kind, notification.path)
    };
    drop(outbox);
    conn.notified_bytes += bytes;
    // Account for the bytes that a flush task has sent meanwhile.
    if conn.notified_bytes > UNSENT_NOTIFICATIONS_MAX_BYTES && !conn.is_listing() {
        conn.notified_bytes = conn.notified_bytes.min(conn.link.pending_bytes());
    }
    if conn.notified_bytes > UNSENT_NOTIFICATIONS_MAX_BYTES {
        tracing::warn!(peer = %conn.link.peer_addr(), session = %conn.session, bytes = conn.notified_bytes, "disconnecting a client that does not read its notifications; it can restore its watches when it \
             reconnects");
        conn.link.close();
        conn.notified_bytes = 0;
    }
    bytes
}

/// Appends one notification frame and returns its length.
pub(super) fn put_event(outbox: &mut ReplyBuffer, zxid: i64, kind: EventKind, path: &str) -> usize {
    let mut frame = outbox.frame();
    ReplyHeader { xid: xid::NOTIFICATION, zxid, err: 0 }.encode(&mut frame.writer());
    WatcherEvent::new(kind.to_wire(), path).encode(&mut frame.writer());
    frame.finish()
}

/// Encodes a notification frame, including its length prefix, into `out`.
fn put_event_bytes(out: &mut Vec<u8>, zxid: i64, kind: EventKind, path: &str) {
    let mut writer = proto::jute::Writer::new(out);
    writer.i32(0);
    ReplyHeader { xid: xid::NOTIFICATION, zxid, err: 0 }.encode(&mut writer);
    WatcherEvent::new(kind.to_wire(), path).encode(&mut writer);
    let len =
        i32::try_from(writer.position() - proto::frame::HEADER_LEN).expect("a path is shorter than its frame was");
    writer.patch_i32(0, len);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(paths: &[&'static str]) -> WatchList<'static> {
        Some(paths.iter().map(|path| (*path != "null").then_some(Cow::Borrowed(*path))).collect())
    }

    fn gone_through(lists: [WatchList<'static>; 5]) -> (Vec<(Rewatch, String)>, Result<(), Code>) {
        let [data_watches, exist_watches, child_watches, persistent_watches, persistent_recursive_watches] = lists;
        let request = SetWatches2 {
            relative_zxid: 0,
            data_watches,
            exist_watches,
            child_watches,
            persistent_watches,
            persistent_recursive_watches,
        };
        let mut seen = Vec::new();
        let done = in_order(&request, |list, path| seen.push((list, path.to_owned())));
        (seen, done)
    }

    #[test]
    fn lists_before_a_null_list_take_effect() {
        let (seen, done) = gone_through([list(&["/a"]), list(&["/b"]), None, list(&["/c"]), list(&[])]);
        assert_eq!(seen, [(Rewatch::Data, "/a".to_owned()), (Rewatch::Exist, "/b".to_owned())]);
        assert_eq!(done, Err(Code::MarshallingError));
    }

    #[test]
    fn a_null_path_fails_only_if_its_node_is_looked_up() {
        let (seen, done) = gone_through([list(&["/a", "null", "/b"]), list(&[]), list(&[]), list(&[]), list(&[])]);
        assert_eq!((seen.len(), done), (1, Err(Code::MarshallingError)));
        let (seen, done) = gone_through([list(&[]), list(&[]), list(&[]), list(&["null"]), list(&["null"])]);
        let null = NULL_PATH.to_owned();
        assert_eq!(seen, [(Rewatch::Persistent, null.clone()), (Rewatch::PersistentRecursive, null)]);
        assert_eq!(done, Ok(()));
    }
}
