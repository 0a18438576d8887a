//! Closes a frontend's connections when the replica, on another executor, has been stalled for `syncLimit`.
//!
//! Only the replica reports sessions to the leader, and only it can notice that the leader is gone. The frontend would go on
//! answering pings and reads, so a client would keep a lock that the leader has released.
//!
//! The frontend counts its own checks instead of reading a clock, so a pause of the whole process is no stall.

use std::sync::atomic::Ordering;

use status::roles::Mode;

use super::connection::budget::CHECK_INTERVAL;
use super::connection::table::ConnTable;
use super::connection::{Conn, Phase};
use super::context::Context;

/// How long the replica has not run its timers.
#[derive(Default)]
pub struct ReplicaStall {
    /// The replica's ticks at the last check.
    ticks: u64,
    stalled_ms: u64,
}

impl ReplicaStall {
    /// Closes the connections with a session if the stall is too long. Call it once in each [`CHECK_INTERVAL`].
    pub fn check(&mut self, conns: &mut ConnTable, context: &Context) {
        let Some(membership) = &context.settings.config.membership else { return };
        let ticks = context.shared.replica_ticks.load(Ordering::Relaxed);
        if ticks != self.ticks {
            *self = ReplicaStall { ticks, stalled_ms: 0 };
            return;
        }
        self.stalled_ms += CHECK_INTERVAL.as_millis() as u64;
        if self.stalled_ms < membership.sync_limit_ms || context.mode == Mode::ReadOnly {
            return;
        }
        let mut serving = conns.iter_mut().filter(|conn| conn.phase == Phase::Serving).peekable();
        if serving.peek().is_some() {
            tracing::warn!(
                stalled_ms = self.stalled_ms,
                "the replica is stalled for too long: closing client connections"
            );
        }
        serving.for_each(Conn::close);
    }
}
