//! The options of a TCP socket that rustix does not offer.
#![expect(unsafe_code, reason = "no safe wrapper has these options")]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// An option of the level `IPPROTO_TCP` whose value is an `int`, with its number in `linux/tcp.h`.
#[derive(Clone, Copy)]
pub(crate) enum TcpOption {
    NotSentLowWater = 25,
    /// Since Linux 6.15.
    RtoMaxMs = 44,
    /// Since Linux 6.15.
    RtoMinUs = 45,
}

/// The position of `tcpi_rtt` in `struct tcp_info`, in words of 32 bits.
const ROUND_TRIP_WORD: usize = 17;
/// The position of `SK_MEMINFO_WMEM_QUEUED` in the value of `SO_MEMINFO`.
const SEND_QUEUE_WORD: usize = 5;
/// The number of words that are read of such a value.
const WORDS_MAX: usize = ROUND_TRIP_WORD + 1;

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

/// Returns the smoothed round-trip time of a connection.
///
/// # Errors
/// If the socket is not a TCP socket.
pub(crate) fn round_trip_us(socket: BorrowedFd<'_>) -> io::Result<u32> {
    Ok(get_words(socket, libc::IPPROTO_TCP, libc::TCP_INFO)?[ROUND_TRIP_WORD])
}

/// Returns the memory of a socket's send queue.
///
/// # Errors
/// If the kernel lacks the option.
pub(crate) fn send_queue_bytes(socket: BorrowedFd<'_>) -> io::Result<u32> {
    Ok(get_words(socket, libc::SOL_SOCKET, libc::SO_MEMINFO)?[SEND_QUEUE_WORD])
}

/// Returns the start of an option's value. Words beyond its end are 0.
fn get_words(socket: BorrowedFd<'_>, level: c_int, option: c_int) -> io::Result<[u32; WORDS_MAX]> {
    let mut words = [0_u32; WORDS_MAX];
    let mut len = size_of_val(&words) as libc::socklen_t;
    let pointer = words.as_mut_ptr().cast();
    // SAFETY:
    // - `socket` is borrowed, so its descriptor stays open during the call.
    // - `pointer` refers to `words`, which has `len` bytes. The kernel writes no more, and any bytes are valid words.
    // - `len` is a local that outlives the call.
    let result = unsafe { libc::getsockopt(socket.as_raw_fd(), level, option, pointer, &raw mut len) };
    if result == 0 {
        Ok(words)
    } else {
        Err(io::Error::last_os_error())
    }
}
