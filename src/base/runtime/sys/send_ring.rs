//! A ring that only sends, on several sockets with one system call.
//!
//! Every request has `MSG_DONTWAIT`, so it completes within the call that submits it, with `EAGAIN` if its socket is
//! full. The ring is separate from the executor's, so it has no other completions to handle, and works beside glommio.
//!
//! Invariant: [`SendRing::send`] leaves no request behind, so its requests can borrow their sockets and bytes.
#![expect(unsafe_code, reason = "a request refers to its bytes by a pointer")]

use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd};

use io_uring::types::Fd;
use io_uring::{IoUring, opcode};

use crate::socket::SEND_FLAGS;

/// The most sends in one system call. A ring of this length takes 8 KiB of locked memory.
pub(crate) const SENDS_MAX: usize = 64;

/// Bytes to send on a socket without waiting.
#[derive(Debug)]
pub struct SocketSend<'s> {
    /// A connected socket.
    pub socket: BorrowedFd<'s>,
    /// The bytes to send.
    pub bytes: IoSlice<'s>,
    /// Set to the length of the prefix that was sent. It is left unchanged if the socket is full or broken.
    pub sent_len: usize,
}

/// An io_uring instance without requests.
pub(crate) struct SendRing {
    ring: IoUring,
}

impl SendRing {
    /// Creates a ring that only this thread may use. That needs Linux 6.1 or later.
    pub(crate) fn new() -> io::Result<SendRing> {
        let mut builder = IoUring::builder();
        builder.setup_submit_all().setup_single_issuer().setup_defer_taskrun();
        let ring = builder.build(SENDS_MAX as u32)?;
        Ok(SendRing { ring })
    }

    /// Makes at most [`SENDS_MAX`] sends, and returns the ring for reuse. If the kernel does not accept all requests,
    /// the rest are not sent, and the ring is dropped.
    pub(crate) fn send(mut self, sends: &mut [SocketSend<'_>]) -> Option<SendRing> {
        let mut submissions = self.ring.submission();
        for (index, send) in sends.iter().enumerate() {
            let len = u32::try_from(send.bytes.len()).unwrap_or(u32::MAX);
            let request = opcode::Send::new(Fd(send.socket.as_raw_fd()), send.bytes.as_ptr(), len)
                .flags(SEND_FLAGS.bits().cast_signed())
                .build()
                .user_data(index as u64);
            // SAFETY:
            // - alive and not modified: `sends` borrows the socket and the bytes until this function returns;
            // - not used later: the loop below ends only when every request that the kernel has taken is complete. If
            //   any other is left, the ring is dropped, so it is never submitted. That also holds for a panic here.
            unsafe { submissions.push(&request) }.expect("the caller passes at most SENDS_MAX sends");
        }
        drop(submissions);

        let mut incomplete = sends.len();
        while incomplete > 0 {
            let entered = self.ring.submit_and_wait(incomplete);
            for completion in self.ring.completion() {
                if let Ok(sent_len) = usize::try_from(completion.result()) {
                    sends[completion.user_data() as usize].sent_len = sent_len;
                }
                incomplete -= 1;
            }
            let is_kernel_idle = incomplete == self.ring.submission().len();
            if entered.is_err() && is_kernel_idle {
                return None;
            }
        }
        Some(self)
    }
}
