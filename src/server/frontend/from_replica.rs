//! Handles the messages that the replica sends to this frontend.
//!
//! Invariant: messages are handled in the order in which they were sent. A message for a closed connection is dropped.
//! Its slot may have been reused, but then with a different generation.

use std::collections::VecDeque;
use std::sync::Arc;

use ids::Zxid;
use metrics::{Counter, Latency, Summary};
use process::memory;
use proto::opcode::OpCode;
use runtime::clock::Now;
use status::roles::Mode;
use tree::code::Code;

use super::Frontend;
use super::connection::Phase;
use super::queue::{Backlog, Wait};
use crate::mailbox::messages::{ConnId, ToFrontend};
use crate::monitor;

impl Frontend {
    /// Handles messages. Returns the zxid of the last transaction applied, if any.
    pub fn take(&mut self, messages: impl Iterator<Item = ToFrontend>, now: Now) -> Option<Zxid> {
        let (mut applied, mut commits) = (None, 0);
        let (began, before) = (runtime::now(), self.waiting.get());
        for message in messages {
            monitor::notify(|monitor| monitor.on_reply(self.index, &message));
            if let ToFrontend::Committed(batch) = &message {
                if applied.is_none() {
                    self.flush_dirty(VecDeque::pop_front);
                }
                self.flush_excess_notifications();
                for committed in batch.iter() {
                    self.apply(committed, now);
                    monitor::notify(|monitor| monitor.on_applied(&committed.txn, &self.tree.borrow()));
                    applied = Some(committed.txn.zxid);
                    commits += 1;
                }
            } else {
                self.take_one(message, now);
            }
        }
        if applied.is_some() {
            self.metrics.time(Latency::StageApply, runtime::since(began));
            self.record_batch(before, commits);
        }
        applied
    }

    /// Records how a batch of transactions affected the queued requests.
    fn record_batch(&mut self, before: Backlog, commits: u64) {
        let after = self.waiting.get();
        self.metrics.record(Summary::CommitsWaiting, commits);
        let issued = before.writes.saturating_sub(after.writes) as u64;
        // Transactions from other members' clients do not affect the queues here.
        if issued == 0 {
            return;
        }
        let reads = |backlog: Backlog| backlog.requests - backlog.writes;
        let released = reads(before).saturating_sub(reads(after)) as u64;
        for (summary, value) in [
            (Summary::PendingSessions, before.queues as u64),
            (Summary::SessionQueue, before.requests.checked_div(before.queues).unwrap_or(0) as u64),
            (Summary::SessionsDrained, before.queues.saturating_sub(after.queues) as u64),
            (Summary::ReadsReleased, released),
            (Summary::ReadsPerWrite, released / commits),
            (Summary::ReadsWaiting, reads(before) as u64),
            (Summary::WritesWaiting, before.writes as u64),
            (Summary::WritesIssued, issued),
        ] {
            self.metrics.record(summary, value);
        }
    }

    /// Prefetches the nodes that are about to change; see [`Tree::prefetch`](tree::tree::Tree::prefetch).
    pub fn prefetch_committed(&self, messages: &[ToFrontend]) {
        let committed = messages.iter().flat_map(|message| match message {
            ToFrontend::Committed(batch) => &batch[..],
            _ => &[],
        });
        self.tree.borrow().prefetch_txns(committed.map(|next| (&next.txn, &next.hashes)));
    }

    fn take_one(&mut self, message: ToFrontend, now: Now) {
        match message {
            ToFrontend::Committed(_) => unreachable!("the caller handles commits"),
            ToFrontend::Refused { conn, request_id, code } => self.refused(conn, request_id, code, now),
            ToFrontend::Dropped { conn, request_id } => self.dropped(conn, request_id, now),
            ToFrontend::Closed { conn, request_id } => self.refused(conn, request_id, Code::Ok, now),
            ToFrontend::Synced { conn, request_id } => self.synced(conn, request_id, now),
            ToFrontend::SessionGranted { conn, session } => self.attached(conn, session, now),
            ToFrontend::Unknown { conn, session } => self.unknown_session(conn, session, now),
            ToFrontend::Ahead { conn, seen } => self.reject_client_ahead(conn, seen),
            ToFrontend::Disconnect(conn) => self.disconnect_client(conn),
            ToFrontend::Expiring(conn) => {
                // Ignore further requests. The connection is closed when the transaction is applied.
                if let Some(conn) = self.conn(conn).filter(|conn| conn.phase != Phase::Finished) {
                    conn.phase = Phase::Closing;
                }
            }
            // `end_turn` resumes the paused connections.
            ToFrontend::LogCaughtUp => {}
            ToFrontend::SetMode { mode, config } => {
                if let Some((version, text, time)) = config {
                    self.tree.borrow_mut().set_config(&text, version, time);
                }
                if !matches!(mode, Mode::Idle | Mode::ReadOnly) {
                    self.results.on_caught_up();
                }
                self.set_mode(mode);
                if mode == Mode::Idle {
                    self.publish_digest_difference();
                }
            }
            ToFrontend::Suspend => self.suspend(),
            ToFrontend::Replace(tree) => {
                memory::discard(self.tree.replace(Arc::unwrap_or_clone(tree)));
                self.on_tree_replaced();
            }
            ToFrontend::Replaced => self.on_tree_replaced(),
            ToFrontend::QueryStatus(query, word) => self.send_core_status(query, word),
            ToFrontend::Status(query, status) => self.on_status_part(query, *status, now),
            ToFrontend::Controlled(call, reply) => self.on_controlled(&call, &reply, now),
            ToFrontend::Executing(call) => self.on_executing_control(&call.0, &call.1),
            ToFrontend::Describe(reply_to) => self.query_status_for_control(reply_to, now),
            ToFrontend::End => self.ended.notify(),
        }
    }

    fn on_tree_replaced(&mut self) {
        self.digests.clear();
        self.publish_digest_difference();
        self.results.on_tree_replaced();
        self.tree_replacements += 1;
    }

    /// Returns the queue index of the request that waits for the replica with this ticket.
    fn waiting_at(&mut self, id: ConnId, reply_to: u32) -> Option<usize> {
        self.conn(id)?.queue.iter().position(|entry| match entry.wait {
            Wait::Commit { request_id } | Wait::Sync { request_id, .. } => request_id == reply_to,
            _ => false,
        })
    }

    /// Handles a request that got no zxid: it is answered with `code`, in request order. A handshake has no error
    /// reply, so its connection is closed.
    fn refused(&mut self, id: ConnId, request_id: u32, code: Code, now: Now) {
        self.audit(id, request_id, None);
        let Some(at) = self.waiting_at(id, request_id) else { return };
        let Some(conn) = self.conn(id) else { return };
        let op = conn.queue[at].op;
        if op == Some(OpCode::CreateSession) {
            tracing::warn!(peer = %conn.link.peer_addr(), "cannot create a session: the log's disk is full");
            return self.close(id);
        }
        conn.queue.set_wait(at, Wait::Refused(code));
        if code == Code::SystemError && op != Some(OpCode::CloseSession) {
            self.metrics.count(Counter::WritesRefusedNoSpace, 1);
        }
        self.run_queue(id, now);
    }

    /// Handles a request that is not executed, because its session is closing or has moved.
    fn dropped(&mut self, id: ConnId, request_id: u32, now: Now) {
        self.audit(id, request_id, None);
        if let Some(at) = self.waiting_at(id, request_id) {
            self.leave_unanswered(id, at, now);
        }
    }

    /// Turns a completed sync into a read, which is answered in request order.
    pub(super) fn synced(&mut self, id: ConnId, request_id: u32, now: Now) {
        let Some(at) = self.waiting_at(id, request_id) else { return };
        let Some(conn) = self.conn(id) else { return };
        let identities = Arc::clone(&conn.identities);
        if let Wait::Sync { body, .. } = &conn.queue[at].wait {
            let body = body.clone();
            conn.queue.set_wait(at, Wait::Turn { body, identities, is_long: false });
        }
        self.run_queue(id, now);
    }
}
