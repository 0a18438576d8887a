//! The client's traversal of a subtree.

pub use client::internal::owned_acl;
pub(crate) use client::internal::reported_kind;
pub(crate) use client::internal::walk::{Visit, Walk, WalkDetail, WalkStep, order};
