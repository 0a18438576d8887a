//! Reads the frames of one connection, and starts each request.
//!
//! Auth packets are handled immediately. Any other request touches the session. A read is answered now if the pipeline is
//! empty. A write is added to the pipeline and sent to the replica, and returns in `from_replica.rs`.
//!
//! Invariant: an operation that clients may not send gets UNIMPLEMENTED with zxid -1, in request order, and is the
//! connection's last.

use std::sync::Arc;
use std::time::Duration;

use ids::{SessionId, Xid};
use metrics::{Counter, Latency};
use net::buffer::{Frame, ReceiveBuffer, RequestCopier};
use output::log_throttle::LogThrottle;
use proto::jute::decode;
use proto::keeper::{Extensions, FirstRequest};
use proto::opcode::OpCode;
use proto::record::{CONTROL_OP, ConnectRequest, RESUME_OP, RequestHeader, xid};
use runtime::work::{self, Slice};
use security::login::SaslState;
use status::command::FourLetterCommand;
use status::roles::Mode;
use status::top::SampledClient;
use tree::code::Code;

use super::auth::Authenticator;
use super::connection::Phase;
use super::connection::backpressure::{Backpressure, PauseCause, ReadPass};
use super::connection::wrong_protocol::WrongProtocolLog;
use super::context::Context;
use super::digests::Digests;
use super::inspect::status_query::StatusQueries;
use super::pipeline::{Answer, RequestContext};
use super::recursive_delete::KeeperWrite;
use super::refusals::RefusalLog;
use super::replay::ring::ResultRing;
use super::responder::Responder;
use super::session_limit::SessionLimit;
use super::throttle::{self, HandshakeBucket};
use super::{ReaderAction, control, extensions, four_letter, handshake, read, rewatch};
use crate::mailbox::messages::{ReplyTo, ToReplica};

/// Maximum length of a connection's first frame. A ConnectRequest has 45 bytes, and a client without a session should
/// get no more memory than it needs.
const FIRST_FRAME_MAX: usize = 1024;

/// Length of the header before each operation of a multi.
const MULTI_HEADER_LEN: usize = 9;

/// Length of a request's header.
pub const HEADER_LEN: usize = 8;

/// The state that a frontend needs to admit requests.
pub struct Intake {
    pub backpressure: Backpressure,
    pub auth: Authenticator,
    pub status_queries: StatusQueries,
    pub handshakes: HandshakeBucket,
    pub sessions: SessionLimit,
    pub refusals: RefusalLog,
    wrong_protocol: WrongProtocolLog,
    warnings: LogThrottle,
    /// Copies the requests of this turn that have to wait.
    copier: RequestCopier,
}

impl Intake {
    pub fn new(context: &Context) -> Intake {
        let settings = &context.settings;
        Intake {
            backpressure: Backpressure::new(context),
            auth: Authenticator::default(),
            status_queries: StatusQueries::default(),
            handshakes: HandshakeBucket::new(settings.config.local.connection_throttle.clone(), settings.started),
            sessions: SessionLimit::default(),
            refusals: RefusalLog::default(),
            wrong_protocol: WrongProtocolLog::default(),
            warnings: LogThrottle::of_clients(),
            copier: RequestCopier::default(),
        }
    }
}

/// The handler of one connection's received bytes. A method that returns `Some` stops the reader.
pub struct Dispatcher<'a> {
    pub client: Responder<'a>,
    pub intake: &'a mut Intake,
    pub results: &'a mut ResultRing,
    pub digests: &'a Digests,
}

impl Dispatcher<'_> {
    pub fn on_bytes(&mut self, inbox: &mut ReceiveBuffer) -> ReaderAction {
        let mut pass = self.intake.backpressure.leave(self.client.conn);
        let slice = Slice::begin();
        self.client.stats.immediate_reads = Some(0);
        let next = loop {
            match self.next_frame(inbox, &mut pass, slice) {
                Some(next) => break next,
                None => pass.on_frame_handled(),
            }
        };
        let Responder {
            conn,
            context,
            budget,
            stats,
            metrics,
            now,
            ..
        } = &mut self.client;
        self.intake.backpressure.end_pass(pass, conn, inbox, context);
        if matches!(next, ReaderAction::Wait | ReaderAction::Yield) {
            budget.keep_received(conn, inbox.bytes().len(), pass.is_served);
            // The budget counts only the copy of a long multiRead.
            if pass.is_served && inbox.held_bytes() > 2 * context.settings.frame_len_max_bytes {
                inbox.release_idle_memory();
            }
        }
        self.intake.copier.clear();
        let took = runtime::since(now.instant);
        metrics.time(Latency::StageDecode, took);
        if let Some(reads @ 1..) = stats.immediate_reads.take() {
            metrics.time_many(Latency::Read, took, reads);
        }
        next
    }

    #[inline]
    fn next_frame(&mut self, inbox: &mut ReceiveBuffer, pass: &mut ReadPass, slice: Slice) -> Option<ReaderAction> {
        if rewatch::is_pending(self.client.conn) {
            match rewatch::step(&mut self.client, self.results, slice) {
                Err(cause) => return Some(self.pause(cause, *pass)),
                Ok(Some(next)) => return Some(next),
                Ok(None) => {}
            }
        }
        let Responder {
            conn, context, budget, ..
        } = &self.client;
        let is_first = match conn.phase {
            _ if slice.is_used_up() && !inbox.bytes().is_empty() => return Some(ReaderAction::Yield),
            Phase::Finished => return Some(ReaderAction::Finish),
            // The connection may have been closed while its task was waiting for something other than the socket.
            _ if conn.link.is_closed() => return Some(ReaderAction::Close),
            Phase::Closing | Phase::Establishing => return Some(ReaderAction::Wait),
            _ if matches!(conn.login, SaslState::Verifying) => return Some(ReaderAction::Wait),
            phase => phase == Phase::Handshake,
        };
        let usual = context.settings.frame_len_max_bytes;
        let len_max = if is_first {
            usual.min(FIRST_FRAME_MAX)
        } else {
            conn.extensions().frame_len_max(inbox.bytes(), usual)
        };
        if let Some(cause) = self.intake.backpressure.cause(conn, inbox, pass, context, budget) {
            return Some(self.pause(cause, *pass));
        }
        if is_first
            && let Some(command) = inbox
                .bytes()
                .first_chunk()
                .copied()
                .and_then(FourLetterCommand::from_bytes)
        {
            return Some(four_letter::run(
                &mut self.client,
                command,
                inbox,
                &mut self.intake.status_queries,
                self.digests,
            ));
        }
        match inbox.next_frame(len_max) {
            Ok(Some(frame)) => self.dispatch(frame),
            Ok(None) => Some(self.receive_more(inbox, *pass)),
            Err(error) if is_first => self.reject_protocol(error.raw.to_be_bytes()),
            Err(error) => {
                self.intake.refusals.on_invalid_frame(self.client.conn.peer(), error);
                Some(ReaderAction::Close)
            }
        }
    }

    /// Called when all complete frames are handled. Continues receiving if there is memory for the next frame.
    fn receive_more(&mut self, inbox: &ReceiveBuffer, pass: ReadPass) -> ReaderAction {
        let Responder {
            conn,
            context,
            budget,
            now,
            ..
        } = &mut self.client;
        conn.pause.held_since = None;
        // A busy server needs several rounds to read a large request, and the client's pings wait behind it.
        if conn.phase == Phase::Serving && conn.memory.is_advancing(inbox) {
            conn.touch(context, *now);
        }
        match budget.admit(
            conn,
            inbox,
            pass.is_served,
            self.intake.backpressure.has_to_queue(PauseCause::Memory, pass),
        ) {
            true => ReaderAction::Receive,
            false => self.pause(PauseCause::Memory, pass),
        }
    }

    fn pause(&mut self, cause: PauseCause, pass: ReadPass) -> ReaderAction {
        self.intake
            .backpressure
            .pause(self.client.conn, cause, pass, self.client.metrics, self.client.now);
        ReaderAction::Wait
    }

    /// Closes a connection that starts with the bytes `first` instead of a ConnectRequest.
    fn reject_protocol(&mut self, first: [u8; 4]) -> Option<ReaderAction> {
        self.intake
            .wrong_protocol
            .warn(self.client.conn.peer(), first, self.client.now.instant);
        Some(ReaderAction::Close)
    }

    #[inline]
    fn dispatch(&mut self, frame: Frame<'_>) -> Option<ReaderAction> {
        let bytes = frame.bytes();
        let Responder {
            conn,
            context,
            metrics,
            now,
            ..
        } = &mut self.client;
        work::charge(1);
        metrics.count(Counter::BytesReceived, bytes.len() as u64 + 4);
        metrics.packets_received += 1;
        context.requests.update(|requests| requests + 1);
        conn.stats.received += 1;
        if conn.phase == Phase::Handshake {
            let Ok(record) = decode::<ConnectRequest<'_>>(bytes) else {
                return self.reject_protocol((bytes.len() as u32).to_be_bytes());
            };
            let is_new = SessionId::new(record.session_id) == SessionId::NONE;
            if is_new && !self.intake.sessions.admits(conn.peer().ip(), context, now.monotonic) {
                metrics.count(Counter::ConnectionRejected, 1);
                return Some(ReaderAction::Close);
            }
            return Some(handshake::begin(
                &mut self.client,
                &record,
                bytes,
                &mut self.intake.handshakes,
            ));
        }
        let Ok(header) = decode::<RequestHeader>(bytes) else {
            return Some(ReaderAction::Close);
        };
        if conn.replay.is_some() && header.op != RESUME_OP {
            tracing::debug!(peer = %conn.peer(), op = header.op, "closing a connection: a request interrupts its resume");
            return Some(ReaderAction::Close);
        }
        let (op, extension) = conn.extensions().interpret(header.op);
        let op = op.filter(|op| op.is_client_request());
        let xid = if op == Some(OpCode::Ping) {
            xid::PING
        } else {
            header.xid
        };
        let request = RequestContext {
            xid,
            op,
            extension,
            received: conn.pause.held_since.unwrap_or(now.instant),
        };
        let body = &bytes[HEADER_LEN..];
        let enforced = &context.settings.auth.enforced_schemes;
        match op {
            _ if throttle::refuses_large(bytes.len(), context, metrics) => Some(ReaderAction::Close),
            Some(OpCode::Auth) => self.intake.auth.on_auth(&mut self.client, request, body),
            Some(OpCode::Sasl) => self.intake.auth.on_sasl(&mut self.client, request, body),
            _ if !enforced.is_empty() && !conn.identities.iter().any(|it| enforced.contains(&it.scheme)) => {
                self.refuse_last(request, Code::SessionClosedRequireSaslAuth)
            }
            op => {
                if self.client.stats.sampler.is_due() {
                    self.sample(header.op, body);
                }
                let next = self.start(request, op.ok_or(header.op), frame);
                self.client.stats.sampler.end_request();
                next
            }
        }
    }

    /// Samples a request for the web page's top lists.
    fn sample(&mut self, opcode: i32, body: &[u8]) {
        let is_multi = matches!(OpCode::from_wire(opcode), Some(OpCode::Multi | OpCode::MultiRead));
        let path = body
            .get(if is_multi { MULTI_HEADER_LEN } else { 0 }..)
            .and_then(codec::request::peek_path);
        let client = SampledClient {
            session: self.client.conn.session,
            peer: self.client.conn.peer(),
        };
        self.client.stats.sampler.record(client, path, HEADER_LEN + body.len());
    }

    /// Starts a request that keeps the session alive. `Err` holds an unknown opcode.
    #[inline]
    fn start(&mut self, request: RequestContext, op: Result<OpCode, i32>, frame: Frame<'_>) -> Option<ReaderAction> {
        let client = &mut self.client;
        let body = &frame.bytes()[HEADER_LEN..];
        assert_ne!(
            client.conn.session,
            SessionId::NONE,
            "a connection that is served has a session"
        );
        client.conn.touch(client.context, client.now);
        let first = client
            .conn
            .dialect
            .extensions
            .is_none()
            .then(|| FirstRequest::new(request.xid, request.op, body));
        if first.is_some_and(|first| first != FirstRequest::Preliminary) {
            client.conn.dialect.extensions = Some(Extensions::Off);
        }
        if request.received == client.now.instant {
            client.metrics.time(Latency::ThrottleQueue, Duration::ZERO);
        } else if let Err(next) = throttle::check_wait(client, request) {
            return next;
        }
        if let Some(FirstRequest::Discovery(path)) = first {
            extensions::grant(client, path, &mut self.intake.warnings);
        }
        match op {
            Ok(OpCode::CloseSession) => {
                let reply_to = client.submit(request, 0);
                let session = client.conn.session;
                client.context.to_replica.post(ToReplica::Close {
                    reply_to,
                    session,
                    cxid: Xid::new(request.xid),
                });
                client.conn.stop_reading();
                return Some(ReaderAction::Wait);
            }
            Ok(op) if client.context.mode == Mode::ReadOnly && (op.is_write() || op == OpCode::Sync) => {
                client.refuse_in_order(request, Code::NotReadOnly);
            }
            Ok(OpCode::Sync) => self.sync(request, frame),
            Ok(op) if op.is_write() => self.write(request, op, frame),
            Ok(OpCode::SetWatches | OpCode::SetWatches2) => rewatch::set_watches(client, request, body),
            Ok(op) => self.read(request, op, frame),
            Err(RESUME_OP) if client.conn.proxy.is_some() => rewatch::begin_resume(client.conn, request, body),
            Err(CONTROL_OP) => control::submit(client, &mut self.intake.auth, request, body),
            Err(op) => {
                tracing::debug!(peer = %client.conn.peer(), op, "unknown operation");
                return self.refuse_last(request, Code::Unimplemented);
            }
        }
        None
    }

    #[inline]
    fn read(&mut self, request: RequestContext, op: OpCode, frame: Frame<'_>) {
        let identities = Arc::clone(&self.client.conn.identities);
        if let Some(permit) = self.client.conn.pipeline.begin(request) {
            return self
                .client
                .answer_read(permit, &frame.bytes()[HEADER_LEN..], &identities);
        }
        let body = self.intake.copier.body(frame, HEADER_LEN);
        // `globalOutstandingLimit` counts only positive xids, so it would not bound the reads that a later write makes due at once.
        let is_uncounted = request.xid <= 0 && op != OpCode::Ping;
        let is_long = is_uncounted || read::is_long(&self.client.context.tree.borrow(), (op, request.extension), &body);
        self.client.conn.pipeline.push(
            request,
            Answer::Read {
                body,
                identities,
                is_long,
            },
        );
    }

    #[inline]
    fn write(&mut self, request: RequestContext, op: OpCode, frame: Frame<'_>) {
        let client = &mut self.client;
        if let Some(code) = throttle::eager_refusal(client, op, &frame.bytes()[HEADER_LEN..])
            && let Some(permit) = client.conn.pipeline.begin(request)
        {
            return client.reply_code(permit, 0, code.to_i32());
        }
        let body = self.intake.copier.body(frame, HEADER_LEN);
        let Some(extension) = request.extension else {
            return client.submit_write(request, body, 0, None);
        };
        match KeeperWrite::new(extension, &body) {
            write if write.is_prunable() => {
                client.conn.pipeline.push(request, Answer::Prunable(body.clone()));
                client.answer_ready();
            }
            write => client.submit_write(request, body.clone(), write.expansion_bytes(), None),
        }
    }

    /// Sends a sync through the replica, so that later reads see every write that another frontend has acknowledged.
    fn sync(&mut self, request: RequestContext, frame: Frame<'_>) {
        let body = self.intake.copier.body(frame, HEADER_LEN);
        let Responder { conn, context, .. } = &mut self.client;
        let reply_to = ReplyTo {
            origin: context.origin(conn.id),
            request_id: conn.pipeline.submit_sync(request, &body),
        };
        let cxid = Xid::new(request.xid);
        let identities = Arc::clone(&conn.identities);
        context.to_replica.post(ToReplica::Sync {
            reply_to,
            session: conn.session,
            cxid,
            body,
            identities,
        });
    }

    /// Rejects a request in its turn, and ends the connection after that.
    fn refuse_last(&mut self, request: RequestContext, code: Code) -> Option<ReaderAction> {
        self.client.conn.stop_reading();
        self.client.refuse_in_order(request, code);
        Some(ReaderAction::Wait)
    }
}
