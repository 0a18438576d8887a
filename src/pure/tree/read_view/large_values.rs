//! Counts the large values that saved states share with the tree and with each other.
//!
//! Invariant: a value is counted once, and only after the tree has dropped it. It is identified by its address, which
//! no other value can get while a state refers to it.

use alloc::collections::BTreeMap;

use bytes::Bytes;

/// The large values of all saved states.
#[derive(Clone, Default, Debug)]
pub(super) struct LargeValues {
    by_address: BTreeMap<usize, Value>,
    bytes: usize,
}

#[derive(Clone, Default, Debug)]
struct Value {
    references: usize,
    /// The value's length, or 0 while the tree still has it.
    counted_bytes: usize,
}

impl LargeValues {
    /// Returns the length of the values that only saved states keep.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a state refers to this value.
    pub(crate) fn contains(&self, data: &Bytes) -> bool {
        self.by_address.contains_key(&data.as_ptr().addr())
    }

    /// Adds a reference to a value that the tree has.
    pub(crate) fn add(&mut self, data: &Bytes) {
        self.by_address.entry(data.as_ptr().addr()).or_default().references += 1;
    }

    /// Undoes [`add`](LargeValues::add).
    pub(crate) fn remove(&mut self, data: &Bytes) {
        let address = data.as_ptr().addr();
        let value = self.by_address.get_mut(&address).expect("the value was added");
        value.references -= 1;
        if value.references == 0 {
            self.bytes -= value.counted_bytes;
            self.by_address.remove(&address);
        }
    }

    /// Counts a value that the tree is about to drop, if a state refers to it.
    pub(crate) fn on_dropped(&mut self, data: &Bytes) {
        if let Some(value) = self.by_address.get_mut(&data.as_ptr().addr()) {
            self.bytes = self.bytes - value.counted_bytes + data.len();
            value.counted_bytes = data.len();
        }
    }
}
