//! What a client watches, so that another connection watches the same.
//!
//! Invariant  a watch stands here from the answer that has set it until it fires or is taken back.
//! Bound      the requests that set watches again are cut into pieces of [`PIECE_BYTES`], as ZooKeeper's client does: no server
//!            takes less in one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use proto::record::{Request, SetWatches, SetWatches2, WatcherEvent};

/// Paths of one request that sets watches again, bytes.
const PIECE_BYTES: usize = 128 << 10;

/// How a node is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Its data, once; left by getData, and by exists on a node that was there.
    Data,
    /// Its creation, once; left by exists on a node that was missing.
    Exist,
    /// Its children, once.
    Child,
    /// Everything, until it is taken back.
    Persistent,
    /// Everything there and below, until it is taken back.
    Recursive,
}

impl Kind {
    const ALL: [Kind; 5] = [Kind::Data, Kind::Exist, Kind::Child, Kind::Persistent, Kind::Recursive];

    /// Those that removeWatches means by a number.
    pub fn of_type(watcher_type: i32) -> &'static [Kind] {
        match watcher_type {
            1 => &[Kind::Child],
            2 => &[Kind::Data, Kind::Exist],
            4 => &[Kind::Persistent],
            5 => &[Kind::Recursive],
            _ => &Kind::ALL,
        }
    }
}

/// What has happened to a node. The numbers are the wire's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It was created.
    Created = 1,
    /// It was deleted.
    Deleted = 2,
    /// Its data was set.
    Data = 3,
    /// It has got or lost a child.
    Children = 4,
}

impl Change {
    /// From the wire.
    pub fn from_wire(number: i32) -> Option<Change> {
        [Change::Created, Change::Deleted, Change::Data, Change::Children].into_iter().find(|one| *one as i32 == number)
    }

    /// Which watches it uses up.
    fn uses_up(self) -> &'static [Kind] {
        match self {
            Change::Created | Change::Data => &[Kind::Data, Kind::Exist],
            Change::Deleted => &[Kind::Data, Kind::Exist, Kind::Child],
            Change::Children => &[Kind::Child],
        }
    }
}

/// See the head of the file.
#[derive(Clone, Debug, Default)]
pub struct Watches(BTreeMap<Kind, BTreeSet<Box<str>>>);

impl Watches {
    /// A server watches.
    pub fn add(&mut self, kind: Kind, path: &str) {
        self.0.entry(kind).or_default().insert(path.into());
    }

    /// A server watches no longer.
    pub fn remove(&mut self, kind: Kind, path: &str) {
        self.0.entry(kind).or_default().remove(path);
    }

    /// A notification has come.
    pub fn on_event(&mut self, event: &WatcherEvent<'_>) -> Option<Change> {
        let change = Change::from_wire(event.event)?;
        change.uses_up().iter().for_each(|kind| self.remove(*kind, &event.path));
        Some(change)
    }

    /// The session is over, and all watches with it.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// What sets them on another connection, for a client that has seen everything up to `seen`. Servers before 3.6 know the
    /// plain request only, and have no persistent watches.
    pub fn requests(&self, seen: i64) -> Vec<Request<'_>> {
        let mut pieces: Vec<[Vec<Option<Cow<'_, str>>>; 5]> = Vec::new();
        let mut len = PIECE_BYTES;
        for (kind, paths) in &self.0 {
            for path in paths {
                if len + path.len() > PIECE_BYTES {
                    pieces.push(Default::default());
                    len = 0;
                }
                len += path.len();
                pieces.last_mut().expect("just made")[*kind as usize].push(Some(Cow::Borrowed(path)));
            }
        }
        pieces.into_iter().map(|piece| request(seen, piece)).collect()
    }
}

fn request(relative_zxid: i64, piece: [Vec<Option<Cow<'_, str>>>; Kind::ALL.len()]) -> Request<'_> {
    let [data, exist, child, persistent, recursive] = piece;
    let (data_watches, exist_watches, child_watches) = (Some(data), Some(exist), Some(child));
    if persistent.is_empty() && recursive.is_empty() {
        return Request::SetWatches(SetWatches { relative_zxid, data_watches, exist_watches, child_watches });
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

    fn kinds(watches: &Watches, path: &str) -> Vec<Kind> {
        Kind::ALL.into_iter().filter(|kind| watches.0.get(kind).is_some_and(|paths| paths.contains(path))).collect()
    }

    #[test]
    fn a_watch_is_set_again_until_it_has_fired() {
        let mut watches = Watches::default();
        Kind::ALL.into_iter().for_each(|kind| watches.add(kind, "/a"));
        let event = |change: Change| WatcherEvent::new(change as i32, "/a");
        assert_eq!(watches.on_event(&event(Change::Children)), Some(Change::Children));
        assert_eq!(kinds(&watches, "/a"), [Kind::Data, Kind::Exist, Kind::Persistent, Kind::Recursive]);
        watches.on_event(&event(Change::Data));
        assert_eq!(kinds(&watches, "/a"), [Kind::Persistent, Kind::Recursive]);
        assert!(matches!(watches.requests(7)[..], [Request::SetWatches2(SetWatches2 { relative_zxid: 7, .. })]));
        watches.remove(Kind::Persistent, "/a");
        watches.remove(Kind::Recursive, "/a");
        assert!(watches.requests(7).is_empty());
    }

    #[test]
    fn many_watches_are_set_in_pieces_that_old_servers_know() {
        let mut watches = Watches::default();
        (0..10_000).for_each(|number| watches.add(Kind::Data, &format!("/a-rather-long-parent/node-{number:08}")));
        let (mut count, requests) = (0, watches.requests(1));
        for request in &requests {
            let Request::SetWatches(SetWatches { data_watches: Some(paths), .. }) = request else {
                panic!("{request:?}")
            };
            assert!(paths.iter().flatten().map(|path| path.len()).sum::<usize>() <= PIECE_BYTES);
            count += paths.len();
        }
        assert_eq!((count, requests.len()), (10_000, 3));
    }
}
