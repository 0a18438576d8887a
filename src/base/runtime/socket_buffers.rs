//! Bounds and measures the kernel's buffers of a TCP socket, which cgroup v2 charges to the process's memory limit.
//!
//! By default, the kernel lets each buffer grow to several MiB. Only the bytes in flight make a connection faster, so
//! these limits apply to the others. If the kernel lacks an option, the connection works without that limit.

use std::ffi::c_int;
use std::os::fd::BorrowedFd;

use rustix::net::sockopt;

use crate::sys::tcp::{self, TcpOption};

/// A socket accepts no further segment while it has this many bytes that it could not send yet.
const UNSENT_LOW_BYTES: usize = 32 * 1024;
/// The most unsent bytes in a socket after [`limit_unsent`]. The last segment can have 64 KiB.
pub const UNSENT_MAX_BYTES: usize = UNSENT_LOW_BYTES + 64 * 1024;

/// The receive buffer for each started millisecond of the round trip. It is the size with which the kernel begins, and
/// enough for about 1 Gbit/s.
const RECEIVE_BYTES_PER_MS: usize = 128 * 1024;
/// The longest round trip whose buffer the default `net.core.rmem_max` allows us to set.
const NEAR_MAX_MS: u32 = 3;

/// Limits the bytes that wait in a socket for a slow peer. The connections of a listening socket inherit the limit.
pub fn limit_unsent(socket: BorrowedFd<'_>) {
    let _ = tcp::set(socket, TcpOption::NotSentLowWater, UNSENT_LOW_BYTES as c_int);
}

/// Keeps the receive buffer of a new connection at the size that its distance needs. The kernel would grow it with each
/// burst, and let the peer fill it whenever the connection is not read. A distant peer needs that growth, and keeps it.
pub fn limit_received(socket: BorrowedFd<'_>) {
    if let Ok(round_trip_us) = tcp::round_trip_us(socket)
        && let Some(len_bytes) = receive_buffer_bytes(round_trip_us)
    {
        // The kernel doubles this value.
        let _ = sockopt::set_socket_recv_buffer_size(socket, len_bytes / 2);
    }
}

/// Returns the kernel's memory for the bytes that the peer has not acknowledged, or 0 before Linux 4.12.
pub fn queued_bytes(socket: BorrowedFd<'_>) -> usize {
    tcp::send_queue_bytes(socket).unwrap_or(0) as usize
}

/// Returns the size of the receive buffer, unless the peer is distant. A round trip of 0 has not been measured.
fn receive_buffer_bytes(round_trip_us: u32) -> Option<usize> {
    let round_trip_ms = round_trip_us.div_ceil(1_000);
    let is_near = (1..=NEAR_MAX_MS).contains(&round_trip_ms);
    is_near.then(|| round_trip_ms as usize * RECEIVE_BYTES_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_peer_gets_a_fixed_receive_buffer() {
        assert_eq!(receive_buffer_bytes(30), Some(128 * 1024));
        assert_eq!(receive_buffer_bytes(3_000), Some(384 * 1024));
        assert_eq!(receive_buffer_bytes(3_001), None);
        assert_eq!(receive_buffer_bytes(0), None);
    }
}
