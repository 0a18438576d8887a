//! Restores the watches of a reconnected client (setWatches), or of a session that a proxy has moved, in slices.
//!
//! Invariant: restoring begins when the connection's earlier requests are answered, and its later requests are not read
//! until it ends. A watch therefore sees every change that the client makes after the request.
//!
//! Other clients' transactions are applied between the slices. A watch that is restored after such a change treats it
//! like one that happened while the client was disconnected.
//!
//! Invariant: a client gets no event for an existing znode that it may not read. The event is withheld, and is sent if the
//! connection gains an identity that may read the znode. That too runs in slices, before the next request.

use std::collections::VecDeque;

use codec::request::decoded;
use metrics::Counter;
use probe::Probe;
use proto::opcode::OpCode;
use proto::record::{ResumeRequest, SetWatches, SetWatches2, WatchList};
use runtime::work::{self, Slice};
use tree::code::Code;
use tree::tree::Tree;
use tree::watch_fire::{EventKind, Rewatch};

use super::connection::backpressure::{OUTBOX_HIGH_BYTES, PauseCause};
use super::connection::{Conn, PendingRewatch, Phase};
use super::pipeline::RequestContext;
use super::replay::ring::ResultRing;
use super::responder::Responder;
use super::watching::{put_event, watched, watcher};
use super::{ReaderAction, replay};

/// Decodes a setWatches request. As in ZooKeeper, the watches before an invalid null still take effect.
pub fn set_watches(client: &mut Responder<'_>, request: RequestContext, body: &[u8]) {
    client
        .stats
        .slow
        .on_read(request, body, client.conn.session, client.context, client.now);

    let record = if request.op == Some(OpCode::SetWatches2) {
        decoded(body)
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
    queue(client.conn, request, record, body.len());
}

/// Decodes a proxy's resume request.
pub fn begin_resume(conn: &mut Conn, request: RequestContext, body: &[u8]) {
    let replay = conn.replay.get_or_insert_default();
    let record = decoded::<ResumeRequest<'_>>(body);
    let watches = record.and_then(|record| replay.add_request(&record).map(|()| record.watches));
    queue(conn, request, watches, body.len());
}

/// Returns whether [`step`] must run before the connection's next request is read.
#[inline]
pub fn is_pending(conn: &Conn) -> bool {
    conn.rewatch.is_some() || conn.notifications.withheld.has_due()
}

/// Executes one slice of the connection's request or of its withheld events, unless it must pause. Returns `Some` if its reader
/// must stop.
pub fn step(
    client: &mut Responder<'_>,
    results: &ResultRing,
    slice: Slice,
) -> Result<Option<ReaderAction>, PauseCause> {
    let conn = &mut *client.conn;
    // A replay's own request is excluded, because its memory is freed only when it completes.
    let replayed_bytes = if conn.replay.is_some() {
        conn.link.pending_bytes()
    } else {
        0
    };
    if conn.phase != Phase::Serving || conn.link.is_closed() {
        return Ok(None);
    } else if !conn.pipeline.is_empty() || replayed_bytes > OUTBOX_HIGH_BYTES {
        return Err(PauseCause::OwnBacklog);
    } else if client.budget.is_too_much(replayed_bytes) {
        return Err(PauseCause::Memory);
    }
    let Some(mut pending) = conn.rewatch.take() else {
        return Ok(release_withheld(client, slice));
    };
    let mut replay = conn.replay.take();
    let is_done = match &mut replay {
        Some(replay) => replay::step(client, &mut pending, replay, results, slice),
        None => Ok(restore(client, &mut pending, slice)),
    };
    if is_done == Ok(false) {
        client.conn.rewatch = Some(pending);
        client.conn.replay = replay;
        client.output.on_reply(client.conn.id);
        // The client's pings are not being read.
        client.conn.touch(client.context, client.now);
        return Ok(Some(ReaderAction::Yield));
    }
    let permit = client
        .conn
        .pipeline
        .begin(pending.request)
        .expect("the earlier requests are answered");
    if let Err(code) = is_done {
        client.reply_last(permit, 0, code);
        return Ok(Some(ReaderAction::Finish));
    }
    client.conn.replay = replay.filter(|replay| !replay.is_complete());
    // Before a proxy's last request, no event has been sent, so the reply has no zxid.
    let zxid = if client.conn.replay.is_some() {
        0
    } else {
        client.context.zxid()
    };
    client.reply_code(permit, zxid, pending.outcome.err().unwrap_or(Code::Ok).to_i32());
    Ok(None)
}

/// Stores the watches of a request of `body_len` bytes in its connection, until they are restored.
fn queue(conn: &mut Conn, request: RequestContext, record: Result<SetWatches2<'_>, Code>, body_len: usize) {
    let mut watches = VecDeque::new();
    let mut paths = String::with_capacity(body_len);
    let relative_zxid = record.as_ref().map_or(0, |record| record.relative_zxid);
    let outcome = record.and_then(|record| {
        in_order(&record, |list, path| {
            watches.push_back((
                list,
                u32::try_from(path.len()).expect("a path is shorter than its frame"),
            ));
            paths.push_str(path);
        })
    });
    work::charge(work::units_of_item(body_len));
    conn.rewatch = Some(Box::new(PendingRewatch {
        request,
        relative_zxid,
        watches,
        paths,
        done_len: 0,
        outcome,
    }));
}

/// Restores the next watches, or sends the events that they have missed. Returns true when none is left.
fn restore(client: &mut Responder<'_>, pending: &mut PendingRewatch, slice: Slice) -> bool {
    let tree = &*client.context.tree.borrow();
    let relative_zxid = pending.relative_zxid;
    while !slice.is_used_up()
        && let Some((list, path)) = pending.next_watch()
    {
        work::charge(work::units_of_item(path.len()));
        if let Some(event) = client
            .watches
            .rewatch(tree, watcher(client.conn.id), relative_zxid, list, path)
        {
            Probe::SetWatchesFindsMissedEvent.reach();
            send_or_withhold(client, tree, event, path);
        }
    }
    pending.watches.is_empty()
}

/// Checks the next withheld events against the connection's new identities. Returns `Some` if more are left.
fn release_withheld(client: &mut Responder<'_>, slice: Slice) -> Option<ReaderAction> {
    let tree = &*client.context.tree.borrow();
    while !slice.is_used_up()
        && let Some((event, path)) = client.conn.notifications.withheld.pop_due()
    {
        work::charge(work::units_of_item(path.len()));
        Probe::WithheldEventRechecked.reach();
        send_or_withhold(client, tree, event, &path);
    }
    count_withheld(client);
    client.output.on_reply(client.conn.id);
    client.conn.touch(client.context, client.now);
    client
        .conn
        .notifications
        .withheld
        .has_due()
        .then_some(ReaderAction::Yield)
}

fn count_withheld(Responder { conn, watches, .. }: &mut Responder<'_>) {
    watches.set_withheld_bytes(watcher(conn.id), conn.notifications.withheld.bytes());
}

/// Sends a missed event if the client may read the znode. A missing znode has no ACL, and is reported as deleted: `exists`
/// reveals as much to any client.
fn send_or_withhold(client: &mut Responder<'_>, tree: &Tree, event: EventKind, path: &str) {
    let event = match tree.readable(path, &client.conn.identities, &client.context.settings.schemes) {
        Ok(_) => event,
        Err(Code::NoNode) => EventKind::Deleted,
        Err(_) => {
            Probe::MissedEventWithheld.reach();
            client.conn.notifications.withheld.insert(event, path);
            return count_withheld(client);
        }
    };
    let len = put_event(&mut client.conn.link.outbox(), -1, event, path);
    client.metrics.count(Counter::WatchBytes, len as u64);
    client.metrics.packets_sent += 1;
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

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    fn list(paths: &[&'static str]) -> WatchList<'static> {
        Some(
            paths
                .iter()
                .map(|path| (*path != "null").then_some(Cow::Borrowed(*path)))
                .collect(),
        )
    }

    fn gone_through(lists: [WatchList<'static>; 5]) -> (Vec<(Rewatch, String)>, Result<(), Code>) {
        let [
            data_watches,
            exist_watches,
            child_watches,
            persistent_watches,
            persistent_recursive_watches,
        ] = lists;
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
        assert_eq!(
            seen,
            [(Rewatch::Data, "/a".to_owned()), (Rewatch::Exist, "/b".to_owned())]
        );
        assert_eq!(done, Err(Code::MarshallingError));
    }

    #[test]
    fn a_null_path_fails_only_if_its_node_is_looked_up() {
        let (seen, done) = gone_through([list(&["/a", "null", "/b"]), list(&[]), list(&[]), list(&[]), list(&[])]);
        assert_eq!((seen.len(), done), (1, Err(Code::MarshallingError)));
        let (seen, done) = gone_through([list(&[]), list(&[]), list(&[]), list(&["null"]), list(&["null"])]);
        let null = watched(&None).to_owned();
        assert_eq!(
            seen,
            [
                (Rewatch::Persistent, null.clone()),
                (Rewatch::PersistentRecursive, null)
            ]
        );
        assert_eq!(done, Ok(()));
    }
}
