//! Makes a member withdraw its candidacy after it was elected and could not begin its term. Otherwise it would win the
//! next election too, and the term would fail in the same way.
//!
//! A member that *yields* is no candidate. It votes for any other member whose history is at least its own, whatever
//! their ids, and otherwise abstains. If the voters cannot reach several winners, these yield one after the other,
//! until one wins that they can reach. If no other member can win, yielding is the backoff between elections.
//!
//! For `initLimit` after it has found another leader, a member that was not reached also yields whenever its leader
//! fails. Otherwise the voters would wait for it again, and a leader that keeps restarting could be back in time to win
//! every election.
//!
//! A member also yields to a successor that has missed its handover, after it has [stepped aside](super::fitness), and
//! while it is in a [minority](super::minority).
//!
//! Invariant: a yield after a failed term always ends. A yield never lets a shorter history win, and never leaves the
//! election to empty members that this member hears.

use alloc::collections::btree_map::{BTreeMap, Entry};
use core::mem::take;

use ids::{Millis, Sid};
use probe::Probe;

use crate::settings::ZabLimits;

/// How long the other voters have to elect a leader during a member's first yield, as a multiple of `suspect_ms`.
const YIELD_TIMEOUT_FACTOR: i64 = 2;
/// The maximum number of times that this time doubles, once with each further yield. The bound is low, because a member
/// that has become reachable again waits for the whole time even if no other member can lead.
const DOUBLINGS_MAX: u32 = 2;
/// After this many terms that did not begin, a member yields whatever the cause was.
const FAILED_TERMS_MAX: u32 = 3;
/// After this many failed attempts to follow the same winner, the yield ends.
const ATTEMPTS_MAX: u32 = 2;

/// Why a term as leader did not begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FailureCause {
    /// The voters may have failed to connect.
    Unreached,
    /// Anything else, such as a slow disk.
    Other,
}

/// This member's failed terms as leader, and the yield that results from them.
#[derive(Debug, Default)]
pub(super) struct Yielding {
    failed_terms: u32,
    /// How many yields have begun.
    yields: u32,
    state: State,
    /// When the current yield ends, unless a further winner is tried.
    latest_end: Millis,
    /// The winners that this member has tried to follow during the current yield, each with its failed attempts.
    tried: BTreeMap<Sid, u32>,
    attempt: Option<Attempt>,
    /// Whether one of the failed terms had the cause [`FailureCause::Unreached`].
    was_unreached: bool,
    /// Until this time, the voters are assumed to be still unable to reach this member.
    unreached_until: Option<Millis>,
    /// Whether this member has served as a learner since its last election.
    has_followed: bool,
}

/// An attempt to follow the winner of an election.
#[derive(Debug)]
struct Attempt {
    winner: Sid,
    since: Millis,
}

/// Whether this member yields.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    /// It does not yield.
    #[default]
    Candidate,
    /// It yields from its next election on.
    Due,
    /// It yields until this time.
    Until(Millis),
}

impl Yielding {
    /// Returns whether this member yields in the current election.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.state, State::Until(_))
    }

    /// Records a term as leader that did not begin.
    pub(crate) fn on_failed_term(&mut self, cause: FailureCause) {
        self.failed_terms = self.failed_terms.saturating_add(1);
        self.was_unreached |= cause == FailureCause::Unreached;
        if cause == FailureCause::Unreached || self.failed_terms >= FAILED_TERMS_MAX {
            self.state = State::Due;
        }
    }

    /// Makes this member a candidate again, whether a yield is due or has begun.
    pub(crate) fn cancel(&mut self) {
        self.state = State::Candidate;
        self.has_followed = false;
    }

    /// Ends a yield and resets its backoff, because this member serves as the leader.
    pub(crate) fn on_leading(&mut self) {
        *self = Yielding::default();
    }

    /// Ends a yield and resets its backoff, because this member serves as a learner. Call this on each tick of that term.
    pub(crate) fn on_following(&mut self, limits: &ZabLimits, now: Millis) {
        // A learner connects to its leader, so its term is no evidence that others can connect to it.
        let unreached_until = if self.was_unreached {
            Some(now.plus(limits.init_ms))
        } else {
            self.unreached_until
        };
        *self = Yielding {
            unreached_until,
            has_followed: true,
            ..Yielding::default()
        };
    }

    /// Moves the end of the current yield to `end`.
    pub(crate) fn end_at(&mut self, end: Millis) {
        self.state = State::Until(end);
    }

    /// Ends a yield whose time is up. Returns whether there was one.
    pub(crate) fn end_if_due(&mut self, now: Millis) -> bool {
        let is_due = matches!(self.state, State::Until(end) if now >= end);
        if is_due {
            self.state = State::Candidate;
        }
        is_due
    }

    /// Makes this member yield, because another member is the better leader but could lose the election to its id.
    pub(crate) fn begin_with_next_election(&mut self) {
        self.state = State::Due;
    }

    /// Records that this member begins a term under `winner`. Each further winner extends the yield.
    pub(crate) fn on_elected(&mut self, winner: Sid, limits: &ZabLimits, now: Millis) {
        if !self.is_active() {
            return;
        }
        if let Entry::Vacant(entry) = self.tried.entry(winner) {
            entry.insert(0);
            self.latest_end = now.plus(limits.init_ms);
        }
        self.attempt = Some(Attempt { winner, since: now });
        self.on_other_winner();
    }

    /// Counts the current attempt as failed, and ends the yield if its winner has used up its attempts.
    ///
    /// An attempt shorter than a suspect timeout does not count. The first voter to leave a winner is told by the other
    /// voters that they still follow it, and so joins that winner again until they leave too. Such short attempts would
    /// otherwise use up the limit.
    fn end_attempt(&mut self, limits: &ZabLimits, now: Millis) {
        let Some(Attempt { winner, since }) = self.attempt.take() else {
            return;
        };
        if self.is_active() && now >= since.plus(limits.suspect_ms) {
            let failures = self.tried.entry(winner).or_default();
            *failures += 1;
            if *failures >= ATTEMPTS_MAX {
                self.state = State::Candidate;
            }
        }
    }

    /// Extends a yield while another winner is tried. If that winner fails too, this member must still be yielding, so
    /// that a third member can win.
    pub(crate) fn on_other_winner(&mut self) {
        if self.is_active() {
            self.state = State::Until(self.latest_end);
        }
    }

    /// Begins a yield that is due, and limits a yield to the time that an election may take.
    pub(crate) fn on_election(&mut self, limits: &ZabLimits, now: Millis) {
        self.end_attempt(limits, now);
        // Only the first election after a term begins such a yield, so that the member can win if no other can.
        let has_lost_leader = take(&mut self.has_followed);
        if has_lost_leader && self.unreached_until.is_some_and(|end| now < end) {
            self.state = State::Due;
        }
        if self.state == State::Due {
            Probe::MemberYields.reach();
            self.yields = self.yields.saturating_add(1);
            self.latest_end = now.plus(limits.init_ms);
            self.tried.clear();
        }

        let doublings = self.yields.saturating_sub(1).min(DOUBLINGS_MAX);
        let election_ms = limits.suspect_timeouts_ms(YIELD_TIMEOUT_FACTOR << doublings);
        let election_end = now.plus(election_ms);
        self.state = match self.state {
            State::Candidate => State::Candidate,
            State::Due => State::Until(election_end),
            State::Until(yield_end) => State::Until(yield_end.min(election_end)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_yield_ends_when_a_winner_has_failed_twice_and_not_at_once() {
        let mut yielding = Yielding::default();
        let limits = ZabLimits::default();
        let mut now = Millis::new(0);
        yielding.on_failed_term(FailureCause::Unreached);
        yielding.on_election(&limits, now);

        // Makes an attempt to follow `winner` fail after `took_ms`. Returns whether the yield continues.
        let mut fail_attempt = |winner: Sid, took_ms: i64| {
            yielding.on_elected(winner, &limits, now);
            assert!(matches!(yielding.state, State::Until(until) if until > now.plus(took_ms)));
            now = now.plus(took_ms);
            yielding.on_election(&limits, now);
            yielding.is_active()
        };
        let winner = Sid::new(1);
        let other_winner = Sid::new(2);

        assert!(fail_attempt(winner, 2000));
        assert!(fail_attempt(winner, 10), "a short attempt does not count");
        assert!(fail_attempt(other_winner, 2000), "each winner has its own attempts");
        assert!(!fail_attempt(winner, 4000));
    }

    /// Returns a member whose term has failed for `cause`, and that has followed another leader since the time 0.
    fn following_after(cause: FailureCause) -> Yielding {
        let limits = ZabLimits::default();
        let mut yielding = Yielding::default();
        yielding.on_failed_term(cause);
        yielding.on_election(&limits, Millis::new(0));
        yielding.on_following(&limits, Millis::new(0));
        yielding
    }

    #[test]
    fn a_member_that_was_not_reached_yields_again_if_its_leader_fails_within_init_limit() {
        let limits = ZabLimits::default();
        for (cause, term_ms, yields) in [
            (FailureCause::Unreached, limits.init_ms - 1, true),
            (FailureCause::Unreached, limits.init_ms, false),
            (FailureCause::Other, 1, false),
        ] {
            let mut yielding = following_after(cause);
            let now = Millis::new(term_ms);
            yielding.on_following(&limits, now);
            yielding.on_election(&limits, now);
            assert_eq!(yielding.is_active(), yields, "{cause:?}, {term_ms} ms");
        }
    }

    /// Regression: the yield was repeated only once, so two unreachable members took turns as the winner.
    #[test]
    fn a_yield_is_repeated_after_each_term_and_ends_if_no_other_member_wins() {
        let limits = ZabLimits::default();
        let mut yielding = following_after(FailureCause::Unreached);
        for now in [Millis::new(1), Millis::new(2)] {
            yielding.on_following(&limits, now);
            yielding.on_election(&limits, now);
            assert!(yielding.is_active());
        }

        let now = Millis::new(1002);
        assert!(yielding.end_if_due(now));
        yielding.on_election(&limits, now);
        assert!(!yielding.is_active());
    }

    #[test]
    fn a_yield_is_not_repeated_after_it_is_cancelled_or_the_member_has_led() {
        let limits = ZabLimits::default();
        for end_repeat in [Yielding::cancel, Yielding::on_leading] {
            let mut yielding = following_after(FailureCause::Unreached);
            end_repeat(&mut yielding);
            yielding.on_election(&limits, Millis::new(1));
            assert!(!yielding.is_active());
        }
    }

    #[test]
    fn the_third_failed_term_starts_a_backoff_that_doubles_twice() {
        let mut yielding = Yielding::default();
        let until = |ms| State::Until(Millis::new(ms));
        for expected in [
            State::Candidate,
            State::Candidate,
            until(1000),
            until(2000),
            until(4000),
            until(4000),
        ] {
            yielding.on_failed_term(FailureCause::Other);
            yielding.on_election(&ZabLimits::default(), Millis::new(0));
            assert_eq!(yielding.state, expected);
        }
    }
}
