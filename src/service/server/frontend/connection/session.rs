//! A connection's session, and what its handshake has negotiated.
//!
//! To *touch* a session is to report to the replica that its client is alive.
//!
//! Invariant: a session is touched at most once per touch interval, instead of once per frame. All times in one
//! interval give the session an expiry time in the same tick.

use ids::{Millis, SessionId};
use proto::record::ConnectRequest;
use tree::password::{self, Password};

/// A touch interval lasts at most the session timeout divided by this.
const TOUCHES_PER_TIMEOUT: i64 = 64;

/// The session of one connection.
pub(super) struct ClientSession {
    id: SessionId,
    /// `None` until a handshake has been accepted.
    timeout_ms: Option<i32>,
    knows_read_only: bool,
    /// The session's password, or `None` for the computed one. Until the session is granted, it is the password that
    /// the client has presented, or the one that has been drawn for it.
    password: Option<Password>,
    /// The time from which a touch is reported again.
    next_touch: Millis,
}

impl ClientSession {
    /// Creates the state of a connection that has not sent its handshake yet.
    pub(crate) fn new() -> ClientSession {
        ClientSession {
            id: SessionId::NONE,
            timeout_ms: None,
            knows_read_only: false,
            password: None,
            next_touch: Millis::new(i64::MIN),
        }
    }

    /// Stores what the response to `handshake` depends on.
    pub(crate) fn negotiate(&mut self, handshake: &ConnectRequest<'_>, timeout_ms: i32) {
        self.timeout_ms = Some(timeout_ms);
        self.knows_read_only = handshake.read_only.is_some();
    }

    /// Sets the password for the response to the handshake. `None` stands for the computed one.
    pub(crate) fn set_password(&mut self, password: Option<Password>) {
        self.password = password;
    }

    /// Returns the password of the granted session.
    pub(crate) fn password(&self) -> Password {
        self.password.unwrap_or_else(|| password::computed(self.id))
    }

    /// Stores the id of the session that the replica has created or resumed.
    pub(crate) fn grant(&mut self, id: SessionId) {
        self.id = id;
    }

    /// Returns the session's id, which is `NONE` until it is granted.
    pub(crate) fn id(&self) -> SessionId {
        self.id
    }

    /// Returns whether a handshake has been accepted.
    pub(crate) fn is_negotiated(&self) -> bool {
        self.timeout_ms.is_some()
    }

    /// Returns the negotiated timeout, or 0 before the handshake.
    pub(crate) fn timeout_ms(&self) -> i32 {
        self.timeout_ms.unwrap_or(0)
    }

    /// Returns whether the handshake had the readOnly field.
    pub(crate) fn knows_read_only(&self) -> bool {
        self.knows_read_only
    }

    /// Records a touch. Returns whether it is the first in its interval, and must be reported to the replica.
    #[inline]
    pub(crate) fn take_touch(&mut self, now: Millis, tick_time_ms: i64) -> bool {
        if now < self.next_touch {
            return false;
        }
        self.next_touch = next_touch_interval(now, self.timeout_ms().into(), tick_time_ms);
        true
    }
}

/// Returns the start of the touch interval after the one that contains `now`.
///
/// The leader rounds a session's expiry time up to a tick. For its own clients, one touch per tick would therefore lose
/// no precision. A follower's ticks are not aligned with the leader's, so a skipped touch can make a session expire
/// early, by up to one interval. Each tick is divided into intervals of 1/64 of the timeout, to keep that error well
/// below the safety margin of a client's lease, which is 1/20 of the timeout.
fn next_touch_interval(now: Millis, timeout_ms: i64, tick_time_ms: i64) -> Millis {
    let expiry_ms = now.to_i64() + timeout_ms;
    let offset_in_tick_ms = expiry_ms.rem_euclid(tick_time_ms);
    let interval_ms = (timeout_ms / TOUCHES_PER_TIMEOUT).max(1);
    let rest_of_interval_ms = interval_ms - offset_in_tick_ms % interval_ms;
    let rest_of_tick_ms = tick_time_ms - offset_in_tick_ms;
    now.plus(rest_of_interval_ms.min(rest_of_tick_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a follower reported one frame per tick, so the leader could expire a session almost a tick before
    /// its timeout.
    #[test]
    fn touches_are_skipped_only_briefly_and_never_into_the_next_tick() {
        const TIMEOUT_MS: i64 = 4_000;
        const TICK_MS: i64 = 2_000;
        const INTERVAL_MS: i64 = 62;
        let next = |now_ms| next_touch_interval(Millis::new(now_ms), TIMEOUT_MS, TICK_MS).to_i64();

        assert_eq!(next(0), INTERVAL_MS);
        assert_eq!(next(INTERVAL_MS - 1), INTERVAL_MS);
        assert_eq!(next(INTERVAL_MS), 2 * INTERVAL_MS);
        assert_eq!(next(TICK_MS - 1), TICK_MS);
    }
}
