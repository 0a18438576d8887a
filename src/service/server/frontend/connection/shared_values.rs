//! Counts the memory of a large value once, however many outboxes refer to it, and not at all while the tree holds
//! it anyway.
//!
//! A value is identified by its end address, which stays the same while it is being sent.
//!
//! Invariant: a counted value is kept alive here, so that no other value can get its address.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use net::buffer::ReplyBuffer;
use tree::LentValues;

/// The large values in the outboxes of one frontend.
#[derive(Default)]
pub(super) struct SharedValues {
    by_end: BTreeMap<usize, Counted>,
    /// The total length of the values of each [`Source`].
    bytes: [usize; 3],
    /// The values that have not been looked up in the tree yet.
    new_ends: Vec<usize>,
}

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It was encoded for a reply, or has not been looked up yet.
    Built,
    /// The tree holds it.
    Lent,
    /// The tree has dropped it, so only replies keep it alive.
    Dropped,
}

struct Counted {
    /// The longest part of the value that any outbox has had.
    value: Bytes,
    references: usize,
    source: Source,
}

/// The values that are counted for one outbox.
#[derive(Default)]
pub(super) struct ValueRefs {
    /// Their end addresses, in the order of the outbox.
    ends: VecDeque<usize>,
    /// The number of values that the outbox had sent before the first of them.
    sent_before: usize,
}

impl SharedValues {
    /// Returns the total length of the distinct values from `source`.
    #[inline]
    pub(crate) fn bytes(&self, source: Source) -> usize {
        self.bytes[source as usize]
    }

    /// Returns whether an outbox has `value`, or the rest of it.
    pub(crate) fn contains(&self, value: &[u8]) -> bool {
        self.by_end.contains_key(&value.as_ptr_range().end.addr())
    }

    /// Returns whether no value is counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_end.is_empty()
    }

    /// Returns the length of a buffer's values that the tree has dropped.
    pub(crate) fn dropped_bytes_of(&self, refs: &ValueRefs) -> usize {
        let values = refs.ends.iter().map(|end| &self.by_end[end]);
        let dropped = values.filter(|counted| counted.source == Source::Dropped);
        dropped.map(|counted| counted.value.len()).sum()
    }

    /// Finds out which values the tree has dropped, and which of the new ones it holds.
    #[inline]
    pub(crate) fn compare_with(&mut self, tree: &mut LentValues) {
        while let Some(end) = tree.pop_dropped() {
            self.reclassify(end, Source::Lent, Source::Dropped);
        }
        while let Some(end) = self.new_ends.pop() {
            if self.by_end.contains_key(&end) && tree.lend(end) {
                self.reclassify(end, Source::Built, Source::Lent);
            }
        }
    }

    /// Accounts for the values that have entered or left an outbox since the last call.
    #[inline]
    pub(crate) fn update(&mut self, refs: &mut ValueRefs, outbox: &ReplyBuffer) {
        if !refs.ends.is_empty() || outbox.shared_values().len() > 0 {
            self.recount(refs, outbox);
        }
    }

    /// Stops counting the values of a buffer that is discarded.
    #[inline]
    pub(crate) fn forget(&mut self, refs: &mut ValueRefs) {
        refs.sent_before = 0;
        while let Some(end) = refs.ends.pop_front() {
            self.remove(end);
        }
    }

    fn recount(&mut self, refs: &mut ValueRefs, outbox: &ReplyBuffer) {
        let sent = refs.ends.len().min(outbox.sent_values() - refs.sent_before);
        for end in refs.ends.drain(..sent) {
            self.remove(end);
        }
        refs.sent_before = outbox.sent_values();
        for value in outbox.shared_values().skip(refs.ends.len()) {
            refs.ends.push_back(self.add(value));
        }
    }

    /// Counts a reference, and returns the value's end address.
    fn add(&mut self, value: &Bytes) -> usize {
        let end = value.as_ptr_range().end.addr();
        let counted = self.by_end.entry(end).or_insert_with(|| {
            self.new_ends.push(end);
            Counted {
                value: Bytes::new(),
                references: 0,
                source: Source::Built,
            }
        });
        counted.references += 1;
        if value.len() > counted.value.len() {
            self.bytes[counted.source as usize] += value.len() - counted.value.len();
            counted.value = value.clone();
        }
        end
    }

    fn reclassify(&mut self, end: usize, from: Source, to: Source) {
        if let Some(counted) = self.by_end.get_mut(&end)
            && counted.source == from
        {
            counted.source = to;
            self.bytes[from as usize] -= counted.value.len();
            self.bytes[to as usize] += counted.value.len();
        }
    }

    fn remove(&mut self, end: usize) {
        let counted = self.by_end.get_mut(&end).expect("the value was added");
        counted.references -= 1;
        if counted.references == 0 {
            self.bytes[counted.source as usize] -= counted.value.len();
            self.by_end.remove(&end);
        }
    }
}
