//! The path from a member to the client.
//!
//! A short reply is handled in the receive buffer. A long one is collected in pieces, and one that is too long to hold
//! is passed on while it arrives.

use std::rc::Rc;
use std::task::{Context, Poll};

use ids::Millis;
use proto::frame::HEADER_LEN;
use proto::jute::encode;
use proto::keeper::Extensions;

use super::{End, OUTBOX_FULL_BYTES, Relay};
use crate::core::{self, Links, REPLY_HEADER_LEN, Session};
use crate::link::LinkEvent;
use crate::long_frame::LongReply;
use crate::metrics::Rejection;
use crate::sockets::{HeaderLinks, ReplyBody};
use crate::streamed_reply::StreamedReply;

impl Relay {
    /// Receives once from the member, and gives its frames to the session. Returns whether anything has happened.
    pub(super) fn receive_from_member(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        if self.sockets.was_disconnected {
            self.sockets.was_disconnected = false;
            self.from_member = self.sockets.worker.new_inbox();
            self.long_reply = None;
        }
        let awaits_memory = self.long_reply.as_ref().is_some_and(|reply| reply.rest.is_waiting);
        if awaits_memory || self.sockets.unsent_to_client() >= OUTBOX_FULL_BYTES {
            return Ok(false);
        }

        match self.sockets.member.poll_event(cx, &mut self.from_member) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(LinkEvent::Received)) => self.deliver_replies(now)?,
            Poll::Ready(Ok(LinkEvent::Connected)) => {
                // The handshake is queued on the new connection. If the client has left in the meantime, the handshake
                // must not be sent, because the client may have resumed its session elsewhere.
                if self.sockets.client.has_peer_closed() {
                    return Err(End::Abort(None));
                }
            }
            Poll::Ready(Err(error)) => {
                let member = self.sockets.member_name.as_deref().unwrap_or_default();
                self.sockets.worker.log_link_error(member, &error);
                self.on_member_closed(now);
            }
        }
        Ok(true)
    }

    /// Sends once to the client. Returns whether any bytes were sent, or sending has just failed.
    pub(super) fn send_to_client(&mut self, cx: &mut Context<'_>, now: Millis) -> bool {
        if self.sockets.unsent_to_client() == 0 {
            return false;
        }
        let Poll::Ready(sent) = self.sockets.client.poll_send(cx) else {
            self.stalled_since.get_or_insert(now);
            return false;
        };

        self.stalled_since = None;
        if sent.is_err() {
            self.sockets.is_client_broken = true;
            self.left_at.get_or_insert(now);
        }
        true
    }

    fn on_member_closed(&mut self, now: Millis) {
        self.sockets.disconnect();
        self.with_session(now, Session::on_member_closed);
    }

    /// Gives the received frames to the session, until one is incomplete or the session drops the connection.
    fn deliver_replies(&mut self, now: Millis) -> Result<(), End> {
        let worker = Rc::clone(&self.sockets.worker);
        let len_max = worker.config().options.max_reply_bytes as usize;
        while !self.sockets.was_disconnected {
            if let Some(reply) = &mut self.long_reply {
                let is_complete = reply.rest.fill(&mut self.from_member);
                if !is_complete {
                    break;
                }
                self.deliver_long_reply(now);
                continue;
            }

            if self.session.extensions() != Extensions::Off {
                let is_ordinary_frame_next = self.stream_replies(now);
                if !is_ordinary_frame_next {
                    break;
                }
            }

            match self.from_member.next_frame(len_max) {
                Ok(None) if self.session.needs_whole_replies() => break,
                Ok(None) => {
                    self.long_reply = LongReply::begin(&mut self.from_member, len_max);
                    if self.long_reply.is_none() {
                        break;
                    }
                }
                Ok(Some(frame)) => {
                    let mut cx = core::Context {
                        pool: &mut worker.pool.borrow_mut(),
                        links: &mut self.sockets,
                        now,
                    };
                    self.session.on_member_frame(frame.bytes(), &mut cx);
                }
                // An invalid first frame means that another service has answered at this address, so try the next
                // member.
                Err(_) if !self.sockets.is_established => self.on_member_closed(now),
                Err(_) => return Err(End::Abort(Some(Rejection::ReplyLength))),
            }
        }
        Ok(())
    }

    /// Gives the header of the complete long reply to the session. The rest is appended when it is forwarded.
    fn deliver_long_reply(&mut self, now: Millis) {
        let Some(reply) = self.long_reply.take() else { return };
        let LongReply { header, rest } = *reply;
        let body = ReplyBody::Collected(rest.pieces);
        self.with_reply_body(body, now, |session, cx| session.on_member_frame(&encode(&header), cx));
    }

    /// Streams the replies that are too long to hold. Returns true if the buffer now starts with the complete header of
    /// a frame that is not streamed, which the caller then handles.
    fn stream_replies(&mut self, now: Millis) -> bool {
        while !self.sockets.was_disconnected {
            let Some(mut reply) = self.streamed_reply.take().or_else(|| self.find_streamed_reply()) else {
                return self.from_member.bytes().len() >= HEADER_LEN + REPLY_HEADER_LEN;
            };
            self.session.on_streamed_part(now);
            let is_complete = reply.pass_on(&mut self.from_member, &self.sockets);
            if !is_complete {
                self.streamed_reply = Some(reply);
                break;
            }

            self.with_reply_body(ReplyBody::Streamed, now, |session, cx| {
                session.on_streamed(reply.header, cx);
            });
        }
        false
    }

    /// Returns the next reply, if it is too long to hold and the session allows streaming it.
    fn find_streamed_reply(&self) -> Option<Box<StreamedReply>> {
        let reply = StreamedReply::find(&self.from_member, &self.sockets)?;
        self.session.may_stream(reply.header.xid).then_some(reply)
    }

    /// Calls `handle`, which gives the session the header of the reply that has this `body`.
    fn with_reply_body(
        &mut self,
        body: ReplyBody,
        now: Millis,
        handle: impl FnOnce(&mut Session, &mut core::Context<'_>),
    ) {
        let worker = Rc::clone(&self.sockets.worker);
        let mut links = HeaderLinks {
            sockets: &mut self.sockets,
            body,
        };
        let mut cx = core::Context {
            pool: &mut worker.pool.borrow_mut(),
            links: &mut links,
            now,
        };
        handle(&mut self.session, &mut cx);
    }
}
