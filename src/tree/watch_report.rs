//! Reports for the `wchp` and `wchc` commands: the data table by path and by watcher.
//!
//! As in ZooKeeper, a report takes time proportional to the number of watches, so these commands are not allowed by
//! default.

use alloc::vec::Vec;

use crate::watch::{NONE, RegistrationList, WatcherId, Watches};

impl Watches {
    /// Reports each path in the data table with its watchers, for the `wchp` command.
    pub fn by_path(&self, mut report: impl FnMut(&str, &[WatcherId])) {
        let mut watchers = Vec::new();
        for (_, entry) in self.paths.slots().filter(|(_, entry)| entry.data_watchers > 0) {
            watchers.clear();
            for list in [RegistrationList::Data, RegistrationList::Recursive] {
                let mut at = entry.heads[list as usize];
                while at != NONE {
                    watchers.push(WatcherId(self.registrations[at].watcher));
                    at = self.registrations[at].path_next;
                }
            }
            watchers.sort_unstable();
            watchers.dedup();
            report(&entry.path, &watchers);
        }
    }

    /// Reports each watcher with its paths in the data table, for the `wchc` command.
    pub fn by_watcher(&self, mut report: impl FnMut(WatcherId, &[&str])) {
        for (id, watcher) in (0..).zip(&self.watchers).filter(|(_, watcher)| watcher.data_paths > 0) {
            let mut paths = Vec::new();
            let mut at = watcher.head;
            while at != NONE {
                let registration = &self.registrations[at];
                if registration.list != RegistrationList::Child {
                    paths.push(&*self.paths[registration.path].path);
                }
                at = registration.own_next;
            }
            paths.sort_unstable();
            paths.dedup();
            report(WatcherId(id), &paths);
        }
    }
}
