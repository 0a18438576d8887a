//! The path from the client to its member.
//!
//! A frame stays in the receive buffer, or in its pieces if it is long, until the session takes it.

use std::rc::Rc;
use std::task::{Context, Poll};

use ids::Millis;
use proto::frame::{self, HEADER_LEN, Split};

use super::{OUTBOX_FULL_BYTES, Relay};
use crate::core::{self, Offer, REQUEST_HEADER_LEN, Session};
use crate::long_frame::LongFrame;
use crate::metrics::Rejection;
use crate::sockets::Sockets;
use crate::warnings;

/// The longest handshake of a client, in bytes.
const HANDSHAKE_LEN_MAX: usize = 1024;
/// How long a client must have read nothing before it is read ahead. One that reads while it sends stalls only briefly,
/// and its requests should stay in its socket, because the proxy evicts clients when memory is short.
const READ_AHEAD_DELAY_MS: i64 = 20;

impl Relay {
    /// Receives once from the client, unless its earlier frames must wait. Returns whether anything has happened.
    pub(super) fn receive_from_client(&mut self, cx: &mut Context<'_>, now: Millis) -> bool {
        let awaits_memory = self.long_request.as_ref().is_some_and(|request| request.is_waiting);
        if self.is_drained || self.is_inbox_full() || awaits_memory {
            return false;
        }

        let Poll::Ready(received) = self.sockets.client.poll_receive(cx, &mut self.from_client) else {
            return false;
        };
        if matches!(received, Ok(0) | Err(_)) {
            self.on_drained(now);
        }
        true
    }

    /// Receives once from a client whose frames wait until it reads its replies. Returns whether bytes have arrived.
    pub(super) fn read_ahead(&self, cx: &mut Context<'_>, now: Millis) -> bool {
        let Sockets { worker, client, .. } = &self.sockets;
        self.reads_ahead_from().is_some_and(|at| now >= at)
            && worker.has_room_to_read_ahead(client.read_ahead_bytes())
            && client.poll_read_ahead(cx, &self.from_client).is_ready()
    }

    /// Returns from when the client is read ahead, if its frames wait and it does not take its replies.
    pub(super) fn reads_ahead_from(&self) -> Option<Millis> {
        let since = self.stalled_since.filter(|_| self.is_inbox_full())?;
        Some(since.plus(READ_AHEAD_DELAY_MS))
    }

    /// Offers the client's complete frames to the session, until one must wait. Returns whether it has taken any.
    pub(super) fn offer_requests(&mut self, now: Millis) -> bool {
        let mut has_taken = false;
        self.is_held_back = false;
        while !self.from_client.bytes().is_empty() || self.long_request.is_some() {
            let frame = if let Some(request) = &mut self.long_request {
                let is_complete = request.fill(&mut self.from_client);
                if !is_complete {
                    break;
                }
                request.join()
            } else {
                match frame::split(self.from_client.bytes(), self.request_len_max()) {
                    Ok(Split::Frame { body_len }) => &self.from_client.bytes()[HEADER_LEN..][..body_len],
                    Ok(Split::Partial { total_len }) => {
                        self.begin_long_request(total_len);
                        if self.long_request.is_none() {
                            break;
                        }
                        continue;
                    }
                    Err(_) => {
                        self.reject_request(now);
                        break;
                    }
                }
            };

            let is_handshake = !self.has_handshake;
            let offer = offer_frame(&mut self.session, &mut self.sockets, frame, is_handshake, now);
            if offer == Offer::Later {
                self.is_held_back = true;
                break;
            }

            let total_len = HEADER_LEN + frame.len();
            self.discard_request(total_len);
            has_taken = true;
            self.has_handshake = true;
        }
        has_taken
    }

    /// Sends once to the member. Returns whether more can be sent, or frames that were held back may fit now.
    pub(super) fn send_to_member(&mut self, cx: &mut Context<'_>) -> bool {
        let member = &self.sockets.member;
        let was_full = member.pending_bytes() >= OUTBOX_FULL_BYTES;
        let can_send_more = member.flush(cx);
        can_send_more || (was_full && member.pending_bytes() < OUTBOX_FULL_BYTES)
    }

    /// Returns the limit for the frame at the start of the receive buffer.
    fn request_len_max(&self) -> usize {
        let usual_max = if self.has_handshake {
            self.sockets.worker.config().options.max_request_bytes as usize
        } else {
            HANDSHAKE_LEN_MAX
        };
        let extensions = self.session.extensions();
        extensions.frame_len_max(self.from_client.bytes(), usual_max)
    }

    /// Starts to collect an incomplete frame in pieces, if it is long.
    fn begin_long_request(&mut self, total_len: usize) {
        // The length limit depends on the opcode. Wait for the whole request header, so that a frame is collected only
        // after it has been checked against the right limit.
        if self.from_client.bytes().len() >= HEADER_LEN + REQUEST_HEADER_LEN {
            self.long_request = LongFrame::begin(&mut self.from_client, total_len, HEADER_LEN);
        }
    }

    /// Frees the frame that the session has taken.
    fn discard_request(&mut self, total_len: usize) {
        if self.long_request.is_some() {
            self.long_request = None;
        } else {
            self.from_client.skip(total_len);
        }
    }

    /// Stops reading from a client whose frame exceeds the limit.
    fn reject_request(&mut self, now: Millis) {
        let client = self.sockets.client.peer_addr().ip();
        self.sockets.worker.reject(Some(client), Rejection::RequestLength, None);
        self.on_drained(now);
    }

    fn on_drained(&mut self, now: Millis) {
        self.is_drained = true;
        self.left_at.get_or_insert(now);
    }
}

/// Offers a frame to the session, unless too many bytes wait for its member. Checks a taken frame for setup mistakes.
fn offer_frame(session: &mut Session, sockets: &mut Sockets, frame: &[u8], is_handshake: bool, now: Millis) -> Offer {
    if sockets.member.pending_bytes() >= OUTBOX_FULL_BYTES {
        return Offer::Later;
    }

    let worker = Rc::clone(&sockets.worker);
    let mut cx = core::Context {
        pool: &mut worker.pool.borrow_mut(),
        links: sockets,
        now,
    };
    let offer = session.on_client_frame(frame, &mut cx);
    if offer == Offer::Taken {
        warnings::check_frame(&worker, sockets.client.peer_addr().ip(), frame, is_handshake);
    }
    offer
}
