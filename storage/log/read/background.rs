//! Reads the log without blocking the executor. A mapped page may have to come from the disk, so mapping a segment and
//! every access to it run through [`Disk::unblock`].
//!
//! The other thread works on a copy of the scan, which keeps the segment mapped and pinned. Meanwhile the log may be
//! purged, truncated or closed, so its state is checked again before records are returned.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::{Located, Log, LogCursor, LogView, Scan};
use crate::disk::{Disk, DiskMap, UNREADABLE, Wait};
use crate::error::ReadError;
use crate::record::record_len;

/// Copies of records, with their seqs.
type Records = Vec<(u64, Vec<u8>)>;

/// A length at which [`LogCursor::next_records`] stops after the first record.
const ONE_RECORD_BYTES: usize = 1;

impl<D: Disk> Log<D> {
    /// Like [`read_after`](Log::read_after), but only the calling task waits for the disk.
    ///
    /// # Errors
    /// As `read_after`.
    pub async fn read_after_async(&self, seq: u64) -> Result<LogCursor<D>, ReadError> {
        self.cursor_after(seq, Wait::Async).await
    }

    /// Like [`locate`](Log::locate), but only the calling task waits for the disk.
    ///
    /// # Errors
    /// As `locate`.
    pub async fn locate_async(&self, seq: u64) -> Result<Located, ReadError> {
        let mut cursor = self.read_after_async(seq).await?;
        let at_or_below = cursor.scan.at().last_seq;
        let records = cursor.next_records(ONE_RECORD_BYTES).await?;
        let above = records.first().map(|(above, _)| *above);
        Ok(Located { at_or_below, above })
    }
}

impl<D: Disk> LogCursor<D> {
    /// Returns copies of the next durable records with their seqs, or nothing if there are none yet. It stops at the
    /// end of a segment, or after the record that reaches `len_bytes`. Only the calling task waits for the disk.
    ///
    /// # Errors
    /// As [`next`](LogCursor::next). Intact records before damage are returned first.
    ///
    /// # Cancel safety
    /// Cancel safe: no record is skipped.
    pub async fn next_records(&mut self, len_bytes: usize) -> Result<Records, ReadError> {
        loop {
            self.check()?;
            let after = self.after;
            let copy = move |scan: &mut Scan<D::Map>| scan.copy_after(after, len_bytes);
            let records = self.view.run(&mut self.scan, Wait::Async, copy).await;
            self.check()?;
            let records = records?;

            if let Some((last_seq, _)) = records.last() {
                self.after = *last_seq;
                return Ok(records);
            }
            let has_more = self.advance(Wait::Async).await?;
            if !has_more {
                return Ok(records);
            }
        }
    }
}

impl<D: Disk> LogView<D> {
    /// Maps the segment at `path`. `wait` selects whether the thread blocks.
    pub(super) async fn map(&self, path: &Path, wait: Wait) -> io::Result<D::Map> {
        match wait {
            Wait::Blocking => self.disk.map(path),
            Wait::Async => self.disk.map_async(path).await,
        }
    }

    /// Runs a call that accesses the map of the segment at `path`.
    pub(super) async fn access<T: Send + 'static>(
        &self,
        path: &Path,
        wait: Wait,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let result = match wait {
            Wait::Blocking => Ok(call()),
            Wait::Async => self.disk.unblock(call).await,
        };
        result.map_err(|source| ReadError::Io {
            action: "read",
            path: path.to_owned(),
            source,
        })
    }

    /// Runs a call that moves `scan` forward.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        scan: &mut Scan<D::Map>,
        wait: Wait,
        call: impl FnOnce(&mut Scan<D::Map>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let mut copy = scan.share();
        let call_on_copy = move || {
            let result = call(&mut copy);
            (result, copy.position)
        };
        let (result, position) = self.access(&scan.path, wait, call_on_copy).await?;
        scan.position = position;
        result
    }
}

impl<M: DiskMap> Scan<M> {
    /// Copies the next records of this segment that are above `after`, until they take `len_bytes` in the log.
    fn copy_after(&mut self, after: u64, len_bytes: usize) -> Result<Records, ReadError> {
        let mut records = Records::new();
        let mut len = 0;
        while records.is_empty() || len < len_bytes {
            let before = self.position;
            match self.copy_next() {
                Ok(Some((seq, _))) if seq <= after => {}
                Ok(Some((seq, payload))) => {
                    len += record_len(payload.len());
                    records.push((seq, payload));
                }
                Ok(None) => break,
                Err(error) => {
                    // Stay before the damaged record. The intact records are returned now, and the next call reports
                    // the damage.
                    self.position = before;
                    return if records.is_empty() { Err(error) } else { Ok(records) };
                }
            }
        }
        Ok(records)
    }

    /// Copies the next record, and checks afterwards that its pages were readable.
    fn copy_next(&mut self) -> Result<Option<(u64, Vec<u8>)>, ReadError> {
        let record = self.step()?.map(|(seq, payload)| (seq, self.map[payload].to_vec()));
        if self.map.lost().is_some() {
            Err(self.damaged(UNREADABLE))
        } else {
            Ok(record)
        }
    }
}

/// Runs a read with [`Wait::Blocking`], which never suspends.
pub(super) fn run_blocking<T>(read: impl Future<Output = T>) -> T {
    match pin!(read).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a blocking read does not suspend"),
    }
}
