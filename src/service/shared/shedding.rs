//! The state through which the admin thread moves clients away from this server: orders to close connections, the
//! draining flag, and the sessions that rebalancing has disconnected.
//!
//! The admin thread decides how many connections to close, and when (`admin/balance`). Each frontend finds them among
//! its own (`frontend/connection/shed.rs`).

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ids::{Millis, SessionId};
use runtime::request_channel::RequestChannel;

/// How long a session that rebalancing has disconnected is remembered, in ms.
const REMEMBERED_MS: i64 = 600_000;
/// The most sessions that are remembered. Rebalancing pauses at this number.
const REMEMBERED_MAX: usize = 65_536;
/// How long a member refuses a session's first attempt to return after rebalancing has disconnected it, in ms. The
/// refusal sends the client to another member. A later attempt is accepted, because it suggests that the client has
/// found no other member.
const REFUSED_WITHIN_MS: i64 = 3_000;
/// Sessions with a shorter timeout than this are never refused. A Java client may wait 2 s before each attempt to
/// connect, so an extra attempt could let such a session expire.
const REFUSED_TIMEOUT_MIN_MS: i32 = 10_000;

/// A group of connections that an order may close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Group {
    /// The health connections of proxies.
    HealthChecks,
    /// Connections that do not come from `ringkeeper proxy`.
    Direct,
    /// All connections that come from `ringkeeper proxy`.
    Proxied,
    /// Direct connections whose sessions can move without harm.
    Movable,
    /// Each direct connection, with this probability in percent.
    Percentage(u8),
}

/// Asks a frontend to close connections.
#[derive(Clone, Copy, Debug)]
pub struct ShedOrder {
    /// The connections that may be closed.
    pub group: Group,
    /// The most connections to close.
    pub count_max: usize,
    /// Connections with unanswered requests stay open.
    pub spares_busy: bool,
}

/// The result of a [`ShedOrder`].
#[derive(Clone, Copy, Default, Debug)]
pub struct ShedOutcome {
    /// Connections that were closed.
    pub closed: usize,
    /// Connections of the group that were spared because they were busy.
    pub busy: usize,
    /// The connections with a session when the order arrived, in all groups.
    pub sessions: usize,
}

/// The state that draining and rebalancing share between threads.
pub struct Shedding {
    /// The channel to each frontend.
    pub orders: Vec<RequestChannel<ShedOrder, ShedOutcome>>,
    is_draining: AtomicBool,
    recent: Mutex<RecentlyShed>,
}

impl Shedding {
    /// Creates the state of a server that is not draining, with one channel for each frontend.
    pub(super) fn new(frontend_count: usize) -> Shedding {
        Shedding {
            orders: (0..frontend_count).map(|_| RequestChannel::default()).collect(),
            is_draining: AtomicBool::new(false),
            recent: Mutex::default(),
        }
    }

    /// Whether the server refuses new sessions.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Starts or ends a drain. The replica notices that at its next tick, and gives up leadership.
    pub fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Ordering::Relaxed);
    }

    /// Returns the sessions that rebalancing has just disconnected.
    pub fn recent(&self) -> MutexGuard<'_, RecentlyShed> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Shedding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Shedding")
            .field("is_draining", &self.is_draining)
            .finish_non_exhaustive()
    }
}

/// How a member treats a session that it is asked to resume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// The session was not disconnected recently.
    Ordinary,
    /// The session was just disconnected, and its client should try another member.
    Refused,
    /// The session has come back, and is not disconnected again.
    Returned,
}

/// The sessions that rebalancing has disconnected in the last `REMEMBERED_MS`.
#[derive(Default)]
pub struct RecentlyShed {
    sessions: HashMap<SessionId, ShedSession>,
}

struct ShedSession {
    at: Millis,
    has_returned: bool,
}

impl RecentlyShed {
    /// Records that a session was disconnected.
    pub fn record(&mut self, session: SessionId, now: Millis) {
        let shed = ShedSession {
            at: now,
            has_returned: false,
        };
        self.sessions.insert(session, shed);
    }

    /// Returns how many more sessions rebalancing may disconnect, and forgets those older than `REMEMBERED_MS`.
    ///
    /// Within that period, this member disconnects at most as many sessions as the ensemble has `connections`. This
    /// also bounds the harm to clients that return with a new session, which the member cannot recognize as returning.
    pub fn allowance(&mut self, connections: usize, now: Millis) -> usize {
        self.sessions.retain(|_, shed| now < shed.at.plus(REMEMBERED_MS));
        connections.min(REMEMBERED_MAX).saturating_sub(self.sessions.len())
    }

    /// Handles an attempt to resume a session.
    pub fn admit(&mut self, session: SessionId, timeout_ms: i32, now: Millis) -> Admission {
        let shed = match self.sessions.get_mut(&session) {
            Some(shed) if now < shed.at.plus(REMEMBERED_MS) => shed,
            _ => return Admission::Ordinary,
        };
        let is_first = !shed.has_returned;
        shed.has_returned = true;

        let is_prompt = now < shed.at.plus(REFUSED_WITHIN_MS);
        if is_first && is_prompt && timeout_ms >= REFUSED_TIMEOUT_MIN_MS {
            Admission::Refused
        } else {
            Admission::Returned
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_TIMEOUT_MS: i32 = 30_000;
    const START: Millis = Millis::new(0);

    fn with_shed_sessions(count: usize) -> RecentlyShed {
        let mut recent = RecentlyShed::default();
        for id in 1..=count as i64 {
            recent.record(SessionId::new(id), START);
        }
        recent
    }

    #[test]
    fn only_a_prompt_first_return_with_a_long_timeout_is_refused() {
        let mut recent = with_shed_sessions(3);
        let mut admit = |id, timeout_ms, ms| recent.admit(SessionId::new(id), timeout_ms, START.plus(ms));

        assert_eq!(admit(1, LONG_TIMEOUT_MS, 0), Admission::Refused);
        assert_eq!(admit(1, LONG_TIMEOUT_MS, 0), Admission::Returned);

        assert_eq!(admit(2, REFUSED_TIMEOUT_MIN_MS - 1, 0), Admission::Returned);
        assert_eq!(admit(3, LONG_TIMEOUT_MS, REFUSED_WITHIN_MS), Admission::Returned);

        assert_eq!(admit(3, LONG_TIMEOUT_MS, REMEMBERED_MS), Admission::Ordinary);
        assert_eq!(admit(4, LONG_TIMEOUT_MS, 0), Admission::Ordinary);
    }

    #[test]
    fn disconnections_are_limited_until_they_are_forgotten() {
        let mut recent = with_shed_sessions(30);
        assert_eq!(recent.allowance(100, START), 70);
        assert_eq!(recent.allowance(20, START), 0);
        assert_eq!(recent.allowance(20, START.plus(REMEMBERED_MS)), 20);
        assert_eq!(with_shed_sessions(REMEMBERED_MAX).allowance(usize::MAX, START), 0);
    }
}
