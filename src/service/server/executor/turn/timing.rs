//! Measures the turns of one executor, and reports the long ones in the metrics and in the log.
//!
//! A turn's duration is wall time, so it includes any time in which the thread did not run. The amount of work in the
//! warning tells the two cases apart.

use std::cell::Cell;
use std::time::{Duration, Instant};

use metrics::{Metrics, Summary};
use runtime::work::{SLICE_UNITS, Slice};

/// Shorter turns are not recorded, unless they did a whole slice of work. This keeps ordinary requests cheap.
const RECORDED_MIN: Duration = Duration::from_millis(1);

/// A turn of this length is logged. It is a fifth of the default `ringkeeper.suspectAfterMs`.
const LOGGED_MIN: Duration = Duration::from_millis(100);

/// For this long after a warning, a turn is logged only if it took twice as long as the last logged one.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What started a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// Requests from clients, or the end of a connection.
    Client,
    /// Other work of the frontend, such as a long reply or a status query.
    Frontend,
    /// Replies that earlier turns have left over.
    Replies,
    /// Requests from a frontend on another executor.
    Requests,
    /// Messages from other members.
    Members,
    /// Messages from the log.
    Log,
    /// The member's timer.
    Timer,
    /// Committed transactions, and the replica's backlog.
    Commits,
    /// Other work of the replica, such as finding expired sessions.
    Housekeeping,
}

impl Cause {
    fn description(self) -> &'static str {
        match self {
            Cause::Client => "handling client connections",
            Cause::Frontend => "building long replies or checking connections",
            Cause::Replies => "sending replies and notifications",
            Cause::Requests => "ordering requests from another executor",
            Cause::Members => "handling messages from other members",
            Cause::Log => "handling messages from the log",
            Cause::Timer => "running the member's timers",
            Cause::Commits => "applying transactions or closing expired sessions",
            Cause::Housekeeping => "housekeeping",
        }
    }
}

/// A turn that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    /// What started it.
    pub cause: Cause,
    /// When it began.
    pub began: Instant,
    /// Its duration.
    pub took: Duration,
    /// Its units of work.
    pub work: u64,
}

/// The turn statistics of one executor.
#[derive(Default)]
pub(crate) struct TurnTimes {
    total: Cell<Duration>,
    last_logged: Cell<Option<Turn>>,
}

impl TurnTimes {
    /// Ends the turn that began at `began`, and whose work `work` measures.
    pub(crate) fn end_turn(&self, cause: Cause, began: Instant, work: Slice) -> Turn {
        let took = runtime::since(began);
        self.total.update(|total| total + took);
        Turn {
            cause,
            began,
            took,
            work: work.units(),
        }
    }

    /// Returns the duration of all turns so far.
    pub(crate) fn total(&self) -> Duration {
        self.total.get()
    }

    /// Records a turn in the metrics, and logs it if it was long.
    pub(crate) fn report(&self, turn: Turn, metrics: &mut Metrics) {
        let took_ms = turn.took.as_millis() as u64;
        metrics.record(Summary::TurnTime, took_ms);
        metrics.record(Summary::TurnWork, turn.work);
        if self.claim_warning(turn) {
            tracing::warn!(
                took_ms,
                cause = turn.cause.description(),
                work = turn.work,
                "a long turn delayed all other tasks of its executor; if the work is small, check the host for CPU \
                 throttling or swapping"
            );
        }
    }

    /// Returns whether to warn about `turn`. If so, records it to throttle the next warnings.
    fn claim_warning(&self, turn: Turn) -> bool {
        let is_worth_repeating = |last: Turn| turn.began - last.began >= WARNING_INTERVAL || turn.took >= 2 * last.took;
        let is_logged = turn.took >= LOGGED_MIN && self.last_logged.get().is_none_or(is_worth_repeating);
        if is_logged {
            self.last_logged.set(Some(turn));
        }
        is_logged
    }
}

impl Turn {
    /// Whether the turn is large enough for [`TurnTimes::report`].
    pub(crate) fn is_notable(&self) -> bool {
        self.took >= RECORDED_MIN || self.work >= SLICE_UNITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_turn_is_logged_once_a_minute_unless_it_is_twice_as_long() {
        let times = TurnTimes::default();
        let start = Instant::now();
        let is_logged = |second, took_ms| {
            times.claim_warning(Turn {
                cause: Cause::Client,
                began: start + Duration::from_secs(second),
                took: Duration::from_millis(took_ms),
                work: 0,
            })
        };

        assert!(!is_logged(0, 99), "too short");
        assert!(is_logged(1, 100));
        assert!(!is_logged(2, 199), "not twice as long");
        assert!(is_logged(3, 200));
        assert!(!is_logged(62, 100), "less than a minute later");
        assert!(is_logged(63, 100));
    }
}
