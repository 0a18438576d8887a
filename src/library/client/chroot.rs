//! Translates between the paths that a client's user sees and the absolute paths on the wire.
//!
//! Invariant: no request reaches a znode outside the chroot. The handle rejects malformed paths before they get here.

use std::borrow::Cow;
use std::sync::Arc;

use proto::record::{MultiOp, MultiReadOp, Request};

use crate::path::SEQUENTIAL_FLAGS;

/// The znode that a client treats as its root, without a trailing slash. It is empty for the real root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chroot {
    root: Arc<str>,
}

impl From<Box<str>> for Chroot {
    fn from(path: Box<str>) -> Chroot {
        Chroot { root: path.into() }
    }
}

impl Chroot {
    /// Returns the absolute path of `path`.
    pub(crate) fn absolute<'p>(&self, path: &'p str) -> Cow<'p, str> {
        let is_malformed = !path.starts_with('/') || path.starts_with("//");
        if self.root.is_empty() || is_malformed {
            path.into()
        } else if path == "/" {
            self.root.to_string().into()
        } else {
            format!("{}{path}", self.root).into()
        }
    }

    /// Returns the path that the user sees, or `None` if `absolute` is outside the chroot.
    pub(crate) fn relative<'p>(&self, absolute: &'p str) -> Option<&'p str> {
        match absolute.strip_prefix(&*self.root)? {
            "" => Some("/"),
            below => below.starts_with('/').then_some(below),
        }
    }

    /// Returns `request` with absolute paths.
    pub(crate) fn apply<'r, 'a>(&self, request: &'r Request<'a>) -> Cow<'r, Request<'a>> {
        if self.root.is_empty() {
            return Cow::Borrowed(request);
        }
        let mut request = request.clone();
        match &mut request {
            Request::Create(record) | Request::Create2(record) | Request::CreateContainer(record) => {
                self.prefix_created(&mut record.path, record.flags);
            }
            Request::CreateTtl(record) => self.prefix_created(&mut record.path, record.flags),
            Request::Exists(record) => self.prefix(&mut record.path),
            Request::GetData(record) => self.prefix(&mut record.path),
            Request::GetAcl(record) => self.prefix(&mut record.path),
            Request::GetChildren(record) | Request::GetChildren2(record) => self.prefix(&mut record.path),
            Request::GetAllChildrenNumber(record) => self.prefix(&mut record.path),
            Request::Delete(record) => self.prefix_nullable(&mut record.path),
            Request::SetData(record) => self.prefix_nullable(&mut record.path),
            Request::SetAcl(record) => self.prefix_nullable(&mut record.path),
            Request::GetEphemerals(record) => self.prefix_nullable(&mut record.prefix_path),
            Request::Sync(record) => self.prefix_nullable(&mut record.path),
            Request::CheckWatches(record) => self.prefix_nullable(&mut record.path),
            Request::RemoveWatches(record) => self.prefix_nullable(&mut record.path),
            Request::AddWatch(record) => self.prefix_nullable(&mut record.path),
            Request::Multi(record) => {
                for op in &mut record.ops {
                    self.prefix_write_op(op);
                }
            }
            Request::MultiRead(record) => {
                for op in &mut record.ops {
                    self.prefix_read_op(op);
                }
            }
            // The core restores watches by itself, from absolute paths.
            Request::SetWatches(_) | Request::SetWatches2(_) => {}
            Request::CloseSession | Request::Ping | Request::Reconfig(_) => {}
            Request::Auth(_) | Request::Sasl(_) | Request::WhoAmI => {}
        }
        Cow::Owned(request)
    }

    fn prefix_write_op(&self, op: &mut MultiOp<'_>) {
        match op {
            MultiOp::Create(record) | MultiOp::Create2(record) | MultiOp::CreateContainer(record) => {
                self.prefix_created(&mut record.path, record.flags);
            }
            MultiOp::CreateTtl(record) => self.prefix_created(&mut record.path, record.flags),
            MultiOp::Delete(record) => self.prefix_nullable(&mut record.path),
            MultiOp::SetData(record) => self.prefix_nullable(&mut record.path),
            MultiOp::Check(record) => self.prefix_nullable(&mut record.path),
        }
    }

    fn prefix_read_op(&self, op: &mut MultiReadOp<'_>) {
        match op {
            MultiReadOp::GetData(record) => self.prefix(&mut record.path),
            MultiReadOp::GetChildren(record) => self.prefix(&mut record.path),
        }
    }

    fn prefix(&self, path: &mut Cow<'_, str>) {
        *path = self.absolute(path).into_owned().into();
    }

    fn prefix_nullable(&self, path: &mut Option<Cow<'_, str>>) {
        if let Some(path) = path {
            self.prefix(path);
        }
    }

    /// Makes the path of a create absolute. A sequential create of `/` keeps its slash, because otherwise the new znode
    /// would be a sibling of the chroot.
    fn prefix_created(&self, path: &mut Option<Cow<'_, str>>, flags: i32) {
        if SEQUENTIAL_FLAGS.contains(&flags) && path.as_deref() == Some("/") {
            *path = Some(format!("{}/", self.root).into());
        } else {
            self.prefix_nullable(path);
        }
    }
}
