//! A frontend's state for one connection. The socket and its buffers belong to `net`.
//!
//! `Conn` owns the lifecycle, and holds one small type for each other subject. Only [`backpressure`] changes its
//! pause, and only [`budget`] its memory usage.
//!
//! Invariants:
//! - A connection has a session from the time at which it begins serving, and keeps that session.
//! - A closed connection is removed by its reader, which is woken if it is waiting.
//! - When the client gains an identity, the events that were withheld for lack of permission are checked again.

pub(crate) mod backpressure;
pub(crate) mod budget;
pub(crate) mod client_link;
mod credentials;
pub(crate) mod incoming;
mod notifications;
pub(crate) mod pace;
pub(crate) mod proxy_port;
mod restoration;
mod route;
mod session;
mod shared_values;
pub(crate) mod shed;
mod stall;
mod stats;
pub(crate) mod table;
pub(crate) mod tls;
pub(crate) mod unbuilt;
mod withheld;
pub(crate) mod wrong_protocol;

pub(crate) use restoration::PendingRewatch;
pub(crate) use route::ProxySender;
pub(crate) use stats::ConnStats;

use std::cell::RefMut;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ids::{Millis, SessionId};
use net::buffer::ReplyBuffer;
use proto::keeper::Extensions;
use proto::record::{ConnectRequest, ProxyHello};
use runtime::clock::Now;
use runtime::notify::Notify;
use tree::acl::Identity;
use tree::password::Password;
use tree::tree::Tree;

use super::context::{Context, Wakeups};
use super::pipeline::{Pipeline, RequestContext};
use super::read::long_reply::LongReply;
use super::read::shared_lists::SharedLists;
use crate::mailbox::messages::{ConnId, ToReplica};
use backpressure::Pause;
use budget::MemoryUse;
use client_link::ClientLink;
use credentials::{AddOutcome, Credentials};
use notifications::Notifications;
use pace::{Pace, PaceMeter};
use restoration::Restoration;
use route::Route;
use session::ClientSession;
use stall::StallTimer;
use unbuilt::{ReplyWait, UnbuiltReplies};

/// The lifecycle phase of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// Waiting for a four-letter command or a ConnectRequest.
    Handshake,
    /// The session is being established. Nothing is read until then.
    Establishing,
    /// Requests are answered.
    Serving,
    /// The connection will close after the outstanding replies. Further requests are not read.
    Closing,
    /// The last request has been executed. Send the remaining replies and close.
    Finished,
}

/// One connection.
pub(crate) struct Conn {
    id: ConnId,
    /// The socket, shared with its reader.
    link: Rc<dyn ClientLink>,
    /// Wakes the reader when it may be able to continue.
    reader: Rc<Notify>,
    phase: Phase,
    session: ClientSession,
    route: Route,
    credentials: Credentials,
    /// ClickHouse Keeper's extensions. `None` until the handshake or the first request decides.
    extensions: Option<Extensions>,
    /// Whether rebalancing must leave this connection open. See [`pin`](Conn::pin).
    is_pinned: bool,
    pipeline: Pipeline,
    unbuilt: Option<Box<UnbuiltReplies>>,
    reply_wait: Option<ReplyWait>,
    /// Set while a batch that prunes a subtree is outstanding (see `recursive_delete.rs`). The value is the maximum
    /// number of deletes in all batches after that one.
    pruning_deletes_left: Option<u32>,
    restoration: Restoration,
    notifications: Notifications,
    pause: Pause,
    memory: MemoryUse,
    stall: StallTimer,
    pace: PaceMeter,
    stats: ConnStats,
}

// The lifecycle.
impl Conn {
    /// Creates the state of a connection that was accepted at the wall-clock time `established`.
    pub(crate) fn new(id: ConnId, link: Rc<dyn ClientLink>, pipeline: Pipeline, established: Millis) -> Conn {
        let credentials = Credentials::of_address(link.peer_addr().ip());
        Conn {
            id,
            link,
            reader: Rc::default(),
            phase: Phase::Handshake,
            session: ClientSession::new(),
            route: Route::default(),
            credentials,
            extensions: None,
            is_pinned: false,
            pipeline,
            unbuilt: None,
            reply_wait: None,
            pruning_deletes_left: None,
            restoration: Restoration::default(),
            notifications: Notifications::default(),
            pause: Pause::default(),
            memory: MemoryUse::default(),
            stall: StallTimer::default(),
            pace: PaceMeter::default(),
            stats: ConnStats::new(established),
        }
    }

    /// Returns the connection's id on this frontend.
    pub(crate) fn id(&self) -> ConnId {
        self.id
    }

    /// Returns how far the connection is in its lifecycle.
    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Accepts a handshake with the negotiated timeout. Nothing more is read until the replica has decided.
    pub(crate) fn begin_establishing(&mut self, handshake: &ConnectRequest<'_>, timeout_ms: i32) {
        self.phase = Phase::Establishing;
        self.session.negotiate(handshake, timeout_ms);
    }

    /// Sets the password for the response to the handshake. `None` stands for the computed one.
    pub(crate) fn set_password(&mut self, password: Option<Password>) {
        self.session.set_password(password);
    }

    /// Returns the password of the granted session.
    pub(crate) fn password(&self) -> Password {
        self.session.password()
    }

    /// Starts serving the session that the replica has granted, and wakes the reader.
    pub(crate) fn begin_serving(&mut self, session: SessionId) {
        self.phase = Phase::Serving;
        self.session.grant(session);
        self.reader.notify();
    }

    /// Reads no further request. The outstanding ones are still answered.
    pub(crate) fn stop_reading(&mut self) {
        if self.phase != Phase::Finished {
            self.phase = Phase::Closing;
        }
    }

    /// Makes the reader send the remaining replies and close the connection.
    pub(crate) fn finish(&mut self) {
        self.phase = Phase::Finished;
        self.reader.notify();
    }

    /// Returns whether a handshake has been accepted, even if it has not been answered yet.
    pub(crate) fn has_asked_for_session(&self) -> bool {
        self.session.is_negotiated()
    }

    /// Closes the connection without a reply.
    pub(crate) fn close(&mut self) {
        self.phase = Phase::Closing;
        self.link.close();
        self.reader.notify();
    }
}

// The socket and its reader.
impl Conn {
    /// Returns the sending side of the socket.
    pub(crate) fn link(&self) -> &dyn ClientLink {
        &*self.link
    }

    /// Returns the client's address.
    pub(crate) fn peer(&self) -> SocketAddr {
        self.link.peer_addr()
    }

    /// Returns the notification that the reader waits for while it is paused.
    pub(crate) fn reader(&self) -> &Rc<Notify> {
        &self.reader
    }

    /// Makes the reader check whether it can continue.
    pub(crate) fn wake_reader(&self) {
        self.reader.notify();
    }

    /// Sends the rest of the outbox in a separate task, which then wakes whatever has waited for that.
    pub(crate) fn flush_rest(&self, wakeups: &Rc<Wakeups>) {
        if self.pause.waits_for_own_backlog() && !self.pause.reads_ahead() {
            // The pause now depends on the client, so the reader may have to read ahead.
            self.reader.notify();
        }
        let id = self.id;
        let reader = Rc::clone(&self.reader);
        let wakeups = Rc::clone(wakeups);
        let on_end = move || {
            reader.notify();
            wakeups.on_drained(id);
        };
        Rc::clone(&self.link).flush_rest(Box::new(on_end));
    }

    /// Wakes whatever has waited for the outbox, because a flush has emptied it at once.
    #[inline]
    pub(crate) fn on_flushed(&mut self, wakeups: &Wakeups) {
        if self.unbuilt.is_none() {
            self.notifications.cap_unsent(0);
        }
        if self.reply_wait == Some(ReplyWait::Client) {
            wakeups.on_drained(self.id);
        }
        if self.pause.waits_for_own_backlog() {
            self.reader.notify();
        }
    }

    /// Returns how the client has read its last large reply.
    pub(crate) fn pace(&self) -> Pace {
        self.pace.pace()
    }

    /// Returns the measurement of that pace, to advance it.
    pub(crate) fn pace_meter(&mut self) -> &mut PaceMeter {
        &mut self.pace
    }

    /// Returns for how long a large request or the unsent replies have made no progress, if there are any.
    pub(crate) fn stalled_for(&mut self, now: Now) -> Option<Duration> {
        let is_being_read = self.phase == Phase::Serving && !self.pause.is_paused();
        let arrived_bytes = self.memory.arrived_of_large_request().filter(|_| is_being_read);
        self.stall.check(&*self.link, arrived_bytes, now.instant)
    }
}

// The output, and the replies that it waits for.
impl Conn {
    /// Returns the buffer for the next reply or notification: the outbox, unless an earlier reply is unbuilt.
    #[inline]
    pub(crate) fn output(&self) -> RefMut<'_, ReplyBuffer> {
        match &self.unbuilt {
            None => self.link.outbox(),
            Some(unbuilt) => unbuilt.held(),
        }
    }

    /// Returns the length of all output that is encoded and not sent.
    pub(crate) fn output_bytes(&self) -> usize {
        let held_bytes = self.unbuilt().map_or(0, |unbuilt| unbuilt.held().pending_bytes());
        held_bytes + self.link.pending_bytes()
    }

    /// Returns whether the connection ends as soon as its remaining replies are built.
    pub(crate) fn awaits_last_replies(&self) -> bool {
        self.phase == Phase::Finished && self.unbuilt.is_some() && !self.link.is_closed()
    }

    /// Returns the unbuilt replies, if there are any.
    #[inline]
    pub(crate) fn unbuilt(&self) -> Option<&UnbuiltReplies> {
        self.unbuilt.as_deref()
    }

    /// Returns the reply that is built next.
    pub(crate) fn oldest_unbuilt(&self) -> Option<&LongReply> {
        self.unbuilt()?.iter().next()
    }

    /// Returns the reply that is built next, to write a slice of it.
    pub(crate) fn oldest_unbuilt_mut(&mut self) -> Option<&mut LongReply> {
        self.unbuilt.as_mut()?.oldest_mut()
    }

    /// Gives a reply the next place in the output.
    pub(crate) fn push_unbuilt(&mut self, request: RequestContext, reply: LongReply) {
        let new = || Box::new(UnbuiltReplies::new(&self.link.outbox()));
        self.unbuilt.get_or_insert_with(new).push(request, reply);
    }

    /// Removes the oldest unbuilt reply. Once it is in the outbox, call [`Conn::release_held_output`].
    pub(crate) fn pop_unbuilt(&mut self) -> Option<(RequestContext, LongReply)> {
        self.unbuilt.as_mut()?.pop()
    }

    /// Moves the output that no unbuilt reply precedes to the outbox.
    pub(crate) fn release_held_output(&mut self) {
        if let Some(unbuilt) = &mut self.unbuilt {
            unbuilt.release_held(&mut self.link.outbox());
        }
        self.unbuilt.take_if(|unbuilt| unbuilt.len() == 0);
    }

    /// Frees the unbuilt replies of a closed connection, and the output that has waited for them.
    pub(crate) fn discard_unbuilt(&mut self, tree: &mut Tree, lists: &mut SharedLists) {
        while let Some((_, reply)) = self.pop_unbuilt() {
            reply.release(tree, lists);
        }
        self.unbuilt = None;
    }

    /// Returns what the next reply waits for, other than the replica.
    #[inline]
    pub(crate) fn reply_wait(&self) -> Option<ReplyWait> {
        self.reply_wait
    }

    /// Returns whether the next reply waits for the client or for memory. No request is read meanwhile.
    #[inline]
    pub(crate) fn is_reply_blocked(&self) -> bool {
        matches!(self.reply_wait, Some(ReplyWait::Client | ReplyWait::Memory))
    }

    /// Returns whether the next request or the next reply waits for memory.
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.reply_wait == Some(ReplyWait::Memory) || self.pause.waits_for_memory()
    }

    /// Records what the next reply waits for. Only `ReplySchedule` calls this.
    pub(crate) fn begin_reply_wait(&mut self, wait: ReplyWait) {
        self.reply_wait = Some(wait);
        if self.is_reply_blocked() {
            self.pipeline.park();
        }
    }

    /// Records that the wait has ended.
    pub(crate) fn end_reply_wait(&mut self) {
        self.reply_wait = None;
        self.pipeline.unpark();
    }
}

// The session and its client.
impl Conn {
    /// Returns the connection's session, which is `NONE` until the replica grants one.
    pub(crate) fn session(&self) -> SessionId {
        self.session.id()
    }

    /// Returns the negotiated session timeout, which is 0 before the handshake.
    pub(crate) fn timeout_ms(&self) -> i32 {
        self.session.timeout_ms()
    }

    /// Returns [`timeout_ms`](Conn::timeout_ms) as a duration.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms().unsigned_abs().into())
    }

    /// Returns whether the client's handshake had the readOnly field, so that it expects one in the response.
    pub(crate) fn knows_read_only(&self) -> bool {
        self.session.knows_read_only()
    }

    /// Reports to the replica that the session is alive, unless that was done very recently.
    #[inline]
    pub(crate) fn touch(&mut self, context: &Context, now: Now) {
        if self.session.take_touch(now.monotonic, context.settings.tick_time_ms) {
            context.to_replica.post(ToReplica::Touch(self.session.id()));
        }
    }

    /// Calls [`touch`](Conn::touch) for a connection that is not being read, unless its client has closed it.
    pub(crate) fn touch_if_connected(&mut self, context: &Context, now: Now) {
        if !self.link.has_peer_closed() {
            self.touch(context, now);
        }
    }

    /// Returns the proxy and the load balancer that forward the connection, if any do.
    pub(crate) fn route(&self) -> &Route {
        &self.route
    }

    /// Records that the connection began with a PROXY protocol header from `sender`.
    pub(crate) fn set_sender(&mut self, sender: ProxySender) {
        self.route.set_sender(sender);
    }

    /// Records that `ringkeeper proxy` makes this connection, and removes the identities that are the proxy's own.
    pub(crate) fn set_proxy(&mut self, hello: ProxyHello) {
        self.route.set_proxy(hello);
        if !self.route.has_forwarded_subject() {
            // The address and the certificate are the proxy's, and must not become its clients' rights.
            self.credentials.clear_identities();
        }
    }

    /// Returns the client's current identities. A request that has to wait keeps a clone of them.
    pub(crate) fn identities(&self) -> &Arc<[Identity]> {
        self.credentials.identities()
    }

    /// Adds the identities that the connection does not have yet. Returns false if that would exceed the size limit.
    pub(crate) fn add_identities(&mut self, added: Vec<Identity>) -> bool {
        let outcome = self.credentials.add_identities(added);
        if outcome == AddOutcome::Added {
            self.notifications.withheld.on_authenticated();
        }
        outcome != AddOutcome::OverLimit
    }

    /// Returns the state of the client's authentication.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns the state of the client's authentication, to advance it.
    pub(crate) fn credentials_mut(&mut self) -> &mut Credentials {
        &mut self.credentials
    }

    /// Returns the connection's extensions. It has none while they are undecided.
    #[inline]
    pub(crate) fn extensions(&self) -> Extensions {
        self.extensions.unwrap_or_default()
    }

    /// Returns whether a handshake or a request has decided the extensions.
    pub(crate) fn has_decided_extensions(&self) -> bool {
        self.extensions.is_some()
    }

    /// Decides the extensions, by which all later requests are interpreted.
    pub(crate) fn decide_extensions(&mut self, extensions: Extensions) {
        self.extensions = Some(extensions);
    }

    /// Makes rebalancing spare this connection: its client is ClickHouse, or has come back after it was disconnected.
    pub(crate) fn pin(&mut self) {
        self.is_pinned = true;
    }

    /// Returns whether rebalancing spares this connection.
    pub(crate) fn is_pinned(&self) -> bool {
        self.is_pinned
    }
}

// The work in progress.
impl Conn {
    /// Returns the requests that are not answered yet.
    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    /// Returns the unanswered requests, to add or answer one.
    pub(crate) fn pipeline_mut(&mut self) -> &mut Pipeline {
        &mut self.pipeline
    }

    /// Records that the request that was just submitted is a pruning batch. No other request starts until its result.
    pub(crate) fn begin_pruning_batch(&mut self, deletes_left: u32) {
        self.pipeline.make_last_exclusive();
        self.pruning_deletes_left = Some(deletes_left);
    }

    /// Ends the outstanding pruning batch, and returns the maximum number of deletes in further batches. Returns
    /// `None` if there is no such batch.
    pub(crate) fn end_pruning_batch(&mut self) -> Option<u32> {
        self.pruning_deletes_left.take()
    }

    /// Returns the state of restoring the client's watches.
    pub(crate) fn restoration(&self) -> &Restoration {
        &self.restoration
    }

    /// Returns the state of restoring the client's watches, to advance it.
    pub(crate) fn restoration_mut(&mut self) -> &mut Restoration {
        &mut self.restoration
    }

    /// Returns the notifications that are not sent yet.
    pub(crate) fn notifications(&self) -> &Notifications {
        &self.notifications
    }

    /// Returns the unsent notifications, to add or send some.
    pub(crate) fn notifications_mut(&mut self) -> &mut Notifications {
        &mut self.notifications
    }

    /// Returns whether and since when backpressure has paused the connection.
    pub(crate) fn pause(&self) -> &Pause {
        &self.pause
    }

    /// Returns the connection's part of the memory budget.
    pub(crate) fn memory(&self) -> &MemoryUse {
        &self.memory
    }

    /// Returns the statistics that `cons` reports.
    pub(crate) fn stats(&self) -> &ConnStats {
        &self.stats
    }

    /// Returns the statistics, to count a frame or reset them.
    pub(crate) fn stats_mut(&mut self) -> &mut ConnStats {
        &mut self.stats
    }
}
