//! The lease of a session: the time until which no leader can expire it, as far as the client has proof.
//!
//! An answer alone is no proof, for three reasons:
//!
//! - A follower answers pings and reads by itself, also while it is cut off from the leader.
//! - A follower reports active sessions only in its replies to the leader's pings. A request that it forwards to the
//!   leader does not extend the session.
//! - A `sync` reaches a leader, but a deposed leader answers it too.
//!
//! The proof therefore has three steps, all on one connection:
//!
//! 1. A request is answered: the member has noted the activity.
//! 2. A `sync` or a write, sent at least one ping interval later, is answered. The link from the leader is ordered, so
//!    the member has received a ping since step 1, and has replied to it.
//! 3. A write, sent after that answer, is committed. The link to the leader is ordered, so the leader has received the
//!    reply. A quorum still followed it, and any later leader starts the session's timeout afresh.
//!
//! The session then lives for its timeout, counted from the sending in step 1. A handshake replaces steps 1 and 2,
//! because the leader itself creates or revalidates the session.

use std::collections::VecDeque;

use ids::Millis;
use proto::record::Request;

use super::{Action, Core, Phase};

/// The session timeout divided by this is the longest assumed time between two pings from the leader to a member. A
/// leader pings twice a tick, and the default `minSessionTimeout` is two ticks, so a timeout spans at least four pings.
const LEADER_PING_DIVISOR: i64 = 4;
/// The lease ends early by the session timeout divided by this. The margin allows for clock drift, and gives a lock
/// holder time to stop its work.
const MARGIN_DIVISOR: i64 = 20;
/// How many answered requests are remembered. They are spread over at least one session timeout.
const ANSWERS_MAX: i64 = 64;
/// A lock holder leaves its member if a request has been unanswered for the session timeout divided by this, so that
/// another member can renew the lease in time.
const PATIENCE_DIVISOR: i64 = 8;
/// After a disconnect, a lock holder's first attempt at each other member is limited to the session timeout divided by
/// this.
const HANDSHAKE_DIVISOR: i64 = 16;
/// The round trips of a handshake with TLS. A connection attempt always gets enough time for them.
const HANDSHAKE_ROUND_TRIPS: i64 = 5;
/// Pings per session timeout of an idle client.
const PINGS: i64 = 3;
/// Pings per session timeout of a client that needs a lease.
const PINGS_FOR_LEASE: i64 = 8;
/// The first bytes of the reply to a failed multi: the result type -1, which marks an error. The reply's header reports
/// success, so only these bytes show the failure.
const FAILED_MULTI: [u8; 4] = (-1i32).to_be_bytes();

/// How far a request travels before it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The member answers it alone.
    Member,
    /// It passes through a leader.
    Leader,
    /// A quorum commits it. The value is [`Lease::reported`] at the time the request was sent. It is only a placeholder
    /// until [`Lease::on_send`] sets it.
    Quorum(Millis),
}

impl Reach {
    /// Returns how far `request` travels if it succeeds.
    pub(crate) fn of(request: &Request<'_>) -> Reach {
        match request {
            Request::Sync(_) => Reach::Leader,
            Request::Multi(_) | Request::Create2(_) => Reach::Quorum(Millis::default()),
            _ => Reach::Member,
        }
    }

    /// Returns how far the request is proven to have travelled, given the error code and the record of its reply. A
    /// failed request counts only as `Member`, because the error may come from the member alone, or may mean that the
    /// session has expired.
    pub(crate) fn answered(self, code: i32, record: &[u8]) -> Reach {
        if code == 0 && !record.starts_with(&FAILED_MULTI) {
            self
        } else {
            Reach::Member
        }
    }
}

/// When a request was sent, and when it was answered.
#[derive(Clone, Copy, Debug)]
struct RoundTrip {
    sent: Millis,
    answered: Millis,
}

impl RoundTrip {
    fn duration_ms(self) -> i64 {
        self.answered.to_i64() - self.sent.to_i64()
    }
}

/// The state of the proof.
#[derive(Debug, Default)]
pub(super) struct Lease {
    timeout_ms: i64,
    /// When requests on this connection were sent and answered, oldest first (step 1).
    answers: VecDeque<RoundTrip>,
    /// The latest time of client activity that the member is known to have reported to the leader (step 2). The lease
    /// is counted from this time once a later write commits.
    reported: Millis,
    /// The end of the lease (step 3).
    until: Millis,
    /// Whether a lock depends on the lease, or soon will.
    is_needed: bool,
    /// Whether the session is being closed, which may delete its znodes at any moment.
    is_given_up: bool,
    /// Connection attempts since the last handshake.
    attempts: usize,
}

impl Lease {
    /// Starts over on a new connection, whose handshake was sent at `sent`.
    pub(crate) fn on_handshake(&mut self, sent: Millis, timeout_ms: i64, is_same_session: bool) {
        self.answers.clear();
        self.attempts = 0;

        // A deposed leader also accepts a handshake, so a handshake never extends the lease before a write has
        // committed. It can shorten the lease of a resumed session: the leader has restarted the session's timer, and
        // this member may have granted a shorter timeout.
        let until = if is_same_session {
            self.until.min(lease_end(sent, timeout_ms))
        } else {
            sent
        };
        self.timeout_ms = timeout_ms;
        self.reported = sent;
        self.until = until;
    }

    /// Ends the lease, because the session is being closed.
    pub(crate) fn give_up(&mut self) {
        self.is_given_up = true;
    }

    /// Called when a request is sent. For a write, stores the current value of `reported` in `reach`. The commit of the
    /// write proves only that the leader has received the reports that preceded the write.
    pub(crate) fn on_send(&self, reach: &mut Reach) {
        if let Reach::Quorum(reported) = reach {
            *reported = self.reported;
        }
    }

    /// Advances the proof with the answer to a request that was sent at `sent`.
    pub(crate) fn on_answer(&mut self, reach: Reach, sent: Millis, now: Millis) {
        // Step 3: a commit proves that the leader has received the activity that was reported before the write.
        if let Reach::Quorum(reported) = reach {
            self.until = self.until.max(lease_end(reported, self.timeout_ms));
        }

        // Step 2: an answer through the leader proves that the member has reported older activity.
        if reach != Reach::Member {
            // The leader has pinged the member at least once between `leader_pinged` and `sent`. The member's reply to
            // that ping reported every request that it had answered by `leader_pinged`.
            let leader_pinged = sent.plus(-self.timeout_ms / LEADER_PING_DIVISOR);
            if let Some(latest) = self.answers.iter().rfind(|trip| trip.answered <= leader_pinged) {
                self.reported = self.reported.max(latest.sent);
            }
        }

        // Step 1: any answer proves that the member has noted the activity. Answers are recorded only at intervals, so
        // that a busy client's recent answers do not push out the older ones that step 2 needs.
        let spacing_ms = self.timeout_ms / ANSWERS_MAX;
        let is_spaced = self
            .answers
            .back()
            .is_none_or(|last| now > last.answered.plus(spacing_ms));
        if is_spaced {
            if self.answers.len() == ANSWERS_MAX as usize {
                self.answers.pop_front();
            }
            self.answers.push_back(RoundTrip { sent, answered: now });
        }
    }

    /// Counts a connection attempt, and returns its time limit. A member that is cut off accepts connections and never
    /// completes the handshake, so the first attempt at each other member is short.
    pub(crate) fn begin_attempt(&mut self, usual_ms: i64, server_count: usize) -> i64 {
        self.attempts += 1;
        let is_hurried = self.is_needed && self.attempts < server_count;
        if is_hurried && let Some(round_trip_ms) = self.answers.iter().map(|trip| trip.duration_ms()).min() {
            let brief_ms = self.timeout_ms / HANDSHAKE_DIVISOR;
            let needed_ms = round_trip_ms * HANDSHAKE_ROUND_TRIPS;
            let hurried_ms = brief_ms.max(needed_ms);
            return hurried_ms.min(usual_ms);
        }
        usual_ms
    }

    /// Returns how long the client may be silent before it sends a ping.
    pub(crate) fn ping_interval_ms(&self) -> i64 {
        let pings = if self.is_needed { PINGS_FOR_LEASE } else { PINGS };
        self.timeout_ms / pings
    }
}

/// Returns when the lease ends, if the session is proven to have been active at `active`.
fn lease_end(active: Millis, timeout_ms: i64) -> Millis {
    active.plus(timeout_ms - timeout_ms / MARGIN_DIVISOR)
}

impl Core {
    /// Returns the time until which no leader can expire the session. Only committed writes extend it. `None` without a
    /// session, or once it is being closed.
    pub fn lease_until(&self) -> Option<Millis> {
        if self.lease.is_given_up {
            return None;
        }
        let session = self.established?;
        Some(session.lives_until.min(self.lease.until))
    }

    /// Pings more often from now on, so that a `sync` and a write can prove a long lease at any moment.
    pub fn prepare_lease(&mut self) {
        self.lease.is_needed = true;
    }

    /// Sends a request whose only purpose is to extend the lease; its answer is dropped. Moves to another member
    /// instead if this one has stopped answering.
    pub fn probe(&mut self, request: &Request<'_>, now: Millis, out: &mut Vec<Action>) {
        let Phase::Serving(server) = &self.phase else { return };
        let patience_ms = self.lease.timeout_ms / PATIENCE_DIVISOR;
        let is_overdue = self
            .sent
            .front()
            .is_some_and(|oldest| now > oldest.sent_at.plus(patience_ms));
        if is_overdue && self.servers.count() > 1 {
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
    use tree::code::Code;

    use super::*;

    const SAME_SESSION: bool = true;
    const NEW_SESSION: bool = false;
    const WRITE: Reach = Reach::Quorum(Millis::new(0));

    const TIMEOUT_MS: i64 = 10_000;
    /// How long the lease lasts after the activity that it rests on.
    const LEASE_MS: i64 = 9_500;

    /// Returns the lease of a session whose handshake was sent at 0, and which has written once.
    fn lease() -> Lease {
        let mut lease = Lease::default();
        lease.on_handshake(Millis::new(0), TIMEOUT_MS, NEW_SESSION);
        assert_eq!(lease.until, Millis::new(0), "a deposed leader also accepts a handshake");
        assert_eq!(round_trip(&mut lease, WRITE, 10), LEASE_MS);
        lease
    }

    /// Sends a request that is answered 1 ms later, and returns the end of the lease.
    fn round_trip(lease: &mut Lease, mut reach: Reach, sent: i64) -> i64 {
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
                WRITE.answered(Code::ThrottledOp.to_i32(), &[]),
                WRITE.answered(0, &FAILED_MULTI),
            ] {
                assert_eq!(round_trip(&mut lease, reach, sent), LEASE_MS);
            }
        }
        assert_eq!(lease.answers.len(), ANSWERS_MAX as usize);
    }

    #[test]
    fn a_write_proves_only_activity_that_was_reported_before_it_was_sent() {
        let mut lease = lease();
        round_trip(&mut lease, Reach::Member, 1_000);
        round_trip(&mut lease, Reach::Member, 2_000);

        let mut pipelined = WRITE;
        lease.on_send(&mut pipelined);
        round_trip(&mut lease, Reach::Leader, 4_000);
        lease.on_answer(pipelined, Millis::new(4_000), Millis::new(4_001));
        assert_eq!(
            lease.until.to_i64(),
            LEASE_MS,
            "the reply to the leader's ping may have been lost"
        );
        assert_eq!(
            round_trip(&mut lease, WRITE, 4_002),
            1_000 + LEASE_MS,
            "the ping at 2,000 may not have been reported yet"
        );
    }

    #[test]
    fn a_holder_tries_each_other_member_briefly_once() {
        let mut lease = lease();
        let server_count = 3;
        let usual_ms = 3_333; // A third of the timeout.
        let brief_ms = 625; // A sixteenth of the timeout.
        assert_eq!(lease.begin_attempt(usual_ms, server_count), usual_ms);

        lease.is_needed = true;
        lease.attempts = 0;
        assert_eq!(lease.begin_attempt(usual_ms, server_count), brief_ms);
        assert_eq!(lease.begin_attempt(usual_ms, server_count), brief_ms);
        assert_eq!(lease.begin_attempt(usual_ms, server_count), usual_ms);
    }

    #[test]
    fn a_reconnect_and_one_write_renew_the_lease() {
        let mut lease = lease();
        lease.on_handshake(Millis::new(5_000), TIMEOUT_MS, SAME_SESSION);
        assert_eq!(lease.until.to_i64(), LEASE_MS);
        assert_eq!(round_trip(&mut lease, WRITE, 5_010), 5_000 + LEASE_MS);
    }
}
