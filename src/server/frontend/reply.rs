//! Builds replies: encodes a result as a frame in the outbox and updates the statistics.
//!
//! Invariant: a reply carries the last zxid applied here when it is built. The exceptions are 0 for a rejection before
//! the pipeline, and -1 for an unknown operation. If the error code is not 0, nothing follows the header.

use std::rc::Rc;
use std::time::Duration;

use metrics::{Counter, Latency};
use net::buffer::ReplyFrame;
use proto::jute::{Record as _, Writer};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, GetDataResponse, MultiHeader, ReplyHeader, encode_multi_end};
use runtime::clock::Now;
use tree::apply::OpResult;
use tree::code::Code;
use tree::request::CreateKind;

use super::Frontend;
use super::connection::{Phase, RequestContext, op_letters};
use crate::mailbox::messages::ConnId;

impl Frontend {
    /// Replies with the record that `build` writes after the header, or with the error code that it returns.
    pub(super) fn answer(
        &mut self,
        request: RequestContext,
        now: Now,
        build: impl FnOnce(&mut Frontend, &mut ReplyFrame<'_>) -> Result<(), Code>,
    ) {
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let zxid = self.tree.borrow().last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: request.xid, zxid, err: Code::Ok.to_i32() }.encode(&mut frame.writer());
        match build(self, &mut frame) {
            Ok(()) => match frame.try_finish() {
                Ok(body_len) => {
                    drop(outbox);
                    self.answered(request, zxid, body_len, now);
                }
                Err(_too_large) => {
                    drop(outbox);
                    self.refuse(request, zxid, Code::MarshallingError, now);
                }
            },
            Err(code) => {
                drop(frame);
                drop(outbox);
                self.refuse(request, zxid, code, now);
            }
        }
    }

    /// Replies with only an error code.
    pub(super) fn refuse(&mut self, request: RequestContext, zxid: i64, code: Code, now: Now) {
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        link.outbox().reply_header(ReplyHeader { xid: request.xid, zxid, err: code.to_i32() });
        self.answered(request, zxid, 16, now);
        self.forget_refused_write(request);
    }

    /// Replies with an error code and the last applied zxid.
    pub(super) fn refuse_in_turn(&mut self, request: RequestContext, code: Code, now: Now) {
        let zxid = self.tree.borrow().last_zxid().to_wire();
        self.refuse(request, zxid, code, now);
    }

    pub(super) fn answered(&mut self, request: RequestContext, zxid: i64, body_len: usize, now: Now) {
        let took = now.instant.saturating_duration_since(request.received);
        self.metrics.packets_sent += 1;
        self.metrics.answered(took, 1);
        self.metrics.responded(u32::try_from(body_len).unwrap_or(u32::MAX));
        self.sampler.answered(body_len);
        let is_write = request.op.is_some_and(|op| op.is_write());
        match &mut self.immediate_reads {
            // `now` is the time at which this read arrived, so its latency is known only when `on_bytes` ends.
            Some(reads) if !is_write && took.is_zero() => *reads += 1,
            _ => self.metrics.time(if is_write { Latency::Update } else { Latency::Read }, took),
        }
        self.reads += u64::from(!is_write);
        self.mark_dirty(request.conn);
        if self.settings.config.local.request_throttle.stale_latency_check {
            self.count_if_stale(request, took);
        }
        let Some(conn) = self.conn(request.conn) else { return };
        let stats = &mut conn.stats;
        stats.sent += 1;
        stats.last_op = op_letters(request.op);
        stats.last_zxid = zxid;
        stats.last_response = now.monotonic;
        stats.last_latency_ms = took.as_millis() as u64;
        stats.latency.add(stats.last_latency_ms, 1);
        if request.xid >= 0 {
            stats.last_cxid = Some(request.xid);
        }
    }

    /// A reply is stale if its session could have expired since the request arrived. A reply to closeSession is never
    /// stale.
    fn count_if_stale(&mut self, request: RequestContext, took: Duration) {
        let Some(timeout_ms) = self.conn(request.conn).map(|conn| conn.timeout_ms.unsigned_abs()) else { return };
        if request.op != Some(OpCode::CloseSession) && took > Duration::from_millis(timeout_ms.into()) {
            self.metrics.count(Counter::StaleReplies, 1);
        }
    }

    /// Sends a last reply and ends the connection. Later requests are not read.
    pub(super) fn answer_last(&mut self, request: RequestContext, zxid: i64, code: Code, now: Now) {
        self.refuse(request, zxid, code, now);
        self.finish(request.conn);
    }

    /// Marks the connection as finished, so that its reader task sends the remaining replies and closes it.
    pub(super) fn finish(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            conn.phase = Phase::Finished;
            conn.resume.notify();
        }
    }

    /// Replies to a write with the result of applying it: an error code or a record.
    pub(super) fn answer_write(
        &mut self,
        request: RequestContext,
        code: i32,
        record: impl FnOnce(&mut Writer<'_>),
        now: Now,
    ) {
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let zxid = self.tree.borrow().last_zxid().to_wire();
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: request.xid, zxid, err: code }.encode(&mut frame.writer());
        if code == Code::Ok.to_i32() {
            record(&mut frame.writer());
        }
        let body_len = frame.finish();
        drop(outbox);
        self.answered(request, zxid, body_len, now);
        if code != Code::Ok.to_i32() {
            self.forget_refused_write(request);
        }
    }

    /// `cons` does not report a rejected write as the last operation, because in ZooKeeper it has become an error
    /// transaction by then.
    fn forget_refused_write(&mut self, request: RequestContext) {
        if request.op.is_some_and(|op| op.is_write())
            && let Some(conn) = self.conn(request.conn)
        {
            conn.stats.last_op = op_letters(None);
        }
    }
}

/// Appends the record of a write's reply. Failed operations have none.
pub(super) fn encode_result(result: &OpResult<'_>, writer: &mut Writer<'_>) {
    match result {
        OpResult::Created { kind: CreateKind::Create, path, .. } => writer.string(Some(path)),
        OpResult::Created { path, stat, .. } => {
            writer.string(Some(path));
            codec::reply::stat(stat).encode(writer);
        }
        OpResult::DataSet(stat) | OpResult::AclSet(stat) => codec::reply::stat(stat).encode(writer),
        OpResult::Reconfigured { text, stat } => {
            GetDataResponse { data: Some(text), stat: codec::reply::stat(stat) }.encode(writer);
        }
        OpResult::Multi(results) => encode_multi(results, writer),
        OpResult::Deleted
        | OpResult::Checked
        | OpResult::SessionCreated { .. }
        | OpResult::SessionClosed
        | OpResult::Error(_) => {}
    }
}

fn encode_multi(results: &[OpResult<'_>], writer: &mut Writer<'_>) {
    for result in results {
        let (op, err) = match result {
            OpResult::Error(code) => (OpCode::Error, *code),
            OpResult::Created { kind: CreateKind::Create, .. } => (OpCode::Create, 0),
            OpResult::Created { .. } => (OpCode::Create2, 0),
            OpResult::Deleted => (OpCode::Delete, 0),
            OpResult::DataSet(_) => (OpCode::SetData, 0),
            OpResult::Checked => (OpCode::Check, 0),
            other => unreachable!("an operation in a multi cannot result in {other:?}"),
        };
        MultiHeader { op: op.to_wire(), done: false, err }.encode(writer);
        match result {
            OpResult::Error(code) => ErrorResponse { err: *code }.encode(writer),
            _ => encode_result(result, writer),
        }
    }
    encode_multi_end(writer);
}
