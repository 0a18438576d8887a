//! The lease of a session: the time until which no leader can expire it, as far as the client has proof.
//!
//! An answer alone is no proof. A follower answers pings and reads by itself, also while it is cut off from the leader. It reports
//! active sessions only in its replies to the leader's pings, and a forwarded request does not extend a session. A `sync` reaches a
//! leader, but a deposed leader answers it too. So the proof has three steps, all on one connection:
//!
//! 1. A request is answered: the member has noted the activity.
//! 2. A `sync` or a write, sent at least one ping interval later, is answered. The link from the leader is ordered, so the member
//!    has received a ping since step 1, and has replied to it.
//! 3. A write, sent after that answer, is committed. The link to the leader is ordered, so the leader has received the reply. A
//!    quorum still followed it, and any later leader starts the session's timeout afresh.
//!
//! The session then lives for its timeout, counted from the sending in step 1. A handshake replaces steps 1 and 2, because the leader
//! itself creates or revalidates the session.

use std::collections::VecDeque;

use ids::Millis;
use proto::record::Request;

use super::{Action, Core, Phase};

/// The longest assumed time between two pings of the leader, as a fraction of the session timeout. A leader pings twice a tick, and
/// the default `minSessionTimeout` is two ticks.
const LEADER_PING_DIVISOR: i64 = 4;
/// The fraction of the timeout by which the lease ends early: for clock drift, and to stop the work that depends on it.
const MARGIN_DIVISOR: i64 = 20;
/// How many answered requests are remembered. They are spread over at least one session timeout.
const ANSWERS_MAX: i64 = 64;
/// A lock holder disconnects from a member that has not answered for this fraction of the timeout.
const PATIENCE_DIVISOR: i64 = 8;
/// It then gives each other member this fraction of the timeout for a handshake, or the round trips that one needs with TLS.
const HANDSHAKE_DIVISOR: i64 = 16;
const HANDSHAKE_ROUND_TRIPS: i64 = 5;
/// Pings per session timeout of an idle client, and of one that needs a lease.
const PINGS: i64 = 3;
const PINGS_FOR_LEASE: i64 = 8;
/// The type of each result of a failed multi, on the wire.
const FAILED_MULTI: [u8; 4] = (-1i32).to_be_bytes();

/// How far a request travels before it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Member,
    Leader,
    /// Carries the value of [`Lease::reported`] at the time the request was sent.
    Quorum(Millis),
}

impl Reach {
    pub fn of(request: &Request<'_>) -> Reach {
        match request {
            Request::Sync(_) => Reach::Leader,
            Request::Multi(_) | Request::Create2(_) => Reach::Quorum(Millis::default()),
            _ => Reach::Member,
        }
    }

    /// Returns the reach that the answer proves. An error may come from the member alone, or may mean that the session
    /// has expired.
    pub fn answered(self, code: i32, record: &[u8]) -> Reach {
        if code == 0 && !record.starts_with(&FAILED_MULTI) {
            self
        } else {
            Reach::Member
        }
    }
}

/// The state of the proof.
#[derive(Debug, Default)]
pub(super) struct Lease {
    timeout_ms: i64,
    /// When requests on this connection were sent and answered, oldest first (step 1).
    answers: VecDeque<(Millis, Millis)>,
    /// The member has reported activity from this time or later (step 2).
    reported: Millis,
    /// The end of the lease (step 3).
    until: Millis,
    is_needed: bool,
    /// Whether the session is being closed, which may delete its znodes at any moment.
    is_given_up: bool,
    /// Connection attempts since the last handshake.
    attempts: usize,
}

impl Lease {
    /// Starts over on a new connection, whose handshake was sent at `sent`.
    pub fn on_handshake(&mut self, sent: Millis, timeout_ms: i64, is_same_session: bool) {
        self.answers.clear();
        self.attempts = 0;
        // The leader has restarted the timer with the new timeout, which another member may have limited.
        let until = if is_same_session {
            self.until.min(end(sent, timeout_ms))
        } else {
            sent
        };
        self.timeout_ms = timeout_ms;
        self.reported = sent;
        self.until = until;
    }

    pub fn give_up(&mut self) {
        self.is_given_up = true;
    }

    pub fn on_send(&self, reach: &mut Reach) {
        if let Reach::Quorum(reported) = reach {
            *reported = self.reported;
        }
    }

    pub fn on_answer(&mut self, reach: Reach, sent: Millis, now: Millis) {
        if let Reach::Quorum(reported) = reach {
            self.until = self.until.max(end(reported, self.timeout_ms));
        }
        if reach != Reach::Member {
            let pinged = sent.plus(-self.timeout_ms / LEADER_PING_DIVISOR);
            let latest = self.answers.iter().rfind(|(_, answered)| *answered <= pinged);
            self.reported = latest.map_or(self.reported, |(sent, _)| self.reported.max(*sent));
        }
        if self
            .answers
            .back()
            .is_none_or(|(_, last)| now > last.plus(self.timeout_ms / ANSWERS_MAX))
        {
            if self.answers.len() == ANSWERS_MAX as usize {
                self.answers.pop_front();
            }
            self.answers.push_back((sent, now));
        }
    }

    /// Counts a connection attempt, and returns its time limit. A member that is cut off accepts connections and never completes
    /// the handshake, so the first attempt at each other member is short.
    pub fn attempt_limit_ms(&mut self, usual_ms: i64, servers: usize) -> i64 {
        self.attempts += 1;
        let round_trip_ms = self
            .answers
            .iter()
            .map(|(sent, answered)| answered.to_i64() - sent.to_i64())
            .min();
        match round_trip_ms.filter(|_| self.is_needed && self.attempts < servers) {
            Some(ms) => usual_ms.min((self.timeout_ms / HANDSHAKE_DIVISOR).max(ms * HANDSHAKE_ROUND_TRIPS)),
            None => usual_ms,
        }
    }

    /// How long the client may be silent before it sends a ping.
    pub fn ping_interval_ms(&self) -> i64 {
        self.timeout_ms / if self.is_needed { PINGS_FOR_LEASE } else { PINGS }
    }
}

fn end(active: Millis, timeout_ms: i64) -> Millis {
    active.plus(timeout_ms - timeout_ms / MARGIN_DIVISOR)
}

impl Core {
    /// The time until which no leader can expire the session. Only committed writes extend it. `None` without a session, or
    /// once it is being closed.
    pub fn lease_until(&self) -> Option<Millis> {
        self.established
            .filter(|_| !self.lease.is_given_up)
            .map(|granted| granted.lives_until.min(self.lease.until))
    }

    /// Pings more often from now on, so that a `sync` and a write can prove a long lease at any moment.
    pub fn prepare_lease(&mut self) {
        self.lease.is_needed = true;
    }

    /// Sends a request whose only purpose is to extend the lease; its answer is dropped. Moves to another member instead if this
    /// one has stopped answering.
    pub fn probe(&mut self, request: &Request<'_>, now: Millis, out: &mut Vec<Action>) {
        let Phase::Serving(server) = &self.phase else { return };
        let patience_ms = self.lease.timeout_ms / PATIENCE_DIVISOR;
        if self.servers.count() > 1
            && self
                .sent
                .front()
                .is_some_and(|(_, sent, _)| now > sent.plus(patience_ms))
        {
            self.servers.avoid(server);
            self.disconnect(now, out);
        } else if self.has_room() {
            let request_id = self.submit(request, now, out);
            self.forget(request_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Reach = Reach::Quorum(Millis::new(0));

    /// A session with a timeout of 10 s, whose handshake was sent at 0 and which has written once.
    fn lease() -> Lease {
        let mut lease = Lease::default();
        lease.on_handshake(Millis::new(0), 10_000, false);
        assert_eq!(lease.until, Millis::new(0), "a deposed leader also accepts a handshake");
        assert_eq!(ask(&mut lease, WRITE, 10), 9_500);
        lease
    }

    /// Sends a request that is answered 1 ms later, and returns the end of the lease.
    fn ask(lease: &mut Lease, mut reach: Reach, sent: i64) -> i64 {
        lease.on_send(&mut reach);
        lease.on_answer(reach, Millis::new(sent), Millis::new(sent + 1));
        lease.until.to_i64()
    }

    #[test]
    fn pings_syncs_and_failed_writes_do_not_extend_the_lease() {
        let mut lease = lease();
        for sent in (1_000..100_000).step_by(1_000) {
            for reach in [
                Reach::Member,
                Reach::Leader,
                WRITE.answered(-127, &[]),
                WRITE.answered(0, &FAILED_MULTI),
            ] {
                assert_eq!(ask(&mut lease, reach, sent), 9_500);
            }
        }
        assert_eq!(lease.answers.len(), ANSWERS_MAX as usize);
    }

    #[test]
    fn a_write_proves_only_activity_that_was_reported_before_it_was_sent() {
        let mut lease = lease();
        ask(&mut lease, Reach::Member, 1_000);
        ask(&mut lease, Reach::Member, 2_000);
        let mut pipelined = WRITE;
        lease.on_send(&mut pipelined);
        ask(&mut lease, Reach::Leader, 4_000);
        lease.on_answer(pipelined, Millis::new(4_000), Millis::new(4_001));
        assert_eq!(
            lease.until.to_i64(),
            9_500,
            "the reply to the leader's ping may have been lost"
        );
        assert_eq!(
            ask(&mut lease, WRITE, 4_002),
            10_500,
            "the ping at 2,000 may not have been reported yet"
        );
    }

    #[test]
    fn a_holder_tries_each_other_member_briefly_once() {
        let mut lease = lease();
        assert_eq!(lease.attempt_limit_ms(3_333, 3), 3_333);
        lease.is_needed = true;
        lease.attempts = 0;
        assert_eq!([(); 3].map(|()| lease.attempt_limit_ms(3_333, 3)), [625, 625, 3_333]);
    }

    #[test]
    fn a_reconnect_and_one_write_renew_the_lease() {
        let mut lease = lease();
        lease.on_handshake(Millis::new(5_000), 10_000, true);
        assert_eq!(lease.until.to_i64(), 9_500);
        assert_eq!(ask(&mut lease, WRITE, 5_010), 14_500);
    }
}
