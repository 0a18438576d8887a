//! The slow request log (`ringkeeper.slowRequestMs`): the operation, the session, and where the time went.
//!
//! ```text
//! waited    until it was prepared; on a learner, this includes the round trip to the leader
//! disk      until it was durable on this server
//! quorum    from then until a quorum had it
//! answer    applying it, and waiting for the connection's earlier requests
//! ```
//!
//! At most [`LINES_MAX`] lines are logged per second. When everything is slow, a few are enough to show why.

use std::time::{Duration, Instant};

use codec::request::peek_path;
use ids::SessionId;
use runtime::clock::Now;

use crate::frontend::connection::op_letters;
use crate::frontend::context::Context;
use crate::frontend::pipeline::RequestContext;
use crate::mailbox::messages::{Committed, StageTimes};

const LINES_MAX: u32 = 5;
const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of characters of a path that are logged.
const PATH_MAX: usize = 200;

/// The rate limiter of the slow request log.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    since: Option<Instant>,
    lines: u32,
    /// Slow requests that were not logged.
    suppressed: u64,
}

impl SlowLog {
    /// If a request is slow and may be logged, returns its duration and the number of suppressed lines.
    #[inline]
    fn is_slow(&mut self, received: Instant, context: &Context, now: Now) -> Option<(u64, u64)> {
        let took_ms = ms_between(received, now.instant);
        let limit_ms = context.settings.slow_request_ms;
        if limit_ms == 0 || took_ms < limit_ms {
            return None;
        }
        Some((took_ms, self.take(now.instant)?))
    }

    /// Logs a write that is about to be answered, if it was slow.
    pub(crate) fn on_write(&mut self, request: RequestContext, committed: &Committed, context: &Context, now: Now) {
        let Some((took_ms, untold)) = self.is_slow(request.received, context, now) else {
            return;
        };
        let Committed {
            txn,
            stages:
                StageTimes {
                    prepared,
                    synced,
                    committed,
                },
            ..
        } = committed;
        tracing::warn!(
            op = op_letters(request.op),
            path = ?truncated(txn.op.path()),
            session = %txn.session,
            took_ms,
            waited_ms = ms_between(request.received, *prepared),
            disk_ms = ms_between(*prepared, *synced),
            quorum_ms = ms_between(*synced, *committed),
            answer_ms = ms_between(*committed, now.instant),
            untold,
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
        let Some((took_ms, untold)) = self.is_slow(request.received, context, now) else {
            return;
        };
        let path = peek_path(body).and_then(|path| str::from_utf8(path).ok());

        tracing::warn!(op = op_letters(request.op), path = ?truncated(path), %session, took_ms, untold, "slow read");
    }

    /// If a line may be logged now, returns how many were suppressed since the last one.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if self
            .since
            .is_none_or(|since| now.saturating_duration_since(since) >= SECOND)
        {
            self.since = Some(now);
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
        let mut log = SlowLog::default();
        let start = Instant::now();
        let told = (0..10).filter(|_| log.take(start).is_some()).count();
        assert_eq!(told, 5);
        assert_eq!(log.take(start + SECOND), Some(5));
        assert_eq!(log.take(start + SECOND), Some(0));
    }
}
