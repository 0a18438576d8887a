//! Reads a file in small pieces from the disk instead of the page cache, where a good copy could hide damage.
//!
//! Some file systems reject O_DIRECT. Others accept it and use the page cache anyway, as ext4 does with `data=journal`.
//! Unless reads are known to be direct, each piece is therefore evicted from the page cache before and after it is
//! read. The kernel then reads it from the disk too, unless a process has it mapped or the disk does not have it yet.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};

use super::error::{VerifyError, damaged, failed};
use crate::disk::{BLOCK, block_down, block_up};

/// The most bytes in one read. A sync of the log may have to wait for this much.
const READ_LEN_MAX: usize = 64 * 1024;

pub(super) const TOO_SHORT: &str = "the file is shorter than expected";

/// A file that is open for verification.
pub(super) struct DirectReader<'a> {
    path: &'a Path,
    file: File,
    file_len: u64,
    /// The offset at which reading ahead stops, so that no block is read that the log has yet to write.
    read_end: u64,
    /// Whether O_DIRECT is set.
    has_direct_flag: bool,
    /// Whether reads may come from the page cache.
    may_use_cache: bool,
    /// Contains an aligned buffer for one read.
    memory: Vec<u8>,
    /// The bytes from the offset `window_at` on: the last requested range, and at most two reads around it.
    window: Vec<u8>,
    window_at: u64,
    on_read: &'a mut dyn FnMut(u64),
}

impl<'a> DirectReader<'a> {
    /// Opens a file, of which nothing after `end` will be requested.
    pub(crate) fn open(
        path: &'a Path,
        end: Option<u64>,
        on_read: &'a mut dyn FnMut(u64),
    ) -> Result<DirectReader<'a>, VerifyError> {
        let file = File::open(path).map_err(|source| failed(path, 0, source))?;
        let file_len = file.metadata().map_err(|source| failed(path, 0, source))?.len();

        let has_direct_flag = fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        // Without O_DIRECT, the kernel must not read ahead into the page cache. It is only advice, and may fail.
        let _ = fadvise(&file, 0, None, Advice::Random);
        let may_use_cache = !has_direct_flag || !rejects_unaligned_reads(&file);
        if may_use_cache {
            // Evict the whole file once, because the eviction of a piece skips a cached folio that is larger than the
            // piece. If this fails, a cached copy is verified instead.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }

        let read_end = block_up(end.unwrap_or(file_len));
        let memory = vec![0; READ_LEN_MAX + BLOCK];
        Ok(DirectReader {
            path,
            file,
            file_len,
            read_end,
            has_direct_flag,
            may_use_cache,
            memory,
            window: Vec::new(),
            window_at: 0,
            on_read,
        })
    }

    /// Returns the length that the file had when it was opened.
    pub(crate) fn file_len(&self) -> u64 {
        self.file_len
    }

    /// Returns the bytes in `range`. Consecutive ranges are read from the disk only once.
    pub(crate) fn read(&mut self, range: Range<u64>) -> Result<&[u8], VerifyError> {
        if !(self.window_at..=self.window_end()).contains(&range.start) {
            self.window.clear();
            self.window_at = block_down(range.start);
        }
        while self.window_end() < range.end {
            // Discard the part of the window that lies before the range.
            let unused = range.start.min(self.window_end()) - self.window_at;
            self.window.drain(..unused as usize);
            self.window_at += unused;
            self.extend_window()?;
        }

        let start = range.start.saturating_sub(self.window_at) as usize;
        let end = range.end.saturating_sub(self.window_at) as usize;
        Ok(self.window.get(start..end).unwrap_or_default())
    }

    fn window_end(&self) -> u64 {
        self.window_at + self.window.len() as u64
    }

    /// Appends the next piece of the file to the window.
    fn extend_window(&mut self) -> Result<(), VerifyError> {
        let offset = self.window_end();
        let mut read = self.read_piece(offset);
        // Some file systems accept the flag, but reject the read.
        if self.has_direct_flag && is_rejected(&read) {
            self.has_direct_flag = false;
            self.may_use_cache = true;
            fcntl_setfl(&self.file, OFlags::empty()).map_err(|errno| failed(self.path, offset, errno.into()))?;
            read = self.read_piece(offset);
        }

        let len = read.map_err(|source| failed(self.path, offset, source))?;
        if len == 0 {
            return Err(damaged(self.path, offset, TOO_SHORT));
        }
        (self.on_read)(len as u64);
        Ok(())
    }

    /// Appends one read to the window, and returns its length.
    fn read_piece(&mut self, offset: u64) -> io::Result<usize> {
        let wanted = self.read_end.saturating_sub(offset).min(READ_LEN_MAX as u64);
        let evict = || {
            if self.may_use_cache {
                // If this fails, a cached copy is verified instead.
                let _ = fadvise(&self.file, offset, NonZeroU64::new(wanted), Advice::DontNeed);
            }
        };

        let aligned = self.memory.as_ptr().align_offset(BLOCK);
        let buffer = &mut self.memory[aligned..aligned + wanted as usize];
        evict();
        let len = self.file.read_at(buffer, offset)?;
        evict();
        self.window.extend_from_slice(&buffer[..len]);
        Ok(len)
    }
}

/// Returns whether a read of a single byte is rejected. A disk transfers only whole sectors, so a file system that
/// serves such a read despite O_DIRECT may be using the page cache.
fn rejects_unaligned_reads(file: &File) -> bool {
    is_rejected(&file.read_at(&mut [0], 1))
}

/// Returns whether a read has failed with EINVAL, as one does that breaks the rules of O_DIRECT.
fn is_rejected(read: &io::Result<usize>) -> bool {
    read.as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput)
}
