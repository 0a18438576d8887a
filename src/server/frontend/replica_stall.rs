//! Closes a frontend's connections when the replica, on another executor, has been stalled for too long.
//!
//! Only the replica reports active sessions to the leader, and only the replica can notice that the leader is gone or
//! has been replaced. If the frontend went on answering pings and reads during a stall, a client would believe that it
//! still holds a lock after the leader has expired its session.
//!
//! The frontend measures a stall by counting its own checks instead of reading a clock, so a pause of the whole process
//! does not count as a stall. Long stalls in close succession form a *series*, and their durations add up, as they do
//! for the heartbeats in `link/stalls.rs`.

use status::roles::Mode;

use super::connection::Phase;
use super::connection::budget::CHECK_INTERVAL;
use super::connection::table::ConnTable;
use super::context::Context;

const INTERVAL_MS: u64 = CHECK_INTERVAL.as_millis() as u64;

/// How long the replica has not run its timers. A stall is *long* from `ringkeeper.suspectAfterMs` on.
#[derive(Default)]
pub struct ReplicaStall {
    /// The number of times that the replica had run its timers at the last check. It is stalled while that number stays
    /// the same.
    ticks: u64,
    /// The duration of the current stall.
    current_ms: u64,
    /// The total of the earlier long stalls in this series.
    earlier_ms: u64,
    /// How long the replica has been running since the last long stall.
    running_ms: u64,
    /// Whether this series has been logged.
    is_logged: bool,
}

/// Returns whether the replica's stall puts a session with this timeout at risk.
pub fn endangers(timeout_ms: i32, context: &Context) -> bool {
    let Some(stalled_ms) = context.replica_stalled_ms else {
        return false;
    };
    let Some(membership) = &context.settings.config.membership else {
        return false;
    };
    // The session is at risk after half of its timeout. The replica's last report of the session may already have been
    // a third of the timeout old when the stall began.
    let may_expire = stalled_ms >= u64::from(timeout_ms.unsigned_abs()) / 2;
    // A read-only member has no leader that could expire a session.
    context.mode != Mode::ReadOnly && (may_expire || stalled_ms >= membership.sync_limit_ms)
}

impl ReplicaStall {
    /// Closes the connections whose sessions the stall puts at risk. Call it once in each [`CHECK_INTERVAL`].
    pub fn check(&mut self, conns: &mut ConnTable, context: &mut Context) {
        let Some(membership) = &context.settings.config.membership else {
            return;
        };
        let ticks = context.shared.observations.replica_ticks();
        context.replica_stalled_ms = self.measure(ticks, u64::from(membership.suspect_after_ms));
        let Some(stalled_ms) = context.replica_stalled_ms else {
            return;
        };
        for conn in conns.iter_mut() {
            let has_session = matches!(conn.phase(), Phase::Establishing | Phase::Serving);
            if has_session && endangers(conn.timeout_ms(), context) {
                conn.close();
                self.warn_once(stalled_ms);
            }
        }
    }

    /// Counts one interval. During a long stall, returns the duration of its series.
    fn measure(&mut self, ticks: u64, long_ms: u64) -> Option<u64> {
        if ticks == self.ticks {
            self.current_ms += INTERVAL_MS;
            let is_long = self.current_ms >= long_ms;
            return is_long.then_some(self.earlier_ms + self.current_ms);
        }

        self.ticks = ticks;
        let ended_ms = std::mem::take(&mut self.current_ms);
        if ended_ms >= long_ms {
            self.earlier_ms += ended_ms;
            self.running_ms = 0;
        } else {
            self.running_ms += ended_ms + INTERVAL_MS;
        }
        // The series ends when the replica has run for as long as a long stall takes.
        if self.running_ms >= long_ms {
            *self = ReplicaStall {
                ticks,
                ..ReplicaStall::default()
            };
        }
        None
    }

    fn warn_once(&mut self, stalled_ms: u64) {
        if !self.is_logged {
            self.is_logged = true;
            tracing::warn!(
                stalled_ms,
                "the replica executor is stalled: closing client connections; \
                 check that its CPU is not overloaded, and restart this member if the stall lasts"
            );
        }
    }
}
