//! The arguments of requests, and the bodies of those that a script sends without waiting for the reply.

use support::wire::{Writer, length};

pub(crate) use sim::model::request::ANY_VERSION;

/// The flags of a create.
pub(crate) const PERSISTENT: i32 = 0;
pub(crate) const EPHEMERAL: i32 = 1;
pub(crate) const SEQUENTIAL: i32 = 2;

/// Whether a read sets a watch.
pub(crate) const WATCH: bool = true;

/// The mode of addWatch, numbered as on the wire.
#[derive(Clone, Copy)]
pub(crate) enum WatchMode {
    Persistent = 0,
    Recursive = 1,
}

/// Encodes a record that has only a path, such as a sync request.
pub(crate) fn path(path: &str) -> Vec<u8> {
    Writer::new().string(path).done()
}

/// Encodes an exists, a getData or a getChildren.
pub(crate) fn read(path: &str, watch: bool) -> Vec<u8> {
    Writer::new().string(path).byte(watch.into()).done()
}

/// Encodes a create with the open ACL.
pub(crate) fn create(path: &str, data: Option<&[u8]>, flags: i32) -> Vec<u8> {
    Writer::new().string(path).buffer(data).open_acl().int(flags).done()
}

/// Encodes a setData that applies to any version.
pub(crate) fn set_data(path: &str, data: Option<&[u8]>) -> Vec<u8> {
    set_data_at_version(path, data, ANY_VERSION)
}

/// Encodes a setData that fails unless the znode has this version.
pub(crate) fn set_data_at_version(path: &str, data: Option<&[u8]>, version: i32) -> Vec<u8> {
    Writer::new().string(path).buffer(data).int(version).done()
}

/// Encodes a delete or a check that applies to any version.
pub(crate) fn any_version(path: &str) -> Vec<u8> {
    Writer::new().string(path).int(ANY_VERSION).done()
}

/// Encodes an addWatch, whose watch stays after its events.
pub(crate) fn add_watch(path: &str, mode: WatchMode) -> Vec<u8> {
    Writer::new().string(path).int(mode as i32).done()
}

/// Encodes a setWatches or a setWatches2 that asks for all changes. It has one list of paths for each kind of watch.
pub(crate) fn set_watches(lists: &[&[String]]) -> Vec<u8> {
    let after_zxid = 0;
    let mut body = Writer::new().long(after_zxid);
    for paths in lists {
        body = body.int(length(paths.len()));
        for path in *paths {
            body = body.string(path);
        }
    }
    body.done()
}
