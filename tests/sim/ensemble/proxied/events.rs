//! Checks that a connection receives exactly the events that the history implies for its watches: each one once, in
//! order, and before any reply that reflects it. Only the deletions at the end of a session may come in any order.
//!
//! A move without history leaves a *gap*, for which setWatches reports less. It reports each changed one-shot watch once,
//! without a zxid, in any order and with the type of the net change. It misses a znode that was created and deleted.
//!
//! A connection receives no event of a private znode that changed before it authenticated. The reply to an auth packet
//! has no zxid, so such events are optional until the next reply.

use std::collections::BTreeSet;

use tree::code::Code;
use tree::watch_fire::EventKind::{self, ChildrenChanged, Created, DataChanged, Deleted};

use super::Reply;
use crate::check::history::History;
use crate::check::nested::ancestry;
use crate::check::state::{State, Trigger};
use crate::check::{Change, Path, Zxid};
use crate::ensemble::frames::{ClientOp, PRIVATE};

/// The transactions that a plain setWatches covered.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    /// The last transaction before the gap.
    pub after: Zxid,
    /// The last transaction in the gap, or `None` if the proxy received no reply.
    pub upto: Option<Zxid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Watch {
    Data,
    /// A data watch on a missing znode.
    Exist,
    Child,
    Persistent,
    Recursive,
}

/// Follows the watches of one connection through its replies and events.
pub struct Watcher<'a> {
    history: &'a History,
    state: &'a State,
    gaps: &'a [Gap],
    /// Changes of private znodes may be reported after the first zxid, and must be reported after the second.
    private_after: (Option<Zxid>, Option<Zxid>),
    watches: BTreeSet<(Path, Watch)>,
    /// The highest zxid that the connection has seen, and the events up to there that may still arrive.
    seen: Zxid,
    pending: Vec<Trigger>,
}

impl<'a> Watcher<'a> {
    /// Creates the state of a new connection.
    pub fn new(history: &'a History, state: &'a State, gaps: &'a [Gap], is_authenticated: bool) -> Watcher<'a> {
        let private_after = (is_authenticated.then_some(0), is_authenticated.then_some(0));
        Watcher { history, state, gaps, private_after, watches: BTreeSet::new(), seen: 0, pending: Vec::new() }
    }

    /// Returns whether the connection has authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.private_after.0.is_some()
    }

    /// Handles the reply to an auth packet, which its server received after it had applied `applied`.
    pub fn on_authenticated(&mut self, applied: Zxid) {
        self.private_after.0.get_or_insert(applied.max(self.seen));
    }

    /// Handles a reply.
    ///
    /// # Errors
    /// If an event should have preceded it, or a later event did.
    pub fn on_reply(&mut self, reply: &Reply) -> Result<(), String> {
        if self.history.last_upto(self.seen) > reply.zxid {
            return Err(format!("going back: {reply:x?} arrived after {:#x}", self.seen));
        }
        if self.is_authenticated() {
            self.private_after.1.get_or_insert(reply.zxid);
        }
        self.advance(reply.zxid);
        self.skip(self.pending.len()).map_err(|error| format!("{error} before {reply:x?}"))?;
        match reply.op {
            ClientOp::Watch(path) if reply.err == Code::NoNode.to_i32() => self.watch_data(path, Watch::Exist),
            ClientOp::RemoveWatches(path) => {
                let before = self.watches.len();
                self.watches.retain(|(watched, _)| *watched != path);
                if reply.err == Code::NoWatcher.to_i32() && self.watches.len() < before {
                    return Err(format!("lost event: the member lacks a watch, as {reply:x?} shows"));
                }
            }
            _ if reply.err != 0 => {}
            ClientOp::Watch(path) | ClientOp::Read(path, true) => self.watch_data(path, Watch::Data),
            ClientOp::List(path, true) => _ = self.watches.insert((path, Watch::Child)),
            ClientOp::Batch(batch) => self.watches.extend(batch.watched().map(|path| (path, Watch::Child))),
            ClientOp::AddWatch(path, false) => _ = self.watches.insert((path, Watch::Persistent)),
            ClientOp::AddWatch(path, true) => _ = self.watches.insert((path, Watch::Recursive)),
            _ => {}
        }
        Ok(())
    }

    /// Handles a notification.
    ///
    /// # Errors
    /// If it is not the next one that the watches imply.
    pub fn on_event(&mut self, zxid: i64, kind: i32, path: Path) -> Result<(), String> {
        let kind = [Created, Deleted, DataChanged, ChildrenChanged].into_iter().find(|known| known.to_wire() == kind);
        let kind = kind.ok_or("extra event: its type is unknown")?;
        match Zxid::try_from(zxid) {
            Ok(zxid) => self.on_trigger(Trigger { zxid, kind, path })?,
            Err(_) if self.is_reported_for_gap(kind, path) => {}
            Err(_) => return Err(format!("extra event: no gap explains {kind:?} for znode {path}")),
        }
        one_shots(kind).iter().for_each(|watch| _ = self.watches.remove(&(path, *watch)));
        Ok(())
    }

    fn on_trigger(&mut self, event: Trigger) -> Result<(), String> {
        self.advance(event.zxid);
        let at = self.pending.iter().position(|pending| *pending == event).filter(|_| self.fires(event));
        let at = at.ok_or_else(|| format!("extra event: {event:x?} is repeated, late or not watched"))?;
        self.pending.remove(at);
        let is_unordered = self.history.at(event.zxid).is_some_and(|txn| matches!(txn.change, Change::SessionEnds(_)));
        let earlier = if is_unordered { self.pending.partition_point(|other| other.zxid < event.zxid) } else { at };
        self.skip(earlier).map_err(|error| format!("{error} before {event:x?}"))
    }

    fn watch_data(&mut self, path: Path, watch: Watch) {
        self.watches.remove(&(path, Watch::Exist));
        self.watches.insert((path, watch));
    }

    fn advance(&mut self, zxid: Zxid) {
        self.pending.extend(self.state.triggers(self.seen, zxid));
        self.seen = self.seen.max(zxid);
    }

    /// Drops the first `count` pending events, none of which may be due.
    fn skip(&mut self, count: usize) -> Result<(), String> {
        if let Some(lost) = self.pending[..count].iter().find(|event| self.is_due(**event)) {
            return Err(format!("lost event: {lost:x?} did not arrive"));
        }
        self.pending.drain(..count);
        Ok(())
    }

    fn fires(&self, event: Trigger) -> bool {
        self.firing(event).next().is_some()
    }

    fn is_due(&self, event: Trigger) -> bool {
        let hides = |gap: &Gap| {
            gap.upto.is_some_and(|upto| {
                gap.after < event.zxid && event.zxid <= upto && self.state.stat(event.path, upto).is_none()
            })
        };
        is_readable(event, self.private_after.1)
            && self.firing(event).any(|watch| watch != Watch::Exist || !self.gaps.iter().any(hides))
    }

    /// Returns the watches that report an event.
    fn firing(&self, event: Trigger) -> impl Iterator<Item = Watch> {
        let (Trigger { kind, path, .. }, is_readable) = (event, is_readable(event, self.private_after.0));
        let recursive = ancestry(path).map(|path| (path, Watch::Recursive));
        let own = one_shots(kind).iter().chain(&[Watch::Persistent]).map(move |watch| (path, *watch));
        own.chain(recursive.filter(move |_| kind != ChildrenChanged))
            .filter(move |entry| is_readable && self.watches.contains(entry))
            .map(|(_, watch)| watch)
    }

    /// Returns whether setWatches may report this event for one of the gaps.
    fn is_reported_for_gap(&self, kind: EventKind, path: Path) -> bool {
        let is_cause = |cause: &Trigger| {
            // A znode that was deleted and created again is reported as changed.
            let is_kind = cause.kind == kind || (cause.kind == Created && kind != Deleted);
            let is_in = |gap: &Gap| gap.after < cause.zxid && gap.upto.is_none_or(|upto| cause.zxid <= upto);
            cause.path == path && is_kind && self.gaps.iter().any(is_in)
        };
        let has = |watch| self.watches.contains(&(path, watch));
        let is_watched = match kind {
            Created => has(Watch::Exist),
            Deleted => has(Watch::Data) || has(Watch::Child),
            DataChanged => has(Watch::Data),
            ChildrenChanged => has(Watch::Child),
        };
        is_watched && self.pending.iter().chain(self.state.triggers(self.seen, Zxid::MAX)).any(is_cause)
    }
}

fn is_readable(event: Trigger, private_after: Option<Zxid>) -> bool {
    !PRIVATE.contains(&event.path) || private_after.is_some_and(|after| event.zxid > after)
}

/// Returns the one-shot watches that an event consumes.
fn one_shots(kind: EventKind) -> &'static [Watch] {
    match kind {
        Created | DataChanged => &[Watch::Data, Watch::Exist],
        Deleted => &[Watch::Data, Watch::Exist, Watch::Child],
        ChildrenChanged => &[Watch::Child],
    }
}
