//! Records that add, check and remove watches, and the watch notification.
//!
//! Null paths and lists decode successfully. The server handles each case as ZooKeeper does.

use std::borrow::Cow;

use crate::jute::records;

/// Paths to watch. If a list is null, ZooKeeper processes the lists before it and then fails.
pub type WatchList<'a> = Option<Vec<Option<Cow<'a, str>>>>;

records! {
    /// Registers a persistent watch, which remains after it fires.
    AddWatchRequest<'a> {
        /// The node, which need not exist. Null is treated as a distinct path.
        path: Option<Cow<'a, str>>,
        /// 0 persistent, 1 persistent and recursive.
        mode: i32,
    }

    /// Checks whether the connection has a watch. If not, the reply is NOWATCHER.
    CheckWatchesRequest<'a> {
        /// The exact path of the watch. Null is treated as a distinct path.
        path: Option<Cow<'a, str>>,
        /// 1 children, 2 data, 3 any, 4 persistent, 5 persistent recursive.
        watcher_type: i32,
    }

    /// Removes the connection's watches of one type from a path.
    RemoveWatchesRequest<'a> {
        /// The exact path of the watch. Null is treated as a distinct path.
        path: Option<Cow<'a, str>>,
        /// 1 children, 2 data, 3 any, 4 persistent, 5 persistent recursive.
        watcher_type: i32,
    }

    /// Restores a client's one-shot watches after a reconnect.
    SetWatches<'a> {
        /// The last zxid the client had seen.
        relative_zxid: i64,
        /// Watches set by getData, or by exists on an existing node.
        data_watches: WatchList<'a>,
        /// Watches set by exists on a missing node.
        exist_watches: WatchList<'a>,
        /// Watches set by getChildren and getChildren2.
        child_watches: WatchList<'a>,
    }

    /// Restores a client's one-shot and persistent watches after a reconnect.
    SetWatches2<'a> {
        /// The last zxid the client had seen.
        relative_zxid: i64,
        /// Watches set by getData, or by exists on an existing node.
        data_watches: WatchList<'a>,
        /// Watches set by exists on a missing node.
        exist_watches: WatchList<'a>,
        /// Watches set by getChildren and getChildren2.
        child_watches: WatchList<'a>,
        /// Watches set by addWatch with mode 0.
        persistent_watches: WatchList<'a>,
        /// Watches set by addWatch with mode 1.
        persistent_recursive_watches: WatchList<'a>,
    }

    /// A watch has fired. Follows a reply header with `xid::NOTIFICATION`.
    WatcherEvent<'a> {
        /// 1 created, 2 deleted, 3 data changed, 4 children changed. Clients generate further types locally (-1 and 5
        /// to 7).
        event: i32,
        /// Always `STATE_SYNC_CONNECTED` from a server.
        state: i32,
        /// The changed path.
        path: Cow<'a, str>,
    }
}

impl<'a> WatcherEvent<'a> {
    /// The only connection state a server reports.
    pub const STATE_SYNC_CONNECTED: i32 = 3;

    /// Creates an event of type `event` for `path`.
    pub fn new(event: i32, path: &'a str) -> WatcherEvent<'a> {
        WatcherEvent {
            event,
            state: WatcherEvent::STATE_SYNC_CONNECTED,
            path: Cow::Borrowed(path),
        }
    }
}
