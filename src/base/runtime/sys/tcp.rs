//! The options and control messages of a TCP socket that rustix does not offer.
#![expect(unsafe_code, reason = "no safe wrapper has these options")]

use std::ffi::c_int;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;
use std::{io, mem};

/// An option of the level `IPPROTO_TCP` whose value is an `int`, with its number in `linux/tcp.h`.
#[derive(Clone, Copy)]
#[repr(i32)]
pub(crate) enum TcpOption {
    NotSentLowWater = libc::TCP_NOTSENT_LOWAT,
    /// Since Linux 6.15.
    RtoMaxMs = 44,
    /// Since Linux 6.15.
    RtoMinUs = 45,
}

/// The numbers of a connection's TCP segments. They wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Segments {
    /// The segments with data, in both directions.
    pub with_data: u32,
    /// The segments that this side has sent again.
    pub retransmitted: u32,
}

/// The position of the send queue's size in the value of `SO_MEMINFO`.
const SEND_QUEUE_INDEX: usize = libc::SK_MEMINFO_WMEM_QUEUED as usize;

/// Sets an option.
///
/// # Errors
/// If the kernel lacks the option, or refuses the value.
pub(crate) fn set(socket: BorrowedFd<'_>, option: TcpOption, value: c_int) -> io::Result<()> {
    set_int(socket, libc::IPPROTO_TCP, option as c_int, value)
}

/// Makes the kernel record when each packet arrives.
///
/// # Errors
/// If the kernel lacks the option.
pub(crate) fn enable_timestamps(socket: BorrowedFd<'_>) -> io::Result<()> {
    set_int(socket, libc::SOL_SOCKET, libc::SO_TIMESTAMPNS, 1)
}

/// Returns when the first unread byte has arrived, since 1970. Returns `None` if there is no such byte, or no timestamp.
pub(crate) fn peek_timestamp(socket: BorrowedFd<'_>) -> Option<Duration> {
    /// The only control message of a socket with timestamps. Its header's size is a multiple of the alignment.
    #[repr(C)]
    struct Control {
        header: libc::cmsghdr,
        time: libc::timespec,
    }

    let mut byte = 0_u8;
    let mut buffer = libc::iovec {
        iov_base: (&raw mut byte).cast(),
        iov_len: 1,
    };
    // SAFETY: the type has only integers, for which zero is valid.
    let mut control: Control = unsafe { mem::zeroed() };
    // SAFETY: the type has only integers and raw pointers, for which zero is valid.
    let mut message: libc::msghdr = unsafe { mem::zeroed() };
    message.msg_iov = &raw mut buffer;
    message.msg_iovlen = 1;
    message.msg_control = (&raw mut control).cast();
    message.msg_controllen = size_of::<Control>() as _;

    // SAFETY:
    // - `socket` is borrowed, so its descriptor stays open during the call.
    // - `message` refers to `buffer`, `byte` and `control`, which outlive the call, and has their true lengths. The kernel
    //   writes no more, and any bytes are valid in them.
    let len = unsafe {
        libc::recvmsg(
            socket.as_raw_fd(),
            &raw mut message,
            libc::MSG_PEEK | libc::MSG_DONTWAIT,
        )
    };
    let Control { header, time } = control;
    if len <= 0 || header.cmsg_level != libc::SOL_SOCKET || header.cmsg_type != libc::SCM_TIMESTAMPNS {
        return None;
    }
    let seconds = u64::try_from(time.tv_sec).ok()?;
    let nanos = u32::try_from(time.tv_nsec).ok()?;
    Some(Duration::new(seconds, nanos))
}

fn set_int(socket: BorrowedFd<'_>, level: c_int, option: c_int, value: c_int) -> io::Result<()> {
    let len = size_of::<c_int>() as libc::socklen_t;
    let pointer = (&raw const value).cast();
    // SAFETY:
    // - `socket` is borrowed, so its descriptor stays open during the call.
    // - `pointer` refers to `value`, which has `len` bytes and outlives the call. The kernel only reads it.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, pointer, len) };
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
    Ok(info(socket)?.tcpi_rtt)
}

/// Returns the segments of a connection since it was established.
///
/// # Errors
/// If the socket is not a TCP socket.
pub(crate) fn segments(socket: BorrowedFd<'_>) -> io::Result<Segments> {
    let info = info(socket)?;
    Ok(Segments {
        with_data: info.tcpi_data_segs_in.wrapping_add(info.tcpi_data_segs_out),
        retransmitted: info.tcpi_total_retrans,
    })
}

/// Returns the memory of a socket's send queue.
///
/// # Errors
/// If the kernel lacks the option.
pub(crate) fn send_queue_bytes(socket: BorrowedFd<'_>) -> io::Result<u32> {
    // SAFETY: the type has only integers.
    let sizes: [u32; SEND_QUEUE_INDEX + 1] = unsafe { get(socket, libc::SOL_SOCKET, libc::SO_MEMINFO) }?;
    Ok(sizes[SEND_QUEUE_INDEX])
}

fn info(socket: BorrowedFd<'_>) -> io::Result<libc::tcp_info> {
    // SAFETY: the type has only integers.
    unsafe { get(socket, libc::IPPROTO_TCP, libc::TCP_INFO) }
}

/// Returns the start of an option's value. What the kernel's value lacks is 0.
///
/// # Safety
/// Any bytes must be a valid `T`.
unsafe fn get<T>(socket: BorrowedFd<'_>, level: c_int, option: c_int) -> io::Result<T> {
    // SAFETY: the caller guarantees that zero is valid.
    let mut value: T = unsafe { mem::zeroed() };
    let mut len = size_of::<T>() as libc::socklen_t;
    let pointer = (&raw mut value).cast();
    // SAFETY:
    // - `socket` is borrowed, so its descriptor stays open during the call.
    // - `pointer` refers to `value`, which has `len` bytes. The kernel writes no more, and any bytes are valid in it.
    // - `len` is a local that outlives the call.
    let result = unsafe { libc::getsockopt(socket.as_raw_fd(), level, option, pointer, &raw mut len) };
    if result == 0 {
        Ok(value)
    } else {
        Err(io::Error::last_os_error())
    }
}
