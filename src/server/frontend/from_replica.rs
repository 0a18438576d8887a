//! Handles the messages that the replica sends to this frontend. A committed transaction is applied to the tree. Its
//! watchers are then notified (`watching.rs`), and its client gets the reply (`responder.rs`).
//!
//! Invariant: messages are handled in the order in which they were sent. A message for a closed connection is dropped.

use std::collections::VecDeque;
use std::sync::Arc;

use ids::{SessionId, Zxid};
use metrics::{Latency, Summary};
use process::memory;
use runtime::clock::Now;
use runtime::work;
use status::command::FourLetterCommand;
use status::roles::Mode;
use tree::code::Code;
use tree::txn::TxnOp;

use super::connection::{Conn, Phase};
use super::dispatch::Dispatcher;
use super::inspect::status_query::Requester;
use super::pipeline::{Answer, Backlog};
use super::watching::Notifier;
use super::{Frontend, control, extensions, handshake, replay};
use crate::mailbox::messages::{ClientConn, Committed, ConnId, ReplyTo, ToFrontend};
use crate::monitor;

impl Frontend {
    /// Handles messages. Returns the zxid of the last transaction applied, if any.
    pub fn take(&mut self, messages: impl Iterator<Item = ToFrontend>, now: Now) -> Option<Zxid> {
        let mut applied = None;
        let mut commits = 0;
        let began = runtime::now();
        let before = self.context.backlog.get();
        for message in messages {
            monitor::notify(|monitor| monitor.on_reply(self.context.index, &message));
            let ToFrontend::Committed(batch) = &message else {
                self.take_one(message, now);
                continue;
            };
            if applied.is_none() {
                self.flush(VecDeque::pop_front);
            }
            self.output.flush_excess(&mut self.conns, &mut self.budget);
            self.output.begin_batch();
            for committed in batch.iter() {
                self.apply(committed, now);
                monitor::notify(|monitor| monitor.on_applied(&committed.txn, &self.tree().borrow()));
                applied = Some(committed.txn.zxid);
                commits = commits + 1;
            }
            self.limit_read_views(now);
        }
        if applied.is_some() {
            self.metrics.time(Latency::StageApply, runtime::since(began));
            self.record_batch(before, commits);
        }
        applied
    }

    /// Prefetches the nodes that are about to change; see [`Tree::prefetch`](tree::tree::Tree::prefetch).
    pub fn prefetch_committed(&self, messages: &[ToFrontend]) {
        let committed = messages.iter().flat_map(|message| match message {
            ToFrontend::Committed(batch) => &batch[..],
            _ => &[],
        });
        self.tree()
            .borrow()
            .prefetch_txns(committed.map(|next| (&next.txn, &next.hashes)));
    }

    fn apply(&mut self, committed: &Committed, now: Now) {
        let txn = &committed.txn;
        let reply_to = committed
            .reply_to
            .filter(|reply_to| reply_to.origin.frontend == self.context.index);
        if let Some(reply_to) = reply_to {
            self.respond(reply_to.origin.conn, now, |client| client.answer_before_write());
        }
        work::charge(committed.work_units());
        let Frontend {
            context,
            conns,
            output,
            watches,
            effects,
            results,
            digests,
            stats,
            metrics,
            ..
        } = self;
        let keeps_results = replay::keeps_results(context, results);
        effects.set_skips_changes(watches.is_empty() && !keeps_results);
        // Every frontend applies every transaction, and their metrics and audit lines are added up.
        if context.index == 0 {
            metrics.namespaces.written(&txn.op);
            if let TxnOp::CloseSession { .. } = txn.op {
                output.audit.on_session_end(txn.session, context);
            }
        }
        let before_bytes = context.tree.borrow().memory_bytes();
        let result = context.tree.borrow_mut().apply_hashed(txn, committed.hashes, effects);
        if context.index == 0 {
            stats
                .sizes
                .on_applied(txn, before_bytes, effects, context, metrics, now.monotonic);
        }
        digests.on_applied(txn.zxid, effects, context, metrics);
        if keeps_results {
            results.record(txn, &result, effects);
        }
        if !watches.is_empty() {
            let schemes = &context.settings.schemes;
            let limit_bytes = self.budget.limit_bytes();
            Notifier {
                watches,
                conns,
                output,
                schemes,
                limit_bytes,
                metrics,
            }
            .notify(effects, txn.zxid);
        }
        effects.clear();
        // If the connection has closed meanwhile, there is no reply, but the write still takes effect.
        if let Some(ReplyTo {
            origin: ClientConn { conn, .. },
            request_id,
        }) = reply_to
        {
            output
                .audit
                .on_result((conn, request_id), Some((txn, &result)), &context.settings);
            match conns.get(conn).is_some_and(|conn| conn.session == SessionId::NONE) {
                true => self.end_handshake(conn, txn.session, true, Some(committed), now),
                false => self.respond(conn, now, |client| client.on_committed(request_id, committed, &result)),
            };
        }
        // A connection that requested the close is still sending the reply.
        if let TxnOp::CloseSession { .. } = txn.op
            && let Some(conn) = self
                .conns
                .unbind(txn.session)
                .filter(|conn| conn.phase != Phase::Finished)
        {
            conn.close();
        }
    }

    /// Hurries the oldest long replies if the tree keeps many earlier states of nodes for them, and fails them at twice as many.
    fn limit_read_views(&mut self, now: Now) {
        let bytes = self.budget.reply_max_bytes();
        if !self.tree().borrow_mut().views_exceed(bytes) {
            return;
        }
        let mut readers = self.long_replies.with_views(&mut self.conns);
        while readers
            .pop_if(|id| self.respond(*id, now, |client| client.hurry_long_reply()) != Some(false))
            .is_some()
        {}
        // Each check visits all saved states, so the number of failures between two checks doubles.
        let mut count = 1;
        while !readers.is_empty() && self.tree().borrow_mut().views_exceed(2 * bytes) {
            for id in readers.split_off(readers.len().saturating_sub(count)) {
                self.respond(id, now, |client| client.fail_long_reply());
            }
            count *= 2;
        }
    }

    /// Returns `None` if the message is for a connection that is gone.
    fn take_one(&mut self, message: ToFrontend, now: Now) -> Option<()> {
        match message {
            ToFrontend::Committed(_) => unreachable!("the caller handles commits"),
            ToFrontend::Refused(conn, request_id, code) => self.on_result(conn, request_id, Some(code), now)?,
            ToFrontend::Dropped(conn, request_id) => self.on_result(conn, request_id, None, now)?,
            ToFrontend::Closed(conn, request_id) => self.on_result(conn, request_id, Some(Code::Ok), now)?,
            ToFrontend::Synced(conn, request_id) => self.respond(conn, now, |client| client.on_synced(request_id))?,
            ToFrontend::SessionGranted(conn, session) => self.end_handshake(conn, session, true, None, now)?,
            ToFrontend::SessionRefused(conn, session) => self.end_handshake(conn, session, false, None, now)?,
            ToFrontend::Ahead(conn, seen) => {
                let conn = self.conns.get(conn)?;
                let applied = self.context.tree.borrow().last_zxid();
                self.intake.refusals.on_client_ahead(conn.peer(), seen, applied);
                conn.close();
            }
            ToFrontend::Disconnect(conn) => {
                let conn = self.conns.get(conn)?;
                tracing::debug!(peer = %conn.peer(), session = %conn.session, "closing a connection: its session has moved or expired");
                conn.close();
            }
            // The connection is closed when the transaction is applied.
            ToFrontend::Expiring(conn) => self.conns.get(conn)?.stop_reading(),
            // `end_turn` resumes the paused connections.
            ToFrontend::LogCaughtUp => {}
            ToFrontend::SetMode { mode, config } => {
                for (version, text, time) in config.iter() {
                    self.tree().borrow_mut().set_config(text, *version, *time);
                }
                self.set_mode(mode, now);
            }
            ToFrontend::Suspend => {
                self.context.mode = Mode::Idle;
                self.context.is_suspended = true;
                self.context.mode_since = now.monotonic;
            }
            ToFrontend::Discard => {
                memory::discard_contents(&mut self.tree().borrow_mut());
                self.on_tree_replaced();
            }
            ToFrontend::Replace(tree) => {
                memory::discard(self.tree().replace(Arc::unwrap_or_clone(tree)));
                self.on_tree_replaced();
            }
            ToFrontend::Replaced => self.on_tree_replaced(),
            ToFrontend::QueryStatus(id, command) => self.send_status(id, command),
            ToFrontend::Status(id, status) => {
                let query = self.intake.status_queries.on_part(id, *status)?;
                self.end_status_query(query, now);
            }
            ToFrontend::ReadPage(request) => drop(request.reply.send(self.read_page(request.scan))),
            ToFrontend::Controlled(call, reply) => {
                control::log_result(&call, &reply, &mut self.output.audit, &self.context.settings);
                let ReplyTo { origin, request_id } = call.reply_to;
                let record = proto::jute::encode(&*reply).into();
                self.respond(origin.conn, now, |client| {
                    client.on_result(request_id, Some(Answer::Record(record)))
                })?;
            }
            ToFrontend::Executing(call) => {
                control::log_execution(&call, &mut self.output.audit, &self.context.settings)
            }
            ToFrontend::Describe(envelope) => {
                self.query_status(Requester::Control(envelope), FourLetterCommand::Stat, now)
            }
            ToFrontend::End => self.context.wakeups.ended.notify(),
        }
        Some(())
    }

    fn on_result(&mut self, conn: ConnId, request_id: u32, code: Option<Code>, now: Now) -> Option<()> {
        self.output
            .audit
            .on_result((conn, request_id), None, &self.context.settings);
        self.respond(conn, now, |client| {
            client.on_result(request_id, code.map(Answer::Refusal))
        })
    }

    /// `created` is the transaction of a new global session.
    fn end_handshake(
        &mut self,
        conn: ConnId,
        session: SessionId,
        is_granted: bool,
        created: Option<&Committed>,
        now: Now,
    ) -> Option<()> {
        let Dispatcher {
            mut client, results, ..
        } = self.dispatcher(conn, now)?;
        let permit = client.conn.pipeline.on_handshake_result()?;
        for committed in created.iter() {
            client.stats.slow.on_write(*permit, committed, client.context, now);
        }
        handshake::respond(&mut client, permit, session, is_granted, results);
        is_granted.then(|| self.conns.bind(session, conn))
    }

    /// Sets the server's mode. If it does not serve clients, closes their connections so that they try another member.
    fn set_mode(&mut self, mode: Mode, now: Now) {
        self.context.is_suspended = false;
        if std::mem::replace(&mut self.context.mode, mode) != mode {
            self.context.mode_since = now.monotonic;
            self.log_mode();
        }
        if mode == Mode::Idle {
            // A leader that turns its clients away still executes their writes, so it keeps them for the audit log.
            self.output.audit.forget_all();
            self.digests.publish(&self.context);
        } else if mode != Mode::ReadOnly {
            self.results.on_caught_up();
            extensions::close_unsupported(&mut self.conns, &self.context);
        }
        if !self.context.serves_clients() {
            self.conns
                .iter_mut()
                .filter(|conn| conn.phase != Phase::Handshake)
                .for_each(Conn::close);
        }
    }

    fn on_tree_replaced(&mut self) {
        self.digests.on_tree_replaced(&self.context);
        self.results.on_tree_replaced();
        self.tree_replacements += 1;
    }

    /// Records how a batch of transactions affected the queued requests.
    fn record_batch(&mut self, before: Backlog, commits: u64) {
        let after = self.context.backlog.get();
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
            (
                Summary::SessionQueue,
                before.requests.checked_div(before.queues).unwrap_or(0) as u64,
            ),
            (
                Summary::SessionsDrained,
                before.queues.saturating_sub(after.queues) as u64,
            ),
            (Summary::ReadsReleased, released),
            (Summary::ReadsPerWrite, released / commits),
            (Summary::ReadsWaiting, reads(before) as u64),
            (Summary::WritesWaiting, before.writes as u64),
            (Summary::WritesIssued, issued),
        ] {
            self.metrics.record(summary, value);
        }
    }
}
