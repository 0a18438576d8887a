//! Restores the watches of a reconnected client (setWatches), or of a session that a proxy has moved, in slices.
//!
//! Invariant: restoring begins when the connection's earlier requests are answered, and its later requests are not read
//! until it ends. A watch therefore sees every change that the client makes after the request.
//!
//! Other clients' transactions are applied between the slices. A watch that is restored after such a change treats it
//! like one that happened while the client was disconnected.
//!
//! Invariant: a client gets no event for an existing znode that it may not read. The event is withheld, and is sent if
//! the connection gains an identity that may read the znode. That too runs in slices, before the next request.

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
use super::pipeline::{ReplyPermit, RequestContext};
use super::replay::progress::Replay;
use super::replay::ring::ResultRing;
use super::request::{Op, RequestKind};
use super::responder::{NO_ZXID, Responder};
use super::watching::{put_event, watched, watcher};
use super::{ReaderAction, replay};

/// The zxid of an event that setWatches has found, whose transaction is not known.
const MISSED_EVENT_ZXID: i64 = -1;

/// What a connection's reader does after [`step`].
pub(crate) enum Step {
    /// It reads the next request.
    Continue,
    /// It waits in the queue for this cause.
    Pause(PauseCause),
    /// It stops reading, and takes this action.
    Stop(ReaderAction),
}

/// Decodes a setWatches request. As in ZooKeeper, the watches before an invalid null still take effect.
pub(crate) fn set_watches(client: &mut Responder<'_>, request: RequestContext, body: &[u8]) {
    let session = client.conn.session();
    let stats = &mut client.stats;
    stats.log_read_if_slow(request, body, session, client.context, client.now);

    let record = if request.kind == RequestKind::Read(Op::ZooKeeper(OpCode::SetWatches2)) {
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
    store_pending(client.conn, request, record, body.len());
}

/// Decodes a proxy's resume request.
pub(crate) fn begin_resume(conn: &mut Conn, request: RequestContext, body: &[u8]) {
    let replay = conn.restoration_mut().replay_or_begin();
    let watches = decoded::<ResumeRequest<'_>>(body).and_then(|record| {
        replay.add_request(&record)?;
        Ok(record.watches)
    });
    store_pending(conn, request, watches, body.len());
}

/// Returns whether [`step`] must run before the connection's next request is read.
#[inline]
pub(crate) fn is_pending(conn: &Conn) -> bool {
    conn.restoration().has_pending() || conn.notifications().withheld.has_due()
}

/// Executes one slice of the connection's request or of its withheld events, unless it must pause.
pub(crate) fn step(client: &mut Responder<'_>, results: &ResultRing, slice: Slice) -> Step {
    if client.conn.phase() != Phase::Serving || client.conn.link().is_closed() {
        return Step::Continue;
    }
    if let Some(cause) = pause_cause(client) {
        return Step::Pause(cause);
    }
    let restoration = client.conn.restoration_mut();
    let Some(pending) = restoration.take_pending() else {
        return release_withheld(client, slice);
    };
    match restoration.take_replay() {
        Some(replay) => step_resume(client, pending, replay, results, slice),
        None => step_set_watches(client, pending, slice),
    }
}

/// Executes one slice of a setWatches request, and answers it after the last.
fn step_set_watches(client: &mut Responder<'_>, mut pending: Box<PendingRewatch>, slice: Slice) -> Step {
    let is_done = restore(client, &mut pending, slice);
    if !is_done {
        return continue_later(client, pending);
    }
    let zxid = client.context.zxid();
    answer(client, &pending, zxid)
}

/// Executes one slice of a proxy's resume request, and answers it after the last. A failure ends the connection.
fn step_resume(
    client: &mut Responder<'_>,
    mut pending: Box<PendingRewatch>,
    mut replay: Box<Replay>,
    results: &ResultRing,
    slice: Slice,
) -> Step {
    let is_done = match replay::step(client, &mut pending, &mut replay, results, slice) {
        Ok(is_done) => is_done,
        Err(code) => {
            let permit = take_permit(client.conn, &pending);
            client.reply_last(permit, NO_ZXID, code);
            return Step::Stop(ReaderAction::Finish);
        }
    };
    if is_done && replay.is_complete() {
        let zxid = client.context.zxid();
        return answer(client, &pending, zxid);
    }

    client.conn.restoration_mut().put_replay(replay);
    if is_done {
        // More resume requests follow, and no event has been sent yet. The reply has no zxid, because a zxid would
        // imply that the client has received every event up to it.
        answer(client, &pending, NO_ZXID)
    } else {
        continue_later(client, pending)
    }
}

/// Stores a request that needs another slice, and lets other tasks run first.
fn continue_later(client: &mut Responder<'_>, pending: Box<PendingRewatch>) -> Step {
    client.conn.restoration_mut().put_pending(pending);
    client.output.on_reply(client.conn.id());
    // The client's pings are not being read.
    client.conn.touch(client.context, client.now);
    Step::Stop(ReaderAction::Yield)
}

/// Replies to a request whose watches are all restored.
fn answer(client: &mut Responder<'_>, pending: &PendingRewatch, zxid: i64) -> Step {
    let permit = take_permit(client.conn, pending);
    let code = pending.outcome().err().unwrap_or(Code::Ok);
    client.reply_code(permit, zxid, code.to_i32());
    Step::Continue
}

fn take_permit(conn: &mut Conn, pending: &PendingRewatch) -> ReplyPermit {
    let permit = conn.pipeline_mut().begin(pending.request());
    permit.expect("the earlier requests are answered")
}

/// Returns why the next slice must wait, if it must.
fn pause_cause(client: &Responder<'_>) -> Option<PauseCause> {
    let conn = &*client.conn;
    // Only the unsent bytes of a replay count here. The memory of the request itself is freed only when the request
    // completes, so a request that paused because of that memory might never continue.
    let replayed_bytes = if conn.restoration().is_replaying() {
        conn.link().pending_bytes()
    } else {
        0
    };
    let has_earlier_replies = !conn.pipeline().is_empty() || conn.unbuilt().is_some();
    let has_replayed_much = replayed_bytes > OUTBOX_HIGH_BYTES || client.budget.must_pause_at(replayed_bytes);
    (has_earlier_replies || has_replayed_much).then_some(PauseCause::OwnBacklog)
}

/// Stores the watches of a request of `body_len` bytes in its connection, until they are restored.
fn store_pending(conn: &mut Conn, request: RequestContext, record: Result<SetWatches2<'_>, Code>, body_len: usize) {
    let relative_zxid = record.as_ref().map_or(0, |record| record.relative_zxid);
    let mut pending = PendingRewatch::new(request, relative_zxid, body_len);
    let outcome = match record {
        Ok(record) => for_each_watch(&record, |list, path| pending.add_watch(list, path)),
        Err(code) => Err(code),
    };
    if let Err(code) = outcome {
        pending.fail(code);
    }
    work::charge(work::units_of_item(body_len));
    conn.restoration_mut().put_pending(Box::new(pending));
}

/// Restores the next watches, or sends the events that they have missed. Returns true when none is left.
fn restore(client: &mut Responder<'_>, pending: &mut PendingRewatch, slice: Slice) -> bool {
    let tree = &*client.context.tree.borrow();
    let id = watcher(client.conn.id());
    let relative_zxid = pending.relative_zxid();
    while !slice.is_used_up()
        && let Some((list, path)) = pending.next_watch()
    {
        work::charge(work::units_of_item(path.len()));
        let missed = client.watches.rewatch(tree, id, relative_zxid, list, path);
        if let Some(event) = missed {
            Probe::SetWatchesFindsMissedEvent.reach();
            send_or_withhold(client, tree, event, path);
        }
    }
    !pending.has_watches()
}

/// Checks the next withheld events against the connection's new identities. The reader yields if more are left.
fn release_withheld(client: &mut Responder<'_>, slice: Slice) -> Step {
    let tree = &*client.context.tree.borrow();
    while !slice.is_used_up()
        && let Some((event, path)) = client.conn.notifications_mut().withheld.pop_due()
    {
        work::charge(work::units_of_item(path.len()));
        Probe::WithheldEventRechecked.reach();
        send_or_withhold(client, tree, event, &path);
    }

    count_withheld(client);
    client.output.on_reply(client.conn.id());
    client.conn.touch(client.context, client.now);
    if client.conn.notifications().withheld.has_due() {
        Step::Stop(ReaderAction::Yield)
    } else {
        Step::Continue
    }
}

/// Makes the connection's withheld events count towards the limit of watches.
fn count_withheld(client: &mut Responder<'_>) {
    let bytes = client.conn.notifications().withheld.bytes();
    client.watches.set_withheld_bytes(watcher(client.conn.id()), bytes);
}

/// Sends a missed event if the client may read the znode. A missing znode has no ACL, and is reported as deleted:
/// `exists` reveals as much to any client.
fn send_or_withhold(client: &mut Responder<'_>, tree: &Tree, event: EventKind, path: &str) {
    let event = match tree.readable(path, client.conn.identities(), &client.context.settings.schemes) {
        Ok(_) => event,
        Err(Code::NoNode) => EventKind::Deleted,
        Err(_) => {
            Probe::MissedEventWithheld.reach();
            client.conn.notifications_mut().withheld.insert(event, path);
            count_withheld(client);
            return;
        }
    };
    let len = put_event(&mut client.conn.link().outbox(), MISSED_EVENT_ZXID, event, path);
    client.metrics.count(Counter::WatchBytes, len as u64);
    client.metrics.packets_sent += 1;
}

/// Calls `rewatch` with the list and the path of each watch, in ZooKeeper's order (`DataTree.setWatches`). Fails at a
/// null list, or at a null path whose node must be looked up.
fn for_each_watch<'r>(request: &'r SetWatches2<'_>, mut rewatch: impl FnMut(Rewatch, &'r str)) -> Result<(), Code> {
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

    fn list(paths: &[Option<&'static str>]) -> WatchList<'static> {
        Some(paths.iter().map(|path| path.map(Cow::Borrowed)).collect())
    }

    fn no_watches() -> SetWatches2<'static> {
        SetWatches2 {
            relative_zxid: 0,
            data_watches: list(&[]),
            exist_watches: list(&[]),
            child_watches: list(&[]),
            persistent_watches: list(&[]),
            persistent_recursive_watches: list(&[]),
        }
    }

    /// Returns the watches that `for_each_watch` visits, and its result.
    fn visit(request: &SetWatches2<'_>) -> (Vec<(Rewatch, String)>, Result<(), Code>) {
        let mut visited = Vec::new();
        let outcome = for_each_watch(request, |list, path| visited.push((list, path.to_owned())));
        (visited, outcome)
    }

    #[test]
    fn lists_before_a_null_list_take_effect() {
        let request = SetWatches2 {
            data_watches: list(&[Some("/a")]),
            exist_watches: list(&[Some("/b")]),
            child_watches: None,
            persistent_watches: list(&[Some("/c")]),
            ..no_watches()
        };

        let (visited, outcome) = visit(&request);

        let expected = [(Rewatch::Data, "/a".to_owned()), (Rewatch::Exist, "/b".to_owned())];
        assert_eq!(visited, expected);
        assert_eq!(outcome, Err(Code::MarshallingError));
    }

    #[test]
    fn a_null_path_fails_only_if_its_node_is_looked_up() {
        let looked_up = SetWatches2 {
            data_watches: list(&[Some("/a"), None, Some("/b")]),
            ..no_watches()
        };
        let (visited, outcome) = visit(&looked_up);
        assert_eq!(visited.len(), 1);
        assert_eq!(outcome, Err(Code::MarshallingError));

        let persistent = SetWatches2 {
            persistent_watches: list(&[None]),
            persistent_recursive_watches: list(&[None]),
            ..no_watches()
        };
        let (visited, outcome) = visit(&persistent);
        let null = watched(&None).to_owned();
        let expected = [
            (Rewatch::Persistent, null.clone()),
            (Rewatch::PersistentRecursive, null),
        ];
        assert_eq!(visited, expected);
        assert_eq!(outcome, Ok(()));
    }
}
