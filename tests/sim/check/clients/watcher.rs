//! Checks that a connection receives exactly the events that the history implies for its watches: each one once, in
//! order, and before any reply that reflects it. Only the deletions at the end of a session may come in any order.
//!
//! A connection receives no event of a znode that it may not read, but that event still ends a one-shot watch. A proxy
//! restores such a watch when it moves the session, so the watch becomes *uncertain*: it may fire, but need not.
//!
//! A proxy that moves a session without the history of the missed events restores the watches with a plain setWatches.
//! The transactions that this request covers are a *gap*, for which the client gets fewer events. The server reports
//! each changed one-shot watch once, without a zxid, in any order and with the type of the net change. The server does
//! not report a znode that was both created and deleted within the gap.

use std::collections::{BTreeMap, VecDeque};

use support::wire::code::NO_WATCHER;

use super::connection::Pending;
use super::restoration::{Restoration, Withheld};
use crate::check::event::{Change, ProxyEvent};
use crate::check::history::{Entry, History};
use crate::model::acl::{self, Rights};
use crate::model::request::{Action, Op, OpResult, Request, WatchKind, WatchSelector};
use crate::model::state::{EventKind, Trigger};
use crate::model::{Path, Zxid, ancestry};

/// A notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its transaction, or `None` if setWatches reports it.
    pub zxid: Option<Zxid>,
    /// Its type.
    pub kind: EventKind,
    /// Its znode.
    pub path: Path,
}

/// Whether the server has a watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// The server does not have the watch.
    #[default]
    Absent,
    /// The client cannot know.
    Uncertain,
    /// The server has the watch.
    Certain,
}

/// The watches of a connection.
#[derive(Debug, Default)]
pub struct WatchSet {
    /// For each path, the presence of each kind of watch, indexed by [`WatchKind`].
    by_path: BTreeMap<Path, [Presence; WatchKind::ALL.len()]>,
}

/// Follows the watches of one connection through its replies and events.
pub struct Watcher {
    watches: WatchSet,
    /// The highest zxid that the connection has seen.
    seen: Zxid,
    /// The zxid of its last reply.
    replied: Zxid,
    /// The events up to `seen` that may still arrive.
    queued: VecDeque<Trigger>,
    /// The rights that the server certainly applies, because it has answered a request that was sent with them.
    confirmed_rights: Rights,
    /// The initial rights and those after each auth packet, with the zxid after which the server may apply them.
    rights_history: Vec<(Zxid, Rights)>,
    /// The events that have arrived before the reply to setWatches.
    restoration_events: Vec<Event>,
    withheld: Withheld,
    gaps: Vec<Gap>,
    is_proxied: bool,
}

/// The transactions that a proxy's setWatches has covered.
#[derive(Clone, Copy)]
struct Gap {
    after: Zxid,
    /// The last zxid of the gap. It is `Zxid::MAX` until the member has answered the setWatches.
    upto: Zxid,
}

impl WatchSet {
    /// Returns whether there is a watch.
    pub fn get(&self, path: &str, kind: WatchKind) -> Presence {
        self.by_path
            .get(path)
            .map_or(Presence::Absent, |kinds| kinds[kind as usize])
    }

    /// Adds a watch. A data watch and an exist watch on one path are the same watch to the server, so a certain one
    /// replaces the other.
    pub fn add(&mut self, path: Path, kind: WatchKind, presence: Presence) {
        let kinds = self.by_path.entry(path).or_default();
        if matches!(kind, WatchKind::Data | WatchKind::Exist) && presence == Presence::Certain {
            kinds[WatchKind::Data as usize] = Presence::Absent;
            kinds[WatchKind::Exist as usize] = Presence::Absent;
        }
        kinds[kind as usize] = presence;
    }

    /// Returns whether any watch reports an event.
    pub fn firing(&self, kind: EventKind, path: &str) -> Presence {
        let one_shot = self.strongest(path, kind.one_shots());
        let own = one_shot.max(self.get(path, WatchKind::Persistent));
        // Recursive watches do not report changes of the children.
        if kind == EventKind::ChildrenChanged {
            return own;
        }
        let recursive = ancestry(path).map(|ancestor| self.get(ancestor, WatchKind::Recursive));
        recursive.fold(own, Presence::max)
    }

    /// Returns the highest presence among these kinds of watches on `path`.
    fn strongest(&self, path: &str, kinds: &[WatchKind]) -> Presence {
        kinds.iter().map(|kind| self.get(path, *kind)).max().unwrap_or_default()
    }

    /// Lowers the presence of these watches to at most `to`.
    fn weaken(&mut self, path: &str, kinds: &[WatchKind], to: Presence) {
        let Some(present) = self.by_path.get_mut(path) else {
            return;
        };
        for kind in kinds {
            present[*kind as usize] = present[*kind as usize].min(to);
        }
    }
}

impl Watcher {
    /// Creates the state of a new connection, whose client has seen the zxid `seen`.
    pub fn new(seen: Zxid, rights: Rights, is_proxied: bool) -> Watcher {
        Watcher {
            watches: WatchSet::default(),
            seen,
            replied: 0,
            queued: VecDeque::new(),
            rights_history: vec![(0, rights.clone())],
            confirmed_rights: rights,
            restoration_events: Vec::new(),
            withheld: Withheld::default(),
            gaps: Vec::new(),
            is_proxied,
        }
    }

    /// Records an auth packet, after which the connection has these rights.
    pub fn on_auth(&mut self, rights: Rights) {
        self.rights_history.push((self.seen, rights));
    }

    /// Handles what a proxy does for the connection.
    pub fn on_proxy_event(&mut self, event: ProxyEvent, history: &History) {
        match event {
            ProxyEvent::AuthForwarded(member) => {
                // Entry 0 has the rights before any auth packet, so entry 1 belongs to the first packet. Those rights
                // cannot apply to transactions that the member had applied before the proxy forwarded the packet.
                if let Some((after, _)) = self.rights_history.get_mut(1) {
                    *after = history.applied_by(member).max(*after);
                }
            }
            ProxyEvent::GapBegins(after) => self.gaps.push(Gap { after, upto: Zxid::MAX }),
            ProxyEvent::GapEnds(upto) => {
                if let Some(gap) = self.gaps.last_mut() {
                    gap.upto = upto;
                }
            }
            ProxyEvent::Moves(_) | ProxyEvent::WithholdsRefusal | ProxyEvent::LosesMember => {}
        }
    }

    /// Checks a notification. If the connection `is_restoring` watches, the event is kept, and checked with the reply
    /// to setWatches.
    ///
    /// # Errors
    /// If it is not the next one that the watches imply.
    pub fn on_event(&mut self, event: Event, is_restoring: bool, history: &History) -> Result<(), String> {
        if is_restoring {
            self.restoration_events.push(event);
            return Ok(());
        }
        let is_expected = match event.zxid {
            Some(zxid) => self.consume_triggered(zxid, &event, history)?,
            None => self.consume_missed(&event, history),
        };
        if !is_expected {
            return Err(format!(
                "extra event: {event:x?} is repeated, late, secret or not watched"
            ));
        }
        Ok(())
    }

    /// Handles the reply to a request, which has this zxid and this first result.
    ///
    /// # Errors
    /// If an event should have preceded it, or a later event did.
    pub fn on_reply(
        &mut self,
        pending: &Pending,
        zxid: Zxid,
        result: &OpResult,
        history: &History,
    ) -> Result<(), String> {
        if zxid < self.seen {
            return Err(format!("going back: an event has reflected {:#x}", self.seen));
        }

        let gained = self.rights_history.iter().find(|(_, rights)| *rights == pending.rights);
        let auth_after = gained.map_or(0, |(after, _)| history.last_upto(*after));
        self.withheld
            .check_released(&pending.rights, auth_after, zxid, history)?;

        self.advance(zxid, history);
        self.skip(self.queued.len(), history)?;
        self.replied = zxid;
        self.confirmed_rights = pending.rights.clone();
        self.update_watches(pending, zxid, result, history)
    }

    /// Adds and removes the watches that an answered request affects.
    fn update_watches(
        &mut self,
        pending: &Pending,
        zxid: Zxid,
        result: &OpResult,
        history: &History,
    ) -> Result<(), String> {
        if let Request::SetWatches { after, watches } = &*pending.request {
            let restoration = Restoration::new(*after as Zxid, zxid, &pending.rights, self.is_proxied, history);
            let events = std::mem::take(&mut self.restoration_events);
            return restoration.check(watches, &events, &mut self.watches, &mut self.withheld);
        }
        if let Some((kind, path)) = pending.request.watch_set(result) {
            self.watches.add(path, kind, Presence::Certain);
            return Ok(());
        }

        let Request::One(Op { path, action, .. }) = &*pending.request else {
            return Ok(());
        };
        match action {
            Action::CheckWatches(selector) => self.check_presence(path, *selector, result)?,
            Action::RemoveWatches(selector) => {
                self.check_presence(path, *selector, result)?;
                let remaining = if result.is_err() {
                    self.uncertain_if_proxied(Presence::Absent)
                } else {
                    Presence::Absent
                };
                self.watches.weaken(path, selector.kinds(), remaining);
            }
            // Keeper's filtered list request sets its watch even if it fails because the client may not read a child. A
            // proxy sees only the error, and may forget the watch.
            Action::GetChildren { watch: true, .. } if result.is_err() => {
                let znode = history.entry(zxid).state.get(path);
                if znode.is_some_and(|znode| pending.rights.allow(&znode.acl, acl::READ)) {
                    let before = self.watches.get(path, WatchKind::Child);
                    let added = self.uncertain_if_proxied(Presence::Certain);
                    self.watches.add(path.clone(), WatchKind::Child, added.max(before));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns `direct` for a direct connection, and `Uncertain` for one through a proxy.
    fn uncertain_if_proxied(&self, direct: Presence) -> Presence {
        if self.is_proxied { Presence::Uncertain } else { direct }
    }

    /// Checks that the `result` of checkWatches or removeWatches agrees with the known watches.
    fn check_presence(&self, path: &str, selector: WatchSelector, result: &OpResult) -> Result<(), String> {
        match (self.watches.strongest(path, selector.kinds()), result) {
            (Presence::Certain | Presence::Uncertain, Ok(_)) => Ok(()),
            (Presence::Absent | Presence::Uncertain, Err(NO_WATCHER)) => Ok(()),
            (presence, _) => Err(format!(
                "results: the watch is {presence:?}, but the result is {result:?}"
            )),
        }
    }

    /// Takes an event with a zxid from the queue, and ends its one-shot watches. Returns whether it was expected.
    fn consume_triggered(&mut self, zxid: Zxid, event: &Event, history: &History) -> Result<bool, String> {
        if !history.is_committed(zxid) {
            return Ok(false);
        }
        self.advance(zxid, history);

        let is_same =
            |trigger: &Trigger| trigger.zxid == zxid && trigger.kind == event.kind && trigger.path == event.path;
        let is_cause = |trigger: &Trigger| is_same(trigger) && self.may_read(trigger);
        let Some(index) = self.queued.iter().position(is_cause) else {
            return Ok(false);
        };
        self.queued.remove(index);

        let is_unordered = matches!(history.entry(zxid).txn.change, Change::CloseSession { .. });
        let earlier = if is_unordered {
            self.queued.partition_point(|trigger| trigger.zxid < zxid)
        } else {
            index
        };
        if let Err(problem) = self.skip_before(zxid, earlier, history) {
            return Err(format!("{problem} before {event:x?}"));
        }

        let is_watched = self.watches.firing(event.kind, &event.path) != Presence::Absent;
        self.watches
            .weaken(&event.path, event.kind.one_shots(), Presence::Absent);
        Ok(is_watched)
    }

    /// Drops the first `count` queued events, which an event of the transaction `zxid` has overtaken. Those that a
    /// proxy may still deliver stay queued.
    fn skip_before(&mut self, zxid: Zxid, count: usize, history: &History) -> Result<(), String> {
        // A member executes a proxy's setWatches in slices. A watch of one slice can fire before a later slice reports an
        // older change. That report must still precede the next reply.
        let is_unfinished = |gap: &Gap| self.replied <= gap.after && gap.after < zxid && zxid <= gap.upto;
        if self.gaps.iter().any(is_unfinished) {
            return Ok(());
        }

        // If a proxy moves the session between two events of one transaction, the proxy restores the uncertain watches.
        // Their events may then arrive after later events of that transaction.
        let may_come_late = |trigger: &&Trigger| {
            trigger.zxid == zxid && self.watches.firing(trigger.kind, &trigger.path) == Presence::Uncertain
        };
        let late: Vec<Trigger> = self.queued.range(..count).filter(may_come_late).cloned().collect();
        self.skip(count, history)?;
        if self.is_proxied {
            for trigger in late.into_iter().rev() {
                self.queued.push_front(trigger);
            }
        }
        Ok(())
    }

    /// Ends the watches that an event without a zxid fires. Returns whether the event was expected, because the server
    /// had withheld it or because a gap explains it.
    fn consume_missed(&mut self, event: &Event, history: &History) -> bool {
        let (_, rights) = self.rights_history.last().expect("a connection starts with rights");
        let was_withheld = self.withheld.release(event, rights, self.seen, history);
        if !self.is_proxied {
            return was_withheld;
        }

        let kinds = event.kind.one_shots();
        let mut changes = self.queued.iter().chain(history.triggers(self.seen, Zxid::MAX));
        // A change that the connection may not read ends a watch on the server without an event. The proxy does not
        // learn of that and restores the watch, so a later setWatches may report the change.
        let is_missed = |trigger: &Trigger| {
            let precedes_rewatch = self.gaps.iter().any(|gap| trigger.zxid <= gap.upto);
            self.gap_of(trigger).is_some() || (precedes_rewatch && !trigger.is_visible(&self.confirmed_rights))
        };
        let is_explained = match self.watches.strongest(&event.path, kinds) {
            Presence::Absent => false,
            Presence::Uncertain => true,
            Presence::Certain => changes.any(|trigger| trigger.path == event.path && is_missed(trigger)),
        };

        // A deletion is reported once for each watch list of setWatches that has the path. After a deletion or a
        // withheld event, another watch on the path may therefore still be present.
        let may_be_other_watch = was_withheld || event.kind == EventKind::Deleted;
        let remaining = if may_be_other_watch {
            Presence::Uncertain
        } else {
            Presence::Absent
        };
        self.watches.weaken(&event.path, kinds, remaining);
        was_withheld || is_explained
    }

    /// Queues the events up to `zxid`, which the connection has now seen.
    fn advance(&mut self, zxid: Zxid, history: &History) {
        if !self.watches.by_path.is_empty() {
            self.queued.extend(history.triggers(self.seen, zxid).cloned());
        }
        self.seen = self.seen.max(zxid);
    }

    /// Drops the first `count` queued events, which have not arrived. Fails if the connection had to receive one of
    /// them.
    fn skip(&mut self, count: usize, history: &History) -> Result<(), String> {
        for _ in 0..count {
            let trigger = self.queued.pop_front().expect("the caller has counted it");
            let is_watched = self.watches.firing(trigger.kind, &trigger.path) == Presence::Certain;
            if is_watched && trigger.is_visible(&self.confirmed_rights) && !self.may_be_hidden(&trigger, history) {
                return Err(format!("lost event: {trigger:x?} did not arrive"));
            }
            let remaining = self.uncertain_if_proxied(Presence::Absent);
            self.watches.weaken(&trigger.path, trigger.kind.one_shots(), remaining);
        }
        Ok(())
    }

    /// Returns whether the connection may have had the right to read the znode when the event happened.
    fn may_read(&self, trigger: &Trigger) -> bool {
        self.rights_history
            .iter()
            .any(|(after, rights)| trigger.zxid > *after && trigger.is_visible(rights))
    }

    /// Returns whether a gap may hide an event, because its znode is deleted or becomes unreadable in that gap.
    fn may_be_hidden(&self, trigger: &Trigger, history: &History) -> bool {
        let Some(gap) = self.gap_of(trigger) else {
            return false;
        };
        let hides = |entry: &Entry| match entry.state.get(&trigger.path) {
            Some(znode) => !self.confirmed_rights.allow(&znode.acl, acl::READ),
            None => trigger.kind == EventKind::Created,
        };
        history.between(trigger.zxid - 1, gap.upto).any(hides)
    }

    /// Returns the gap that covers an event. If several do, it returns the one that ends last.
    fn gap_of(&self, trigger: &Trigger) -> Option<Gap> {
        let covers = |gap: &Gap| gap.after < trigger.zxid && trigger.zxid <= gap.upto;
        self.gaps.iter().copied().filter(covers).max_by_key(|gap| gap.upto)
    }
}
