//! Remembers how far the records were known to be committed, also after a crash.
//!
//! Each batch stores the commit point in its header, so recording it takes no write of its own. The empty batch of
//! [`Log::mark`] does that for the last records.
//!
//! Invariant: the result is never above what the caller has reported. It can be lower.

use super::{Log, Scan, SegmentInfo};
use crate::disk::{Disk, Wait};
use crate::error::ReadError;

/// The most segments that are searched for a commit point. The newest may have none, because it was begun before the
/// caller reported one.
const SEARCHED_SEGMENTS_MAX: usize = 3;

impl<D: Disk> Log<D> {
    /// Records that the records up to `seq` are committed. They need not have been appended yet.
    pub fn set_committed(&self, seq: u64) {
        let state = &mut *self.state.borrow_mut();
        state.committed_seq = state.committed_seq.max(seq);
    }

    /// Returns the seq up to which the durable records are known to be committed, or 0. If nothing was
    /// [reported](Log::set_committed) since the log was opened, this reads its newest segments.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn committed_seq(&self) -> Result<u64, ReadError> {
        let reported = self.state.borrow().committed_seq;
        if reported > 0 {
            return Ok(reported.min(self.durable_seq()));
        }

        let view = self.view();
        for info in self.newest_durable_segments() {
            let mut scan = Scan::open(&view, info, Wait::Async).await?;
            view.run(&mut scan, Wait::Async, |scan| scan.seek(u64::MAX)).await?;
            if scan.position.committed_seq > 0 {
                return Ok(scan.position.committed_seq);
            }
        }
        Ok(0)
    }

    /// Returns the segments to search, newest first.
    fn newest_durable_segments(&self) -> Vec<SegmentInfo> {
        let state = self.state.borrow();
        let durable = state.readable().rev().filter(|info| info.index <= state.durable.index);
        durable.take(SEARCHED_SEGMENTS_MAX).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use crate::log::tests::{open, write};
    use crate::mem::MemDisk;

    fn committed_after_crash(disk: &MemDisk) -> u64 {
        let (log, ..) = open(&disk.crash());
        block_on(log.committed_seq()).unwrap()
    }

    #[test]
    fn the_next_batch_or_mark_makes_the_commit_point_durable() {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=5);
        log.set_committed(3);
        assert_eq!(block_on(log.committed_seq()).unwrap(), 3);
        assert_eq!(committed_after_crash(&disk), 0);

        write(&log, 6..=6);
        assert_eq!(committed_after_crash(&disk), 3);

        log.set_committed(9);
        block_on(log.mark()).unwrap();
        assert_eq!(committed_after_crash(&disk), 6, "only logged records count");
    }

    #[test]
    fn a_commit_point_that_is_too_far_behind_leaves_the_earlier_one_in_effect() {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=2);
        log.set_committed(2);
        for seq in [1 << 31, (1 << 31) + 1, 1 << 32, 1 << 33] {
            log.append(seq, b"record").unwrap();
            block_on(log.sync()).unwrap();
        }
        assert_eq!(committed_after_crash(&disk), 2);
    }
}
