//! Reports the memory of watches, and lists those of the data table slot by slot, so that a listing can pause.

use super::{RegistrationList, WatcherId, Watches};

/// A watcher, and the path that it watches.
type WatcherAndPath<'w> = (WatcherId, &'w str);

impl Watches {
    /// Returns the estimated memory of all watches.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the most memory that removing the watcher would free. It frees less if other watchers share its paths.
    pub fn memory_bytes_of(&self, watcher: WatcherId) -> u64 {
        self.watchers
            .get(watcher.0 as usize)
            .map_or(0, |state| state.bytes + state.withheld_bytes)
    }

    /// Sets the memory of the events that the caller has withheld from a watcher because its client may not read their
    /// znodes. That memory counts as part of the watches' until it is set again or the watcher is removed.
    pub fn set_withheld_bytes(&mut self, watcher: WatcherId, bytes: u64) {
        let before = core::mem::replace(&mut self.find_or_add_watcher(watcher).withheld_bytes, bytes);
        self.bytes = self.bytes - before + bytes;
    }

    /// Returns whether the watcher has a watch in the data table, or its last one there has fired.
    pub fn is_reported(&self, watcher: WatcherId) -> bool {
        self.watchers
            .get(watcher.0 as usize)
            .is_some_and(|state| state.is_reported)
    }

    /// Lists the data table from the slot with the index `first` on. A watch never changes its slot, so a listing can
    /// pause, and resume at any index.
    ///
    /// Each item is a slot's index and its watch, which is `None` if the slot is free or has a child watch. A watcher's
    /// recursive watch and its other watches on the same path have separate slots.
    pub fn slots_from(&self, first: u32) -> impl Iterator<Item = (u32, Option<WatcherAndPath<'_>>)> {
        (first..self.registrations.id_bound()).map(|slot| (slot, self.data_watch_in(slot)))
    }

    /// Returns the watcher and the path of the registration in `slot`, if it is in the data table.
    fn data_watch_in(&self, slot: u32) -> Option<WatcherAndPath<'_>> {
        let registration = self.registrations.get(slot)?;
        if registration.list == RegistrationList::Child {
            return None;
        }
        let path = &self.paths[registration.path].path;
        Some((WatcherId(registration.watcher), path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::Watch;

    #[test]
    fn memory_counts_a_shared_path_once_and_returns_to_zero() {
        let mut watches = Watches::new(1);
        let first = WatcherId(0);
        let second = WatcherId(3);
        watches.add(first, "/shared", Watch::Data);
        watches.add(second, "/shared", Watch::Persistent);
        let withheld_bytes = 1000;
        watches.set_withheld_bytes(second, withheld_bytes);

        // The record of a path takes 44 bytes, and the allocator rounds its text up to 16.
        let path_bytes = 44 + 16;
        let registration_bytes = 44;
        let watch_bytes = registration_bytes + path_bytes;
        assert_eq!(watches.memory_bytes_of(first), watch_bytes);
        // A persistent watch has a registration in both the data list and the child list.
        assert_eq!(watches.memory_bytes_of(second), 2 * watch_bytes + withheld_bytes);
        assert_eq!(
            watches.memory_bytes(),
            3 * registration_bytes + path_bytes + withheld_bytes
        );

        watches.remove_watcher(second);
        assert_eq!(watches.memory_bytes(), watch_bytes);
        assert_eq!(watches.memory_bytes_of(second), 0);

        watches.remove_watcher(first);
        assert_eq!(watches.memory_bytes(), 0);
    }
}
