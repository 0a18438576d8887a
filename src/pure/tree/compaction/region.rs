//! Divides the address space into interleaved regions, which compaction empties one after another.

const REGION_COUNT: usize = 8;

/// The length of a region's stripes. It is that of the allocator's largest page, so that few pages are in two regions.
const STRIPE_BYTES: usize = 4 << 20;

/// Every [`REGION_COUNT`]th stripe of the address space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Region(usize);

impl Region {
    pub(crate) const FIRST: Region = Region(0);
    pub(crate) const LAST: Region = Region(REGION_COUNT - 1);

    /// Returns the regions, which together cover every address.
    pub(crate) fn all() -> impl Iterator<Item = Region> {
        (0..REGION_COUNT).map(Region)
    }

    /// Returns whether `value` has memory, which begins in this region.
    #[inline]
    pub(crate) fn contains<T: ?Sized>(self, value: &T) -> bool {
        let address = core::ptr::from_ref(value).addr();
        size_of_val(value) > 0 && address / STRIPE_BYTES % REGION_COUNT == self.0
    }
}
