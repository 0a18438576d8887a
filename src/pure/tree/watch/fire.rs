//! Fires watches for a change, and finds the events that a reconnecting client missed.
//!
//! The caller passes each of `Effects::changes` to `fire`. Its closure checks READ and sends each notification.
//! Watchers are notified in no particular order. Ancestors are searched only while a recursive watch exists.
//!
//! A *trigger* is one event for one path. Invariant: a trigger notifies a watcher once, however many of its watches
//! match. It consumes a one-shot watch on that exact path, even if the notification is suppressed or filtered. A
//! deletion fires the data table first, and then the child table for watchers not yet notified.

use super::{NONE, ONE_SHOT, RegistrationList, WatcherId, Watches};
use crate::acl::AclList;
use crate::effects::{ChangeKind, NodeChange};
use crate::path;
use crate::tree::Tree;
use crate::watch_fire::{EventKind, Notification, Rewatch};

/// The watchers for which a change is fired.
#[derive(Clone, Copy)]
enum Audience {
    /// Every watcher that is not paused.
    Unpaused,
    /// One watcher, even if it is paused.
    Only(WatcherId),
}

/// One event of a change.
#[derive(Clone, Copy)]
struct Trigger<'a> {
    audience: Audience,
    kind: EventKind,
    path: &'a str,
    acl: &'a AclList,
    target_acl: Option<&'a AclList>,
}

impl Watches {
    /// Calls `notify` for each watcher that the change affects, except for paused ones.
    pub fn fire(&mut self, change: &NodeChange<'_>, notify: impl FnMut(Notification<'_>)) {
        self.fire_for(Audience::Unpaused, change, notify);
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
            target_acl: change.target_acl,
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

        // The parent's event is a new trigger, so it also notifies the watchers that the node's event has notified.
        self.trigger += 1;
        let parent_trigger = Trigger {
            audience,
            kind: EventKind::ChildrenChanged,
            path: change.parent_path(),
            acl: change.parent_acl,
            target_acl: None,
        };
        self.fire_list(RegistrationList::Child, parent_trigger, &mut notify);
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
            watched = path::parent(watched);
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
            notify(Notification {
                watcher: WatcherId(watcher),
                kind: trigger.kind,
                path: trigger.path,
                acl: trigger.acl,
                target_acl: trigger.target_acl,
            });
        }
        self.clear_modes(at, ONE_SHOT);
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
        let stat = tree.get(path).map(|node| node.stat_persisted());
        let missed = match (list, stat) {
            (Rewatch::Data | Rewatch::Child, None) => Some(EventKind::Deleted),
            (Rewatch::Data, Some(stat)) if stat.mzxid > relative_zxid => Some(EventKind::DataChanged),
            (Rewatch::Child, Some(stat)) if stat.pzxid > relative_zxid => Some(EventKind::ChildrenChanged),
            (Rewatch::Exist, Some(_)) => Some(EventKind::Created),
            _ => None,
        };

        if missed.is_none() {
            self.add(watcher, path, list.watch());
        }
        missed
    }
}
