//! Sends a connection's writes to the replica, and answers them when they are applied.
//!
//! A recursive delete that may need pruning is an exclusive write. Its batches take its place in the pipeline, one at a
//! time, and only the request itself gets a reply. `recursive_delete.rs` chooses the batches.

use std::sync::Arc;

use bytes::Bytes;
use ids::Xid;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use status::roles::Mode;
use tree::apply::OpResult;

use super::Responder;
use crate::frontend::pipeline::{Answer, ReplyPermit, RequestContext};
use crate::frontend::read::TreeView;
use crate::frontend::recursive_delete::{Batch, KeeperWrite, pruning_cxid};
use crate::frontend::reply::{encode_result, keeper_reply, restore_create2};
use crate::frontend::request::{Op, RequestKind};
use crate::mailbox::messages::{Committed, ReplyTo, ToReplica, Write};

/// A pruning batch that has been applied.
struct AppliedBatch<'a> {
    result: &'a OpResult<'a>,
    /// The most deletes in further batches.
    deletes_left: u32,
}

impl Responder<'_> {
    /// Adds one of ZooKeeper's writes to the pipeline, and sends it to the replica.
    #[inline]
    pub fn submit_write(&mut self, request: RequestContext, opcode: OpCode, body: Bytes) {
        let reply_to = self.submit(request, body.len());
        // In an ensemble, `restore_create2` needs the body for the reply.
        if opcode == OpCode::Multi && self.context.mode != Mode::Standalone {
            self.conn.pipeline_mut().keep_last_body(body.clone());
        }
        let write = self.write_message(reply_to, request, Op::ZooKeeper(opcode), body);
        self.post_write(write);
    }

    /// Starts one of ClickHouse Keeper's writes. If it may need pruning, it waits for the earlier requests, because
    /// that depends on the tree.
    pub fn start_keeper_write(&mut self, request: RequestContext, op: KeeperOp, body: &Bytes) {
        let write = KeeperWrite::new(op, body);
        if write.is_prunable() {
            self.conn
                .pipeline_mut()
                .push(request, Answer::ExclusiveWrite(body.clone()));
            self.answer_ready();
        } else {
            self.submit_keeper_write(request, &write, body, None);
        }
    }

    /// Answers a write that has just been applied, and the requests that waited for it.
    pub fn on_committed(&mut self, request_id: u32, committed: &Committed, result: &OpResult<'_>) {
        let body = self.conn.pipeline_mut().take_first_body();
        if let Some(body) = &body
            && let Some(deletes_left) = self.conn.end_pruning_batch()
        {
            let permit = self.conn.pipeline_mut().on_committed(request_id);
            let permit = permit.expect("a pruning batch is the only request");
            self.prune(permit, body, Some(AppliedBatch { result, deletes_left }));
            return;
        }

        let restored = body.as_ref().and_then(|body| restore_create2(result, body));
        let result = restored.as_ref().unwrap_or(result);
        if let Some(permit) = self.conn.pipeline_mut().on_committed(request_id) {
            self.conn.wake_reader();
            self.stats.slow.on_write(*permit, committed, self.context, self.now);
            let is_close = matches!(permit.kind, RequestKind::Close);
            self.reply_to_write(permit, body.as_ref(), result);
            if is_close {
                self.conn.finish();
            }
        } else {
            self.conn.stop_reading();
        }
        self.answer_ready();
    }

    /// Submits the first batch of a recursive delete, or the request itself if its subtree is small enough.
    pub(super) fn begin_pruning(&mut self, permit: ReplyPermit, body: &Bytes) {
        self.prune(permit, body, None);
    }

    /// Replies with the result of a write. `body` is that of the request, if it was kept.
    #[inline]
    fn reply_to_write(&mut self, permit: ReplyPermit, body: Option<&Bytes>, result: &OpResult<'_>) {
        let zxid = self.context.zxid();
        let code = result.header_code();
        if code != 0 {
            self.reply_code(permit, zxid, code);
        } else if let Some(body) = body
            && let RequestKind::Write(Op::Keeper(op)) = permit.kind
        {
            match keeper_reply(op, body, result) {
                Ok(record) => self.reply(permit, zxid, |frame| frame.writer().raw(&record)),
                Err(code) => self.reply_code(permit, zxid, code),
            }
        } else {
            self.reply(permit, zxid, |frame| encode_result(result, &mut frame.writer()));
        }
    }

    /// Submits the next batch of a recursive delete, or the request itself.
    fn prune(&mut self, permit: ReplyPermit, body: &Bytes, previous: Option<AppliedBatch<'_>>) {
        let request = self.conn.pipeline_mut().end(permit);
        let RequestKind::Write(Op::Keeper(op)) = request.kind else {
            unreachable!("only a recursive delete is pruned");
        };
        // A client that has given up may be creating the subtree again.
        let link = self.conn.link();
        if link.is_closed() || (previous.is_some() && link.has_peer_closed()) {
            self.conn.close();
            return;
        }

        let write = KeeperWrite::new(op, body);
        let deletes_left = match previous {
            Some(batch) if write.may_prune_after(batch.result) => Some(batch.deletes_left),
            Some(_) => Some(0),
            None => None,
        };
        let settings = &self.context.settings;
        let room_bytes = settings.frame_len_max_bytes.saturating_sub(body.len());
        let tree = self.context.tree.borrow();
        let view = TreeView {
            tree: &tree,
            schemes: &settings.schemes,
            identities: self.conn.identities(),
        };
        let batch = write.next_batch(view, room_bytes, deletes_left);
        drop(tree);

        self.submit_keeper_write(request, &write, body, batch);
    }

    /// Adds one of Keeper's writes to the pipeline. The replica gets `batch` if there is one, and otherwise the write.
    fn submit_keeper_write(
        &mut self,
        request: RequestContext,
        write: &KeeperWrite<'_>,
        body: &Bytes,
        batch: Option<Batch>,
    ) {
        let reply_to = self.submit(request, body.len() + write.expansion_bytes());
        self.conn.pipeline_mut().keep_last_body(body.clone());

        let message = match batch {
            Some(batch) => {
                self.conn.begin_pruning_batch(batch.deletes_left);
                let mut multi = self.write_message(reply_to, request, Op::ZooKeeper(OpCode::Multi), batch.body);
                multi.cxid = pruning_cxid(request.xid);
                multi
            }
            None => self.write_message(reply_to, request, Op::Keeper(write.op()), body.clone()),
        };
        self.post_write(message);
    }

    #[inline]
    fn write_message(&self, reply_to: ReplyTo, request: RequestContext, op: Op, body: Bytes) -> Write {
        let extension = match op {
            Op::ZooKeeper(_) => None,
            Op::Keeper(extension) => Some(extension),
        };
        Write {
            reply_to,
            session: self.conn.session(),
            cxid: Xid::new(request.xid),
            op: op.closest_opcode(),
            extension,
            body,
            identities: Arc::clone(self.conn.identities()),
            received: request.received,
        }
    }

    #[inline]
    fn post_write(&mut self, write: Write) {
        if self.context.settings.audit.is_some() {
            self.output.audit.remember(&write, self.conn.peer().ip());
        }
        self.context.to_replica.post(ToReplica::Write(write));
    }
}
