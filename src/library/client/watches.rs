//! Tracks a client's watches, so that they can be restored after a reconnect.
//!
//! Invariant: a watch is tracked from the reply that set it until it fires or is removed.
//!
//! The requests that restore watches are split into batches of `BATCH_BYTES`, as in ZooKeeper's client. Every server
//! accepts that size.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use proto::record::{Request, SetWatches, SetWatches2, WatcherEvent};
use tree::watch::WatcherType;

/// The maximum total length of the paths in one `setWatches` request, in bytes.
const BATCH_BYTES: usize = 128 << 10;

/// The kind of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchKind {
    /// A one-time data watch, set by getData, or by exists on an existing znode.
    Data,
    /// A one-time watch for creation, set by exists on a missing znode.
    Exist,
    /// A one-time watch on the list of children.
    Child,
    /// A watch on all changes to the znode, which lasts until it is removed.
    Persistent,
    /// A watch on the znode and all its descendants, which lasts until it is removed.
    Recursive,
}

impl WatchKind {
    const ALL: [WatchKind; 5] = [
        WatchKind::Data,
        WatchKind::Exist,
        WatchKind::Child,
        WatchKind::Persistent,
        WatchKind::Recursive,
    ];

    /// Returns the kinds that a removeWatches watcher type selects.
    pub(crate) fn of_type(watcher_type: i32) -> &'static [WatchKind] {
        match WatcherType::from_wire(watcher_type) {
            Some(WatcherType::Children) => &[WatchKind::Child],
            Some(WatcherType::Data) => &[WatchKind::Data, WatchKind::Exist],
            Some(WatcherType::Persistent) => &[WatchKind::Persistent],
            Some(WatcherType::PersistentRecursive) => &[WatchKind::Recursive],
            Some(WatcherType::Any) | None => &WatchKind::ALL,
        }
    }
}

/// The kind of change that a watch event reports. The values are those of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The znode was created.
    Created = 1,
    /// The znode was deleted.
    Deleted = 2,
    /// The znode's data was set.
    Data = 3,
    /// A child was added or removed.
    Children = 4,
}

impl Change {
    /// Decodes the wire value.
    pub fn from_wire(number: i32) -> Option<Change> {
        [Change::Created, Change::Deleted, Change::Data, Change::Children]
            .into_iter()
            .find(|change| *change as i32 == number)
    }

    /// Returns the one-time watches that this change fires.
    fn fired_kinds(self) -> &'static [WatchKind] {
        match self {
            Change::Created | Change::Data => &[WatchKind::Data, WatchKind::Exist],
            Change::Deleted => &[WatchKind::Data, WatchKind::Exist, WatchKind::Child],
            Change::Children => &[WatchKind::Child],
        }
    }
}

/// The paths of one `setWatches` request, indexed by [`WatchKind`].
type Batch<'a> = [Vec<Option<Cow<'a, str>>>; WatchKind::ALL.len()];

/// The watched paths of one session, by kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watches {
    by_kind: BTreeMap<WatchKind, BTreeSet<Box<str>>>,
}

impl Watches {
    /// Records a watch that the server has set.
    pub(crate) fn add(&mut self, kind: WatchKind, path: &str) {
        self.by_kind.entry(kind).or_default().insert(path.into());
    }

    /// Forgets a watch that the server has removed.
    pub(crate) fn remove(&mut self, kind: WatchKind, path: &str) {
        self.by_kind.entry(kind).or_default().remove(path);
    }

    /// Returns whether no path has a watch.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_kind.values().all(BTreeSet::is_empty)
    }

    /// Returns whether `path` has a watch of a kind that is not in `kinds`.
    pub(crate) fn has_other(&self, kinds: &[WatchKind], path: &str) -> bool {
        self.by_kind
            .iter()
            .any(|(kind, paths)| !kinds.contains(kind) && paths.contains(path))
    }

    /// Removes the one-time watches that a notification fires, and returns its kind of change.
    pub(crate) fn on_event(&mut self, event: &WatcherEvent<'_>) -> Option<Change> {
        let change = Change::from_wire(event.event)?;
        for kind in change.fired_kinds() {
            self.remove(*kind, &event.path);
        }
        Some(change)
    }

    /// Forgets all watches, because the session has ended.
    pub(crate) fn clear(&mut self) {
        self.by_kind.clear();
    }

    /// Returns the requests that restore the watches on a new connection, for a client that has seen all changes up to
    /// `last_zxid_seen`.
    ///
    /// `setWatches2` is used only for persistent watches, because servers before 3.6 support neither.
    pub(crate) fn requests(&self, last_zxid_seen: i64) -> Vec<Request<'_>> {
        let mut batches: Vec<Batch<'_>> = Vec::new();
        // Begin as if a batch were full, so that the first path starts one.
        let mut len = BATCH_BYTES;
        for (kind, paths) in &self.by_kind {
            for path in paths {
                if len + path.len() > BATCH_BYTES {
                    batches.push(Batch::default());
                    len = 0;
                }
                len += path.len();
                let batch = batches.last_mut().expect("a batch was just pushed");
                batch[*kind as usize].push(Some(Cow::Borrowed(path)));
            }
        }
        batches
            .into_iter()
            .map(|batch| request(last_zxid_seen, batch))
            .collect()
    }
}

/// Builds the request that restores one batch of watches.
fn request(relative_zxid: i64, batch: Batch<'_>) -> Request<'_> {
    let [data, exist, child, persistent, recursive] = batch;
    let data_watches = Some(data);
    let exist_watches = Some(exist);
    let child_watches = Some(child);
    if persistent.is_empty() && recursive.is_empty() {
        return Request::SetWatches(SetWatches {
            relative_zxid,
            data_watches,
            exist_watches,
            child_watches,
        });
    }

    Request::SetWatches2(SetWatches2 {
        relative_zxid,
        data_watches,
        exist_watches,
        child_watches,
        persistent_watches: Some(persistent),
        persistent_recursive_watches: Some(recursive),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(watches: &Watches, path: &str) -> Vec<WatchKind> {
        WatchKind::ALL
            .into_iter()
            .filter(|kind| watches.by_kind.get(kind).is_some_and(|paths| paths.contains(path)))
            .collect()
    }

    #[test]
    fn a_watch_is_set_again_until_it_has_fired() {
        let mut watches = Watches::default();
        for kind in WatchKind::ALL {
            watches.add(kind, "/a");
        }
        let event = |change: Change| WatcherEvent::new(change as i32, "/a");
        assert_eq!(watches.on_event(&event(Change::Children)), Some(Change::Children));
        assert_eq!(
            kinds(&watches, "/a"),
            [
                WatchKind::Data,
                WatchKind::Exist,
                WatchKind::Persistent,
                WatchKind::Recursive
            ]
        );

        watches.on_event(&event(Change::Data));
        assert_eq!(kinds(&watches, "/a"), [WatchKind::Persistent, WatchKind::Recursive]);
        assert!(matches!(
            watches.requests(7)[..],
            [Request::SetWatches2(SetWatches2 { relative_zxid: 7, .. })]
        ));

        watches.remove(WatchKind::Persistent, "/a");
        watches.remove(WatchKind::Recursive, "/a");
        assert!(watches.requests(7).is_empty());
    }

    #[test]
    fn many_watches_are_restored_in_batches_that_old_servers_accept() {
        let mut watches = Watches::default();
        for number in 0..10_000 {
            watches.add(WatchKind::Data, &format!("/a-rather-long-parent/node-{number:08}"));
        }
        let mut count = 0;
        let requests = watches.requests(1);
        for request in &requests {
            let Request::SetWatches(SetWatches {
                data_watches: Some(paths),
                ..
            }) = request
            else {
                panic!("{request:?}")
            };
            assert!(paths.iter().flatten().map(|path| path.len()).sum::<usize>() <= BATCH_BYTES);
            count += paths.len();
        }
        assert_eq!(count, 10_000);
        assert_eq!(requests.len(), 3);
    }
}
