//! A mapped file of the in-memory disk. It is a plain copy, or a real memory map if the file has unreadable pages,
//! because only the kernel can detect an access to one.

use std::io;
use std::ops::Deref;

use crate::disk::DiskMap;
use crate::sys::map::ReadMap;

/// The bytes of a whole file of a [`MemDisk`](super::MemDisk), as they were when it was mapped.
#[derive(Debug)]
pub struct MemMap {
    bytes: Bytes,
}

#[derive(Debug)]
enum Bytes {
    Whole(Vec<u8>),
    Lossy(ReadMap),
}

impl MemMap {
    /// Creates a map of `bytes` in which the pages at the offsets `lost` are unreadable.
    pub(super) fn new(bytes: &[u8], lost: &[usize]) -> io::Result<MemMap> {
        let bytes = match lost {
            [] => Bytes::Whole(bytes.to_vec()),
            lost => Bytes::Lossy(ReadMap::with_losses(bytes, lost)?),
        };
        Ok(MemMap { bytes })
    }
}

/// An empty file.
impl Default for MemMap {
    fn default() -> MemMap {
        MemMap {
            bytes: Bytes::Whole(Vec::new()),
        }
    }
}

impl Deref for MemMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.bytes {
            Bytes::Whole(bytes) => bytes,
            Bytes::Lossy(map) => map,
        }
    }
}

impl DiskMap for MemMap {
    fn lost(&self) -> Option<u64> {
        match &self.bytes {
            Bytes::Whole(_) => None,
            Bytes::Lossy(map) => map.lost(),
        }
    }
}
