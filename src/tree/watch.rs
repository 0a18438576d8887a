//! The registry of one-shot and persistent watches.
//!
//! Reads and addWatch register watches, and `watch_fire` triggers them. checkWatches looks them up. removeWatches and
//! closing a connection remove them.
//!
//! Invariant: there is at most one registration per watcher, path and list, and it holds a set of modes. Each
//! registration is linked both under its path and under its watcher. Adding and removing therefore take constant time,
//! even with 100,000 watchers on a path or 100,000 paths for a watcher.
//!
//! ZooKeeper's *data* table corresponds to the lists `Data` and `Recursive` together, and its *child* table to `Child`.

mod report;

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::arena::{Arena, ShardedTable};
use crate::hash::{self, PrefixHashes};
use crate::memory::{self, WATCH_BYTES};

/// Identifies a watching connection by its slot on this server. The caller chooses it, and can reuse it after
/// `remove_watcher`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WatcherId(pub u32);

/// The kind of watch to register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Watch {
    /// A one-shot watch set by getData or exists.
    Data,
    /// A one-shot watch set by getChildren.
    Child,
    /// addWatch mode 0: a persistent data and child watch.
    Persistent,
    /// addWatch mode 1: a persistent watch on the node and all descendants. It never reports NodeChildrenChanged.
    PersistentRecursive,
}

impl Watch {
    /// Converts from addWatch's mode.
    pub const fn from_add_mode(mode: i32) -> Option<Watch> {
        match mode {
            0 => Some(Watch::Persistent),
            1 => Some(Watch::PersistentRecursive),
            _ => None,
        }
    }
}

/// The kind of watch that checkWatches and removeWatches select.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatcherType {
    /// 1: watches set by getChildren.
    Children,
    /// 2: watches set by getData and exists.
    Data,
    /// 3: any watch.
    Any,
    /// 4: addWatch mode 0.
    Persistent,
    /// 5: addWatch mode 1.
    PersistentRecursive,
}

impl WatcherType {
    /// Converts from the wire value.
    pub const fn from_wire(raw: i32) -> Option<WatcherType> {
        match raw {
            1 => Some(WatcherType::Children),
            2 => Some(WatcherType::Data),
            3 => Some(WatcherType::Any),
            4 => Some(WatcherType::Persistent),
            5 => Some(WatcherType::PersistentRecursive),
            _ => None,
        }
    }

    /// Returns the lists and mode bits under which such watches are stored.
    const fn lists_and_modes(self) -> &'static [(RegistrationList, u8)] {
        match self {
            WatcherType::Children => &[(RegistrationList::Child, STANDARD)],
            WatcherType::Data => &[(RegistrationList::Data, STANDARD)],
            WatcherType::Any => &[
                (RegistrationList::Data, ALL),
                (RegistrationList::Child, ALL),
                (RegistrationList::Recursive, ALL),
            ],
            WatcherType::Persistent => &[
                (RegistrationList::Data, PERSISTENT),
                (RegistrationList::Child, PERSISTENT),
            ],
            WatcherType::PersistentRecursive => &[(RegistrationList::Recursive, PERSISTENT)],
        }
    }
}

/// One of the three registration lists of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RegistrationList {
    Data,
    Child,
    Recursive,
}

pub(crate) const LISTS: usize = 3;

/// Mode bit of a one-shot watch, which is removed when it fires.
pub(crate) const STANDARD: u8 = 1;
/// Mode bit of a watch that remains after it fires.
pub(crate) const PERSISTENT: u8 = 2;
const ALL: u8 = STANDARD | PERSISTENT;

pub(crate) const NONE: u32 = u32::MAX;

/// One watcher on one path in one list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Registration {
    pub(crate) path: u32,
    pub(crate) watcher: u32,
    pub(crate) path_prev: u32,
    pub(crate) path_next: u32,
    pub(crate) own_prev: u32,
    pub(crate) own_next: u32,
    pub(crate) list: RegistrationList,
    pub(crate) modes: u8,
}

impl Default for Registration {
    fn default() -> Registration {
        Registration {
            path: NONE,
            watcher: NONE,
            path_prev: NONE,
            path_next: NONE,
            own_prev: NONE,
            own_next: NONE,
            list: RegistrationList::Data,
            modes: 0,
        }
    }
}

/// A watched path.
#[derive(Debug)]
pub(crate) struct WatchedPath {
    pub(crate) path: Box<str>,
    pub(crate) heads: [u32; LISTS],
    /// The number of distinct watchers in the `Data` and `Recursive` lists.
    pub(crate) data_watchers: u32,
}

impl Default for WatchedPath {
    fn default() -> WatchedPath {
        WatchedPath {
            path: Box::default(),
            heads: [NONE; LISTS],
            data_watchers: 0,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Watcher {
    pub(crate) head: u32,
    /// The number of distinct paths that it watches in the `Data` and `Recursive` lists.
    pub(crate) data_paths: u32,
    /// Whether reports include it. As in ZooKeeper, they still do after its last data watch has fired, but not after it has
    /// removed that watch.
    pub(crate) is_reported: bool,
    /// The last trigger that notified it, so that each trigger notifies it only once.
    pub(crate) last_trigger: u64,
    /// Its watches are fired only by [`Watches::replay`].
    pub(crate) is_paused: bool,
    /// The memory of its registrations and of their paths, as if it shared no path.
    pub(crate) bytes: u64,
    /// The memory of the events that the caller keeps for it instead of watches.
    pub(crate) withheld_bytes: u64,
}

impl Watcher {
    const IDLE: Watcher = Watcher {
        head: NONE,
        data_paths: 0,
        is_reported: false,
        last_trigger: 0,
        is_paused: false,
        bytes: 0,
        withheld_bytes: 0,
    };
}

/// All watches of a server, or of one of its cores.
#[derive(Debug)]
pub struct Watches {
    pub(crate) paths: Arena<WatchedPath>,
    pub(crate) registrations: Arena<Registration>,
    pub(crate) watchers: Vec<Watcher>,
    by_path: ShardedTable,
    by_key: ShardedTable,
    seed: u64,
    /// Registrations per list.
    pub(crate) counts: [usize; LISTS],
    pub(crate) totals: WatchTotals,
    pub(crate) trigger: u64,
    pub(crate) visits: u64,
    /// The memory of all registrations, paths and withheld events.
    pub(crate) bytes: u64,
}

/// Totals of the data table, as reported by the `wchs` command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WatchTotals {
    /// The number of watchers that have a watch, or whose last one has fired.
    pub connections: usize,
    /// The number of paths with at least one watch.
    pub paths: usize,
    /// The number of (watcher, path) pairs.
    pub watches: usize,
}

impl Watches {
    /// Creates an empty registry. `seed` keys the path hash, since clients choose the paths.
    pub fn new(seed: u64) -> Watches {
        Watches {
            paths: Arena::new(),
            registrations: Arena::new(),
            watchers: Vec::new(),
            by_path: ShardedTable::new(),
            by_key: ShardedTable::new(),
            seed,
            counts: [0; LISTS],
            totals: WatchTotals::default(),
            trigger: 0,
            visits: 0,
            bytes: 0,
        }
    }

    /// Registers a watch. Repeating it has no effect, and a different mode is added to the existing ones.
    pub fn add(&mut self, watcher: WatcherId, path: &str, watch: Watch) {
        let at = self.path_or_new(path);
        match watch {
            Watch::Data => self.register(watcher, at, RegistrationList::Data, STANDARD),
            Watch::Child => self.register(watcher, at, RegistrationList::Child, STANDARD),
            Watch::Persistent => {
                self.register(watcher, at, RegistrationList::Data, PERSISTENT);
                self.register(watcher, at, RegistrationList::Child, PERSISTENT);
            }
            Watch::PersistentRecursive => self.register(watcher, at, RegistrationList::Recursive, PERSISTENT),
        }
    }

    /// Returns whether the watcher has a watch of this kind on exactly this path.
    pub fn contains(&self, watcher: WatcherId, path: &str, kind: WatcherType) -> bool {
        let Some(at) = self.find_path(path) else {
            return false;
        };
        let has = |&(list, modes): &(RegistrationList, u8)| {
            let found = self.find(watcher, at, list);
            found.is_some_and(|registration| self.registrations[registration].modes & modes != 0)
        };
        kind.lists_and_modes().iter().any(has)
    }

    /// Removes the watcher's watches of this kind from `path`. Returns false if there were none.
    pub fn remove(&mut self, watcher: WatcherId, path: &str, kind: WatcherType) -> bool {
        if !self.contains(watcher, path, kind) {
            return false;
        }
        let at = self.find_path(path).expect("the path was just found to have a watch");
        let data_paths_before = self.watchers[watcher.0 as usize].data_paths;
        for &(list, modes) in kind.lists_and_modes() {
            if let Some(registration) = self.find(watcher, at, list) {
                self.clear_modes(registration, modes);
            }
        }
        if data_paths_before > 0 && self.watchers[watcher.0 as usize].data_paths == 0 {
            self.stop_reporting(watcher);
        }
        true
    }

    /// Removes all watches of a closed connection.
    pub fn remove_watcher(&mut self, watcher: WatcherId) {
        while self.remove_one_of(watcher) {}
    }

    /// Removes one registration of a closed connection, so that many can be removed in slices. Returns false if it had
    /// none left.
    pub fn remove_one_of(&mut self, watcher: WatcherId) -> bool {
        let Some(state) = self.watchers.get_mut(watcher.0 as usize) else {
            return false;
        };
        let head = state.head;
        if head == NONE {
            state.is_paused = false;
            assert_eq!(state.data_paths, 0, "all of the watcher's registrations were removed");
            self.stop_reporting(watcher);
            self.set_withheld_bytes(watcher, 0);
            return false;
        }
        self.clear_modes(head, ALL);
        true
    }

    /// Sets whether [`Watches::fire`] ignores the watcher, so that it can catch up with [`Watches::replay`]. Removing the
    /// watcher ends the pause.
    pub fn set_paused(&mut self, watcher: WatcherId, is_paused: bool) {
        self.watcher_or_new(watcher).is_paused = is_paused;
    }

    /// Returns whether the watcher has any watch.
    pub fn is_watching(&self, watcher: WatcherId) -> bool {
        self.watchers
            .get(watcher.0 as usize)
            .is_some_and(|state| state.head != NONE)
    }

    /// Returns whether no watch is registered.
    pub fn is_empty(&self) -> bool {
        self.counts == [0; LISTS]
    }

    /// Returns how many registrations all changes so far have visited, which measures their work.
    pub fn visits(&self) -> u64 {
        self.visits
    }

    /// Returns ZooKeeper's `watch_count`: the (watcher, path) pairs in the data table plus those in the child table.
    pub fn len(&self) -> usize {
        self.totals.watches + self.counts[RegistrationList::Child as usize]
    }

    /// Returns the totals of the data table.
    pub fn totals(&self) -> WatchTotals {
        self.totals
    }

    pub(crate) fn find_path(&self, path: &str) -> Option<u32> {
        self.find_path_hashed(path, hash::bytes(self.seed, path.as_bytes()))
    }

    /// Returns the hashes of `path` and its ancestors, for [`Watches::find_path_hashed`].
    pub(crate) fn prefix_hashes<'p>(&self, path: &'p str) -> PrefixHashes<'p> {
        PrefixHashes::new(self.seed, path.as_bytes())
    }

    pub(crate) fn find_path_hashed(&self, path: &str, hash: u64) -> Option<u32> {
        self.by_path.find(hash, |at| *self.paths[at].path == *path)
    }

    pub(crate) fn watcher_or_new(&mut self, watcher: WatcherId) -> &mut Watcher {
        let slot = watcher.0 as usize;
        if slot >= self.watchers.len() {
            self.watchers.resize(slot + 1, Watcher::IDLE);
        }
        &mut self.watchers[slot]
    }

    fn path_or_new(&mut self, path: &str) -> u32 {
        if let Some(at) = self.find_path(path) {
            return at;
        }
        let hash = hash::bytes(self.seed, path.as_bytes());
        self.bytes += memory::of_watched_path(path);
        let at = self.paths.insert(WatchedPath {
            path: path.into(),
            ..WatchedPath::default()
        });
        let paths = &self.paths;
        let seed = self.seed;
        self.by_path
            .insert(hash, at, |other| hash::bytes(seed, paths[other].path.as_bytes()));
        at
    }

    pub(crate) fn find(&self, watcher: WatcherId, path: u32, list: RegistrationList) -> Option<u32> {
        self.by_key.find(key_hash(watcher.0, path, list), |at| {
            let other = &self.registrations[at];
            other.watcher == watcher.0 && other.path == path && other.list == list
        })
    }

    fn register(&mut self, watcher: WatcherId, path: u32, list: RegistrationList, mode: u8) {
        if let Some(at) = self.find(watcher, path, list) {
            self.registrations[at].modes |= mode;
            return;
        }
        let path_bytes = memory::of_watched_path(&self.paths[path].path);
        self.watcher_or_new(watcher).bytes += WATCH_BYTES + path_bytes;
        self.bytes += WATCH_BYTES;
        if !self.is_counted_elsewhere(watcher, path, list) {
            self.count_data_pair(watcher, path);
        }
        let slot = watcher.0 as usize;
        let path_next = core::mem::replace(&mut self.paths[path].heads[list as usize], NONE);
        let own_next = self.watchers[slot].head;
        let at = self.registrations.insert(Registration {
            path,
            watcher: watcher.0,
            path_prev: NONE,
            path_next,
            own_prev: NONE,
            own_next,
            list,
            modes: mode,
        });
        self.paths[path].heads[list as usize] = at;
        self.watchers[slot].head = at;
        if path_next != NONE {
            self.registrations[path_next].path_prev = at;
        }
        if own_next != NONE {
            self.registrations[own_next].own_prev = at;
        }
        let registrations = &self.registrations;
        self.by_key.insert(key_hash(watcher.0, path, list), at, |other| {
            let other = &registrations[other];
            key_hash(other.watcher, other.path, other.list)
        });
        self.counts[list as usize] += 1;
    }

    /// Clears `modes` from a registration, and removes the registration if none remain.
    pub(crate) fn clear_modes(&mut self, at: u32, modes: u8) {
        self.registrations[at].modes &= !modes;
        if self.registrations[at].modes == 0 {
            self.unregister(at);
        }
    }

    fn unregister(&mut self, at: u32) {
        let gone = self.registrations.remove(at);
        let Registration {
            path, watcher, list, ..
        } = gone;
        match gone.path_prev {
            NONE => self.paths[path].heads[list as usize] = gone.path_next,
            prev => self.registrations[prev].path_next = gone.path_next,
        }
        if gone.path_next != NONE {
            self.registrations[gone.path_next].path_prev = gone.path_prev;
        }
        match gone.own_prev {
            NONE => self.watchers[watcher as usize].head = gone.own_next,
            prev => self.registrations[prev].own_next = gone.own_next,
        }
        if gone.own_next != NONE {
            self.registrations[gone.own_next].own_prev = gone.own_prev;
        }
        self.by_key.remove(key_hash(watcher, path, list), at);
        self.counts[list as usize] -= 1;
        if !self.is_counted_elsewhere(WatcherId(watcher), path, list) {
            self.discount_data_pair(watcher, path);
        }
        let path_bytes = memory::of_watched_path(&self.paths[path].path);
        self.watchers[watcher as usize].bytes -= WATCH_BYTES + path_bytes;
        self.bytes -= WATCH_BYTES;
        if self.paths[path].heads == [NONE; LISTS] {
            self.bytes -= path_bytes;
            let entry = self.paths.remove(path);
            self.by_path.remove(hash::bytes(self.seed, entry.path.as_bytes()), path);
        }
    }

    /// Returns whether a registration in `list` leaves the data table's pair count unchanged. That is the case for the
    /// child table, which has its own count, and if the data table's other list already has the pair.
    fn is_counted_elsewhere(&self, watcher: WatcherId, path: u32, list: RegistrationList) -> bool {
        let other = match list {
            RegistrationList::Child => return true,
            RegistrationList::Data => RegistrationList::Recursive,
            RegistrationList::Recursive => RegistrationList::Data,
        };
        self.counts[other as usize] > 0 && self.find(watcher, path, other).is_some()
    }

    fn count_data_pair(&mut self, watcher: WatcherId, path: u32) {
        let entry = &mut self.paths[path];
        let state = &mut self.watchers[watcher.0 as usize];
        self.totals.watches += 1;
        self.totals.paths += usize::from(entry.data_watchers == 0);
        self.totals.connections += usize::from(!state.is_reported);
        state.is_reported = true;
        entry.data_watchers += 1;
        state.data_paths += 1;
    }

    fn discount_data_pair(&mut self, watcher: u32, path: u32) {
        let entry = &mut self.paths[path];
        let state = &mut self.watchers[watcher as usize];
        entry.data_watchers -= 1;
        state.data_paths -= 1;
        self.totals.watches -= 1;
        self.totals.paths -= usize::from(entry.data_watchers == 0);
    }

    fn stop_reporting(&mut self, watcher: WatcherId) {
        self.totals.connections -= usize::from(core::mem::take(&mut self.watchers[watcher.0 as usize].is_reported));
    }
}

fn key_hash(watcher: u32, path: u32, list: RegistrationList) -> u64 {
    hash::number(hash::number((u64::from(watcher) << 32) | u64::from(path)) ^ list as u64)
}

#[cfg(test)]
mod tests;
