//! Encodes the records of the most common requests. The request header is not included.

use super::Writer;

/// Encodes a `create` or `create2` request with the open ACL. `flags` is a [`create_mode`](super::create_mode).
pub fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    Writer::new()
        .string(path)
        .buffer(Some(data))
        .open_acl()
        .int(flags)
        .done()
}

/// Encodes a `delete` request that expects `version`.
pub fn delete(path: &str, version: i32) -> Vec<u8> {
    Writer::new().string(path).int(version).done()
}

/// Encodes a `setData` request that expects `version`.
pub fn set_data(path: &str, data: &[u8], version: i32) -> Vec<u8> {
    Writer::new().string(path).buffer(Some(data)).int(version).done()
}

/// Encodes an `exists`, `getData` or `getChildren` request.
pub fn read(path: &str, watch: bool) -> Vec<u8> {
    Writer::new().string(path).byte(watch.into()).done()
}

/// Encodes a request that consists of a path, such as `sync` or `getACL`.
pub fn path(path: &str) -> Vec<u8> {
    Writer::new().string(path).done()
}
