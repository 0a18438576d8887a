//! The notifications that watches produce, and the lists with which a reconnecting client restores its watches.

use crate::acl::AclList;
use crate::effects::ChangeKind;
use crate::watch::{Watch, WatcherId};

/// The type of a notification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// The node was created (NodeCreated).
    Created = 1,
    /// The node was deleted (NodeDeleted).
    Deleted = 2,
    /// The node's data was set (NodeDataChanged).
    DataChanged = 3,
    /// A child was created or deleted (NodeChildrenChanged).
    ChildrenChanged = 4,
}

impl EventKind {
    /// Returns the event for the changed node itself.
    pub const fn of(change: ChangeKind) -> EventKind {
        match change {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Deleted => EventKind::Deleted,
            ChangeKind::DataChanged => EventKind::DataChanged,
        }
    }

    /// Returns the value used in a WatcherEvent.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }
}

/// A notification for one watcher.
#[derive(Clone, Copy, Debug)]
pub struct Notification<'a> {
    /// The recipient.
    pub watcher: WatcherId,
    /// The event type.
    pub kind: EventKind,
    /// The node's path.
    pub path: &'a str,
    /// The ACL to check. A watcher without READ must not be notified.
    pub acl: &'a AclList,
    /// For a quota's node, the ACL of the quota's target, in which the watcher needs READ too.
    pub target_acl: Option<&'a AclList>,
}

/// One of the path lists in a setWatches request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rewatch {
    /// Watches set by getData, or by exists on an existing node.
    Data,
    /// Watches set by exists on a missing node.
    Exist,
    /// Watches set by getChildren.
    Child,
    /// Persistent watches on single nodes.
    Persistent,
    /// Persistent watches on subtrees.
    PersistentRecursive,
}

impl Rewatch {
    /// Returns the kind of watch that the list contains.
    pub const fn watch(self) -> Watch {
        match self {
            Rewatch::Data | Rewatch::Exist => Watch::Data,
            Rewatch::Child => Watch::Child,
            Rewatch::Persistent => Watch::Persistent,
            Rewatch::PersistentRecursive => Watch::PersistentRecursive,
        }
    }
}
