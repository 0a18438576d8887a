//! Answers the requests of one connection, in the order that its pipeline allows.
//!
//! Invariant: a reply carries the last zxid applied here when it is built. The exceptions are 0 for a rejection before
//! the pipeline, and -1 for an unknown operation. If the error code is not 0, nothing follows the header. Every earlier
//! request of a connection is answered before one of its writes is applied, or the connection gets no further reply.

pub mod deferred;
pub mod long;
pub mod stats;

use std::sync::Arc;

use bytes::Bytes;
use ids::Xid;
use metrics::{Counter, Metrics};
use net::buffer::ReplyFrame;
use probe::Probe;
use proto::jute::Record as _;
use proto::opcode::OpCode;
use proto::record::{ReplyHeader, SaslResponse};
use runtime::clock::Now;
use runtime::work;
use status::roles::Mode;
use tree::acl::Identity;
use tree::apply::OpResult;
use tree::code::Code;
use tree::watch::Watches;

use super::connection::backpressure::OUTBOX_HIGH_BYTES;
use super::connection::budget::MemoryBudget;
use super::connection::client_link::ClientLink;
use super::connection::{Conn, op_letters};
use super::context::Context;
use super::output::Output;
use super::pipeline::{Answer, KeptMulti, ReplyPermit, RequestContext};
use super::read::{Reading, TreeView, Unanswered};
use super::recursive_delete::{Batch, KeeperWrite, pruning_cxid};
use super::reply::{encode_result, keeper_reply, restore_create2};
use super::sizes::is_long_list;
use super::watching::watcher;
use crate::mailbox::messages::{Committed, ReplyTo, ToReplica, Write};
use deferred::DeferredReads;
use long::LongReplies;
use stats::ReplyStats;

/// The length of a reply's header.
const REPLY_HEADER_LEN: usize = 16;

/// The handler of one connection's replies.
pub struct Responder<'a> {
    pub conn: &'a mut Conn,
    pub context: &'a Context,
    pub budget: &'a mut MemoryBudget,
    pub output: &'a mut Output,
    pub long_replies: &'a mut LongReplies,
    pub deferred: &'a mut DeferredReads,
    pub stats: &'a mut ReplyStats,
    pub watches: &'a mut Watches,
    pub metrics: &'a mut Metrics,
    pub now: Now,
}

impl Responder<'_> {
    /// Adds a request to the pipeline that waits for the replica, and returns where the replica must reply.
    #[inline]
    pub fn submit(&mut self, request: RequestContext, body_len: usize) -> ReplyTo {
        let request_id = self
            .conn
            .pipeline
            .submit(request, body_len, self.context.settings.is_large(body_len));
        ReplyTo {
            origin: self.context.origin(self.conn.id),
            request_id,
        }
    }

    /// Adds a write to the pipeline. The replica gets the write, or a batch that prunes its subtree.
    #[inline]
    pub fn submit_write(&mut self, request: RequestContext, body: Bytes, expansion_bytes: usize, batch: Option<Batch>) {
        let Context { settings, mode, .. } = self.context;
        let identities = Arc::clone(&self.conn.identities);
        let reply_to = self.submit(request, body.len() + expansion_bytes);
        let op = request.op.expect("it is a write");
        if request.extension.is_some() || (op == OpCode::Multi && *mode != Mode::Standalone) {
            self.conn.pipeline.keep_multi(KeptMulti {
                body: body.clone(),
                pruning_left: batch.as_ref().map(|it| it.deletes_left),
            });
        }
        let (cxid, extension, body) = match batch {
            Some(batch) => (pruning_cxid(request.xid), None, batch.body),
            None => (Xid::new(request.xid), request.extension, body),
        };
        let session = self.conn.session;
        let received = request.received;
        let write = Write {
            reply_to,
            session,
            cxid,
            op,
            extension,
            body,
            identities,
            received,
        };
        if settings.audit.is_some() {
            self.output.audit.remember(&write, self.conn.peer().ip());
        }
        self.context.to_replica.post(ToReplica::Write(write));
    }

    /// Rejects a new request in its turn.
    pub fn refuse_in_order(&mut self, request: RequestContext, code: Code) {
        self.conn.pipeline.push(request, Answer::Refusal(code));
        self.answer_ready();
    }

    /// Answers the oldest requests until one still has to wait, or is deferred.
    pub fn answer_ready(&mut self) {
        while self.conn.pipeline.has_ready_next() {
            if !self.conn.pipeline.has_read_next() {
                self.answer_next();
            } else if !self.answer_or_defer() {
                break;
            }
        }
        // Send what the socket accepts now. The reader may be waiting for bytes, so it would not notice `Phase::Finished`.
        if self.conn.pipeline.has_ended() && !self.conn.link.is_closed() {
            self.output.flush(self.conn, self.budget);
            self.conn.close();
        }
    }

    /// Continues with the deferred reads of this connection.
    pub fn resume_reads(&mut self) {
        self.conn.pipeline.replace_deferred(false);
        if !self.conn.link.is_closed() {
            self.answer_ready();
        }
    }

    /// Answers the oldest request, which is a read. Returns false if that is deferred instead.
    #[inline]
    fn answer_or_defer(&mut self) -> bool {
        let lacks_memory = self.budget.is_short() && self.budget.is_too_much(self.conn.link.pending_bytes());
        if lacks_memory || self.deferred.is_spent() {
            self.deferred.defer(self.conn, lacks_memory, self.context);
            return false;
        }
        let slice = work::Slice::begin();
        self.answer_next();
        self.deferred.spend(slice.units());
        true
    }

    /// Answers the oldest request, a read, because a later write is about to be applied. Closes the connection if such replies have
    /// exceeded the memory of all connections in this turn, and it has many unsent bytes itself.
    fn answer_overdue_read(&mut self) {
        let before = self.conn.link.pending_bytes();
        let op = self.answer_next();
        // A large value is not copied.
        let len = if op == Some(OpCode::GetData) {
            0
        } else {
            self.conn.link.pending_bytes().saturating_sub(before)
        };
        let is_exceeded = self.deferred.add_overdue(len, self.budget.limit_bytes());
        if is_exceeded && before > OUTBOX_HIGH_BYTES {
            self.budget
                .evict(self.conn, "it has sent many long reads before a write", self.metrics);
        }
    }

    /// Answers the oldest request, which waits for nothing else, and returns its operation.
    fn answer_next(&mut self) -> Option<OpCode> {
        let (permit, answer) = self
            .conn
            .pipeline
            .next()
            .expect("the caller has checked that it is its turn");
        let op = permit.op;
        self.conn.reader.notify();
        work::charge(1);
        match (answer, op) {
            (Answer::Read { body, identities, .. }, _) => self.answer_read(permit, &body, &identities),
            (Answer::Prunable(body), _) => self.prune(permit, &body, None),
            (Answer::Record(record), _) => self.reply(permit, self.context.zxid(), |frame| frame.writer().raw(&record)),
            (Answer::Refusal(code @ Code::Unimplemented), None) => self.reply_last(permit, -1, code),
            (Answer::Refusal(code @ Code::SessionClosedRequireSaslAuth), _) => self.reply_last(permit, 0, code),
            (Answer::Refusal(code), Some(OpCode::CloseSession)) => self.reply_last(permit, self.context.zxid(), code),
            (Answer::Refusal(code), _) => self.reply_code(permit, self.context.zxid(), code.to_i32()),
        }
        op
    }

    /// Answers one read from the tree. A long one is only begun.
    pub fn answer_read(&mut self, permit: ReplyPermit, body: &[u8], identities: &[Identity]) {
        self.stats
            .slow
            .on_read(*permit, body, self.conn.session, self.context, self.now);
        let extensions = self.conn.extensions();
        let Responder {
            conn:
                Conn {
                    id,
                    link,
                    session,
                    is_pinned,
                    ..
                },
            context,
            watches,
            metrics,
            ..
        } = self;
        let tree = context.tree.borrow();
        let traffic = &mut metrics.namespaces;
        let view = TreeView {
            tree: &tree,
            schemes: &context.settings.schemes,
            identities,
        };
        let limits = config::multi_read_limits(&context.settings.added);
        let mut reading = Reading {
            view,
            watches,
            watcher: watcher(*id),
            session: *session,
            extensions,
            limits,
            is_pinned,
            traffic,
        };
        let op = permit.op.expect("a read has a known operation");
        let zxid = tree.last_zxid().to_wire();
        let encoded = encode_reply(&**link, permit.xid, zxid, |frame| {
            reading.answer((op, permit.extension), body, frame)
        });
        drop(tree);
        match encoded {
            Ok(len) => {
                if op != OpCode::GetData {
                    work::charge(work::units_of_item(len) - 1);
                }
                if matches!(op, OpCode::GetChildren | OpCode::GetChildren2) && is_long_list(len, self.context) {
                    let path = String::from_utf8_lossy(codec::request::peek_path(body).unwrap_or_default());
                    self.stats
                        .sizes
                        .on_long_list(&path, len, self.conn, self.metrics, self.now.monotonic);
                }
                self.end_reply(permit, zxid, len);
            }
            Err(Unanswered::Refused(code)) => self.reply_code(permit, zxid, code.to_i32()),
            Err(Unanswered::ManyChildren) => self.begin_listing(permit, body, identities),
            Err(Unanswered::ManyReads(recorded)) => self.begin_multi_read(permit, body, identities, recorded),
        }
    }

    /// Answers the requests that precede the connection's first write, which is about to be applied.
    ///
    /// A sync is among them if a leader failed before it answered the sync. The write was ordered after the sync arrived,
    /// so the tree already has everything that the sync must see.
    #[inline]
    pub fn answer_before_write(&mut self) {
        loop {
            if let Some(id) = self.conn.pipeline.first_sync() {
                self.on_synced(id);
            } else if self.conn.pipeline.long_reply().is_some() && !self.conn.link.is_closed() {
                Probe::LongReplyCompletedBeforeWrite.reach();
                self.complete_long_reply();
            } else if self.conn.pipeline.has_read_next() && !self.conn.link.is_closed() {
                self.answer_overdue_read();
                self.answer_ready();
            } else {
                return;
            }
        }
    }

    /// Answers a write that has just been applied, and the requests that waited for it.
    pub fn on_committed(&mut self, request_id: u32, committed: &Committed, result: &OpResult<'_>) {
        let body = match self.conn.pipeline.take_multi() {
            Some(KeptMulti {
                body,
                pruning_left: Some(left),
            }) => {
                let permit = self
                    .conn
                    .pipeline
                    .on_committed(request_id)
                    .expect("it is the only request");
                return self.prune(permit, &body, Some((result, left)));
            }
            kept => kept.map(|kept| kept.body),
        };
        let restored = body.as_ref().and_then(|body| restore_create2(result, body));
        let result = restored.as_ref().unwrap_or(result);
        if let Some(permit) = self.conn.pipeline.on_committed(request_id) {
            self.conn.reader.notify();
            self.stats.slow.on_write(*permit, committed, self.context, self.now);
            let op = permit.op;
            let zxid = self.context.zxid();
            match result.header_code() {
                0 if let (Some(op), Some(body)) = (permit.extension, &body) => match keeper_reply(op, body, result) {
                    Ok(record) => self.reply(permit, zxid, |frame| frame.writer().raw(&record)),
                    Err(code) => self.reply_code(permit, zxid, code),
                },
                0 => self.reply(permit, zxid, |frame| encode_result(result, &mut frame.writer())),
                code => self.reply_code(permit, zxid, code),
            }
            if op == Some(OpCode::CloseSession) {
                self.conn.finish();
            }
        } else {
            self.conn.stop_reading();
        }
        self.answer_ready();
    }

    pub fn on_synced(&mut self, request_id: u32) {
        self.conn.pipeline.on_synced(request_id);
        self.answer_ready();
    }

    /// Handles the result of a request that got no zxid. Without an `answer`, the connection closes after the earlier replies.
    pub fn on_result(&mut self, request_id: u32, answer: Option<Answer>) {
        let is_dropped = answer.is_none();
        let is_disk_full = matches!(answer, Some(Answer::Refusal(Code::SystemError)));
        let Some(request) = self.conn.pipeline.resolve(request_id, answer) else {
            return;
        };
        if is_dropped {
            self.conn.stop_reading();
        } else if request.is_handshake() {
            // A handshake has no error reply.
            tracing::warn!(peer = %self.conn.peer(), "cannot create a session: the log's disk is full");
            return self.conn.close();
        } else if is_disk_full && request.op != Some(OpCode::CloseSession) {
            self.metrics.count(Counter::WritesRefusedNoSpace, 1);
        }
        self.answer_ready();
    }

    /// Replies with only a header.
    pub fn reply_code(&mut self, permit: ReplyPermit, zxid: i64, code: i32) {
        let request = self.conn.pipeline.end(permit);
        self.send_header(request, zxid, code);
    }

    /// Sends a last reply and ends the connection. Later requests are not read.
    pub fn reply_last(&mut self, permit: ReplyPermit, zxid: i64, code: Code) {
        self.reply_code(permit, zxid, code.to_i32());
        self.conn.finish();
    }

    /// Replies to a handshake, which has no header.
    pub fn reply_to_handshake(&mut self, permit: ReplyPermit, response: &[u8]) {
        let mut outbox = self.conn.link.outbox();
        let mut frame = outbox.frame();
        frame.writer().raw(response);
        let len = frame.finish();
        drop(outbox);
        self.end_reply(permit, self.context.zxid(), len);
    }

    /// Replies to an auth or SASL packet. As in ZooKeeper, these bypass the pipeline.
    pub fn reply_to_auth(&mut self, request: RequestContext, code: Code, token: Option<&[u8]>) {
        let header = ReplyHeader {
            xid: request.xid,
            zxid: 0,
            err: code.to_i32(),
        };
        match request.op {
            Some(OpCode::Auth) if code != Code::Ok => return self.send_header(request, 0, header.err),
            Some(OpCode::Auth) => self.conn.link.outbox().reply_header(header),
            Some(OpCode::Sasl) => self.conn.link.outbox().reply(header, &SaslResponse { token }),
            op => unreachable!("{op:?} is answered in order"),
        }
        self.metrics.packets_sent += 1;
        self.conn.stats.sent += 1;
        self.output.on_reply(self.conn.id);
    }

    /// Sends the output of a four-letter command, and ends the connection.
    pub fn reply_with_text(&mut self, text: String) {
        assert!(
            self.conn.pipeline.is_empty(),
            "a command is its connection's only request"
        );
        self.metrics.packets_sent += 1;
        self.conn.link.outbox().raw_shared(text.into());
        self.output.on_reply(self.conn.id);
        self.conn.finish();
    }

    /// Submits the next batch of a recursive delete, or the request itself. `previous` has the result of the last batch, and the
    /// most deletes that may follow it.
    fn prune(&mut self, permit: ReplyPermit, body: &Bytes, previous: Option<(&OpResult<'_>, u32)>) {
        let request = self.conn.pipeline.end(permit);
        let Context { settings, tree, .. } = self.context;
        // A client that has given up may be creating the subtree again.
        if self.conn.link.is_closed() || (previous.is_some() && self.conn.link.has_peer_closed()) {
            return self.conn.close();
        }
        let write = KeeperWrite::new(request.extension.expect("it is a recursive delete"), body);
        let view = TreeView {
            tree: &tree.borrow(),
            schemes: &settings.schemes,
            identities: &self.conn.identities,
        };
        let deletes_left = previous.map(|(result, left)| if write.may_prune_after(result) { left } else { 0 });
        let batch = write.next_batch(
            view,
            settings.frame_len_max_bytes.saturating_sub(body.len()),
            deletes_left,
        );
        self.submit_write(request, body.clone(), write.expansion_bytes(), batch);
    }

    /// Replies with the record that `build` writes after the header.
    #[inline]
    fn reply(&mut self, permit: ReplyPermit, zxid: i64, build: impl FnOnce(&mut ReplyFrame<'_>)) {
        let build = |frame: &mut ReplyFrame<'_>| {
            build(frame);
            Ok::<_, Code>(())
        };
        match encode_reply(&*self.conn.link, permit.xid, zxid, build) {
            Ok(len) => self.end_reply(permit, zxid, len),
            Err(code) => self.reply_code(permit, zxid, code.to_i32()),
        }
    }

    #[inline]
    fn end_reply(&mut self, permit: ReplyPermit, zxid: i64, len: usize) {
        let request = self.conn.pipeline.end(permit);
        self.on_replied(request, zxid, len);
    }

    fn send_header(&mut self, request: RequestContext, zxid: i64, err: i32) {
        self.conn.link.outbox().reply_header(ReplyHeader {
            xid: request.xid,
            zxid,
            err,
        });
        self.on_replied(request, zxid, REPLY_HEADER_LEN);
        // `cons` does not report a rejected write, because in ZooKeeper it has become an error transaction by then.
        if request.op.is_some_and(OpCode::is_write) {
            self.conn.stats.last_op = op_letters(None);
        }
    }
}

/// Appends a successful reply to the outbox, and returns its length. If `build` fails, nothing is appended.
#[inline]
fn encode_reply<E: From<Code>>(
    link: &dyn ClientLink,
    xid: i32,
    zxid: i64,
    build: impl FnOnce(&mut ReplyFrame<'_>) -> Result<(), E>,
) -> Result<usize, E> {
    let mut outbox = link.outbox();
    let mut frame = outbox.frame();
    ReplyHeader { xid, zxid, err: 0 }.encode(&mut frame.writer());
    build(&mut frame)?;
    frame.try_finish().map_err(|_too_large| Code::MarshallingError.into())
}
