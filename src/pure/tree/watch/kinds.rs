//! The kinds of watches, and the lists and modes under which they are registered.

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
    pub(super) const fn lists_and_modes(self) -> &'static [(RegistrationList, u8)] {
        match self {
            WatcherType::Children => &[(RegistrationList::Child, ONE_SHOT)],
            WatcherType::Data => &[(RegistrationList::Data, ONE_SHOT)],
            WatcherType::Any => &[
                (RegistrationList::Data, ALL_MODES),
                (RegistrationList::Child, ALL_MODES),
                (RegistrationList::Recursive, ALL_MODES),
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
pub(super) enum RegistrationList {
    Data,
    Child,
    Recursive,
}

pub(super) const LIST_COUNT: usize = 3;

/// Mode bit of a one-shot watch, which is removed when it fires.
pub(super) const ONE_SHOT: u8 = 1;
/// Mode bit of a watch that remains after it fires.
pub(super) const PERSISTENT: u8 = 2;
pub(super) const ALL_MODES: u8 = ONE_SHOT | PERSISTENT;
