//! Translates between the paths that a client's user sees and the absolute paths on the wire.
//!
//! Invariant: no request reaches a znode outside the chroot. The handle rejects malformed paths before they get here.

use std::borrow::Cow;
use std::sync::Arc;

use proto::record::{MultiOp, MultiReadOp, Request};

use crate::path::SEQUENTIAL_FLAGS;

/// The znode that a client treats as its root, without a trailing slash. It is empty for the real root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chroot(Arc<str>);

impl From<Box<str>> for Chroot {
    fn from(path: Box<str>) -> Chroot {
        Chroot(path.into())
    }
}

impl Chroot {
    /// Returns the absolute path of `path`.
    pub fn absolute<'p>(&self, path: &'p str) -> Cow<'p, str> {
        match path {
            _ if self.0.is_empty() || !path.starts_with('/') || path.starts_with("//") => path.into(),
            "/" => self.0.to_string().into(),
            _ => format!("{}{path}", self.0).into(),
        }
    }

    /// Returns the path that the user sees, or `None` if `absolute` is outside the chroot.
    pub fn relative<'p>(&self, absolute: &'p str) -> Option<&'p str> {
        match absolute.strip_prefix(&*self.0)? {
            "" => Some("/"),
            below => below.starts_with('/').then_some(below),
        }
    }

    /// Returns `request` with absolute paths.
    pub fn apply<'r, 'a>(&self, request: &'r Request<'a>) -> Cow<'r, Request<'a>> {
        if self.0.is_empty() {
            return Cow::Borrowed(request);
        }
        let mut request = request.clone();
        match &mut request {
            Request::Create(r) | Request::Create2(r) | Request::CreateContainer(r) => {
                self.new_path(&mut r.path, r.flags)
            }
            Request::CreateTtl(r) => self.new_path(&mut r.path, r.flags),
            Request::Exists(r) => self.path(&mut r.path),
            Request::GetData(r) => self.path(&mut r.path),
            Request::GetAcl(r) => self.path(&mut r.path),
            Request::GetChildren(r) | Request::GetChildren2(r) => self.path(&mut r.path),
            Request::GetAllChildrenNumber(r) => self.path(&mut r.path),
            Request::Delete(r) => self.nullable_path(&mut r.path),
            Request::SetData(r) => self.nullable_path(&mut r.path),
            Request::SetAcl(r) => self.nullable_path(&mut r.path),
            Request::GetEphemerals(r) => self.nullable_path(&mut r.prefix_path),
            Request::Sync(r) => self.nullable_path(&mut r.path),
            Request::CheckWatches(r) => self.nullable_path(&mut r.path),
            Request::RemoveWatches(r) => self.nullable_path(&mut r.path),
            Request::AddWatch(r) => self.nullable_path(&mut r.path),
            Request::Multi(r) => {
                for op in r.ops.iter_mut() {
                    self.write_op(op);
                }
            }
            Request::MultiRead(r) => {
                for op in r.ops.iter_mut() {
                    self.read_op(op);
                }
            }
            // The core restores watches by itself, from absolute paths.
            Request::SetWatches(_) | Request::SetWatches2(_) => {}
            Request::CloseSession | Request::Ping | Request::Reconfig(_) => {}
            Request::Auth(_) | Request::Sasl(_) | Request::WhoAmI => {}
        }
        Cow::Owned(request)
    }

    fn write_op(&self, op: &mut MultiOp<'_>) {
        match op {
            MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => {
                self.new_path(&mut r.path, r.flags)
            }
            MultiOp::CreateTtl(r) => self.new_path(&mut r.path, r.flags),
            MultiOp::Delete(r) => self.nullable_path(&mut r.path),
            MultiOp::SetData(r) => self.nullable_path(&mut r.path),
            MultiOp::Check(r) => self.nullable_path(&mut r.path),
        }
    }

    fn read_op(&self, op: &mut MultiReadOp<'_>) {
        match op {
            MultiReadOp::GetData(r) => self.path(&mut r.path),
            MultiReadOp::GetChildren(r) => self.path(&mut r.path),
        }
    }

    fn path(&self, path: &mut Cow<'_, str>) {
        *path = self.absolute(path).into_owned().into();
    }

    fn nullable_path(&self, path: &mut Option<Cow<'_, str>>) {
        for path in path.iter_mut() {
            self.path(path);
        }
    }

    /// A sequential create of `/` keeps its slash. Without it, the new znode would be a sibling of the chroot.
    fn new_path(&self, path: &mut Option<Cow<'_, str>>, flags: i32) {
        if SEQUENTIAL_FLAGS.contains(&flags) && path.as_deref() == Some("/") {
            *path = Some(format!("{}/", self.0).into());
        } else {
            self.nullable_path(path);
        }
    }
}
