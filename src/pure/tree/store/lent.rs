//! Tracks which large values the tree holds, so that a server can tell whether a reply alone keeps one alive.
//!
//! A value is identified by its end address, which stays the same while it is being sent.
//!
//! Invariant: every large value of a node is listed. Dropping one that was lent is reported once.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::znode::Data;

/// The large values of the nodes.
#[derive(Clone, Default, Debug)]
pub struct LentValues {
    is_lent_by_end: BTreeMap<usize, bool>,
    dropped_ends: Vec<usize>,
}

impl LentValues {
    /// Returns whether a node has the value that ends at this address. If so, its drop will be reported.
    pub fn lend(&mut self, end: usize) -> bool {
        let Some(is_lent) = self.is_lent_by_end.get_mut(&end) else {
            return false;
        };
        *is_lent = true;
        true
    }

    /// Returns the end address of a lent value that the tree has dropped. Another value may have that address by now.
    #[inline]
    pub fn pop_dropped(&mut self) -> Option<usize> {
        self.dropped_ends.pop()
    }

    /// Records the data that a node has just got.
    #[inline]
    pub(super) fn on_stored(&mut self, data: Option<Data<'_>>) {
        if let Some(Data::Shared(value)) = data {
            self.is_lent_by_end.insert(value.as_ptr_range().end.addr(), false);
        }
    }

    /// Records that a node is about to drop a large value.
    pub(super) fn on_dropped(&mut self, value: &[u8]) {
        let end = value.as_ptr_range().end.addr();
        if self.is_lent_by_end.remove(&end) == Some(true) {
            self.dropped_ends.push(end);
        }
    }
}
