//! Reports the memory of watches, and lists those of the data table slot by slot, so that a listing can pause.

use super::{RegistrationList, WatcherId, Watches};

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

    /// Counts the memory of the events that the caller keeps for a watcher instead of watches, until it is removed.
    pub fn set_withheld_bytes(&mut self, watcher: WatcherId, bytes: u64) {
        let before = core::mem::replace(&mut self.watcher_mut(watcher).withheld_bytes, bytes);
        self.bytes = self.bytes - before + bytes;
    }

    /// Returns whether the watcher has a watch in the data table, or its last one there has fired.
    pub fn is_reported(&self, watcher: WatcherId) -> bool {
        self.watchers
            .get(watcher.0 as usize)
            .is_some_and(|state| state.is_reported)
    }

    /// Returns each slot from `first` on, with its watch if that is in the data table. A watch never changes its slot.
    /// A watcher's recursive watch and its other watches on the same path have separate slots.
    pub fn slots_from(&self, first: u32) -> impl Iterator<Item = (u32, Option<(WatcherId, &str)>)> {
        (first..self.registrations.bound()).map(|slot| (slot, self.data_watch_in(slot)))
    }

    /// Returns the watcher and the path of the registration in `slot`, if it is in the data table.
    fn data_watch_in(&self, slot: u32) -> Option<(WatcherId, &str)> {
        let registration = self.registrations.get(slot)?;
        let is_free = registration.modes == 0;
        if is_free || registration.list == RegistrationList::Child {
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

        let path_bytes = 60;
        let registration_bytes = 44;
        let watch_bytes = registration_bytes + path_bytes;
        assert_eq!(watches.memory_bytes_of(first), watch_bytes);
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
