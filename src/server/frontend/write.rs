//! Both ends of a write on a frontend, in order: `submit` sends it to the replica, and `apply` takes it back as a
//! committed transaction, changes this frontend's tree, notifies watchers and replies to the client.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ids::{SessionId, Xid};
use metrics::Counter;
use net::buffer::Frame;
use proto::opcode::OpCode;
use runtime::clock::Now;
use runtime::work;
use status::roles::Mode;
use tree::apply::OpResult;
use tree::txn::TxnOp;

use super::connection::{HEADER_LEN, RequestContext, body_of};
use super::queue::Wait;
use super::reply::encode_result;
use super::{Frontend, ReaderAction};
use crate::mailbox::messages::{Committed, ReplyTo, ToReplica, Write};

/// The zxid interval between stored digests, and how many are stored, as in ZooKeeper.
const DIGEST_EVERY: u64 = 128;
const DIGESTS_MAX: usize = 1024;

impl Frontend {
    /// Sends a write to the replica, and reserves its place in the connection's queue.
    pub(super) fn submit(
        &mut self,
        request: RequestContext,
        op: OpCode,
        frame: Frame<'_>,
        now: Now,
    ) -> Option<ReaderAction> {
        if let Some(code) = self.eager_refusal(request, op, body_of(frame)) {
            self.refuse(request, 0, code, now);
            return None;
        }
        let reply_to = self.next_request_id(request.conn)?;
        let body = self.request_copier.body(frame, HEADER_LEN);
        let body_len = body.len();
        self.remember_for_audit(reply_to, op, &body);
        let conn = self.conn(request.conn)?;
        let write = Write {
            reply_to,
            session: conn.session,
            cxid: Xid::new(request.xid),
            op,
            body,
            identities: Arc::clone(&conn.identities),
            received: request.received,
        };
        self.to_replica.post(ToReplica::Write(write));
        self.enqueue_sized(request, Wait::Commit { request_id: reply_to.request_id }, body_len);
        None
    }

    /// Applies one committed transaction.
    pub(super) fn apply(&mut self, committed: &Committed, now: Now) {
        let txn = &committed.txn;
        let reply_to = committed.reply_to.filter(|reply_to| reply_to.origin.frontend == self.index);
        if let Some(reply_to) = reply_to {
            self.answer_before_write(reply_to.origin.conn, now);
        }
        work::charge(committed.work_units());
        let mut effects = std::mem::take(&mut self.effects);
        let keeps_results = self.keeps_results();
        effects.set_skips_changes(self.watches.is_empty() && !keeps_results);
        if let TxnOp::CloseSession { .. } = txn.op {
            self.audit_end(txn.session);
        }
        let result = self.tree.borrow_mut().apply_hashed(txn, committed.hashes, &mut effects);
        // While a member catches up, it may apply transactions that a Java leader's snapshot already partly contains.
        if let Some(mismatch) = effects.digest_mismatch().filter(|_| self.mode != Mode::Idle || self.is_suspended) {
            self.metrics.count(Counter::DigestMismatches, 1);
            if self.digest_difference == 0 {
                tracing::error!(zxid = %txn.zxid, ?mismatch, "the tree's digest does not match the transaction's: memory or the log is corrupt");
            }
            self.publish_digest_difference();
        } else if self.digest_difference != 0 {
            self.publish_digest_difference();
        }
        if txn.zxid.to_u64().is_multiple_of(DIGEST_EVERY) {
            if self.digests.len() == DIGESTS_MAX {
                self.digests.pop_front();
            }
            self.digests.push_back((txn.zxid, self.tree.borrow().digest()));
        }
        // Every frontend applies every transaction, and their metrics are added up.
        if self.index == 0 {
            self.metrics.namespaces.written(&txn.op);
        }
        if keeps_results {
            self.results.record(txn, &result, &effects);
        }
        self.notify(&effects, txn.zxid);
        effects.clear();
        self.effects = effects;
        if let Some(reply_to) = reply_to {
            self.audit(reply_to.origin.conn, reply_to.request_id, Some((txn, &result)));
            self.complete(reply_to, committed, &result, now);
        }
        if let TxnOp::CloseSession { .. } = txn.op {
            self.session_closed(txn.session);
        }
    }

    /// Lets the replica know by how much this frontend's digest differs from the leader's.
    ///
    /// A member that has closed its client connections reports no difference. It may be replacing its trees, and could
    /// serve again before this frontend has the new one.
    pub(super) fn publish_digest_difference(&mut self) {
        let has_clients = self.mode != Mode::Idle || self.is_suspended;
        let difference = if has_clients { self.tree.borrow().digest_check().difference } else { 0 };
        let change = difference.wrapping_sub(std::mem::replace(&mut self.digest_difference, difference));
        self.shared.digest_difference.fetch_add(change, Ordering::Relaxed);
    }

    /// Answers a write and the requests that waited for it.
    fn complete(&mut self, reply_to: ReplyTo, committed: &Committed, result: &OpResult<'_>, now: Now) {
        // If the connection has closed meanwhile, there is no reply, but the write still takes effect.
        let id = reply_to.origin.conn;
        let Some(conn) = self.conn(id) else { return };
        let at = conn.queue.iter().position(|entry| matches!(entry.wait, Wait::Commit { .. }));
        let at = at.expect("a forwarded write is queued until its commit");
        let request_id = reply_to.request_id;
        assert!(
            matches!(conn.queue[at].wait, Wait::Commit { request_id: first } if first == request_id),
            "commits arrive in request order"
        );
        let (op, received) = (conn.queue[at].op, conn.queue[at].received);
        self.log_if_slow_write(op, committed, received, now);
        if at > 0 {
            return self.leave_unanswered(id, at, now);
        }
        let Some((request, _)) = self.dequeue(id) else { return };
        if request.op == Some(OpCode::CreateSession) {
            self.established(request, committed.txn.session, now);
        } else {
            self.answer_write(request, result.header_code(), |writer| encode_result(result, writer), now);
            if request.op == Some(OpCode::CloseSession) {
                self.finish(id);
            }
        }
        self.run_queue(id, now);
    }

    /// Closes the connection of a session that has ended, unless that connection requested the close and is still
    /// sending the reply.
    fn session_closed(&mut self, session: SessionId) {
        let finished = self
            .by_session
            .get(&session)
            .copied()
            .and_then(|id| self.conn(id))
            .is_some_and(|conn| conn.phase == super::Phase::Finished);
        if finished {
            self.by_session.remove(&session);
        } else {
            self.close_session_connection(session);
        }
    }
}
