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
use ids::{Millis, SessionId};
use metrics::{Counter, Latency, Metrics, Summary};
use proto::opcode::OpCode;
use tree::code::Code;
use tree::prep_eager::eager_check;

use super::context::Context;
use super::pipeline::RequestContext;
use super::request::{Op, RequestKind};
use super::responder::Responder;

/// The kind of session that a handshake requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HandshakeKind {
    /// A new global session.
    Global,
    /// A new local session, known only to this server.
    Local,
    /// An existing session.
    Renewal,
}

impl HandshakeKind {
    /// Returns the kind of a handshake that presents `session`, which is `NONE` if it asks for a new one.
    pub(super) fn of(session: SessionId, config: &Config) -> HandshakeKind {
        if session != SessionId::NONE {
            return HandshakeKind::Renewal;
        }
        match &config.membership {
            Some(ensemble) if ensemble.local_sessions != LocalSessions::Never => HandshakeKind::Local,
            _ => HandshakeKind::Global,
        }
    }
}

/// What becomes of a request that had to wait before it was read.
pub(super) enum WaitVerdict {
    Execute,
    /// It has been rejected with THROTTLEDOP.
    Refused,
    /// It has waited longer than the session timeout, so its connection must be closed.
    Stale,
}

/// The token bucket of handshakes.
#[derive(Debug)]
pub(crate) struct HandshakeBucket {
    settings: ConnectionThrottle,
    tokens: u32,
    /// When tokens were last added.
    filled: Millis,
    /// When the drop probability was last reconsidered.
    adjusted: Millis,
    /// The share of handshakes that is rejected even if tokens are available.
    drop_probability: f64,
}

impl HandshakeBucket {
    /// Creates a full bucket.
    pub(crate) fn new(settings: ConnectionThrottle, now: Millis) -> HandshakeBucket {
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
    pub(crate) fn take(&mut self, kind: HandshakeKind, now: Millis, draw: f64) -> Result<(), u32> {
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
    pub(crate) fn drop_probability(&self) -> f64 {
        self.drop_probability
    }

    /// Adds the tokens for the time since the last refill, up to the bucket's `size`.
    fn refill(&mut self, size: u32, now: Millis) {
        let passed = now.to_i64() - self.filled.to_i64();
        let period = i64::from(self.settings.fill_time_ms.max(1));
        if passed > period {
            let refill = passed.saturating_mul(i64::from(self.settings.fill_count)) / period;
            let refilled = i64::from(self.tokens).saturating_add(refill);
            self.tokens = u32::try_from(refilled).unwrap_or(size).min(size);
            self.filled = now;
        }
    }

    /// Raises the drop probability if the bucket is empty, and lowers it if little is used, once per freeze time.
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

    /// Takes the tokens for a handshake, and returns whether it is admitted. If not, the caller closes its connection.
    pub(super) fn admits(&mut self, kind: HandshakeKind, metrics: &mut Metrics, now: Millis) -> bool {
        let outcome = if self.settings.tokens.is_some() {
            let draw = random::bits() as f64 / u64::MAX as f64;
            self.take(kind, now, draw)
        } else {
            Ok(())
        };
        let deficit = outcome.err().unwrap_or(0);
        metrics.record(Summary::ConnectionTokenDeficit, deficit.into());
        if outcome.is_err() {
            metrics.count(Counter::ConnectionRejected, 1);
        }
        outcome.is_ok()
    }
}

/// Checks a request that had to wait before it was read, and rejects it if that took too long.
pub(super) fn check_wait(client: &mut Responder<'_>, request: RequestContext) -> WaitVerdict {
    let throttle = &client.context.settings.config.local.request_throttle;
    let waited = client.now.instant.saturating_duration_since(request.received);
    client.metrics.time(Latency::ThrottleQueue, waited);

    if throttle.drop_stale && throttle.stale_latency_check && waited > client.conn.timeout() {
        client.metrics.count(Counter::StaleRequests, 1);
        client.metrics.count(Counter::StaleRequestsDropped, 1);
        return WaitVerdict::Stale;
    }

    let is_exempt = matches!(
        request.kind,
        RequestKind::PING | RequestKind::Close | RequestKind::Control | RequestKind::Resume | RequestKind::Unknown
    );
    let is_late = throttle
        .op_wait_time_ms
        .is_some_and(|ms| waited > Duration::from_millis(ms.into()));
    if is_late && !is_exempt {
        client.metrics.count(Counter::ThrottledOps, 1);
        client.refuse_in_order(request, Code::ThrottledOp);
        return WaitVerdict::Refused;
    }
    WaitVerdict::Execute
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
/// their replies must be sent first. Nor is it checked while a follower may have acknowledged a write that this
/// leader's tree lacks. The replica checks every write in any case.
#[inline]
pub(super) fn eager_refusal(client: &Responder<'_>, op: Op, body: &[u8]) -> Option<Code> {
    let Responder { conn, context, .. } = client;
    if !context.settings.auth.eager_acl_check || !conn.pipeline().is_empty() {
        return None;
    }
    let Op::ZooKeeper(opcode) = op else {
        return None;
    };
    let is_checked = matches!(
        opcode,
        OpCode::Create | OpCode::Create2 | OpCode::Delete | OpCode::SetData | OpCode::SetAcl
    );
    if !is_checked {
        return None;
    }

    let decoded = proto::record::Request::decode(opcode, body)?.ok()?;
    let request = codec::request::to_tree(&decoded)?;
    let tree = context.tree.borrow();
    if tree.last_zxid() < context.shared.durable_report.zxid() {
        return None;
    }
    eager_check(&tree, &context.settings.prep(), conn.identities(), &request).err()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKENS: u32 = 4;
    /// A random number for tests in which the drop probability stays 0.
    const DRAW: f64 = 0.5;

    fn settings() -> ConnectionThrottle {
        ConnectionThrottle {
            tokens: Some(TOKENS),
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

    /// Makes a handshake for a global session at `now_ms`, with the random number `draw`.
    fn take_global(bucket: &mut HandshakeBucket, now_ms: i64, draw: f64) -> Result<(), u32> {
        bucket.take(HandshakeKind::Global, Millis::new(now_ms), draw)
    }

    fn assert_drop_probability(bucket: &HandshakeBucket, expected: f64) {
        let actual = bucket.drop_probability();
        assert!((actual - expected).abs() < 1e-9, "{actual} instead of {expected}");
    }

    #[test]
    fn an_empty_bucket_refuses_until_it_has_refilled() {
        let mut bucket = HandshakeBucket::new(settings(), Millis::new(0));
        for _ in 0..TOKENS {
            assert_eq!(take_global(&mut bucket, 1, DRAW), Ok(()));
        }

        let before_refill_ms = 2;
        assert_eq!(
            take_global(&mut bucket, before_refill_ms, DRAW),
            Err(1),
            "one token is lacking"
        );
        let after_two_fill_times_ms = 25;
        assert_eq!(take_global(&mut bucket, after_two_fill_times_ms, DRAW), Ok(()));
    }

    #[test]
    fn weights_make_new_sessions_cost_more_than_renewals() {
        let weighted = ConnectionThrottle {
            weight_enabled: true,
            ..settings()
        };
        let mut bucket = HandshakeBucket::new(weighted, Millis::new(0));
        let now = Millis::new(1);

        // A global session leaves one of the four tokens: one too few for a renewal, but enough for a local session.
        assert_eq!(bucket.take(HandshakeKind::Global, now, DRAW), Ok(()));
        assert_eq!(bucket.take(HandshakeKind::Renewal, now, DRAW), Err(1));
        assert_eq!(bucket.take(HandshakeKind::Local, now, DRAW), Ok(()));
    }

    #[test]
    fn a_bucket_that_stays_empty_drops_at_random_and_one_with_room_stops() {
        const HIGH_DRAW: f64 = 0.9;
        const LOW_DRAW: f64 = 0.4;
        let with_freeze = ConnectionThrottle {
            freeze_time_ms: Some(5),
            ..settings()
        };
        let mut bucket = HandshakeBucket::new(with_freeze, Millis::new(0));
        for _ in 0..TOKENS {
            assert_eq!(take_global(&mut bucket, 1, HIGH_DRAW), Ok(()));
        }

        // The bucket is still empty after the freeze time, so the probability rises.
        assert!(take_global(&mut bucket, 7, HIGH_DRAW).is_err());
        assert_drop_probability(&bucket, 0.5);

        // It has a token again, but the random number is below the probability.
        assert!(take_global(&mut bucket, 12, LOW_DRAW).is_err());

        // It is full again, so the probability falls.
        assert!(take_global(&mut bucket, 200, HIGH_DRAW).is_ok());
        assert_drop_probability(&bucket, 0.25);
    }

    #[test]
    fn without_tokens_configured_nothing_is_refused() {
        let unlimited = ConnectionThrottle {
            tokens: None,
            ..settings()
        };
        let mut bucket = HandshakeBucket::new(unlimited, Millis::new(0));
        for now_ms in 0..1000 {
            assert_eq!(take_global(&mut bucket, now_ms, 0.0), Ok(()));
        }
    }
}
