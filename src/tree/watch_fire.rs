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
    /// Returns the event for the changed node itself.
    pub const fn of(change: ChangeKind) -> EventKind {
        match change {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Deleted => EventKind::Deleted,
            ChangeKind::DataChanged => EventKind::DataChanged,
        }
    }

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

impl Rewatch {
    /// Returns the kind of watch that the list contains.
    pub const fn watch(self) -> Watch {
        match self {
            Rewatch::Data | Rewatch::Exist => Watch::Data,
            Rewatch::Child => Watch::Child,
            Rewatch::Persistent => Watch::Persistent,
            Rewatch::PersistentRecursive => Watch::PersistentRecursive,
        }
    }
}

/// The watchers for which a change is fired.
#[derive(Clone, Copy)]
enum Audience {
    /// All that are not paused.
    Live,
    Only(WatcherId),
}

/// One event of a change.
#[derive(Clone, Copy)]
struct Trigger<'a> {
    audience: Audience,
    kind: EventKind,
    path: &'a str,
    acl: &'a AclList,
}

impl Watches {
    /// Calls `notify` for each watcher that the change affects, except for paused ones.
    pub fn fire(&mut self, change: &NodeChange<'_>, notify: impl FnMut(Notification<'_>)) {
        self.fire_for(Audience::Live, change, notify);
    }

    /// Fires an earlier change for one watcher, which may be paused.
    pub fn replay(&mut self, watcher: WatcherId, change: &NodeChange<'_>, notify: impl FnMut(Notification<'_>)) {
        self.fire_for(Audience::Only(watcher), change, notify);
    }

    fn fire_for(&mut self, audience: Audience, change: &NodeChange<'_>, mut notify: impl FnMut(Notification<'_>)) {
        if self.is_empty() {
            return;
        }
        let trigger = Trigger {
            audience,
            kind: EventKind::of(change.kind),
            path: change.path,
            acl: change.acl,
        };
        self.trigger += 1;
        self.fire_list(RegistrationList::Data, trigger, &mut notify);
        self.fire_recursive(trigger, &mut notify);
        if change.kind == ChangeKind::DataChanged {
            return;
        }
        if change.kind == ChangeKind::Deleted {
            self.fire_list(RegistrationList::Child, trigger, &mut notify);
        }
        self.trigger += 1;
        let kind = EventKind::ChildrenChanged;
        let path = change.parent_path();
        let acl = change.parent_acl;
        self.fire_list(
            RegistrationList::Child,
            Trigger {
                audience,
                kind,
                path,
                acl,
            },
            &mut notify,
        );
    }

    /// Notifies the watchers of exactly the trigger's path.
    fn fire_list(&mut self, list: RegistrationList, trigger: Trigger<'_>, notify: &mut impl FnMut(Notification<'_>)) {
        if self.counts[list as usize] > 0
            && let Some(entry) = self.find_path(trigger.path)
        {
            self.fire_entry(entry, list, trigger, notify);
        }
    }

    /// Notifies the watchers with a recursive watch on the trigger's path or an ancestor.
    fn fire_recursive(&mut self, trigger: Trigger<'_>, notify: &mut impl FnMut(Notification<'_>)) {
        if self.counts[RegistrationList::Recursive as usize] == 0 {
            return;
        }
        let mut watched = trigger.path;
        let hashes = self.prefix_hashes(trigger.path);
        loop {
            if let Some(entry) = self.find_path_hashed(watched, hashes.hash(watched.len())) {
                self.fire_entry(entry, RegistrationList::Recursive, trigger, notify);
            }
            if watched == path::ROOT {
                return;
            }
            watched = path::split(watched).0;
        }
    }

    /// Fires the audience's registrations in one list of a watched path.
    fn fire_entry(
        &mut self,
        entry: u32,
        list: RegistrationList,
        trigger: Trigger<'_>,
        notify: &mut impl FnMut(Notification<'_>),
    ) {
        if let Audience::Only(watcher) = trigger.audience {
            if let Some(at) = self.find(watcher, entry, list) {
                self.fire_registration(at, trigger, notify);
            }
            return;
        }
        let mut at = self.paths[entry].heads[list as usize];
        while at != NONE {
            self.visits += 1;
            let registration = self.registrations[at];
            if !self.watchers[registration.watcher as usize].is_paused {
                self.fire_registration(at, trigger, notify);
            }
            at = registration.path_next;
        }
    }

    /// Notifies a registration's watcher unless this trigger already has, and consumes its one-shot watch.
    fn fire_registration(&mut self, at: u32, trigger: Trigger<'_>, notify: &mut impl FnMut(Notification<'_>)) {
        let watcher = self.registrations[at].watcher;
        let state = &mut self.watchers[watcher as usize];
        if state.last_trigger != self.trigger {
            state.last_trigger = self.trigger;
            let Trigger { kind, path, acl, .. } = trigger;
            notify(Notification {
                watcher: WatcherId(watcher),
                kind,
                path,
                acl,
            });
        }
        self.clear_modes(at, STANDARD);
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
        let missed = match (list, stat) {
            (Rewatch::Data | Rewatch::Child, None) => Some(EventKind::Deleted),
            (Rewatch::Data, Some(stat)) => (stat.mzxid > relative_zxid).then_some(EventKind::DataChanged),
            (Rewatch::Child, Some(stat)) => (stat.pzxid > relative_zxid).then_some(EventKind::ChildrenChanged),
            (Rewatch::Exist, _) => stat.map(|_| EventKind::Created),
            (Rewatch::Persistent | Rewatch::PersistentRecursive, _) => None,
        };
        if missed.is_none() {
            self.add(watcher, path, list.watch());
        }
        missed
    }
}
