//! One batch of a window, from the start of its write until it is stored.
//!
//! Invariant: a copy has the same bytes and the same offset as the original. The blocks therefore hold the batch
//! whichever of the two reaches the disk last, and also if a crash tears that one.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use probe::Probe;

use crate::disk::DiskFile;
use crate::log::chunk::{Chunk, Extent};

/// The longest write that can be sent again. Its bytes are kept for that. A longer one is more likely to be limited by
/// the disk's bandwidth, which a copy would only use up.
pub(super) const RESEND_LEN_MAX: usize = 64 << 10;

/// Which write has stored a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrittenBy {
    /// The batch had no copy.
    OnlyWrite,
    /// The original has ended before its copy.
    Original,
    /// The copy has ended before the original.
    Copy,
}

/// A write in flight.
pub(super) type Write<'a> = Pin<Box<dyn Future<Output = io::Result<()>> + 'a>>;

/// A batch whose write has started.
pub(super) struct Batch<'a, F: DiskFile, T> {
    pub extent: Extent,
    pub gap_bytes: u64,
    pub tag: T,
    file: Rc<F>,
    file_offset: u64,
    /// The bytes for a copy, or `None` if there will be no further one.
    bytes: Option<Vec<u8>>,
    original: Option<Write<'a>>,
    copy: Option<Write<'a>>,
    written_by: Option<WrittenBy>,
}

impl<'a, F: DiskFile + 'a, T> Batch<'a, F, T> {
    /// Starts to write the first `len` bytes of a sealed chunk.
    pub(crate) fn start(chunk: Chunk<F>, len: usize, tag: T) -> Self {
        let bytes = (len <= RESEND_LEN_MAX).then(|| chunk.buffer.as_ref()[..len].to_vec());
        Batch {
            extent: chunk.extent(),
            gap_bytes: chunk.gap(),
            tag,
            file: Rc::clone(&chunk.file),
            file_offset: chunk.file_offset,
            bytes,
            original: Some(write(chunk.file, chunk.buffer, len, chunk.file_offset)),
            copy: None,
            written_by: None,
        }
    }

    /// Returns which write has stored the batch, or `None` if none has yet.
    pub(crate) fn written_by(&self) -> Option<WrittenBy> {
        self.written_by
    }

    /// Returns whether a copy can start.
    pub(crate) fn can_resend(&self) -> bool {
        self.bytes.is_some() && self.file.can_overlap()
    }

    /// Starts the copy, which must be [possible](Batch::can_resend).
    pub(crate) fn resend(&mut self) {
        let bytes = self.bytes.take().expect("a batch has one copy");
        let mut buffer = self.file.buffer(bytes.len());
        buffer.as_mut()[..bytes.len()].copy_from_slice(&bytes);
        self.copy = Some(write(Rc::clone(&self.file), buffer, bytes.len(), self.file_offset));
    }

    /// Polls the writes. When the first ends, returns which that was, and hands over the other. It is pending afterwards.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(WrittenBy, Option<Write<'a>>)>> {
        let (by, straggler) = if poll_slot(&mut self.original, context)?.is_ready() {
            match self.copy.take() {
                None => (WrittenBy::OnlyWrite, None),
                copy => (WrittenBy::Original, copy),
            }
        } else if poll_slot(&mut self.copy, context)?.is_ready() {
            (WrittenBy::Copy, self.original.take())
        } else {
            return Poll::Pending;
        };

        Probe::CopyOfWriteWins.reach_if(by == WrittenBy::Copy);
        Probe::CopyOfWriteLoses.reach_if(by == WrittenBy::Original);
        self.bytes = None;
        self.written_by = Some(by);
        Poll::Ready(Ok((by, straggler)))
    }
}

fn write<'a, F: DiskFile + 'a>(file: Rc<F>, buffer: F::Buffer, len: usize, offset: u64) -> Write<'a> {
    Box::pin(async move { file.write_overlapping(buffer, len, offset).await })
}

/// Polls the write in `slot`, and removes it when it ends. An empty slot is pending.
fn poll_slot(slot: &mut Option<Write<'_>>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    let Some(write) = slot else { return Poll::Pending };
    let result = write.as_mut().poll(context);
    if result.is_ready() {
        *slot = None;
    }
    result
}
