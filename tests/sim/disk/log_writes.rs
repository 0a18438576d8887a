//! Checks which writes to a log are in flight together, and what a new process finds after the end of its log.
//!
//! Breaking one of these rules loses data only after one or two crashes at exact moments, so they apply to the calls
//! themselves.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::MemDisk;

use crate::files::Segment;

/// The durable writes to segments that the running process has in flight.
#[derive(Default)]
pub(crate) struct LogWrites {
    in_flight: Vec<LogWrite>,
}

/// A durable write to a segment.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LogWrite {
    /// The segment.
    pub path: PathBuf,
    /// The offsets of the blocks that it covers.
    pub blocks: Range<u64>,
    /// Whether the caller has announced that other writes may be in flight with it.
    pub may_overlap: bool,
    /// The bytes that it writes.
    pub bytes: Rc<[u8]>,
}

impl LogWrites {
    /// Records the start of a write.
    ///
    /// # Panics
    /// If it must wait for another write to the same log.
    pub(crate) fn on_started(&mut self, write: LogWrite) {
        let is_same_log = |other: &&LogWrite| other.path.parent() == write.path.parent();
        for earlier in self.in_flight.iter().filter(is_same_log) {
            if let Some(conflict) = write.conflict_with(earlier) {
                panic!("durability: {} is written {conflict}", write.path.display());
            }
        }
        self.in_flight.push(write);
    }

    /// Records that a write has succeeded or failed.
    pub(crate) fn on_ended(&mut self, write: &LogWrite) {
        if let Some(position) = self.in_flight.iter().position(|other| other == write) {
            self.in_flight.remove(position);
        }
    }
}

impl LogWrite {
    /// Returns why this write must not start while `earlier` is in flight.
    fn conflict_with(&self, earlier: &LogWrite) -> Option<&'static str> {
        let shares_block = self.blocks.start < earlier.blocks.end && earlier.blocks.start < self.blocks.end;
        let is_copy = self.blocks == earlier.blocks && self.bytes == earlier.bytes;
        if self.path != earlier.path {
            Some("while a write to another segment is in flight")
        } else if earlier.blocks.start == 0 {
            Some("before its header is durable")
        } else if shares_block && !is_copy {
            Some("in a block of a write that is in flight")
        } else if !self.may_overlap || !earlier.may_overlap {
            Some("by two writes at once, of which one must be alone")
        } else {
            None
        }
    }
}

/// Returns whether writing `blocks` at `offset` adds a batch to the segment at `path`. Recovery only repeats batches.
pub(crate) fn is_append(disk: &MemDisk, path: &Path, blocks: &[u8], offset: u64) -> bool {
    let bytes = disk.bytes(path).unwrap_or_default();
    Segment::open(&bytes).is_none_or(|segment| segment.is_extended_by(blocks, offset as usize))
}

/// Checks a segment to which a process appends for the first time, in the block at `offset`.
///
/// # Panics
/// If a power failure would leave a batch with records after that block. It would continue the log if the records
/// before it were logged again.
pub(crate) fn check_no_stale_batch(disk: &MemDisk, path: &Path, offset: u64) {
    disk.visit_durable(|durable_path, bytes| {
        if durable_path == path
            && let Some(segment) = Segment::open(bytes)
            && let Some(stale) = segment.first_records_after(offset as usize)
        {
            panic!(
                "durability: {} is continued at {offset}, but has an old batch at {stale}",
                path.display()
            );
        }
    });
}

#[cfg(test)]
mod tests {
    use storage::disk::BLOCK;

    use super::*;

    fn write(path: &str, numbers: Range<u64>, byte: u8) -> LogWrite {
        LogWrite {
            path: path.into(),
            blocks: numbers.start * BLOCK as u64..numbers.end * BLOCK as u64,
            may_overlap: true,
            bytes: Rc::from([byte]),
        }
    }

    fn start_all(writes: [(&str, Range<u64>); 2]) {
        let mut log_writes = LogWrites::default();
        for (path, numbers) in writes {
            log_writes.on_started(write(path, numbers, 0));
        }
    }

    #[test]
    #[should_panic(expected = "in a block of a write that is in flight")]
    fn the_slower_of_two_copies_keeps_its_blocks() {
        let mut log_writes = LogWrites::default();
        let original = write("/log/segment.1", 1..2, 0);
        log_writes.on_started(original.clone());
        log_writes.on_started(original.clone());
        log_writes.on_ended(&original);
        log_writes.on_started(write("/log/segment.1", 1..2, 1));
    }

    #[test]
    #[should_panic(expected = "in a block of a write that is in flight")]
    fn writes_in_flight_share_no_block() {
        start_all([("/log/segment.1", 1..3), ("/log/segment.1", 2..4)]);
    }

    #[test]
    #[should_panic(expected = "before its header is durable")]
    fn a_header_is_written_alone() {
        start_all([("/log/segment.1", 0..2), ("/log/segment.1", 2..3)]);
    }

    #[test]
    #[should_panic(expected = "another segment is in flight")]
    fn the_next_segment_waits_for_the_previous_one() {
        start_all([("/log/segment.1", 5..6), ("/log/segment.2", 0..2)]);
    }
}
