//! Checks setWatches, with which a client restores its watches on a new connection.
//!
//! The server restores each watch in the state at some zxid, which is at most the zxid of the reply. The checks cannot
//! see which zxid that is. If the znode has changed since the last zxid that the client has seen, the server sends an
//! event for that change instead of setting the watch. For each watch, there must be at least one zxid that explains
//! the events before the reply.
//!
//! The event of a znode that the connection may not read is *withheld* until the connection gains an identity with that
//! permission.

use std::collections::BTreeSet;

use super::watcher::{Event, Presence, WatchSet};
use crate::check::history::{Entry, History};
use crate::model::acl::{self, Rights};
use crate::model::request::WatchKind;
use crate::model::state::{EventKind, Trigger, Znode};
use crate::model::{Path, Zxid};

/// One setWatches request with its reply.
pub struct Restoration<'a> {
    /// The last zxid that the client has seen, as named in the request. The server reports the changes after it.
    after: Zxid,
    /// The zxid of the reply.
    upto: Zxid,
    rights: &'a Rights,
    is_proxied: bool,
    history: &'a History,
    /// The znodes that change from `after` to `upto`.
    changed: BTreeSet<&'a str>,
}

/// What becomes of a one-shot watch until the reply.
#[derive(Debug, PartialEq)]
enum Outcome {
    /// The connection receives this event.
    Reported(Event),
    /// The server keeps its event until the connection may read the znode.
    Withheld,
    /// An event that the connection may not see has ended it.
    Ended,
    /// No event has fired it.
    Armed,
}

/// What the server has of a one-shot watch after the reply.
struct Remainder {
    watch: Presence,
    withheld_event: Presence,
}

/// The withheld events of a connection.
#[derive(Debug, Default)]
pub struct Withheld {
    events: Vec<WithheldEvent>,
}

/// The event of a restored watch whose znode the connection may not read.
#[derive(Debug)]
struct WithheldEvent {
    path: Path,
    presence: Presence,
    /// The rights with which the server has last checked it.
    rights: Rights,
}

impl<'a> Restoration<'a> {
    /// Creates the check of a request that names the zxid `after`, and is answered at `upto`.
    pub fn new(after: Zxid, upto: Zxid, rights: &'a Rights, is_proxied: bool, history: &'a History) -> Restoration<'a> {
        let changed = history.between(after, upto).flat_map(changed_paths).collect();
        Restoration {
            after,
            upto,
            rights,
            is_proxied,
            history,
            changed,
        }
    }

    /// Checks the `events` before the reply, and adds the watches that remain.
    ///
    /// # Errors
    /// If an event is missing, or no watch explains one.
    pub fn check(
        &self,
        listed: &[(WatchKind, Path)],
        events: &[Event],
        watches: &mut WatchSet,
        withheld: &mut Withheld,
    ) -> Result<(), String> {
        let mut persistent = WatchSet::default();
        // The events that the one-shot watches may report.
        let mut possible = Vec::new();
        for (kind, path) in listed {
            if !kind.is_one_shot() {
                persistent.add(path.clone(), *kind, Presence::Certain);
                watches.add(path.clone(), *kind, Presence::Certain);
                continue;
            }

            let outcomes = self.outcomes(*kind, path);
            let Some(remainder) = self.remainder(path, &outcomes, events) else {
                return Err(format!(
                    "lost event: restoring the {kind:?} watch on {path} must report one of {outcomes:x?}"
                ));
            };
            watches.add(path.clone(), *kind, remainder.watch);
            if remainder.withheld_event != Presence::Absent {
                withheld.events.push(WithheldEvent {
                    path: path.clone(),
                    presence: remainder.withheld_event,
                    rights: self.rights.clone(),
                });
            }
            for outcome in outcomes {
                if let Outcome::Reported(event) = outcome {
                    possible.push(event);
                }
            }
        }

        for event in events {
            let count = |events: &[Event]| events.iter().filter(|other| *other == event).count();
            if count(events) > count(&possible) + self.count_persistent(event, &persistent) {
                return Err(format!("extra event: restoring {listed:?} reports {events:x?}"));
            }
        }
        Ok(())
    }

    /// Returns what remains of a one-shot watch after the reply, or `None` if none of its `outcomes` fits the `events`.
    fn remainder(&self, path: &Path, outcomes: &[Outcome], events: &[Event]) -> Option<Remainder> {
        let mut may_be_reported = false;
        let mut silent = Vec::new();
        for outcome in outcomes {
            match outcome {
                Outcome::Reported(event) => may_be_reported |= events.contains(event),
                _ => silent.push(outcome),
            }
        }
        if !may_be_reported && silent.is_empty() {
            return None;
        }

        // The outcomes are distinct, and any of those that fit the events may have happened. An outcome is therefore
        // certain only if it is the only one that fits.
        let presence_of = |wanted: Outcome| {
            if !silent.contains(&&wanted) {
                Presence::Absent
            } else if silent.len() == 1 && !may_be_reported {
                Presence::Certain
            } else {
                Presence::Uncertain
            }
        };
        let mut watch = presence_of(Outcome::Armed);
        let mut withheld_event = presence_of(Outcome::Withheld);

        if self.is_proxied {
            // A proxy keeps every watch whose event it has not seen.
            if !silent.is_empty() {
                watch = watch.max(Presence::Uncertain);
            }
            // When any watch reports the deletion of a znode, a proxy forgets all one-shot watches of that znode, as a
            // client does.
            let is_deletion = |event: &Event| event.kind == EventKind::Deleted && event.path == *path;
            if events.iter().any(is_deletion) {
                watch = watch.min(Presence::Uncertain);
            }
            withheld_event = withheld_event.min(Presence::Uncertain);
        }
        Some(Remainder { watch, withheld_event })
    }

    /// Returns the maximum number of times that the persistent `watches` may report `event` before the reply.
    fn count_persistent(&self, event: &Event, watches: &WatchSet) -> usize {
        if watches.firing(event.kind, &event.path) == Presence::Absent {
            return 0;
        }
        let reported = Outcome::Reported(event.clone());
        let triggers = self.history.triggers(self.after, self.upto);
        triggers.filter(|trigger| self.outcome_of(trigger) == reported).count()
    }

    /// Returns the different outcomes of a one-shot watch, for all zxids at which it may be restored.
    fn outcomes(&self, kind: WatchKind, path: &Path) -> Vec<Outcome> {
        if !self.changed.contains(&**path) {
            return vec![self.outcome_at(self.upto, kind, path)];
        }

        // The outcome can differ only between the first state and the states after each change of the znode.
        let mut zxids = Vec::new();
        for entry in self.history.between(self.after, self.upto) {
            if changed_paths(entry).any(|changed| changed == &**path) {
                zxids.push(entry.zxid());
            }
        }
        zxids.push(self.history.last_upto(self.after));

        let mut outcomes = Vec::new();
        for zxid in zxids {
            let outcome = self.outcome_at(zxid, kind, path);
            if !outcomes.contains(&outcome) {
                outcomes.push(outcome);
            }
        }
        outcomes
    }

    /// Returns the outcome of a one-shot watch that is restored in the state at `zxid`.
    fn outcome_at(&self, zxid: Zxid, kind: WatchKind, path: &Path) -> Outcome {
        let znode = self.history.entry(zxid).state.get(path);
        if let Some(missed) = self.missed_event(kind, znode) {
            if !is_readable_or_missing(znode, self.rights) {
                return Outcome::Withheld;
            }
            return Outcome::Reported(Event {
                zxid: None,
                kind: missed,
                path: path.clone(),
            });
        }

        let fires = |trigger: &&Trigger| trigger.path == *path && trigger.kind.one_shots().contains(&kind);
        match self.history.triggers(zxid, self.upto).find(fires) {
            Some(trigger) => self.outcome_of(trigger),
            None => Outcome::Armed,
        }
    }

    /// Returns the event that a watch has missed, if the server finds `znode` when it restores the watch.
    fn missed_event(&self, kind: WatchKind, znode: Option<&Znode>) -> Option<EventKind> {
        let is_unseen = |zxid: i64| zxid as Zxid > self.after;
        match (kind, znode) {
            (WatchKind::Exist, Some(_)) => Some(EventKind::Created),
            (WatchKind::Exist, None) => None,
            (_, None) => Some(EventKind::Deleted),
            (WatchKind::Data, Some(znode)) => is_unseen(znode.stat.mzxid).then_some(EventKind::DataChanged),
            (_, Some(znode)) => is_unseen(znode.stat.pzxid).then_some(EventKind::ChildrenChanged),
        }
    }

    fn outcome_of(&self, trigger: &Trigger) -> Outcome {
        if !trigger.is_visible(self.rights) {
            return Outcome::Ended;
        }
        Outcome::Reported(Event {
            zxid: Some(trigger.zxid),
            kind: trigger.kind,
            path: trigger.path.clone(),
        })
    }
}

impl Withheld {
    /// Removes the withheld event that matches `event`. Returns true if there was such an event, and `rights` allow
    /// reading its znode in at least one state from `seen` on.
    pub fn release(&mut self, event: &Event, rights: &Rights, seen: Zxid, history: &History) -> bool {
        let is_same = |withheld: &WithheldEvent| withheld.path == event.path && withheld.rights != *rights;
        let candidates = self.events.iter().enumerate().filter(|(_, withheld)| is_same(withheld));
        let Some((index, _)) = candidates.max_by_key(|(_, withheld)| withheld.presence) else {
            return false;
        };
        self.events.remove(index);
        readability(&event.path, rights, seen, Zxid::MAX, history).any(|is_readable| is_readable)
    }

    /// Checks, at a reply that follows an auth packet, that every withheld event which the new `rights` allow has
    /// arrived. The server processed the auth packet in some state from `seen` to `zxid`. An event is therefore
    /// required only if its znode is readable or missing in all of those states.
    ///
    /// # Errors
    /// If such an event is still missing.
    pub fn check_released(&mut self, rights: &Rights, seen: Zxid, zxid: Zxid, history: &History) -> Result<(), String> {
        for withheld in &mut self.events {
            let has_new_identity = withheld.rights.users.len() < rights.users.len();
            if !has_new_identity {
                continue;
            }
            withheld.rights = rights.clone();
            let is_due = readability(&withheld.path, rights, seen, zxid, history).all(|is_readable| is_readable);
            if is_due && withheld.presence == Presence::Certain {
                return Err(format!(
                    "lost event: the withheld event of {} did not follow the auth packet",
                    withheld.path
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether a znode is readable or missing, in each committed state from `from` to `upto`.
fn readability<'a>(
    path: &'a str,
    rights: &'a Rights,
    from: Zxid,
    upto: Zxid,
    history: &'a History,
) -> impl Iterator<Item = bool> {
    let entries = std::iter::once(history.entry(from)).chain(history.between(from, upto));
    entries.map(|entry| is_readable_or_missing(entry.state.get(path), rights))
}

fn is_readable_or_missing(znode: Option<&Znode>, rights: &Rights) -> bool {
    znode.is_none_or(|znode| rights.allow(&znode.acl, acl::READ))
}

/// Returns the znodes whose data, children or ACL a transaction changes.
fn changed_paths(entry: &Entry) -> impl Iterator<Item = &str> {
    let triggered = entry.triggers.iter().map(|trigger| &*trigger.path);
    let edited = entry.txn.edits().iter().map(|edit| &**edit.path());
    triggered.chain(edited)
}
