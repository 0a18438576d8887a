//! The socket options for TCP's retransmission timeout, which rustix does not offer. Linux has them since 6.15.
#![expect(unsafe_code, reason = "no safe wrapper has these options")]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// An option of the level `IPPROTO_TCP` whose value is an `int`, with its number in `linux/tcp.h`.
#[derive(Clone, Copy)]
pub(crate) enum TcpOption {
    RtoMaxMs = 44,
    RtoMinUs = 45,
}

/// Sets an option.
///
/// # Errors
/// If the kernel lacks the option, or refuses the value.
pub(crate) fn set(socket: BorrowedFd<'_>, option: TcpOption, value: c_int) -> io::Result<()> {
    let len = size_of::<c_int>() as libc::socklen_t;
    let pointer = (&raw const value).cast();
    // SAFETY:
    // - `socket` is borrowed, so its descriptor stays open during the call.
    // - `pointer` refers to `value`, which has `len` bytes and outlives the call. The kernel only reads it.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, option as c_int, pointer, len) };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
