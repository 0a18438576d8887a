//! Decides how long a thread waits for replies.
//!
//! Invariant: a wait ends with [`Overdue::Silent`] only if none of the thread's sessions has had a reply for the whole
//! timeout. A request that waits in a long queue is therefore no error, until it reaches [`LATENCY_MAX`].

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_lite::future;
use runtime::sleep_until;

/// The longest latency that can be recorded. An operation that takes longer ends the benchmark.
pub(crate) const LATENCY_MAX: Duration = Duration::from_secs(600);

/// Why a wait has ended without its reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overdue {
    /// No reply has arrived for this long.
    Silent(Duration),
    /// Other replies arrive, but the wait has reached [`LATENCY_MAX`].
    Behind,
}

/// The time of the last reply on any session of a thread. Pings are not replies.
pub(crate) struct ReplyTimer {
    timeout: Duration,
    last_reply: Cell<Instant>,
}

impl ReplyTimer {
    /// Creates a timer that allows `timeout` without a reply.
    pub(crate) fn new(timeout: Duration, now: Instant) -> ReplyTimer {
        ReplyTimer {
            timeout,
            last_reply: Cell::new(now),
        }
    }

    /// Returns the longest allowed time without a reply.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records a reply.
    pub(crate) fn on_reply(&self, now: Instant) {
        self.last_reply.set(now);
    }

    /// Checks a wait that has begun at `since`, and returns when to check it again.
    ///
    /// # Errors
    /// If the wait must end.
    pub(crate) fn check(&self, since: Instant, now: Instant) -> Result<Instant, Overdue> {
        let silent_at = since.max(self.last_reply.get()) + self.timeout;
        let behind_at = since + LATENCY_MAX;
        if now >= silent_at {
            Err(Overdue::Silent(self.timeout))
        } else if now >= behind_at {
            Err(Overdue::Behind)
        } else {
            Ok(silent_at.min(behind_at))
        }
    }

    /// Waits for `future` for as long as [`check`](ReplyTimer::check) allows.
    pub(crate) async fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T, Overdue> {
        let finished = async { Ok(future.await) };
        let timed_out = async {
            let since = Instant::now();
            loop {
                sleep_until(self.check(since, Instant::now())?).await;
            }
        };
        future::or(finished, timed_out).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn a_wait_ends_a_timeout_after_its_start_or_the_last_reply() {
        let start = Instant::now();
        let timer = ReplyTimer::new(TIMEOUT, start);
        let since = start + 2 * TIMEOUT;
        assert_eq!(timer.check(since, since).unwrap(), since + TIMEOUT);

        let replied_at = since + TIMEOUT / 2;
        timer.on_reply(replied_at);
        assert_eq!(timer.check(since, since + TIMEOUT).unwrap(), replied_at + TIMEOUT);
        let checked = timer.check(since, replied_at + TIMEOUT);
        assert_eq!(checked, Err(Overdue::Silent(TIMEOUT)));
    }

    #[test]
    fn other_replies_do_not_prolong_a_wait_forever() {
        let since = Instant::now();
        let timer = ReplyTimer::new(TIMEOUT, since);
        let now = since + LATENCY_MAX;
        timer.on_reply(now);
        assert_eq!(timer.check(since, now), Err(Overdue::Behind));
    }
}
