//! Closes a frontend's connections when the replica, on another executor, has been stalled for too long.
//!
//! Only the replica reports sessions to the leader, and only it can notice that the leader is gone. The frontend would go on
//! answering pings and reads, so a client would keep a lock that the leader has released.
//!
//! The frontend counts its own checks instead of reading a clock, so a pause of the whole process is no stall.

use std::sync::atomic::Ordering;

use status::roles::Mode;

use super::connection::Phase;
use super::connection::budget::CHECK_INTERVAL;
use super::connection::table::ConnTable;
use super::context::Context;

/// How long the replica has not run its timers.
#[derive(Default)]
pub struct ReplicaStall {
    /// The replica's ticks at the last check.
    ticks: u64,
    stalled_ms: u64,
}

impl ReplicaStall {
    /// Closes the connections whose sessions the stall puts at risk. Call it once in each [`CHECK_INTERVAL`].
    pub fn check(&mut self, conns: &mut ConnTable, context: &Context) {
        let Some(membership) = &context.settings.config.membership else { return };
        let ticks = context.shared.replica_ticks.load(Ordering::Relaxed);
        if ticks != self.ticks {
            *self = ReplicaStall { ticks, stalled_ms: 0 };
            return;
        }
        self.stalled_ms += CHECK_INTERVAL.as_millis() as u64;
        // A read-only member has no leader that could expire a session.
        if self.stalled_ms < u64::from(membership.suspect_after_ms) || context.mode == Mode::ReadOnly {
            return;
        }
        let mut closed = 0;
        for conn in conns.iter_mut().filter(|conn| matches!(conn.phase, Phase::Establishing | Phase::Serving)) {
            // A stalled leader expires no session. A learner's last report may be a third of a timeout old.
            let may_expire =
                context.mode != Mode::Leader && self.stalled_ms >= u64::from(conn.timeout_ms.unsigned_abs()) / 2;
            if may_expire || self.stalled_ms >= membership.sync_limit_ms {
                conn.close();
                closed += 1;
            }
        }
        if closed > 0 {
            tracing::warn!(stalled_ms = self.stalled_ms, closed, "the replica is stalled: closing client connections");
        }
    }
}
