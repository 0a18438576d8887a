//! Fires watches for a change, and finds the events that a reconnecting client missed.
//!
//! The caller passes each of `Effects::changes` to `fire`. Its closure checks READ and sends each notification.
//! Watchers are notified in no particular order. Ancestors are searched only while a recursive watch exists.
//!
//! Invariant: one trigger (table, path, event) notifies a watcher once, however many of its watches match. It consumes
//! a one-shot watch on that exact path, even if the notification is suppressed or filtered. A deletion fires the data
//! table first, and then the child table for watchers not yet notified.

use crate::acl::AclList;
use crate::effects::{ChangeKind, NodeChange};
use crate::path;
use crate::tree::Tree;
use crate::watch::{NONE, RegistrationList, STANDARD, Watch, WatcherId, Watches};

/// The type of a notification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// NodeCreated.
    Created = 1,
    /// NodeDeleted.
    Deleted = 2,
    /// NodeDataChanged.
    DataChanged = 3,
    /// NodeChildrenChanged.
    ChildrenChanged = 4,
}

impl EventKind {
    /// Returns the value used in a WatcherEvent.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }
}

/// A notification for one watcher.
#[derive(Clone, Copy, Debug)]
pub struct Notification<'a> {
    /// The recipient.
    pub watcher: WatcherId,
    /// The event type.
    pub kind: EventKind,
    /// The node's path.
    pub path: &'a str,
    /// The ACL to check. A watcher without READ must not be notified.
    pub acl: &'a AclList,
}

/// One of the path lists in a setWatches request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rewatch {
    /// dataWatches.
    Data,
    /// existWatches.
    Exist,
    /// childWatches.
    Child,
    /// persistentWatches.
    Persistent,
    /// persistentRecursiveWatches.
    PersistentRecursive,
}

impl Watches {
    /// Calls `notify` for each watcher that the change affects.
    pub fn fire(&mut self, change: &NodeChange<'_>, mut notify: impl FnMut(Notification<'_>)) {
        if self.is_empty() {
            return;
        }
        let kind = match change.kind {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Deleted => EventKind::Deleted,
            ChangeKind::DataChanged => EventKind::DataChanged,
        };
        let (path, acl) = (change.path, change.acl);
        self.trigger += 1;
        self.fire_list(RegistrationList::Data, path, kind, acl, &mut notify);
        self.fire_recursive(path, kind, acl, &mut notify);
        if change.kind == ChangeKind::DataChanged {
            return;
        }
        if change.kind == ChangeKind::Deleted {
            self.fire_list(RegistrationList::Child, path, kind, acl, &mut notify);
        }
        self.trigger += 1;
        let parent = change.parent_path();
        self.fire_list(RegistrationList::Child, parent, EventKind::ChildrenChanged, change.parent_acl, &mut notify);
    }

    /// Notifies the watchers of exactly `path`, and consumes their one-shot watches.
    fn fire_list(
        &mut self,
        list: RegistrationList,
        path: &str,
        kind: EventKind,
        acl: &AclList,
        notify: &mut impl FnMut(Notification<'_>),
    ) {
        if self.counts[list as usize] == 0 {
            return;
        }
        let Some(entry) = self.find_path(path) else {
            return;
        };
        let mut at = self.paths[entry].heads[list as usize];
        while at != NONE {
            let registration = self.registrations[at];
            self.notify_once(registration.watcher, path, kind, acl, notify);
            self.clear_modes(at, STANDARD);
            at = registration.path_next;
        }
    }

    /// Notifies the watchers with a recursive watch on `path` or an ancestor.
    fn fire_recursive(
        &mut self,
        path: &str,
        kind: EventKind,
        acl: &AclList,
        notify: &mut impl FnMut(Notification<'_>),
    ) {
        if self.counts[RegistrationList::Recursive as usize] == 0 {
            return;
        }
        let mut watched = path;
        let hashes = self.prefix_hashes(path);
        loop {
            if let Some(entry) = self.find_path_hashed(watched, hashes.hash(watched.len())) {
                let mut at = self.paths[entry].heads[RegistrationList::Recursive as usize];
                while at != NONE {
                    let registration = self.registrations[at];
                    self.notify_once(registration.watcher, path, kind, acl, notify);
                    at = registration.path_next;
                }
            }
            if watched == path::ROOT {
                return;
            }
            watched = path::split(watched).0;
        }
    }

    fn notify_once(
        &mut self,
        watcher: u32,
        path: &str,
        kind: EventKind,
        acl: &AclList,
        notify: &mut impl FnMut(Notification<'_>),
    ) {
        let state = &mut self.watchers[watcher as usize];
        if state.last_trigger != self.trigger {
            state.last_trigger = self.trigger;
            notify(Notification { watcher: WatcherId(watcher), kind, path, acl });
        }
    }

    /// Handles one path of a setWatches request from a reconnected client that last saw `relative_zxid`. Either
    /// registers the watch again or returns the missed event. Call this list by list, in the order of [`Rewatch`].
    pub fn rewatch(
        &mut self,
        tree: &Tree,
        watcher: WatcherId,
        relative_zxid: i64,
        list: Rewatch,
        path: &str,
    ) -> Option<EventKind> {
        let node = tree.get(path);
        let stat = node.map(|node| node.stat_persisted());
        let (missed, watch) = match list {
            Rewatch::Data => match stat {
                None => (Some(EventKind::Deleted), Watch::Data),
                Some(stat) if stat.mzxid > relative_zxid => (Some(EventKind::DataChanged), Watch::Data),
                Some(_) => (None, Watch::Data),
            },
            Rewatch::Exist => (stat.map(|_| EventKind::Created), Watch::Data),
            Rewatch::Child => match stat {
                None => (Some(EventKind::Deleted), Watch::Child),
                Some(stat) if stat.pzxid > relative_zxid => (Some(EventKind::ChildrenChanged), Watch::Child),
                Some(_) => (None, Watch::Child),
            },
            Rewatch::Persistent => (None, Watch::Persistent),
            Rewatch::PersistentRecursive => (None, Watch::PersistentRecursive),
        };
        if missed.is_none() {
            self.add(watcher, path, watch);
        }
        missed
    }
}
