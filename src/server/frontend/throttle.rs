//! Optional throttles for floods of handshakes, requests and large requests. All are off by default.
//!
//! Handshakes take tokens from a bucket. While it stays empty, a growing share of handshakes is rejected at random,
//! which spreads out a reconnecting fleet instead of serving it in bursts. This is ZooKeeper's BlueThrottle, based on
//! the BLUE queue algorithm.
//!
//! Requests beyond the pipeline's limit stay unread. Those that have waited too long are rejected without being
//! executed, or are dropped with their connection if they waited longer than the session timeout. No thread stalls:
//! paused connections are woken by a notification.

use std::time::Duration;

use config::{Config, ConnectionThrottle, LocalSessions};
use ids::Millis;
use metrics::{Counter, Latency, Metrics, Summary};
use proto::opcode::OpCode;
use tree::code::Code;
use tree::prep_eager::eager_check;

use super::ReaderAction;
use super::context::Context;
use super::pipeline::RequestContext;
use super::responder::Responder;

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
        HandshakeBucket {
            settings,
            tokens,
            filled: now,
            adjusted: now,
            drop_probability: 0.0,
        }
    }

    /// Takes the tokens for a handshake. If it must be rejected, returns `Err` with the token deficit. `draw` is a
    /// random number in 0..1.
    pub fn take(&mut self, kind: HandshakeKind, now: Millis, draw: f64) -> Result<(), u32> {
        let Some(size) = self.settings.tokens else {
            return Ok(());
        };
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
            self.tokens = u32::try_from(i64::from(self.tokens).saturating_add(refill))
                .unwrap_or(size)
                .min(size);
            self.filled = now;
        }
    }

    fn adjust(&mut self, size: u32, now: Millis) {
        let Some(freeze_ms) = self.settings.freeze_time_ms else {
            return;
        };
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

    /// Returns whether a handshake is admitted. Otherwise its connection is closed without a reply.
    pub(super) fn admits(&mut self, is_renewal: bool, config: &Config, metrics: &mut Metrics, now: Millis) -> bool {
        let kind = match &config.membership {
            _ if is_renewal => HandshakeKind::Renewal,
            Some(ensemble) if ensemble.local_sessions != LocalSessions::Never => HandshakeKind::Local,
            _ => HandshakeKind::Global,
        };
        let draw = self.settings.tokens.map(|_| random::bits() as f64 / u64::MAX as f64);
        let lacking = draw.and_then(|draw| self.take(kind, now, draw).err());
        metrics.record(Summary::ConnectionTokenDeficit, lacking.map_or(0, u64::from));
        metrics.count(Counter::ConnectionRejected, u64::from(lacking.is_some()));
        lacking.is_none()
    }
}

/// Checks a request that had to wait before it was read. If it must not be executed, returns what its reader does instead.
pub(super) fn check_wait(client: &mut Responder<'_>, request: RequestContext) -> Result<(), Option<ReaderAction>> {
    let throttle = &client.context.settings.config.local.request_throttle;
    let waited = client.now.instant.saturating_duration_since(request.received);
    client.metrics.time(Latency::ThrottleQueue, waited);
    if throttle.drop_stale && throttle.stale_latency_check && waited > client.conn.timeout() {
        client.metrics.count(Counter::StaleRequests, 1);
        client.metrics.count(Counter::StaleRequestsDropped, 1);
        return Err(Some(ReaderAction::Close));
    }
    let is_exempt = matches!(request.op, None | Some(OpCode::Ping | OpCode::CloseSession));
    if !is_exempt
        && throttle
            .op_wait_time_ms
            .is_some_and(|ms| waited > Duration::from_millis(ms.into()))
    {
        client.metrics.count(Counter::ThrottledOps, 1);
        client.refuse_in_order(request, Code::ThrottledOp);
        return Err(None);
    }
    Ok(())
}

/// Returns whether a request is large and would exceed `largeRequestMaxBytes`. Its connection is then closed.
#[inline]
pub(super) fn refuses_large(frame_len: usize, context: &Context, metrics: &mut Metrics) -> bool {
    let in_process = context.backlog.get().large_bytes;
    let limits = &context.settings.config.local.large_requests;
    let is_refused = context.settings.is_large(frame_len) && in_process + frame_len > limits.max_bytes as usize;
    if is_refused {
        metrics.count(Counter::LargeRequestsRejected, 1);
        tracing::warn!(
            frame_len,
            in_process,
            "closing a connection: largeRequestMaxBytes reached"
        );
    }
    is_refused
}

/// Implements `enableEagerACLCheck`: checks a write against this frontend's applied tree before it enters the pipeline.
/// Returns the error code if it is rejected.
///
/// A write is not checked while earlier requests of its connection are unanswered. They may change the result, and
/// their replies must be sent first.
#[inline]
pub(super) fn eager_refusal(Responder { conn, context, .. }: &Responder<'_>, op: OpCode, body: &[u8]) -> Option<Code> {
    let is_checked = matches!(
        op,
        OpCode::Create | OpCode::Create2 | OpCode::Delete | OpCode::SetData | OpCode::SetAcl
    );
    if !context.settings.auth.eager_acl_check || !is_checked || !conn.pipeline.is_empty() {
        return None;
    }
    let decoded = proto::record::Request::decode(op, body)?.ok()?;
    let request = codec::request::to_tree(&decoded)?;
    eager_check(
        &context.tree.borrow(),
        &context.settings.prep(),
        &conn.identities,
        &request,
    )
    .err()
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
        let mut bucket = HandshakeBucket::new(
            ConnectionThrottle {
                weight_enabled: true,
                ..settings()
            },
            Millis::new(0),
        );
        assert_eq!(bucket.take(HandshakeKind::Global, Millis::new(1), 0.5), Ok(()));
        assert_eq!(bucket.take(HandshakeKind::Renewal, Millis::new(1), 0.5), Err(1));
        assert_eq!(bucket.take(HandshakeKind::Local, Millis::new(1), 0.5), Ok(()));
    }

    #[test]
    fn a_bucket_that_stays_empty_drops_at_random_and_one_with_room_stops() {
        let with_freeze = ConnectionThrottle {
            freeze_time_ms: Some(5),
            ..settings()
        };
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
        assert!(
            (bucket.drop_probability() - 0.25).abs() < 1e-9,
            "full again: the probability falls"
        );
    }

    #[test]
    fn without_tokens_configured_nothing_is_refused() {
        let mut bucket = HandshakeBucket::new(
            ConnectionThrottle {
                tokens: None,
                ..settings()
            },
            Millis::new(0),
        );
        assert!((0..1000).all(|at| bucket.take(HandshakeKind::Global, Millis::new(at), 0.0).is_ok()));
    }
}
