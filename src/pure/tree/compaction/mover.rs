//! Copies the large values and ACL lists that the clones of a tree share.
//!
//! Invariant: within one round, all clones get the same copy of an allocation.

use alloc::collections::BTreeMap;

use bytes::Bytes;

use super::region::Region;
use crate::acl::{Acl, AclList};
use crate::memory;

/// The region that a round empties, and the shared allocations that it has moved out of there.
#[derive(Debug)]
pub(crate) struct Mover {
    region: Region,
    values: Copies<Bytes>,
    lists: Copies<AclList>,
}

/// Copies, by the address of their original.
#[derive(Debug)]
struct Copies<T>(BTreeMap<usize, Copied<T>>);

#[derive(Debug)]
struct Copied<T> {
    /// Prevents another allocation from getting the same address.
    _original: T,
    copy: T,
}

impl Mover {
    /// Creates the mover of a round.
    pub(crate) fn new(region: Region) -> Mover {
        Mover {
            region,
            values: Copies(BTreeMap::new()),
            lists: Copies(BTreeMap::new()),
        }
    }

    /// Returns the region that the round empties.
    #[inline]
    pub(crate) fn region(&self) -> Region {
        self.region
    }

    /// Returns a copy of a large value.
    pub(crate) fn copy_value(&mut self, value: &Bytes) -> Bytes {
        let copy = || Bytes::copy_from_slice(value);
        if value.is_unique() {
            return copy();
        }
        self.values.of(value, value.as_ptr().addr(), copy)
    }

    /// Replaces `list` with a copy, if a part of it is in the region. Returns the number of bytes copied.
    pub(crate) fn move_list(&mut self, list: &mut AclList) -> usize {
        let region = self.region;
        let has_text_in_region = |acl: &Acl| region.contains(&*acl.scheme) || region.contains(&*acl.id);
        let is_in_region = region.contains(&list[..]) || list.iter().any(has_text_in_region);
        if !is_in_region {
            return 0;
        }

        let copy = || AclList::new(list);
        *list = if list.is_unique() {
            copy()
        } else {
            self.lists.of(list, list.as_ptr().addr(), copy)
        };
        memory::of_acl(list) as usize
    }
}

impl<T: Clone> Copies<T> {
    /// Returns the copy of `original`, which is at `address`. The first call makes it with `copy`.
    fn of(&mut self, original: &T, address: usize, copy: impl FnOnce() -> T) -> T {
        let copied = self.0.entry(address).or_insert_with(|| Copied {
            _original: original.clone(),
            copy: copy(),
        });
        copied.copy.clone()
    }
}
