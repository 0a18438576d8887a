//! Optional throttles for floods of handshakes, requests and large requests. All are off by default.
//!
//! Handshakes take tokens from a bucket. While it stays empty, a growing share of handshakes is rejected at random,
//! which spreads out a reconnecting fleet instead of serving it in bursts. This is ZooKeeper's BlueThrottle, based on
//! the BLUE queue algorithm.
//!
//! Requests beyond the pipeline's limit stay unread. Those that have waited too long are rejected without being
//! executed, or are dropped with their connection if they waited longer than the session timeout. No thread stalls:
//! paused connections are woken by a notification.

use std::time::{Duration, Instant};

use config::{ConnectionThrottle, LocalSessions};
use ids::Millis;
use metrics::{Counter, Latency, Summary};
use proto::opcode::OpCode;
use runtime::clock::Now;
use tree::code::Code;
use tree::prep_eager::eager_check;

use crate::frontend::connection::RequestContext;
use crate::frontend::queue::Wait;
use crate::frontend::{Frontend, ReaderAction};
use crate::mailbox::messages::ConnId;

/// The kind of session that a handshake requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandshakeKind {
    /// A new global session.
    Global,
    /// A new local session, known only to this server.
    Local,
    /// An existing session.
    Renewal,
}

/// The token bucket of handshakes.
#[derive(Debug)]
pub struct HandshakeBucket {
    settings: ConnectionThrottle,
    tokens: u32,
    filled: Millis,
    adjusted: Millis,
    /// The share of handshakes that is rejected even if tokens are available.
    drop_probability: f64,
}

impl HandshakeBucket {
    /// Creates a full bucket.
    pub fn new(settings: ConnectionThrottle, now: Millis) -> HandshakeBucket {
        let tokens = settings.tokens.unwrap_or(0);
        HandshakeBucket { settings, tokens, filled: now, adjusted: now, drop_probability: 0.0 }
    }

    /// Takes the tokens for a handshake. If it must be rejected, returns `Err` with the token deficit. `draw` is a
    /// random number in 0..1.
    pub fn take(&mut self, kind: HandshakeKind, now: Millis, draw: f64) -> Result<(), u32> {
        let Some(size) = self.settings.tokens else { return Ok(()) };
        let cost = match kind {
            _ if !self.settings.weight_enabled => 1,
            HandshakeKind::Global => self.settings.global_session_weight,
            HandshakeKind::Local => self.settings.local_session_weight,
            HandshakeKind::Renewal => self.settings.renew_session_weight,
        };
        self.refill(size, now);
        self.adjust(size, now);
        if draw < self.drop_probability || self.tokens < cost {
            return Err(cost.saturating_sub(self.tokens));
        }
        self.tokens -= cost;
        Ok(())
    }

    /// Returns the share of handshakes that is rejected even if tokens are available.
    pub fn drop_probability(&self) -> f64 {
        self.drop_probability
    }

    fn refill(&mut self, size: u32, now: Millis) {
        let passed = now.to_i64() - self.filled.to_i64();
        let period = i64::from(self.settings.fill_time_ms.max(1));
        if passed > period {
            let refill = passed.saturating_mul(i64::from(self.settings.fill_count)) / period;
            self.tokens = u32::try_from(i64::from(self.tokens).saturating_add(refill)).unwrap_or(size).min(size);
            self.filled = now;
        }
    }

    fn adjust(&mut self, size: u32, now: Millis) {
        let Some(freeze_ms) = self.settings.freeze_time_ms else { return };
        if now.to_i64() - self.adjusted.to_i64() <= i64::from(freeze_ms) {
            return;
        }
        self.adjusted = now;
        let used = f64::from(size - self.tokens);
        if self.tokens == 0 {
            self.drop_probability = (self.drop_probability + self.settings.drop_increase).min(1.0);
        } else if used <= (f64::from(size) * self.settings.decrease_ratio).round() {
            self.drop_probability = (self.drop_probability - self.settings.drop_decrease).max(0.0);
        }
    }
}

impl Frontend {
    /// Returns whether a handshake is rejected. The connection is then closed without a reply.
    pub(crate) fn throttle_handshake(&mut self, is_renewal: bool, now: Now) -> bool {
        if self.handshakes.settings.tokens.is_none() {
            self.metrics.record(Summary::ConnectionTokenDeficit, 0);
            return false;
        }
        let draw = random::bits() as f64 / u64::MAX as f64;
        let membership = self.settings.config.membership.as_ref();
        let makes_local = membership.is_some_and(|ensemble| ensemble.local_sessions != LocalSessions::Never);
        let kind = match (is_renewal, makes_local) {
            (true, _) => HandshakeKind::Renewal,
            (false, true) => HandshakeKind::Local,
            (false, false) => HandshakeKind::Global,
        };
        let lacking = self.handshakes.take(kind, now.monotonic, draw).err();
        self.metrics.record(Summary::ConnectionTokenDeficit, lacking.map_or(0, u64::from));
        self.metrics.count(Counter::ConnectionRejected, u64::from(lacking.is_some()));
        lacking.is_some()
    }

    /// Returns whether the pipeline has reached its request limit.
    pub(crate) fn is_pipeline_full(&self) -> bool {
        let throttle = &self.settings.config.local.request_throttle;
        throttle.max_requests.is_some_and(|max| self.waiting.get().requests >= max as usize)
    }

    /// Returns when the current request began to wait if its connection was paused, or otherwise the current time.
    pub(crate) fn waiting_since(&mut self, id: ConnId, now: Now) -> Instant {
        self.conn(id).and_then(|conn| conn.held_since).unwrap_or(now.instant)
    }

    /// Checks a request that had to wait before it was read. Returns `Some` if it must not be executed.
    pub(crate) fn throttle_request(&mut self, request: RequestContext, now: Now) -> Option<Option<ReaderAction>> {
        let throttle = &self.settings.config.local.request_throttle;
        let waited = now.instant.saturating_duration_since(request.received);
        let is_exempt = matches!(request.op, None | Some(OpCode::Ping | OpCode::CloseSession));
        let longest = throttle.op_wait_time_ms.map(|ms| Duration::from_millis(ms.into()));
        let drops_stale = throttle.drop_stale && throttle.stale_latency_check;
        self.metrics.time(Latency::ThrottleQueue, waited);
        let timeout_ms = self.conn(request.conn)?.timeout_ms;
        if drops_stale && waited > Duration::from_millis(timeout_ms.unsigned_abs().into()) {
            self.metrics.count(Counter::StaleRequests, 1);
            self.metrics.count(Counter::StaleRequestsDropped, 1);
            return Some(Some(ReaderAction::Close));
        }
        if !is_exempt && longest.is_some_and(|longest| waited > longest) {
            self.metrics.count(Counter::ThrottledOps, 1);
            self.enqueue(request, Wait::Refused(Code::ThrottledOp));
            self.run_queue(request.conn, now);
            return Some(None);
        }
        None
    }

    /// Returns whether a request is large and would exceed `largeRequestMaxBytes`. Its connection is then closed.
    pub(crate) fn refuse_large(&mut self, frame_len: usize) -> bool {
        let settings = &self.settings.config.local.large_requests;
        let is_large = settings.threshold_bytes.is_some_and(|threshold| frame_len > threshold as usize);
        let in_process = self.waiting.get().large_bytes;
        let refused = is_large && in_process + frame_len > settings.max_bytes as usize;
        if refused {
            self.metrics.count(Counter::LargeRequestsRejected, 1);
            tracing::warn!(frame_len, in_process, "closing a connection: largeRequestMaxBytes reached");
        }
        refused
    }

    /// Returns how many bytes a queued request of this size counts towards `largeRequestMaxBytes`.
    pub(crate) fn large_part(&self, frame_len: usize) -> u32 {
        let threshold = self.settings.config.local.large_requests.threshold_bytes;
        let is_large = threshold.is_some_and(|threshold| frame_len > threshold as usize);
        if is_large { u32::try_from(frame_len).unwrap_or(u32::MAX) } else { 0 }
    }

    /// Implements `enableEagerACLCheck`: checks a write against this frontend's applied tree before it enters the pipeline.
    /// Returns the error code if it is rejected.
    ///
    /// A write is not checked while earlier requests of its connection are unanswered. They may change the result, and
    /// their replies must be sent first.
    pub(crate) fn eager_refusal(&mut self, request: RequestContext, op: OpCode, body: &[u8]) -> Option<Code> {
        let is_checked =
            matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete | OpCode::SetData | OpCode::SetAcl);
        if !self.settings.auth.eager_acl_check || !is_checked {
            return None;
        }
        let conn = self.conn(request.conn).filter(|conn| conn.queue.is_empty())?;
        let identities = std::sync::Arc::clone(&conn.identities);
        let decoded = proto::record::Request::decode(op, body)?.ok()?;
        let record = codec::request::to_tree(&decoded)?;
        eager_check(&self.tree.borrow(), &self.settings.prep(), &identities, &record).err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> ConnectionThrottle {
        ConnectionThrottle {
            tokens: Some(4),
            fill_time_ms: 10,
            fill_count: 1,
            freeze_time_ms: None,
            drop_increase: 0.5,
            drop_decrease: 0.25,
            decrease_ratio: 0.5,
            weight_enabled: false,
            global_session_weight: 3,
            local_session_weight: 1,
            renew_session_weight: 2,
        }
    }

    #[test]
    fn an_empty_bucket_refuses_until_it_has_refilled() {
        let mut bucket = HandshakeBucket::new(settings(), Millis::new(0));
        for _ in 0..4 {
            assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(1), 0.5), Ok(()));
        }
        assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(2), 0.5), Err(1));
        assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(25), 0.5), Ok(()));
    }

    #[test]
    fn weights_make_new_sessions_cost_more_than_renewals() {
        let mut bucket =
            HandshakeBucket::new(ConnectionThrottle { weight_enabled: true, ..settings() }, Millis::new(0));
        assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(1), 0.5), Ok(()));
        assert_eq!(bucket.take(HandshakeKind::Renewal, Millis::new(1), 0.5), Err(1));
        assert_eq!(bucket.take(HandshakeKind::Local, Millis::new(1), 0.5), Ok(()));
    }

    #[test]
    fn a_bucket_that_stays_empty_drops_at_random_and_one_with_room_stops() {
        let with_freeze = ConnectionThrottle { freeze_time_ms: Some(5), ..settings() };
        let mut bucket = HandshakeBucket::new(with_freeze, Millis::new(0));
        for _ in 0..4 {
            assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(1), 0.9), Ok(()));
        }
        assert!(bucket.take(HandshakeKind::Global, Millis::new(7), 0.9).is_err());
        assert!((bucket.drop_probability() - 0.5).abs() < 1e-9);
        assert!(
            bucket.take(HandshakeKind::Global, Millis::new(12), 0.4).is_err(),
            "the random number is below the drop probability"
        );
        assert!(bucket.take(HandshakeKind::Global, Millis::new(200), 0.9).is_ok());
        assert!((bucket.drop_probability() - 0.25).abs() < 1e-9, "full again: the probability falls");
    }

    #[test]
    fn without_tokens_configured_nothing_is_refused() {
        let mut bucket = HandshakeBucket::new(ConnectionThrottle { tokens: None, ..settings() }, Millis::new(0));
        assert!((0..1000).all(|at| bucket.take(HandshakeKind::Global, Millis::new(at), 0.0).is_ok()));
    }
}
