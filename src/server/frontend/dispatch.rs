//! Dispatches the requests of an established session.
//!
//! After the header is decoded, auth packets are handled immediately. Any other request touches the session. A read is
//! answered now if the queue is empty; everything else is queued.
//!
//! Invariant: an operation that clients may not send gets UNIMPLEMENTED with zxid -1, in request order, and is the
//! connection's last.

mod control;

use std::sync::Arc;
use std::time::Duration;

use ids::{SessionId, Xid};
use metrics::{Counter, Latency};
use net::buffer::{Frame, ReceiveBuffer};
use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::{AuthPacket, CONTROL_OP, RESUME_OP, ReplyHeader, RequestHeader, xid};
use runtime::clock::Now;
use runtime::work;
use security::auth::{AuthOutcome, authenticate, is_ensemble_unnamed};
use status::roles::Mode;
use status::top::SampledClient;
use tree::code::Code;

use super::connection::{HEADER_LEN, Phase, RequestContext, body_of};
use super::queue::{Entry, Wait};
use super::{Frontend, ReaderAction};
use crate::mailbox::messages::{ConnId, ToReplica};

/// Maximum number of characters of an unknown scheme that are logged.
const SCHEME_SHOWN_MAX: usize = 32;
/// Length of the header before each operation of a multi.
const MULTI_HEADER_LEN: usize = 9;

impl Frontend {
    /// Prefetches the nodes that the received requests will look up; see
    /// [`Tree::prefetch`](tree::tree::Tree::prefetch). Called once per receive. It is not called when a paused
    /// connection resumes, which would scan the same bytes repeatedly.
    pub fn prefetch_received(&self, inbox: &ReceiveBuffer) {
        let records = inbox.upcoming(self.settings.frame_len_max_bytes).filter_map(|frame| frame.get(HEADER_LEN..));
        self.tree.borrow().prefetch(records.filter_map(codec::request::peek_path));
    }

    /// Handles one frame. Returns `Some` if the reader must stop handling frames.
    pub(super) fn dispatch(&mut self, id: ConnId, frame: Frame<'_>, now: Now) -> Option<ReaderAction> {
        self.metrics.packets_received += 1;
        self.requests.update(|requests| requests + 1);
        let conn = self.conn(id)?;
        conn.stats.received += 1;
        if conn.phase == Phase::Handshake {
            return self.handshake(id, frame.bytes(), now);
        }
        let Ok(header) = decode::<RequestHeader>(frame.bytes()) else {
            return Some(ReaderAction::Close);
        };
        if conn.replay.is_some() && header.op != RESUME_OP {
            tracing::debug!(peer = %conn.link.peer_addr(), op = header.op, "closing a connection: a request interrupts its resume");
            return Some(ReaderAction::Close);
        }
        let op = OpCode::from_wire(header.op).filter(|op| op.is_client_request());
        let xid = if op == Some(OpCode::Ping) { xid::PING } else { header.xid };
        let request = RequestContext { conn: id, xid, op, received: self.waiting_since(id, now) };
        if self.refuse_large(frame.bytes().len()) {
            return Some(ReaderAction::Close);
        }
        match op {
            Some(OpCode::Auth) => self.auth(request, body_of(frame), now),
            Some(OpCode::Sasl) => self.sasl(request, body_of(frame)),
            _ if self.lacks_enforced_auth(id) => self.refuse_last(request, Code::SessionClosedRequireSaslAuth, now),
            op => {
                if self.sampler.is_due() {
                    self.sample_request(id, op, frame);
                }
                let next = self.request(request, op.ok_or(header.op), frame, now);
                self.sampler.end_request();
                next
            }
        }
    }

    /// Samples a request for the web page's top lists.
    fn sample_request(&mut self, id: ConnId, op: Option<OpCode>, frame: Frame<'_>) {
        let is_multi = matches!(op, Some(OpCode::Multi | OpCode::MultiRead));
        let record = body_of(frame).get(if is_multi { MULTI_HEADER_LEN } else { 0 }..);
        let path = record.and_then(codec::request::peek_path);
        let Some(conn) = self.conn(id) else { return };
        let client = SampledClient { session: conn.session, peer: conn.link.peer_addr() };
        self.sampler.record(client, path, frame.bytes().len());
    }

    /// Handles a request that keeps the session alive. `Err` holds an unknown opcode.
    fn request(
        &mut self,
        request: RequestContext,
        op: Result<OpCode, i32>,
        frame: Frame<'_>,
        now: Now,
    ) -> Option<ReaderAction> {
        self.touch(request.conn, now);
        if request.received == now.instant {
            self.metrics.time(Latency::ThrottleQueue, Duration::ZERO);
        } else if let Some(next) = self.throttle_request(request, now) {
            return next;
        }
        match op {
            Ok(OpCode::CloseSession) => self.close_session(request),
            Ok(op) if self.mode == Mode::ReadOnly && (op.is_write() || op == OpCode::Sync) => {
                self.enqueue(request, Wait::Refused(Code::NotReadOnly));
                self.run_queue(request.conn, now);
                None
            }
            Ok(OpCode::Sync) => self.sync(request, frame),
            Ok(op) if op.is_write() => self.submit(request, op, frame, now),
            Ok(_) => self.read_in_turn(request, frame, now),
            Err(RESUME_OP) if self.conn(request.conn)?.proxy.is_some() => {
                self.begin_resume(request, body_of(frame));
                None
            }
            Err(CONTROL_OP) => {
                self.control(request, body_of(frame), now);
                None
            }
            Err(op) => {
                tracing::debug!(peer = ?self.peer(request.conn), op, "unknown operation");
                self.refuse_last(request, Code::Unimplemented, now)
            }
        }
    }

    /// Reports to the replica that the session is alive, unless that was done very recently.
    pub(super) fn touch(&mut self, id: ConnId, now: Now) {
        let tick_time_ms = self.settings.tick_time_ms;
        let Some(conn) = self.conn(id) else { return };
        let session = conn.session;
        let interval = touch_interval(now.monotonic.to_i64(), conn.timeout_ms.into(), tick_time_ms);
        if interval != conn.touched_tick {
            conn.touched_tick = interval;
            self.to_replica.post(ToReplica::Touch(session));
        }
    }

    fn lacks_enforced_auth(&mut self, id: ConnId) -> bool {
        if self.settings.auth.enforced_schemes.is_empty() {
            return false;
        }
        let settings = std::rc::Rc::clone(&self.settings);
        self.conn(id).is_some_and(|conn| {
            let enforced = &settings.auth.enforced_schemes;
            !conn.identities.iter().any(|identity| enforced.contains(&identity.scheme))
        })
    }

    fn auth(&mut self, request: RequestContext, body: &[u8], now: Now) -> Option<ReaderAction> {
        let packet: AuthPacket<'_> = match decode(body) {
            Ok(packet) => packet,
            Err(_) => return Some(ReaderAction::Close),
        };
        let scheme = packet.scheme.as_deref().unwrap_or_default();
        let has_certificate = self.conn(request.conn)?.identities.iter().any(|identity| &*identity.scheme == "x509");
        let verdict = match scheme {
            // The certificate has already provided the identity.
            "x509" if has_certificate => AuthOutcome::Added(Vec::new()),
            _ => authenticate(&self.settings.auth, scheme, packet.auth),
        };
        if scheme == "ensemble"
            && let Some(names) = &self.settings.auth.ensemble_names
        {
            let outcome = match verdict {
                _ if is_ensemble_unnamed(names, packet.auth) => Counter::EnsembleAuthSkip,
                AuthOutcome::Added(_) | AuthOutcome::Cleared => Counter::EnsembleAuthSuccess,
                AuthOutcome::Failed | AuthOutcome::Dropped => Counter::EnsembleAuthFail,
            };
            self.metrics.count(outcome, 1);
        }
        match verdict {
            AuthOutcome::Added(identities) => {
                let conn = self.conn(request.conn)?;
                if !conn.add_identities(identities) {
                    tracing::warn!(peer = ?self.peer(request.conn), "too many identities on one connection; closing it");
                    self.answer_last(request, 0, Code::AuthFailed, now);
                    return Some(ReaderAction::Finish);
                }
                self.reply_auth_ok(request)
            }
            AuthOutcome::Cleared => {
                self.conn(request.conn)?.identities = Arc::from([]);
                self.reply_auth_ok(request)
            }
            AuthOutcome::Failed => {
                let scheme: String = scheme.chars().take(SCHEME_SHOWN_MAX).collect();
                let reason =
                    format!("scheme {scheme:?} is not enabled or the credentials are invalid; closing the connection");
                self.log_auth_failure(request.conn, &reason, "authentication failed");
                self.answer_last(request, 0, Code::AuthFailed, now);
                Some(ReaderAction::Finish)
            }
            AuthOutcome::Dropped => Some(ReaderAction::Close),
        }
    }

    /// Replies to a successful auth packet.
    fn reply_auth_ok(&mut self, request: RequestContext) -> Option<ReaderAction> {
        let conn = self.conn(request.conn)?;
        conn.link.outbox().reply_header(ReplyHeader { xid: request.xid, zxid: 0, err: 0 });
        self.sent_out_of_turn(request);
        None
    }

    pub(super) fn sent_out_of_turn(&mut self, request: RequestContext) {
        self.metrics.packets_sent += 1;
        if let Some(conn) = self.conn(request.conn) {
            conn.stats.sent += 1;
        }
        self.mark_dirty(request.conn);
    }

    pub(super) fn enqueue(&mut self, request: RequestContext, wait: Wait) {
        self.enqueue_sized(request, wait, 0);
    }

    pub(super) fn enqueue_sized(&mut self, request: RequestContext, wait: Wait, frame_len: usize) {
        let large_bytes = self.large_part(frame_len);
        let body_len = match &wait {
            Wait::Turn { body, .. } | Wait::Sync { body, .. } => body.len(),
            _ => frame_len,
        };
        let held_bytes = u32::try_from(size_of::<Entry>() + body_len).unwrap_or(u32::MAX);
        let Some(conn) = self.conn(request.conn) else { return };
        let (xid, op, received) = (request.xid, request.op, request.received);
        conn.queue.push_back(Entry { xid, op, received, held_bytes, large_bytes, wait });
    }

    fn close_session(&mut self, request: RequestContext) -> Option<ReaderAction> {
        let reply_to = self.next_request_id(request.conn)?;
        let conn = self.conn(request.conn)?;
        conn.phase = Phase::Closing;
        let session = conn.session;
        assert_ne!(session, SessionId::NONE, "a connection that is served has a session");
        self.to_replica.post(ToReplica::Close { reply_to, session, cxid: Xid::new(request.xid) });
        self.enqueue(request, Wait::Commit { request_id: reply_to.request_id });
        // Requests after closeSession are not read.
        Some(ReaderAction::Wait)
    }

    /// Sends a sync through the replica, so that later reads see every write already acknowledged to clients of other
    /// cores.
    fn sync(&mut self, request: RequestContext, frame: Frame<'_>) -> Option<ReaderAction> {
        let reply_to = self.next_request_id(request.conn)?;
        let body = self.request_copier.body(frame, HEADER_LEN);
        let conn = self.conn(request.conn)?;
        let (session, identities) = (conn.session, Arc::clone(&conn.identities));
        let cxid = Xid::new(request.xid);
        self.to_replica.post(ToReplica::Sync { reply_to, session, cxid, body: body.clone(), identities });
        self.enqueue(request, Wait::Sync { request_id: reply_to.request_id, body });
        None
    }

    fn read_in_turn(&mut self, request: RequestContext, frame: Frame<'_>, now: Now) -> Option<ReaderAction> {
        let conn = self.conn(request.conn)?;
        let identities = Arc::clone(&conn.identities);
        // A setWatches waits for the queue in `continue_rewatch`.
        if conn.queue.is_empty() || matches!(request.op, Some(OpCode::SetWatches | OpCode::SetWatches2)) {
            self.answer_read(request, body_of(frame), &identities, now);
        } else {
            let body = self.request_copier.body(frame, HEADER_LEN);
            let is_long = self.is_long_read(request.op, &body);
            self.enqueue(request, Wait::Turn { body, identities, is_long });
        }
        None
    }

    /// Rejects a request in its turn, and ends the connection after that.
    fn refuse_last(&mut self, request: RequestContext, code: Code, now: Now) -> Option<ReaderAction> {
        let conn = self.conn(request.conn)?;
        conn.phase = Phase::Closing;
        self.enqueue(request, Wait::Refused(code));
        self.run_queue(request.conn, now);
        Some(ReaderAction::Wait)
    }

    /// Answers requests from the head of the queue until one still has to wait.
    pub(super) fn run_queue(&mut self, id: ConnId, now: Now) {
        loop {
            let Some(conn) = self.conn(id) else { return };
            match conn.queue.front().map(|entry| &entry.wait) {
                None | Some(Wait::Commit { .. } | Wait::Sync { .. } | Wait::Listing(_) | Wait::MultiRead(_)) => return,
                Some(Wait::Dropped) => return self.close_after_flush(id),
                Some(Wait::Turn { .. } | Wait::Refused(_) | Wait::Done(_)) => {}
            }
            let Some((request, wait)) = self.dequeue(id) else { return };
            work::charge(1);
            match wait {
                Wait::Turn { body, identities, .. } => self.answer_read(request, &body, &identities, now),
                Wait::Refused(Code::Unimplemented) if request.op.is_none() => {
                    self.answer_last(request, -1, Code::Unimplemented, now);
                }
                Wait::Refused(code @ Code::SessionClosedRequireSaslAuth) => self.answer_last(request, 0, code, now),
                Wait::Done(record) => self.answer_write(request, Code::Ok.to_i32(), |writer| writer.raw(&record), now),
                Wait::Refused(code) => {
                    self.refuse_in_turn(request, code, now);
                    if request.op == Some(OpCode::CloseSession) {
                        self.finish(id);
                    }
                }
                Wait::Commit { .. } | Wait::Sync { .. } | Wait::Listing(_) | Wait::MultiRead(_) | Wait::Dropped => {
                    unreachable!("excluded by the match above")
                }
            }
        }
    }

    /// Takes the first request off a connection's queue.
    pub(super) fn dequeue(&mut self, id: ConnId) -> Option<(RequestContext, Wait)> {
        let conn = self.conn(id)?;
        let entry = conn.queue.pop_front()?;
        conn.resume.notify();
        Some((RequestContext { conn: id, xid: entry.xid, op: entry.op, received: entry.received }, entry.wait))
    }
}

/// Identifies the part of a tick in which one touch is enough.
///
/// Expiry is rounded up to a tick, so on the leader one touch per tick is exact. A follower's ticks are not aligned
/// with the leader's, so its sessions can expire early by the length of one part. That length must stay well below the
/// safety margin of a client's lease, which is 1/20 of the timeout.
fn touch_interval(now_ms: i64, timeout_ms: i64, tick_time_ms: i64) -> i64 {
    const TOUCHES_PER_TIMEOUT: i64 = 64;
    let expiry_ms = now_ms + timeout_ms;
    expiry_ms - expiry_ms.rem_euclid(tick_time_ms) % (timeout_ms / TOUCHES_PER_TIMEOUT).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a follower reported one frame per tick, so the leader could expire a session almost a tick before
    /// its timeout.
    #[test]
    fn touches_are_skipped_only_briefly_and_never_into_the_next_tick() {
        let interval = |now_ms| touch_interval(now_ms, 4_000, 2_000);
        assert_eq!(interval(0), interval(61));
        assert_ne!(interval(0), interval(62));
        assert_ne!(interval(1_999), interval(2_000));
    }
}
