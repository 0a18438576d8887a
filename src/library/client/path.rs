//! Validates and joins znode paths.
//!
//! Servers answer a read of an invalid path as if the znode were missing, so the client has to check paths itself.

use std::borrow::Cow;

use proto::record::{MultiOp, Request};
use tree::code::Code;

use crate::error::ClientError;

/// The create flags that append a sequence number: persistent, ephemeral, and with a TTL.
pub(crate) const SEQUENTIAL_FLAGS: [i32; 3] = [2, 3, 6];

/// Checks that `path` starts with a slash, and has no empty, `.` or `..` component and no character that ZooKeeper
/// forbids.
///
/// # Errors
/// [`Code::BadArguments`] if the path is invalid.
pub fn validate(path: &str) -> Result<(), ClientError> {
    tree::path::validate(path).map_err(|_| ClientError::refused(Code::BadArguments, path))
}

/// Returns the path of the child `name` of `parent`, which may be the root.
pub fn join(parent: &str, name: &str) -> String {
    let parent = if parent == "/" { "" } else { parent };
    format!("{parent}/{name}")
}

/// Returns the parent of `path`. For a child of the root, this is the empty string.
#[doc(hidden)]
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Returns whether servers refuse to delete the znode at this absolute path.
#[doc(hidden)]
pub fn is_reserved(absolute: &str) -> bool {
    ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"].contains(&absolute)
}

/// Returns a path like the one that a create with `flags` produces, for validation. For a sequential create it appends
/// a digit, because a path such as `/a/` is invalid by itself but valid with its sequence number.
pub(crate) fn as_created(path: &str, flags: i32) -> Cow<'_, str> {
    if SEQUENTIAL_FLAGS.contains(&flags) {
        format!("{path}0").into()
    } else {
        path.into()
    }
}

/// Returns whether a request for a single znode has an invalid path.
pub(crate) fn is_invalid_in(request: &Request<'_>) -> bool {
    match request {
        Request::Create(record) | Request::Create2(record) | Request::CreateContainer(record) => {
            is_invalid_new(record.path.as_deref(), record.flags)
        }
        Request::CreateTtl(record) => is_invalid_new(record.path.as_deref(), record.flags),
        Request::Exists(record) => is_invalid(Some(&record.path)),
        Request::GetData(record) => is_invalid(Some(&record.path)),
        Request::GetAcl(record) => is_invalid(Some(&record.path)),
        Request::GetChildren(record) | Request::GetChildren2(record) => is_invalid(Some(&record.path)),
        Request::GetAllChildrenNumber(record) => is_invalid(Some(&record.path)),
        Request::Delete(record) => is_invalid(record.path.as_deref()),
        Request::SetData(record) => is_invalid(record.path.as_deref()),
        Request::SetAcl(record) => is_invalid(record.path.as_deref()),
        Request::Sync(record) => is_invalid(record.path.as_deref()),
        Request::CheckWatches(record) => is_invalid(record.path.as_deref()),
        Request::RemoveWatches(record) => is_invalid(record.path.as_deref()),
        Request::AddWatch(record) => is_invalid(record.path.as_deref()),
        _ => false,
    }
}

/// Returns whether an operation of a multi has an invalid path.
pub(crate) fn is_invalid_in_op(op: &MultiOp<'_>) -> bool {
    match op {
        MultiOp::Create(record) | MultiOp::Create2(record) | MultiOp::CreateContainer(record) => {
            is_invalid_new(record.path.as_deref(), record.flags)
        }
        MultiOp::CreateTtl(record) => is_invalid_new(record.path.as_deref(), record.flags),
        MultiOp::Delete(record) => is_invalid(record.path.as_deref()),
        MultiOp::SetData(record) => is_invalid(record.path.as_deref()),
        MultiOp::Check(record) => is_invalid(record.path.as_deref()),
    }
}

fn is_invalid(path: Option<&str>) -> bool {
    path.is_none_or(|path| tree::path::validate(path).is_err())
}

fn is_invalid_new(path: Option<&str>, flags: i32) -> bool {
    path.is_none_or(|path| is_invalid(Some(&as_created(path, flags))))
}
