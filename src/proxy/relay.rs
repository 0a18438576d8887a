//! The data path of one client: passes frames between its two connections and its [`Session`].
//!
//! Each round receives once from each side, gives every complete frame to the session, and sends once to each side. A side
//! is not read while much of its data waits for the other.
//!
//! Invariant: an idle client has no buffer and no timer.
//!
//! Invariant: once the client has closed its connection, no member receives a handshake that resumes its session. The
//! client may already be using that session on another connection.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_lite::future;
use ids::Millis;
use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use proto::frame::HEADER_LEN;
use proto::jute::encode;
use proto::keeper::Extensions;

use crate::core::{self, Links, Offer, REPLY_HEADER_LEN, REQUEST_HEADER_LEN, Session, SessionKey};
use crate::link::LinkEvent;
use crate::long_frame::{LongFrame, LongReply};
use crate::memory::Admission;
use crate::metrics::Rejection;
use crate::sockets::Sockets;
use crate::streamed_reply::StreamedReply;
use crate::worker::{Notice, Worker};
use crate::{memory, warnings};

/// The longest handshake of a client, in bytes.
const HANDSHAKE_LEN_MAX: usize = 1024;
/// No more frames are added for a side that has this many bytes waiting to be sent.
const OUTBOX_FULL_BYTES: usize = 256 * 1024;
/// A client is not read while its frames must wait and have this many bytes.
const INBOX_FULL_BYTES: usize = 32 * 1024;
/// How often the proxy checks whether a client that it does not read has closed its connection.
const CLOSE_CHECK_INTERVAL_MS: i64 = 1_000;
/// How often a large frame checks whether there is memory for it.
const ADMISSION_INTERVAL_MS: i64 = 10;
/// How long one side's last frames may take to reach the other.
const LINGER_MS: i64 = 5_000;
/// The most rounds before other tasks can run.
const ROUNDS_MAX: usize = 4;

type Sleep = Pin<Box<dyn Future<Output = ()>>>;

/// A client's session and connections.
pub struct Relay {
    key: SessionKey,
    session: Session,
    sockets: Sockets,
    from_client: ReceiveBuffer,
    from_member: ReceiveBuffer,
    /// The request that precedes the bytes in `from_client`.
    long_request: Option<LongFrame>,
    /// The incomplete reply that `from_member` continues.
    long_reply: Option<Box<LongReply>>,
    streamed_reply: Option<Box<StreamedReply>>,
    /// Whether the client's next frame is complete, and must wait.
    is_held_back: bool,
    /// Whether the session has taken the client's handshake.
    has_handshake: bool,
    /// Whether the client's last bytes have been received.
    is_drained: bool,
    /// When the proxy noticed that the client had closed its connection.
    left_at: Option<Millis>,
    /// Since when the client has read none of its waiting replies.
    stalled_since: Option<Millis>,
    /// When the timer expires, and the future that waits for that.
    timer: Option<(Millis, Sleep)>,
    /// The memory that is counted for this client.
    held_bytes: usize,
    admission: Admission,
}

/// How a relay ends.
#[derive(Clone, Copy)]
pub enum End {
    /// The client has left. The member receives its last requests.
    ClientLeft,
    /// The session cannot continue. The client receives its last replies.
    SessionClosed,
    /// Both connections are closed at once.
    Abort(Option<Rejection>),
}

impl Relay {
    /// Creates the relay of the task that `waker` wakes. `inbox` holds the bytes that the client has sent so far.
    pub fn new(worker: Rc<Worker>, client: Connection, subject: Box<str>, inbox: ReceiveBuffer, waker: Waker) -> Relay {
        let key = worker.add_client(waker);
        let session = Session::new(
            key,
            client.peer_addr().ip(),
            &mut worker.pool.borrow_mut(),
            worker.now(),
        );
        let from_member = worker.inbox();
        let sockets = Sockets::new(worker, client, subject);
        Relay {
            key,
            session,
            sockets,
            from_client: inbox,
            from_member,
            long_request: None,
            long_reply: None,
            streamed_reply: None,
            is_held_back: false,
            has_handshake: false,
            is_drained: false,
            left_at: None,
            stalled_since: None,
            timer: None,
            held_bytes: 0,
            admission: Admission::default(),
        }
    }

    /// Relays frames until the end.
    pub async fn run(&mut self) -> End {
        loop {
            match poll_fn(|cx| self.poll(cx)).await {
                Some(end) => return end,
                None => Box::pin(runtime::yield_now()).await,
            }
        }
    }

    /// Ends the session and closes both connections.
    pub async fn close(self: Box<Self>, end: End) {
        let Relay {
            key,
            session,
            sockets,
            mut from_client,
            mut from_member,
            held_bytes,
            ..
        } = *self;
        let Sockets {
            worker,
            client,
            mut member,
            ..
        } = sockets;
        session.end(&mut worker.pool.borrow_mut());
        worker.perform_actions();
        let linger = Duration::from_millis(LINGER_MS.unsigned_abs());
        match end {
            End::ClientLeft => {
                drop((client, from_client));
                if let Some(member) = member.take() {
                    future::or(member.finish(&mut from_member, linger), worker.evicted(key)).await;
                }
            }
            End::SessionClosed => future::or(client.finish(&mut from_client, linger), worker.evicted(key)).await,
            End::Abort(None) => {}
            End::Abort(Some(rejection)) => {
                client.reset_on_drop();
                worker.reject(Some(client.peer_addr().ip()), rejection, None);
            }
        }
        worker.remove_client(key, held_bytes);
    }

    /// Completes with `None` if there is more to do after other tasks have run.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<End>> {
        let now = self.sockets.worker.now();
        match self.sockets.worker.take_notice(self.key) {
            Some(Notice::Evicted) => return Poll::Ready(Some(End::Abort(Some(Rejection::Memory)))),
            Some(Notice::Wake) => self.with_session(now, Session::on_wake),
            None => {}
        }
        let mut is_busy = true;
        let rounds = if self.sockets.worker.is_out_of_memory() {
            0
        } else {
            ROUNDS_MAX
        };
        for _ in 0..rounds {
            match self.round(cx, now) {
                Ok(has_progressed) => is_busy = has_progressed,
                Err(end) => {
                    // The buffers stay while the connections linger.
                    self.count_memory();
                    return Poll::Ready(Some(end));
                }
            }
            if !is_busy {
                break;
            }
        }
        self.sockets.worker.perform_actions();
        self.count_memory();
        if is_busy { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Returns whether another round is needed. If not, everything that the task waits for will wake it.
    fn round(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        let mut is_busy = self.receive_from_member(cx, now)?;
        is_busy |= self.receive_from_client(cx, now);
        is_busy |= self.offer_requests(now);
        is_busy |= self.admit_large_frame(now);
        is_busy |= self.send_to_member(cx);
        is_busy |= self.send_to_client(cx, now);
        if self.session.close_reason().is_some() {
            return Err(End::SessionClosed);
        }
        if self.left_at.is_some() && self.session.deadline().is_some() {
            return Err(End::Abort(None));
        }
        if self.is_drained && !self.is_held_back {
            return Err(End::ClientLeft);
        }
        Ok(is_busy | self.poll_timer(cx, now)?)
    }

    fn receive_from_member(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        if std::mem::take(&mut self.sockets.was_disconnected) {
            self.from_member = self.sockets.worker.inbox();
            self.long_reply = None;
        }
        let is_waiting = self.long_reply.as_ref().is_some_and(|reply| reply.rest.is_waiting);
        if is_waiting || self.sockets.unsent_to_client() >= OUTBOX_FULL_BYTES {
            return Ok(false);
        }
        match self.sockets.member.poll_event(cx, &mut self.from_member) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(LinkEvent::Received)) => self.deliver_replies(now)?,
            Poll::Ready(Ok(LinkEvent::Connected)) => {
                if self.sockets.client.has_peer_closed() {
                    return Err(End::Abort(None));
                }
            }
            Poll::Ready(Err(error)) => {
                self.sockets
                    .worker
                    .log_link_error(self.sockets.member_name.as_deref().unwrap_or_default(), &error);
                self.on_member_closed(now);
            }
        }
        Ok(true)
    }

    fn on_member_closed(&mut self, now: Millis) {
        self.sockets.disconnect();
        self.with_session(now, Session::on_member_closed);
    }

    fn deliver_replies(&mut self, now: Millis) -> Result<(), End> {
        let worker = Rc::clone(&self.sockets.worker);
        let len_max = worker.config().options.max_reply_bytes as usize;
        while !self.sockets.was_disconnected {
            if self.long_reply.is_some() {
                let Some(reply) = self.long_reply.take_if(|reply| reply.rest.fill(&mut self.from_member)) else {
                    break;
                };
                self.deliver_long_reply(*reply, now);
                continue;
            }
            if self.session.extensions() != Extensions::Off && !self.stream_replies(now) {
                break;
            }
            match self.from_member.next_frame(len_max) {
                Ok(None) if self.session.needs_whole_replies() => break,
                Ok(None) => match LongReply::begin(&mut self.from_member, len_max) {
                    None => break,
                    begun => self.long_reply = begun,
                },
                Ok(Some(frame)) => {
                    let mut cx = core::Context {
                        pool: &mut worker.pool.borrow_mut(),
                        links: &mut self.sockets,
                        now,
                    };
                    self.session.on_member_frame(frame.bytes(), &mut cx);
                }
                // Instead of a handshake, another service may answer.
                Err(_) if !self.sockets.is_established => self.on_member_closed(now),
                Err(_) => return Err(End::Abort(Some(Rejection::ReplyLength))),
            }
        }
        Ok(())
    }

    /// Passes on the replies that are too long to hold. Returns whether the header of another kind of frame is next.
    fn stream_replies(&mut self, now: Millis) -> bool {
        while !self.sockets.was_disconnected {
            let next = || {
                StreamedReply::find(&self.from_member, &self.sockets)
                    .filter(|it| self.session.may_stream(it.header.xid))
            };
            let Some(mut reply) = self.streamed_reply.take().or_else(next) else {
                return self.from_member.bytes().len() >= HEADER_LEN + REPLY_HEADER_LEN;
            };
            self.session.on_streamed_part(now);
            if !reply.pass_on(&mut self.from_member, &self.sockets) {
                self.streamed_reply = Some(reply);
                break;
            }
            self.sockets.is_reply_sent = true;
            self.with_session(now, |session, cx| session.on_streamed(reply.header, cx));
            self.sockets.is_reply_sent = false;
        }
        false
    }

    fn deliver_long_reply(&mut self, LongReply { header, rest }: LongReply, now: Millis) {
        self.sockets.reply_rest = rest.pieces;
        self.with_session(now, |session, cx| session.on_member_frame(&encode(&header), cx));
        self.sockets.reply_rest = Vec::new();
    }

    fn receive_from_client(&mut self, cx: &mut Context<'_>, now: Millis) -> bool {
        if self.is_drained || self.is_inbox_full() || self.long_request.as_ref().is_some_and(|it| it.is_waiting) {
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

    fn on_drained(&mut self, now: Millis) {
        self.is_drained = true;
        self.left_at.get_or_insert(now);
    }

    /// Returns whether the session has taken a frame.
    fn offer_requests(&mut self, now: Millis) -> bool {
        let mut has_taken = false;
        self.is_held_back = false;
        while !self.from_client.bytes().is_empty() || self.long_request.is_some() {
            let worker = Rc::clone(&self.sockets.worker);
            let len_max = if self.has_handshake {
                worker.config().options.max_request_bytes as usize
            } else {
                HANDSHAKE_LEN_MAX
            };
            let len_max = self
                .session
                .extensions()
                .frame_len_max(self.from_client.bytes(), len_max);
            let frame = if let Some(request) = &mut self.long_request {
                if !request.fill(&mut self.from_client) {
                    break;
                }
                request.join()
            } else {
                match proto::frame::split(self.from_client.bytes(), len_max) {
                    // The limit depends on the opcode.
                    Ok(proto::frame::Split::Partial { .. })
                        if self.from_client.bytes().len() < HEADER_LEN + REQUEST_HEADER_LEN =>
                    {
                        break;
                    }
                    Ok(proto::frame::Split::Partial { total_len }) => {
                        self.long_request = LongFrame::begin(&mut self.from_client, total_len, HEADER_LEN);
                        if self.long_request.is_none() {
                            break;
                        }
                        continue;
                    }
                    Ok(proto::frame::Split::Frame { body_len }) => &self.from_client.bytes()[HEADER_LEN..][..body_len],
                    Err(_) => {
                        worker.reject(
                            Some(self.sockets.client.peer_addr().ip()),
                            Rejection::RequestLength,
                            None,
                        );
                        self.on_drained(now);
                        break;
                    }
                }
            };
            let has_room = self.sockets.member.pending_bytes() < OUTBOX_FULL_BYTES;
            let mut cx = core::Context {
                pool: &mut worker.pool.borrow_mut(),
                links: &mut self.sockets,
                now,
            };
            if !has_room || self.session.on_client_frame(frame, &mut cx) == Offer::Later {
                self.is_held_back = true;
                break;
            }
            warnings::check_frame(
                &worker,
                self.sockets.client.peer_addr().ip(),
                frame,
                !self.has_handshake,
            );
            let total_len = HEADER_LEN + frame.len();
            if self.long_request.take().is_none() {
                self.from_client.skip(total_len);
            }
            has_taken = true;
            self.has_handshake = true;
        }
        has_taken
    }

    /// Returns whether more can be sent, or frames that were held back may fit now.
    fn send_to_member(&mut self, cx: &mut Context<'_>) -> bool {
        let member = &self.sockets.member;
        let was_full = member.pending_bytes() >= OUTBOX_FULL_BYTES;
        member.flush(cx) || (was_full && member.pending_bytes() < OUTBOX_FULL_BYTES)
    }

    /// Returns whether any bytes were sent, or sending has just failed.
    fn send_to_client(&mut self, cx: &mut Context<'_>, now: Millis) -> bool {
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

    /// Handles the deadlines that have passed, and arms the timer for the next. Returns whether one had passed.
    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        let send_timeout_ms = || self.sockets.worker.config().options.send_timeout_ms.into();
        let stall_ends = self.stalled_since.map(|since| since.plus(send_timeout_ms()));
        let linger_ends = self.left_at.map(|at| at.plus(LINGER_MS));
        let close_check = self.is_inbox_full().then(|| now.plus(CLOSE_CHECK_INTERVAL_MS));
        let admission = self.waiting_frame().map(|_| now.plus(ADMISSION_INTERVAL_MS));
        let deadlines = [self.session.deadline(), stall_ends, linger_ends, close_check, admission];
        let Some(next) = deadlines.into_iter().flatten().min() else {
            self.timer = None;
            return Ok(false);
        };
        // A timer that expires too early is kept, so that a busy client does not replace it in every round.
        self.timer.take_if(|(at, _)| *at > next);
        let worker = &self.sockets.worker;
        let (at, sleep) = self
            .timer
            .get_or_insert_with(|| (next, Box::pin(runtime::sleep_until(worker.instant(next)))));
        if sleep.as_mut().poll(cx).is_pending() {
            return Ok(false);
        }
        let now = now.max(*at);
        self.timer = None;
        if stall_ends.is_some_and(|at| now >= at) {
            return Err(End::Abort(Some(Rejection::SlowReader)));
        }
        if linger_ends.is_some_and(|at| now >= at) {
            return Err(End::Abort(None));
        }
        if self.sockets.client.has_peer_closed() {
            self.left_at.get_or_insert(now);
        }
        self.with_session(now, Session::on_wake);
        Ok(true)
    }

    fn is_inbox_full(&self) -> bool {
        self.is_held_back && self.from_client.bytes().len() >= INBOX_FULL_BYTES
    }

    fn with_session(&mut self, now: Millis, handle: impl FnOnce(&mut Session, &mut core::Context<'_>)) {
        let worker = Rc::clone(&self.sockets.worker);
        handle(
            &mut self.session,
            &mut core::Context {
                pool: &mut worker.pool.borrow_mut(),
                links: &mut self.sockets,
                now,
            },
        );
    }

    fn waiting_frame(&mut self) -> Option<&mut LongFrame> {
        self.long_reply
            .iter_mut()
            .map(|reply| &mut reply.rest)
            .chain(&mut self.long_request)
            .find(|it| it.is_waiting)
    }

    /// Returns whether a frame has stopped waiting for memory.
    fn admit_large_frame(&mut self, now: Millis) -> bool {
        self.waiting_frame().is_some()
            && self
                .admission
                .admits(self.sockets.worker.has_room(self.held_bytes), now)
            && self
                .waiting_frame()
                .is_some_and(|frame| std::mem::take(&mut frame.is_waiting))
    }

    fn count_memory(&mut self) {
        let outboxes = [Some(&self.sockets.client), self.sockets.member.connection()];
        let outbox_bytes: usize = outboxes.into_iter().flatten().map(|it| it.outbox().held_bytes()).sum();
        let long_frames = self
            .long_reply
            .iter()
            .map(|reply| &reply.rest)
            .chain(&self.long_request);
        let long_bytes: usize = long_frames.map(LongFrame::held_bytes).sum();
        let inbox_bytes = self.from_client.held_bytes() + self.from_member.held_bytes() + long_bytes;
        let held_bytes = memory::counted(outbox_bytes + inbox_bytes + self.session.unanswered_bytes());
        if held_bytes != self.held_bytes {
            self.sockets.worker.update_memory(
                self.key,
                std::mem::replace(&mut self.held_bytes, held_bytes),
                held_bytes,
            );
        }
    }
}
