//! The data path of one client: passes frames between its two connections and its [`Session`].
//!
//! The relay works in *rounds*. Each round receives once from the client and the member, gives every complete frame to
//! the session, and sends once to each of them. One side is not read while much of its data is still waiting to be sent
//! to the other. The exception is a client whose replies wait for it: it may read nothing until its send has ended.
//!
//! Invariant: an idle client has no buffer and no timer.
//!
//! Invariant: once the client has closed its connection, no member receives a handshake that resumes its session. The
//! client may already be using that session on another connection.

mod replies;
mod requests;

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_lite::future;
use ids::Millis;
use net::buffer::ReceiveBuffer;
use net::conn::Connection;

use crate::core::{self, Session, SessionKey};
use crate::long_frame::{LongFrame, LongReply};
use crate::memory::{Held, LARGE_BYTES, LargeFrameGate};
use crate::metrics::Rejection;
use crate::sockets::Sockets;
use crate::streamed_reply::StreamedReply;
use crate::worker::{Notice, Worker};

/// No more frames are added for a side that has this many bytes waiting to be sent.
const OUTBOX_FULL_BYTES: usize = 256 * 1024;
/// The relay stops reading from a client if its next frame must wait and its receive buffer has this many bytes.
const INBOX_FULL_BYTES: usize = 32 * 1024;
/// How often the proxy checks whether a client that it does not read has closed its connection.
const CLOSE_CHECK_INTERVAL_MS: i64 = 1_000;
/// How often a large frame checks whether there is memory for it.
const ADMISSION_INTERVAL_MS: i64 = 10;
/// How long one side's last frames may take to reach the other.
const LINGER_MS: i64 = 5_000;
/// The most rounds before other tasks can run.
const ROUNDS_MAX: usize = 4;

/// A deadline, and the future that waits for it.
struct Timer {
    expires_at: Millis,
    sleep: Pin<Box<dyn Future<Output = ()>>>,
}

/// A client's session and connections.
pub(crate) struct Relay {
    key: SessionKey,
    session: Session,
    sockets: Sockets,
    from_client: ReceiveBuffer,
    from_member: ReceiveBuffer,
    /// A long request that is collected in pieces, if there is one. It precedes the bytes in `from_client`.
    long_request: Option<LongFrame>,
    /// A long reply that is collected in pieces, if there is one. The next bytes in `from_member` belong to it.
    long_reply: Option<Box<LongReply>>,
    /// A reply that is too long to hold and is passed on while it arrives, if there is one.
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
    timer: Option<Timer>,
    /// The memory that is counted for this client.
    held: Held,
    large_frame_gate: LargeFrameGate,
}

/// How a relay ends.
#[derive(Clone, Copy)]
pub(crate) enum End {
    /// The client has left. The member receives its last requests.
    ClientLeft,
    /// The session cannot continue. The client receives its last replies.
    SessionClosed,
    /// Both connections are closed at once. A rejection is counted and logged, and resets the client's connection.
    Abort(Option<Rejection>),
}

impl Relay {
    /// Creates the relay of the task that `waker` wakes. `inbox` holds the bytes that the client has sent so far.
    pub(crate) fn new(
        worker: Rc<Worker>,
        client: Connection,
        subject: Box<str>,
        inbox: ReceiveBuffer,
        waker: Waker,
    ) -> Relay {
        let key = worker.add_client(waker);
        let address = client.peer_addr().ip();
        let session = Session::new(key, address, &mut worker.pool.borrow_mut(), worker.now());

        let from_member = worker.new_inbox();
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
            held: Held::default(),
            large_frame_gate: LargeFrameGate::default(),
        }
    }

    /// Relays frames until the end.
    pub(crate) async fn run(&mut self) -> End {
        loop {
            match poll_fn(|cx| self.poll(cx)).await {
                Some(end) => return end,
                None => Box::pin(runtime::yield_now()).await,
            }
        }
    }

    /// Ends the session and closes both connections.
    pub(crate) async fn close(self: Box<Self>, end: End) {
        let Relay {
            key,
            session,
            sockets,
            mut from_client,
            mut from_member,
            held,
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
        worker.remove_client(key, held);
    }

    /// Completes with `None` if there is more to do after other tasks have run.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<End>> {
        let now = self.sockets.worker.now();
        match self.sockets.worker.take_notice(self.key) {
            Some(Notice::Evicted) => return Poll::Ready(Some(End::Abort(Some(Rejection::Memory)))),
            Some(Notice::Wake) => self.with_session(now, Session::on_wake),
            None => {}
        }

        // Without memory, the task runs no round, and tries again after the evicted clients' tasks have run.
        let outcome = if self.sockets.worker.is_out_of_memory() {
            Ok(true)
        } else {
            self.run_rounds(cx, now)
        };
        let is_busy = match outcome {
            Ok(is_busy) => is_busy,
            Err(end) => {
                // The buffers stay while the connections linger.
                self.count_memory();
                return Poll::Ready(Some(end));
            }
        };

        self.sockets.worker.perform_actions();
        self.count_memory();
        if is_busy { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Runs up to [`ROUNDS_MAX`] rounds, and returns whether more are needed.
    fn run_rounds(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        for _ in 0..ROUNDS_MAX {
            let is_busy = self.round(cx, now)?;
            if !is_busy {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Receives and sends once on each side. Returns whether another round is needed. If not, everything that the task
    /// waits for will wake it.
    fn round(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        let mut is_busy = self.receive_from_member(cx, now)?;
        is_busy |= self.receive_from_client(cx, now);
        is_busy |= self.offer_requests(now);
        is_busy |= self.admit_large_frame(now);
        is_busy |= self.send_to_member(cx);
        is_busy |= self.send_to_client(cx, now);
        is_busy |= self.read_ahead(cx, now);

        if self.session.close_reason().is_some() {
            return Err(End::SessionClosed);
        }
        // A session has a deadline only while it is opening or may move. Continuing that after the client has left
        // could take the session away from the client's next connection, so abort instead.
        if self.left_at.is_some() && self.session.deadline().is_some() {
            return Err(End::Abort(None));
        }
        if self.is_drained && !self.is_held_back {
            return Err(End::ClientLeft);
        }
        is_busy |= self.poll_timer(cx, now)?;
        Ok(is_busy)
    }

    /// Handles the deadlines that have passed, and arms the timer for the next. Returns whether one had passed.
    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Millis) -> Result<bool, End> {
        let stall_ends = self.stalled_since.map(|since| {
            let send_timeout_ms = self.sockets.worker.config().options.send_timeout_ms;
            since.plus(send_timeout_ms.into())
        });
        let linger_ends = self.left_at.map(|at| at.plus(LINGER_MS));
        let close_check = self.is_inbox_full().then(|| now.plus(CLOSE_CHECK_INTERVAL_MS));
        let admission = self.waiting_frame().map(|_| now.plus(ADMISSION_INTERVAL_MS));
        let read_ahead = self.reads_ahead_from().filter(|at| *at > now);
        let deadlines = [
            self.session.deadline(),
            stall_ends,
            linger_ends,
            close_check,
            admission,
            read_ahead,
        ];
        let Some(next) = deadlines.into_iter().flatten().min() else {
            self.timer = None;
            return Ok(false);
        };

        // Replace the timer only if it would expire too late. A timer that expires too early causes just one needless
        // wake-up, and keeping it spares a busy client a new timer in every round.
        if self.timer.as_ref().is_some_and(|timer| timer.expires_at > next) {
            self.timer = None;
        }
        let timer = self.timer.get_or_insert_with(|| Timer {
            expires_at: next,
            sleep: Box::pin(runtime::sleep_until(self.sockets.worker.to_instant(next))),
        });
        if timer.sleep.as_mut().poll(cx).is_pending() {
            return Ok(false);
        }

        // `now` was read before this poll, and may be slightly earlier than the timer's expiry.
        let now = now.max(timer.expires_at);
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
        let mut cx = core::Context {
            pool: &mut worker.pool.borrow_mut(),
            links: &mut self.sockets,
            now,
        };
        handle(&mut self.session, &mut cx);
    }

    /// Returns a long frame that waits for memory. A reply comes before a request.
    fn waiting_frame(&mut self) -> Option<&mut LongFrame> {
        if let Some(reply) = &mut self.long_reply
            && reply.rest.is_waiting
        {
            return Some(&mut reply.rest);
        }
        self.long_request.as_mut().filter(|request| request.is_waiting)
    }

    /// Lets the frame that waits for memory continue, if its gate admits it. Returns whether a frame was admitted.
    fn admit_large_frame(&mut self, now: Millis) -> bool {
        if self.waiting_frame().is_none() {
            return false;
        }
        // A large request that is held back keeps its memory until the earlier replies have arrived. If those waited for
        // memory, none would become free.
        let held_back = self.long_request.as_ref().filter(|_| self.is_held_back);
        let frees_request = held_back.is_some_and(|request| request.held_bytes() >= LARGE_BYTES);
        let has_room = frees_request || self.sockets.worker.has_room(self.held);
        let is_admitted = self.large_frame_gate.try_admit(has_room, now);
        if is_admitted && let Some(frame) = self.waiting_frame() {
            frame.is_waiting = false;
        }
        is_admitted
    }

    /// Reports the memory in the client's buffers to the worker, if its counted part has changed.
    fn count_memory(&mut self) {
        let client = &self.sockets.client;
        let mut passing_bytes = client.outbox().held_bytes() + self.session.unanswered_bytes();
        if let Some(member) = self.sockets.member.connection() {
            passing_bytes += member.outbox().held_bytes();
        }
        let mut waiting_bytes = self.from_client.held_bytes() + self.from_member.held_bytes();
        waiting_bytes += client.read_ahead_bytes();

        let reply = self.long_reply.as_ref().map(|reply| &reply.rest);
        for frame in reply.into_iter().chain(&self.long_request) {
            if frame.is_waiting {
                waiting_bytes += frame.held_bytes();
            } else {
                passing_bytes += frame.held_bytes();
            }
        }

        let held = Held::new(passing_bytes, waiting_bytes);
        if held != self.held {
            self.sockets.worker.update_memory(self.key, self.held, held);
            self.held = held;
        }
    }
}
