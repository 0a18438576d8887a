//! Lists the watches of the data table slot by slot, so that a listing can pause.

use crate::watch::{RegistrationList, WatcherId, Watches};

impl Watches {
    /// Returns whether the watcher has a watch in the data table, or its last one there has fired.
    pub fn is_reported(&self, watcher: WatcherId) -> bool {
        self.watchers.get(watcher.0 as usize).is_some_and(|state| state.is_reported)
    }

    /// Returns each slot from `first` on, with its watch if that is in the data table. A watch never changes its slot. A
    /// watcher's recursive watch and its other watches on the same path have separate slots.
    pub fn slots_from(&self, first: u32) -> impl Iterator<Item = (u32, Option<(WatcherId, &str)>)> {
        (first..).map_while(|at| {
            let slot = self.registrations.get(at)?;
            let is_listed = slot.modes != 0 && slot.list != RegistrationList::Child;
            Some((at, is_listed.then(|| (WatcherId(slot.watcher), &*self.paths[slot.path].path))))
        })
    }
}
