//! Shared locks on one byte of a file. They belong to the open file description (`F_OFD_SETLK`), so the kernel keeps
//! them until the last descriptor is closed and the last request that uses the file has ended. No call waits for
//! another lock.
#![expect(unsafe_code, reason = "rustix has no open file description locks")]

use std::ffi::{c_int, c_short};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::{io, mem};

/// How much of a file a lock covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Byte,
    Wider,
}

/// Takes a shared lock on the byte at `offset`.
pub(crate) fn lock(file: &File, offset: i64) -> io::Result<()> {
    control(file, libc::F_OFD_SETLK, libc::F_RDLCK, offset).map(drop)
}

/// Releases the lock on the byte at `offset`, for all descriptors of this open file.
pub(crate) fn unlock(file: &File, offset: i64) -> io::Result<()> {
    control(file, libc::F_OFD_SETLK, libc::F_UNLCK, offset).map(drop)
}

/// Returns the extent of the oldest lock that covers the byte at `offset`, apart from that of this open file.
pub(crate) fn oldest(file: &File, offset: i64) -> io::Result<Option<Extent>> {
    let found = control(file, libc::F_OFD_GETLK, libc::F_WRLCK, offset)?;
    let extent = if found.l_len == 1 { Extent::Byte } else { Extent::Wider };
    Ok((c_int::from(found.l_type) != libc::F_UNLCK).then_some(extent))
}

fn control(file: &File, command: c_int, kind: c_int, offset: i64) -> io::Result<libc::flock> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut range: libc::flock = unsafe { mem::zeroed() };
    range.l_type = kind as c_short;
    range.l_whence = libc::SEEK_SET as c_short;
    range.l_start = offset;
    range.l_len = 1;
    // SAFETY:
    // - the descriptor is open, because `file` is borrowed;
    // - both commands that this file uses take a pointer to one `flock`, and access it only during the call.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut range) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(range),
    }
}
