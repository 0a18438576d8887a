//! Notices that the replica, on another executor, has been stalled for too long. The probes then fail, and a member
//! closes its connections.
//!
//! Only the replica reports active sessions to the leader, and only the replica can notice that the leader is gone or
//! has been replaced. If the frontend went on answering pings and reads during a stall, a client would believe that it
//! still holds a lock after the leader has expired its session.
//!
//! The frontend measures a stall by counting its own checks instead of reading a clock, so a pause of the whole process
//! does not count as a stall. Long stalls in close succession form a *series*, and their durations add up, as they do
//! for the heartbeats in `link/stalls.rs`.

use shared::replica_progress::ReplicaHealth;
use status::roles::Mode;

use super::connection::Phase;
use super::connection::budget::CHECK_INTERVAL;
use super::connection::table::ConnTable;
use super::context::Context;

const INTERVAL_MS: u64 = CHECK_INTERVAL.as_millis() as u64;

/// The stall after which a standalone server is not ready. A member uses `syncLimit`, whose usual value this is.
const STANDALONE_STALL_MAX_MS: u64 = 10_000;
/// The stall after which a server is not live.
const HUNG_AFTER_MS: u64 = 30_000;

/// How long the replica has not run its timers. A stall is *long* from `ringkeeper.suspectAfterMs` on.
#[derive(Default)]
pub(crate) struct ReplicaStall {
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
    health: HealthCheck,
}

/// How long the replica has not run its timers, for the probes. Unlike in a series, only the current stall counts.
#[derive(Default)]
struct HealthCheck {
    /// The number of times that the replica had run its timers at the last check.
    ticks: u64,
    stalled_ms: u64,
    /// The part of `stalled_ms` since data was last being loaded.
    unexplained_ms: u64,
}

impl HealthCheck {
    /// Counts one interval. A stall of `stall_max_ms` makes the server not ready.
    fn measure(&mut self, ticks: u64, is_loading: bool, stall_max_ms: u64) -> ReplicaHealth {
        if ticks != self.ticks {
            *self = HealthCheck {
                ticks,
                ..HealthCheck::default()
            };
            return ReplicaHealth::Running;
        }

        self.stalled_ms += INTERVAL_MS;
        self.unexplained_ms += INTERVAL_MS;
        // A frontend can start before the replica, which waits until all frontends have copied the tree.
        let has_started = ticks > 0;
        if is_loading || !has_started {
            self.unexplained_ms = 0;
        }

        if self.unexplained_ms >= HUNG_AFTER_MS {
            ReplicaHealth::Hung
        } else if self.stalled_ms >= stall_max_ms {
            ReplicaHealth::Stalled
        } else {
            ReplicaHealth::Running
        }
    }
}

/// Returns whether the replica's stall puts a session with this timeout at risk.
pub(crate) fn endangers(timeout_ms: i32, context: &Context) -> bool {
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
    /// Publishes the replica's health, and closes the connections whose sessions the stall puts at risk. Call it once
    /// in each [`CHECK_INTERVAL`].
    pub(crate) fn check(&mut self, conns: &mut ConnTable, context: &mut Context) {
        if context.is_first_frontend() {
            self.publish_health(context);
        }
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

    fn publish_health(&mut self, context: &Context) {
        let membership = context.settings.config.membership.as_ref();
        let stall_max_ms = membership.map_or(STANDALONE_STALL_MAX_MS, |membership| membership.sync_limit_ms);
        let ticks = context.shared.observations.replica_ticks();
        let progress = &context.shared.replica_progress;
        let health = self.health.measure(ticks, progress.is_loading(), stall_max_ms);
        if health != progress.health()
            && let Some(problem) = health.problem()
        {
            tracing::warn!(stalled_ms = self.health.stalled_ms, "{problem}");
        }
        progress.set_health(health);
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
                health: std::mem::take(&mut self.health),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks for `time_ms` while the count of ticks stays at `ticks`, and returns the last result.
    fn stall(check: &mut HealthCheck, ticks: u64, is_loading: bool, time_ms: u64) -> ReplicaHealth {
        let results = (0..time_ms / INTERVAL_MS).map(|_| check.measure(ticks, is_loading, STANDALONE_STALL_MAX_MS));
        results.reduce(|_, later| later).unwrap()
    }

    #[test]
    fn a_stall_ends_readiness_and_later_liveness_until_the_next_tick() {
        let mut check = HealthCheck::default();
        assert_eq!(stall(&mut check, 1, false, 10_000), ReplicaHealth::Running);
        assert_eq!(stall(&mut check, 1, false, 100), ReplicaHealth::Stalled);
        assert_eq!(stall(&mut check, 1, false, 19_900), ReplicaHealth::Stalled);
        assert_eq!(stall(&mut check, 1, false, 100), ReplicaHealth::Hung);
        assert_eq!(stall(&mut check, 2, false, 100), ReplicaHealth::Running);
    }

    #[test]
    fn the_time_of_starting_or_loading_is_no_hang() {
        let mut check = HealthCheck::default();
        assert_eq!(stall(&mut check, 0, false, 60_000), ReplicaHealth::Stalled);
        assert_eq!(stall(&mut check, 1, true, 60_000), ReplicaHealth::Stalled);
        assert_eq!(stall(&mut check, 1, false, 29_900), ReplicaHealth::Stalled);
        assert_eq!(stall(&mut check, 1, false, 100), ReplicaHealth::Hung);
    }
}
