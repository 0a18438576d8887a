//! The slow request log (`ringkeeper.slowRequestMs`): the operation, the session, and where the time went.
//!
//! ```text
//! waited    until it was prepared; on a learner, this includes the round trip to the leader
//! disk      until it was durable on this server
//! quorum    from then until a quorum had it
//! answer    applying it, and waiting for the connection's earlier requests
//! ```
//!
//! At most [`LINES_MAX`] lines are logged per second. When everything is slow, a few are enough to show why. The key
//! `untold` has the number of lines that were suppressed before this one.

use std::time::{Duration, Instant};

use codec::request::peek_path;
use ids::SessionId;
use runtime::clock::Now;

use crate::frontend::context::Context;
use crate::frontend::pipeline::RequestContext;
use crate::mailbox::messages::Committed;

/// Maximum number of lines per second.
const LINES_MAX: u32 = 5;
const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of characters of a path that are logged.
const PATH_MAX: usize = 200;

/// The rate limiter of the slow request log.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    /// The start of the current second.
    second_start: Option<Instant>,
    /// The lines that were logged in the current second.
    lines: u32,
    /// Slow requests that were not logged.
    suppressed: u64,
}

/// A slow request that may be logged.
struct SlowRequest {
    took_ms: u64,
    /// The slow requests before it that were not logged.
    suppressed: u64,
}

impl SlowLog {
    /// Counts a request against the rate limit if it is slow. Returns the figures for its line, if it may have one.
    #[inline]
    fn admit(&mut self, received: Instant, context: &Context, now: Now) -> Option<SlowRequest> {
        let took_ms = ms_between(received, now.instant);
        let limit_ms = context.settings.slow_request_ms;
        if limit_ms == 0 || took_ms < limit_ms {
            return None;
        }
        let suppressed = self.take_line(now.instant)?;
        Some(SlowRequest { took_ms, suppressed })
    }

    /// Logs a write that is about to be answered, if it was slow.
    pub(crate) fn on_write(&mut self, request: RequestContext, committed: &Committed, context: &Context, now: Now) {
        let Some(slow) = self.admit(request.received, context, now) else {
            return;
        };
        let Committed { txn, stages, .. } = committed;
        tracing::warn!(
            op = request.kind.abbreviation(),
            path = ?truncated(txn.op.path()),
            session = %txn.session,
            took_ms = slow.took_ms,
            waited_ms = ms_between(request.received, stages.prepared),
            disk_ms = ms_between(stages.prepared, stages.synced),
            quorum_ms = ms_between(stages.synced, stages.committed),
            answer_ms = ms_between(stages.committed, now.instant),
            // The number of suppressed lines. The key is part of the log format.
            untold = slow.suppressed,
            "slow write"
        );
    }

    /// Logs a read that is about to be answered, if it was slow. A read can wait for earlier requests or for
    /// backpressure.
    pub(crate) fn on_read(
        &mut self,
        request: RequestContext,
        body: &[u8],
        session: SessionId,
        context: &Context,
        now: Now,
    ) {
        // Most reads are answered in the turn in which they arrive.
        if request.received == now.instant {
            return;
        }
        let Some(slow) = self.admit(request.received, context, now) else {
            return;
        };
        let path = peek_path(body).and_then(|path| str::from_utf8(path).ok());
        tracing::warn!(
            op = request.kind.abbreviation(),
            path = ?truncated(path),
            %session,
            took_ms = slow.took_ms,
            // The number of suppressed lines. The key is part of the log format.
            untold = slow.suppressed,
            "slow read"
        );
    }

    /// If a line may be logged now, returns how many were suppressed since the last one.
    fn take_line(&mut self, now: Instant) -> Option<u64> {
        let is_new_second = self
            .second_start
            .is_none_or(|start| now.saturating_duration_since(start) >= SECOND);
        if is_new_second {
            self.second_start = Some(now);
            self.lines = 0;
        }
        if self.lines == LINES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

fn truncated(path: Option<&str>) -> String {
    path.unwrap_or_default().chars().take(PATH_MAX).collect()
}

fn ms_between(from: Instant, to: Instant) -> u64 {
    to.saturating_duration_since(from).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_rate_limited_and_suppressed_ones_are_counted() {
        const ALLOWED: u64 = 5;
        const SUPPRESSED: u64 = 5;
        let mut log = SlowLog::default();
        let start = Instant::now();

        for _ in 0..ALLOWED {
            assert!(log.take_line(start).is_some());
        }
        for _ in 0..SUPPRESSED {
            assert_eq!(log.take_line(start), None);
        }

        assert_eq!(log.take_line(start + SECOND), Some(SUPPRESSED));
        assert_eq!(log.take_line(start + SECOND), Some(0));
    }
}
