//! Chooses single writes and changes of watches, which are sent alone or in a multi.

use super::Requests;
use crate::model::acl::Acl;
use crate::model::request::{ANY_VERSION, Action, Dialect, Mode, Op, WatchSelector};

/// The percentage of `setACL` requests that restore the open ACL.
const OPEN_ACL_PERCENT: usize = 40;
/// The percentage of deletes that are recursive, with Keeper's extensions.
const RECURSIVE_DELETE_PERCENT: usize = 40;
/// The percentage of deletes that try to remove `/zookeeper`.
const SYSTEM_DELETE_PERCENT: usize = 1;
/// The percentage of single creates that use `CreateIfNotExists`, with Keeper's extensions.
const IF_NOT_EXISTS_PERCENT: usize = 30;
/// The percentage of sequential znodes that are made ephemeral. Containers always are.
const EPHEMERAL_SEQUENTIAL_PERCENT: usize = 50;
/// The percentage of persistent watches that are recursive.
const RECURSIVE_WATCH_PERCENT: usize = 50;

impl Requests {
    /// Creates a znode of any mode. The path is sometimes made invalid.
    pub(super) fn create(&mut self, path: &str) -> Op {
        let create = self.new_znode(path);
        let path = self.maybe_invalid(path);
        Op::new(&path, self.create_action(create, IF_NOT_EXISTS_PERCENT))
    }

    /// Creates a sequential znode below one of a few parents.
    pub(super) fn create_sequential(&mut self) -> Op {
        let mut create = self.new_znode("/s");
        create.is_sequential = true;
        if create.mode == Mode::Container || self.random.chance(EPHEMERAL_SEQUENTIAL_PERCENT) {
            create.mode = Mode::Ephemeral;
        }
        let prefix = self.random.pick(&["/s", "/s", "/p0/s", "/q/s", "/q/"]);
        Op::new(prefix, Action::Create(create))
    }

    /// Writes a new value. The version is sometimes wrong, and the path sometimes invalid.
    pub(super) fn set_data(&mut self, path: &str) -> Op {
        let action = Action::SetData {
            data: self.data(),
            version: self.version(path),
        };
        Op::new(&self.maybe_invalid(path), action)
    }

    /// Sets a random ACL, or restores the open one.
    pub(super) fn set_acl(&mut self, path: &str) -> Op {
        let acl = if self.random.chance(OPEN_ACL_PERCENT) {
            Acl::open()
        } else {
            self.acl(self.workload.acl_percent * 2)
        };
        let version = self.choose_version(self.stats.get(path).map(|stat| stat.aversion));
        Op::new(path, Action::SetAcl { acl, version })
    }

    /// Deletes a znode, or its subtree with Keeper's extensions. The version or the limit may prevent that.
    pub(super) fn delete(&mut self, path: &str) -> Op {
        let is_recursive = self.dialect == Dialect::All && self.random.chance(RECURSIVE_DELETE_PERCENT);
        let action = if is_recursive {
            Action::RemoveRecursive {
                limit: self.random.pick(&[0, 1, 2, 3, 6, 1000, u32::MAX, u32::MAX]),
            }
        } else {
            Action::Delete {
                version: self.version(path),
            }
        };
        let path = if self.random.chance(SYSTEM_DELETE_PERCENT) {
            "/zookeeper"
        } else {
            path
        };
        Op::new(path, action)
    }

    /// Like [`delete`](Requests::delete), without a version or a limit.
    pub(super) fn delete_any_version(&mut self, path: &str) -> Op {
        if self.dialect == Dialect::All && self.random.chance(RECURSIVE_DELETE_PERCENT) {
            Op::new(path, Action::RemoveRecursive { limit: u32::MAX })
        } else {
            Op::new(path, Action::Delete { version: ANY_VERSION })
        }
    }

    /// Adds a persistent watch, or checks or removes watches.
    pub(super) fn change_watches(&mut self, path: &str) -> Op {
        let selector = self.random.pick(&WatchSelector::ALL);
        // Half of the changes are removals.
        let action = match self.random.below(4) {
            0 => Action::AddWatch {
                is_recursive: self.random.chance(RECURSIVE_WATCH_PERCENT),
            },
            1 => Action::CheckWatches(selector),
            _ => Action::RemoveWatches(selector),
        };
        Op::new(self.maybe_root(path), action)
    }
}
