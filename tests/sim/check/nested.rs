//! A small subtree, and the requests for it. They include ClickHouse Keeper's operations. All other znodes that clients
//! write are children of the root.

use std::ops::Range;

use super::{Path, ROOT};

/// The znodes of the subtree, level by level. The first is a child of the root.
pub const NESTED: Range<Path> = 100..101 + FAN_OUT + FAN_OUT * FAN_OUT;
/// The most children of a znode.
const FAN_OUT: Path = 3;
/// The most operations in a batch.
pub const OPS_MAX: usize = 5;
/// The most edits of a batch. It can delete every znode, and each one that it has created.
const EDITS_MAX: usize = (NESTED.end - NESTED.start) as usize + 2 * OPS_MAX;

/// Returns the parent of a znode.
pub fn parent(path: Path) -> Path {
    if NESTED.contains(&path) && path > NESTED.start {
        NESTED.start + (path - NESTED.start - 1) / FAN_OUT
    } else {
        ROOT
    }
}

/// Returns a znode and then its ancestors, up to the root.
pub fn ancestry(path: Path) -> impl Iterator<Item = Path> {
    std::iter::successors(Some(path), |path| (*path != ROOT).then(|| parent(*path)))
}

/// One request for the subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// How the operations are sent.
    pub form: Form,
    /// The operations, each with its znode.
    pub ops: ShortList<(Op, Path), OPS_MAX>,
}

/// How the operations of a batch are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// The only operation is the request.
    Alone,
    /// In a multi.
    Multi,
    /// In a multiRead, this many times.
    MultiRead(u16),
}

/// An operation of a batch. A version of -1 matches any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the protocol defines them")]
pub enum Op {
    Create { is_ephemeral: bool },
    CreateIfNotExists { is_ephemeral: bool },
    Set,
    Delete,
    RemoveRecursive { limit: u32 },
    Check { version: i32 },
    CheckNotExists { version: i32 },
    Exists,
    Get,
    List,
    ListWithStat,
    FilteredList { filter: Filter, watches: bool },
}

/// The children that a filtered list returns, numbered as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the protocol defines them")]
pub enum Filter {
    All,
    Persistent,
    Ephemeral,
}

/// What a transaction does to the subtree, in order. A byte holds each znode, which keeps all summaries small.
pub type Edits = ShortList<(Edit, u8), EDITS_MAX>;

/// What an operation of a transaction does to its znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Edit {
    /// Sets its value, and creates it if necessary.
    Set,
    /// Creates it for the writer's session.
    CreateEphemeral,
    /// Deletes it.
    Delete,
}

/// A list of at most `N` items that is `Copy`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ShortList<T, const N: usize>([Option<T>; N]);

impl Batch {
    /// Returns the operations as they are sent.
    pub fn sent_ops(self) -> impl Iterator<Item = (Op, Path)> {
        let repeats = if let Form::MultiRead(repeats) = self.form { repeats } else { 1 };
        (0..repeats).flat_map(move |_| self.ops.items())
    }

    /// Returns whether the leader must order the batch.
    pub fn is_write(self) -> bool {
        let is_read = |op| matches!(op, Op::Exists | Op::Get | Op::List | Op::ListWithStat | Op::FilteredList { .. });
        !self.ops.items().any(|(op, _)| is_read(op))
    }

    /// Returns the znode on which the batch sets a child watch.
    pub fn watched(self) -> Option<Path> {
        self.ops.items().find_map(|(op, path)| matches!(op, Op::FilteredList { watches: true, .. }).then_some(path))
    }
}

impl Op {
    /// Returns whether the result ends with the znode's metadata.
    pub fn returns_stat(self) -> bool {
        matches!(self, Op::Set | Op::Exists | Op::Get | Op::ListWithStat | Op::FilteredList { .. })
    }
}

impl<T, const N: usize> ShortList<T, N> {
    /// Returns the items in order.
    pub fn items(self) -> impl Iterator<Item = T> {
        self.0.into_iter().flatten()
    }
}

impl<T, const N: usize> FromIterator<T> for ShortList<T, N> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut items = items.into_iter().fuse();
        let list = ShortList(std::array::from_fn(|_| items.next()));
        assert!(items.next().is_none(), "the list has more than {N} items");
        list
    }
}

impl<T: Copy + std::fmt::Debug, const N: usize> std::fmt::Debug for ShortList<T, N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.items()).finish()
    }
}
