//! A file to verify. It can be passed to another thread, also if its disk is in memory.

use std::ops::Range;
use std::path::Path;

use rustix::io::Errno;

use super::direct::{DirectReader, TOO_SHORT};
use super::error::{VerifyError, damaged, failed};
use crate::disk::{Contents, ScrubTarget};

/// A file that is being verified.
pub(super) enum Reader<'a> {
    OnDisk(DirectReader<'a>),
    InMemory { path: &'a Path, bytes: &'a [u8] },
}

impl ScrubTarget {
    /// Opens the file, of which nothing after `end` will be requested.
    pub(super) fn open<'a>(
        &'a self,
        end: Option<u64>,
        on_read: &'a mut dyn FnMut(u64),
    ) -> Result<Reader<'a>, VerifyError> {
        match &self.contents {
            Contents::OnDisk => DirectReader::open(&self.path, end, on_read).map(Reader::OnDisk),
            Contents::InMemory(bytes) => Ok(Reader::InMemory {
                path: &self.path,
                bytes,
            }),
            Contents::Missing => Err(failed(&self.path, 0, Errno::NOENT.into())),
        }
    }
}

impl Reader<'_> {
    /// Returns the length that the file had when it was opened.
    pub(crate) fn file_len(&self) -> u64 {
        match self {
            Reader::OnDisk(file) => file.file_len(),
            Reader::InMemory { bytes, .. } => bytes.len() as u64,
        }
    }

    /// Returns the bytes in `range`.
    pub(crate) fn read(&mut self, range: Range<u64>) -> Result<&[u8], VerifyError> {
        match self {
            Reader::OnDisk(file) => file.read(range),
            Reader::InMemory { path, bytes } if range.end > bytes.len() as u64 => {
                Err(damaged(path, bytes.len() as u64, TOO_SHORT))
            }
            Reader::InMemory { bytes, .. } => {
                Ok(bytes.get(range.start as usize..range.end as usize).unwrap_or_default())
            }
        }
    }
}
