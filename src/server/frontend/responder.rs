//! Answers the requests of one connection, in the order that its pipeline allows.
//!
//! Invariant: a reply carries the last zxid applied here when it is built. The exceptions are [`NO_ZXID`] and
//! [`UNKNOWN_OP_ZXID`]. If the error code is not 0, nothing follows the header. Every earlier request of a connection
//! is answered before one of its writes is applied, or the connection gets no further reply.

pub mod deferred;
pub mod long;
pub mod stats;
mod write;

use std::sync::Arc;

use metrics::{Counter, Metrics};
use net::buffer::ReplyFrame;
use probe::Probe;
use proto::jute::Record as _;
use proto::opcode::OpCode;
use proto::record::{ReplyHeader, SaslResponse};
use runtime::clock::Now;
use runtime::work;
use tree::acl::Identity;
use tree::code::Code;
use tree::watch::Watches;

use super::connection::Conn;
use super::connection::backpressure::OUTBOX_HIGH_BYTES;
use super::connection::budget::MemoryBudget;
use super::connection::client_link::ClientLink;
use super::context::Context;
use super::output::Output;
use super::pipeline::{Answer, ReplyPermit, RequestContext, RequestSize};
use super::read::{Reading, TreeView, Unanswered};
use super::request::{Op, RequestKind};
use super::sizes::is_long_list;
use crate::mailbox::messages::ReplyTo;
use deferred::DeferredReads;
use long::LongReplies;
use stats::ReplyStats;

/// The zxid of a reply that reflects no state of the tree, such as a rejection before the pipeline.
pub const NO_ZXID: i64 = 0;
/// The zxid of the reply to an unknown operation.
const UNKNOWN_OP_ZXID: i64 = -1;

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
        let is_large = self.context.settings.is_large(body_len);
        let request_id = self
            .conn
            .pipeline_mut()
            .submit(request, RequestSize { body_len, is_large });
        ReplyTo {
            origin: self.context.origin(self.conn.id()),
            request_id,
        }
    }

    /// Calls [`submit`](Responder::submit) for a request whose body is not kept while it waits.
    pub fn submit_without_body(&mut self, request: RequestContext) -> ReplyTo {
        self.submit(request, 0)
    }

    /// Rejects a new request after the earlier ones are answered.
    pub fn refuse_in_order(&mut self, request: RequestContext, code: Code) {
        self.conn.pipeline_mut().push(request, Answer::Refusal(code));
        self.answer_ready();
    }

    /// Answers the oldest requests until one still has to wait, or is deferred.
    pub fn answer_ready(&mut self) {
        while self.conn.pipeline().has_ready_next() {
            if self.conn.pipeline().has_read_next() {
                let is_answered = self.answer_or_defer();
                if !is_answered {
                    break;
                }
            } else {
                self.answer_next();
            }
        }

        if self.conn.pipeline().has_ended() && !self.conn.link().is_closed() {
            // Send what the socket accepts now. The reader may be waiting for bytes, so it would not notice
            // `Phase::Finished`.
            self.output.flush(self.conn, self.budget);
            self.conn.close();
        }
    }

    /// Continues with the deferred reads of this connection.
    pub fn resume_reads(&mut self) {
        self.conn.pipeline_mut().resume_reads();
        if !self.conn.link().is_closed() {
            self.answer_ready();
        }
    }

    /// Answers the oldest request, which is a read. Returns false if the read is deferred instead.
    #[inline]
    fn answer_or_defer(&mut self) -> bool {
        let lacks_memory = self.budget.is_short() && self.budget.must_pause_at(self.conn.link().pending_bytes());
        if lacks_memory {
            self.deferred.wait_for_memory(self.conn);
            return false;
        }
        if self.deferred.is_spent() {
            self.deferred.wait_for_next_turn(self.conn, self.context);
            return false;
        }

        let slice = work::Slice::begin();
        self.answer_next();
        self.deferred.spend(slice.units());
        true
    }

    /// Answers the oldest request, a read, without deferring it, because a later write is about to be applied.
    ///
    /// Such an *overdue* reply bypasses backpressure, so its memory is bounded here instead. Once this turn's long
    /// overdue replies exceed the memory limit, a connection that already has many unsent bytes is closed.
    fn answer_overdue_read(&mut self) {
        let before_bytes = self.conn.link().pending_bytes();
        let answered = self.answer_next();
        let copied_bytes = match answered {
            // A large value is shared with the tree instead of being copied.
            RequestKind::Read(Op::ZooKeeper(OpCode::GetData)) => 0,
            _ => self.conn.link().pending_bytes().saturating_sub(before_bytes),
        };

        let is_exceeded = self.deferred.add_overdue(copied_bytes, self.budget.limit_bytes());
        if is_exceeded && before_bytes > OUTBOX_HIGH_BYTES {
            let reason = "it has sent many long reads before a write";
            self.budget.evict(self.conn, reason, self.metrics);
        }
    }

    /// Answers the oldest request, which waits for nothing else, and returns its kind.
    fn answer_next(&mut self) -> RequestKind {
        let next = self.conn.pipeline_mut().next();
        let (permit, answer) = next.expect("the caller has checked that a request is ready");
        let kind = permit.kind;
        self.conn.wake_reader();
        work::charge(1);

        match answer {
            Answer::Read { body, identities, .. } => {
                let op = match kind {
                    RequestKind::Read(op) => op,
                    RequestKind::Sync => Op::ZooKeeper(OpCode::Sync),
                    _ => unreachable!("only reads and syncs are answered from the tree"),
                };
                self.answer_read(permit, op, &body, Some(&identities));
            }
            Answer::ExclusiveWrite(body) => self.begin_pruning(permit, &body),
            Answer::Record(record) => self.reply(permit, self.context.zxid(), |frame| frame.writer().raw(&record)),
            Answer::Refusal(code) => self.refuse(permit, code),
        }
        kind
    }

    /// Replies with an error, and ends the connection if no request may follow this one.
    fn refuse(&mut self, permit: ReplyPermit, code: Code) {
        match (code, permit.kind) {
            (Code::Unimplemented, RequestKind::Unknown) => self.reply_last(permit, UNKNOWN_OP_ZXID, code),
            (Code::SessionClosedRequireSaslAuth, _) => self.reply_last(permit, NO_ZXID, code),
            (_, RequestKind::Close) => self.reply_last(permit, self.context.zxid(), code),
            _ => self.reply_code(permit, self.context.zxid(), code.to_i32()),
        }
    }

    /// Answers one read from the tree. A long one is only begun. A read that has waited passes the identities that it
    /// has `kept`. Any other uses the connection's, which saves it two atomic changes of their reference count.
    pub fn answer_read(&mut self, permit: ReplyPermit, op: Op, body: &[u8], kept: Option<&Arc<[Identity]>>) {
        self.stats
            .log_read_if_slow(*permit, body, self.conn.session(), self.context, self.now);

        let settings = &*self.context.settings;
        let tree = self.context.tree.borrow();
        let zxid = tree.last_zxid().to_wire();
        let mut reading = Reading {
            view: TreeView {
                tree: &tree,
                schemes: &settings.schemes,
                identities: kept.unwrap_or(self.conn.identities()),
            },
            conn: self.conn,
            settings,
            watches: self.watches,
            traffic: &mut self.metrics.namespaces,
            pins_connection: false,
        };
        let encoded = encode_reply(self.conn.link(), permit.xid, zxid, |frame| {
            reading.answer(op, body, frame)
        });
        if reading.pins_connection {
            self.conn.pin();
        }
        drop(tree);

        match encoded {
            Ok(len) => {
                // A getData does not copy a large value, so its length is no measure of its work.
                if op != Op::ZooKeeper(OpCode::GetData) {
                    self.account_for_copied_reply(op, body, len);
                }
                self.end_reply(permit, zxid, len);
            }
            Err(Unanswered::Refused(code)) => self.reply_code(permit, zxid, code.to_i32()),
            Err(Unanswered::ManyChildren) => {
                let identities = Arc::clone(kept.unwrap_or(self.conn.identities()));
                self.begin_listing(permit, op, body, &identities);
            }
            Err(Unanswered::ManyReads(recorded)) => {
                let identities = Arc::clone(kept.unwrap_or(self.conn.identities()));
                self.begin_multi_read(permit, body, &identities, recorded);
            }
        }
    }

    /// Charges the work of encoding a reply of `len` bytes, and warns if it is a very long list of children.
    #[inline]
    fn account_for_copied_reply(&mut self, op: Op, body: &[u8], len: usize) {
        // One unit was charged for the request.
        work::charge(work::units_of_item(len) - 1);

        let is_list = matches!(op.closest_opcode(), OpCode::GetChildren | OpCode::GetChildren2);
        if is_list && is_long_list(len, self.context) {
            let path = String::from_utf8_lossy(codec::request::peek_path(body).unwrap_or_default());
            self.stats
                .sizes
                .on_long_list(&path, len, self.conn, self.metrics, self.now.monotonic);
        }
    }

    /// Answers the requests that precede the connection's first write, which is about to be applied.
    ///
    /// One of those requests can be a sync, if a leader failed before it answered that sync. The sync is then treated
    /// as complete. That is safe because the write was ordered after the sync arrived, so the tree already has every
    /// transaction that the sync must see.
    pub fn answer_before_write(&mut self) {
        loop {
            let pipeline = self.conn.pipeline();
            if let Some(id) = pipeline.first_sync() {
                self.on_synced(id);
            } else if pipeline.long_reply().is_some() && !self.conn.link().is_closed() {
                Probe::LongReplyCompletedBeforeWrite.reach();
                self.complete_long_reply();
            } else if pipeline.has_read_next() && !self.conn.link().is_closed() {
                self.answer_overdue_read();
                self.answer_ready();
            } else {
                return;
            }
        }
    }

    /// Handles the replica's report that a sync is complete, and answers the requests that are then ready.
    pub fn on_synced(&mut self, request_id: u32) {
        self.conn.pipeline_mut().on_synced(request_id);
        self.answer_ready();
    }

    /// Handles the result of a request that got no zxid. Without an `answer`, the connection closes after the earlier
    /// replies.
    pub fn on_result(&mut self, request_id: u32, answer: Option<Answer>) {
        let is_dropped = answer.is_none();
        let is_disk_full = matches!(answer, Some(Answer::Refusal(Code::SystemError)));
        let Some(request) = self.conn.pipeline_mut().resolve(request_id, answer) else {
            return;
        };
        // If a pruning batch is outstanding, it is the connection's only request, so this result ends it.
        self.conn.end_pruning_batch();

        if is_dropped {
            // No later request can get a reply.
            self.conn.stop_reading();
        } else if request.is_handshake() {
            // A handshake has no error reply.
            tracing::warn!(peer = %self.conn.peer(), "cannot create a session: the log's disk is full");
            self.conn.close();
            return;
        } else if is_disk_full && request.kind != RequestKind::Close {
            self.metrics.count(Counter::WritesRefusedNoSpace, 1);
        }
        self.answer_ready();
    }

    /// Replies with only a header.
    pub fn reply_code(&mut self, permit: ReplyPermit, zxid: i64, code: i32) {
        let request = self.conn.pipeline_mut().end(permit);
        self.send_header(request, zxid, code);
    }

    /// Sends a last reply and ends the connection. Later requests are not read.
    pub fn reply_last(&mut self, permit: ReplyPermit, zxid: i64, code: Code) {
        self.reply_code(permit, zxid, code.to_i32());
        self.conn.finish();
    }

    /// Replies to a handshake, which has no header.
    pub fn reply_to_handshake(&mut self, permit: ReplyPermit, response: &[u8]) {
        let mut outbox = self.conn.link().outbox();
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
            zxid: NO_ZXID,
            err: code.to_i32(),
        };
        match request.kind {
            RequestKind::Auth if code != Code::Ok => {
                // Unlike the other cases, a rejection is recorded in the statistics of replies.
                self.send_header(request, header.zxid, header.err);
                return;
            }
            RequestKind::Auth => self.conn.link().outbox().reply_header(header),
            RequestKind::Sasl => self.conn.link().outbox().reply(header, &SaslResponse { token }),
            kind => unreachable!("{kind:?} is answered in order"),
        }
        self.metrics.packets_sent += 1;
        self.conn.stats_mut().sent += 1;
        self.output.on_reply(self.conn.id());
    }

    /// Sends the output of a four-letter command, and ends the connection.
    pub fn reply_with_text(&mut self, text: String) {
        assert!(
            self.conn.pipeline().is_empty(),
            "a command is its connection's only request"
        );
        self.metrics.packets_sent += 1;
        self.conn.link().outbox().raw_shared(text.into());
        self.output.on_reply(self.conn.id());
        self.conn.finish();
    }

    /// Replies with the record that `build` writes after the header.
    #[inline]
    fn reply(&mut self, permit: ReplyPermit, zxid: i64, build: impl FnOnce(&mut ReplyFrame<'_>)) {
        let encoded = encode_reply::<Code>(self.conn.link(), permit.xid, zxid, |frame| {
            build(frame);
            Ok(())
        });
        match encoded {
            Ok(len) => self.end_reply(permit, zxid, len),
            Err(code) => self.reply_code(permit, zxid, code.to_i32()),
        }
    }

    /// Gives the permit back to the pipeline, and records its reply of `len` bytes, which is in the outbox.
    #[inline]
    fn end_reply(&mut self, permit: ReplyPermit, zxid: i64, len: usize) {
        let request = self.conn.pipeline_mut().end(permit);
        stats::on_replied(self, request, zxid, len);
    }

    /// Appends a reply without a record to the outbox, and records it.
    fn send_header(&mut self, request: RequestContext, zxid: i64, err: i32) {
        let header = ReplyHeader {
            xid: request.xid,
            zxid,
            err,
        };
        self.conn.link().outbox().reply_header(header);
        stats::on_replied(self, request, zxid, REPLY_HEADER_LEN);

        // `cons` shows no operation name for a rejected write. ZooKeeper does the same, because it has replaced the
        // request with an error transaction by the time that it replies.
        if request.kind.counts_as_write() {
            self.conn.stats_mut().last_kind = None;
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
