//! Checks setWatches, with which a client restores its watches on a new connection.
//!
//! The server restores each watch at some zxid up to that of the reply. If the znode has changed since the zxid that the client
//! names, it reports that instead. The events before the reply must fit one such zxid for each watch.
//!
//! The event of a znode that the connection may not read is *withheld* until it gains an identity that may.

use std::collections::BTreeSet;

use super::watcher::{Event, Presence, WatchSet};
use crate::check::event::Change;
use crate::check::history::{Entry, History};
use crate::model::acl::{self, Rights};
use crate::model::request::WatchKind;
use crate::model::state::{EventKind, Trigger};
use crate::model::{Path, Zxid};

/// One setWatches request with its reply.
pub struct Restoration<'a> {
    /// The zxid that the client names, and that of the reply.
    after: Zxid,
    upto: Zxid,
    rights: &'a Rights,
    is_proxied: bool,
    history: &'a History,
    /// The znodes that change in between.
    changed: BTreeSet<&'a str>,
}

/// What becomes of a one-shot watch until the reply.
#[derive(Debug, PartialEq)]
enum Outcome {
    Reported(Event),
    Withheld,
    /// An event that the connection may not see has ended it.
    Ended,
    Armed,
}

/// The withheld events of a connection.
#[derive(Debug, Default)]
pub struct Withheld(Vec<WithheldEvent>);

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
        let mut possible = Vec::new();
        for (kind, path) in listed {
            if !kind.is_one_shot() {
                persistent.add(path.clone(), *kind, Presence::Certain);
                watches.add(path.clone(), *kind, Presence::Certain);
                continue;
            }
            let outcomes = self.outcomes(*kind, path);
            let is_reported = |outcome: &Outcome| matches!(outcome, Outcome::Reported(event) if events.contains(event));
            let may_be_reported = outcomes.iter().any(is_reported);
            let silent: Vec<&Outcome> = outcomes
                .iter()
                .filter(|it| !matches!(it, Outcome::Reported(_)))
                .collect();
            if !may_be_reported && silent.is_empty() {
                return Err(format!(
                    "lost event: restoring the {kind:?} watch on {path} must report one of {outcomes:x?}"
                ));
            }
            let presence_of = |wanted: Outcome| match silent.iter().filter(|outcome| ***outcome == wanted).count() {
                0 => Presence::Absent,
                count if count == silent.len() && !may_be_reported => Presence::Certain,
                _ => Presence::Uncertain,
            };
            // A proxy keeps every watch whose event it has not seen.
            let stale = if self.is_proxied && !silent.is_empty() {
                Presence::Uncertain
            } else {
                Presence::Absent
            };
            // Like a client, it forgets all one-shot watches of a znode whose deletion any of them reports.
            let is_deleted = events
                .iter()
                .any(|event| event.kind == EventKind::Deleted && event.path == *path);
            let presence_max = if self.is_proxied && is_deleted {
                Presence::Uncertain
            } else {
                Presence::Certain
            };
            watches.add(
                path.clone(),
                *kind,
                presence_of(Outcome::Armed).max(stale).min(presence_max),
            );
            let presence = presence_of(Outcome::Withheld).min(if self.is_proxied {
                Presence::Uncertain
            } else {
                Presence::Certain
            });
            if presence != Presence::Absent {
                withheld.0.push(WithheldEvent {
                    path: path.clone(),
                    presence,
                    rights: self.rights.clone(),
                });
            }
            let reported = outcomes.into_iter().filter_map(|it| {
                if let Outcome::Reported(event) = it {
                    Some(event)
                } else {
                    None
                }
            });
            possible.extend(reported);
        }
        for event in events {
            let count = |events: &[Event]| events.iter().filter(|other| *other == event).count();
            if count(events) > count(&possible) + self.count_persistent(event, &persistent) {
                return Err(format!("extra event: restoring {listed:?} reports {events:x?}"));
            }
        }
        Ok(())
    }

    /// Returns how often persistent watches may report an event.
    fn count_persistent(&self, event: &Event, watches: &WatchSet) -> usize {
        let is_watched = watches.firing(event.kind, &event.path) != Presence::Absent;
        let triggers = self.history.triggers(self.after, self.upto);
        triggers
            .filter(|trigger| is_watched && self.outcome_of(trigger) == Outcome::Reported(event.clone()))
            .count()
    }

    /// Returns the different outcomes of a one-shot watch, for all zxids at which it may be restored.
    fn outcomes(&self, kind: WatchKind, path: &Path) -> Vec<Outcome> {
        if !self.changed.contains(&**path) {
            return vec![self.outcome_at(self.upto, kind, path)];
        }
        let changes = self
            .history
            .between(self.after, self.upto)
            .filter(|entry| changed_paths(entry).any(|it| it == &**path));
        let mut outcomes = Vec::new();
        for zxid in changes.map(Entry::zxid).chain([self.history.last_upto(self.after)]) {
            let outcome = self.outcome_at(zxid, kind, path);
            if !outcomes.contains(&outcome) {
                outcomes.push(outcome);
            }
        }
        outcomes
    }

    fn outcome_at(&self, zxid: Zxid, kind: WatchKind, path: &Path) -> Outcome {
        let znode = self.history.entry(zxid).state.get(path);
        let missed = match (kind, znode) {
            (WatchKind::Exist, znode) => znode.map(|_| EventKind::Created),
            (_, None) => Some(EventKind::Deleted),
            (WatchKind::Data, Some(znode)) => (znode.stat.mzxid as Zxid > self.after).then_some(EventKind::DataChanged),
            (_, Some(znode)) => (znode.stat.pzxid as Zxid > self.after).then_some(EventKind::ChildrenChanged),
        };
        match missed {
            Some(_) if znode.is_some_and(|znode| !self.rights.allow(&znode.acl, acl::READ)) => Outcome::Withheld,
            Some(kind) => Outcome::Reported(Event {
                zxid: None,
                kind,
                path: path.clone(),
            }),
            None => {
                let fires = |trigger: &&Trigger| trigger.path == *path && trigger.kind.one_shots().contains(&kind);
                let first = self.history.triggers(zxid, self.upto).find(fires);
                first.map_or(Outcome::Armed, |trigger| self.outcome_of(trigger))
            }
        }
    }

    fn outcome_of(&self, trigger: &Trigger) -> Outcome {
        if !self.rights.allow(&trigger.acl, acl::READ) {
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
    /// Returns whether `event` is one that a new identity releases, in a state from `seen` on.
    pub fn release(&mut self, event: &Event, rights: &Rights, seen: Zxid, history: &History) -> bool {
        let is_same = |withheld: &WithheldEvent| withheld.path == event.path && withheld.rights != *rights;
        let candidates = self.0.iter().enumerate().filter(|(_, withheld)| is_same(withheld));
        let Some((place, _)) = candidates.max_by_key(|(_, withheld)| withheld.presence) else {
            return false;
        };
        self.0.remove(place);
        readability(&event.path, rights, seen, Zxid::MAX, history).any(|is_readable| is_readable)
    }

    /// Checks that the events which `rights` allow have arrived, before a reply that follows the auth packet. The server has
    /// received that packet in a state from `seen` to `zxid`.
    ///
    /// # Errors
    /// If one has not.
    pub fn check_released(&mut self, rights: &Rights, seen: Zxid, zxid: Zxid, history: &History) -> Result<(), String> {
        for withheld in self
            .0
            .iter_mut()
            .filter(|withheld| withheld.rights.users.len() < rights.users.len())
        {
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
    let entries = [history.entry(from)].into_iter().chain(history.between(from, upto));
    entries.map(|entry| {
        entry
            .state
            .get(path)
            .is_none_or(|znode| rights.allow(&znode.acl, acl::READ))
    })
}

/// Returns the znodes whose data, children or ACL a transaction changes.
fn changed_paths(entry: &Entry) -> impl Iterator<Item = &str> {
    let edits = if let Change::Edits(edits) = &entry.txn.change {
        &edits[..]
    } else {
        &[]
    };
    entry
        .triggers
        .iter()
        .map(|trigger| &*trigger.path)
        .chain(edits.iter().map(|edit| &**edit.path()))
}
