//! Decides until when this member may answer its clients: for `syncLimit` after its last *contact*, which is when it
//! last received bytes from a leader or, as the leader, from a quorum.
//!
//! The protocol's timeouts usually end a term much earlier. They do not count pauses of this process, stalls or waits
//! for a disk, however, and clients are also answered between the terms of a handover. The [`MemberLease`] has no such
//! exceptions. Its times are those of the monotonic clock, at which the link role has read the bytes. Bytes that may
//! have waited in a socket during a pause count from the start of that pause.
//!
//! Invariant: only received bytes extend the lease, unless this member is a quorum by itself.

use std::collections::BTreeMap;
use std::ops::Range;

use ids::{Millis, Sid};
use shared::MemberLease;

/// The lease is shorter than `syncLimit` by this fraction, because a frontend reads the clock before it sends. A leader
/// also renews its lease at most once in that time.
const MARGIN_DIVISOR: i64 = 100;
/// A longer time between two ticks is a pause or a stall, in ms. It is twice the longest interval of ticks.
const TICK_GAP_MAX_MS: i64 = 100;
/// The time after a pause in which this member may still read bytes from the start of the pause, in ms.
const BACKLOG_MS: i64 = 100;

/// When this member has heard the others.
pub(crate) struct Contact {
    sync_ms: i64,
    /// The last contact. `None` before the first one.
    contact_at: Option<Millis>,
    /// When each voter was last heard as a learner of this member.
    followers: BTreeMap<Sid, Millis>,
    /// Whether this member is a quorum by itself, so that no other member can lead without it.
    is_own_quorum: bool,
    /// When the replica was last known to run.
    running_at: Millis,
    /// The last pause, and the time after it in which its backlog is read.
    backlog: Range<Millis>,
    /// Bytes that were read before this time are no contact, because their age is unknown.
    trusted_from: Millis,
}

impl Contact {
    /// Creates the state of a member that has heard no other.
    pub(crate) fn new(sync_ms: i64, now: Millis) -> Contact {
        Contact {
            sync_ms,
            contact_at: None,
            followers: BTreeMap::new(),
            is_own_quorum: false,
            running_at: now,
            backlog: now..now,
            trusted_from: now,
        }
    }

    /// Returns when the lease ends.
    pub(crate) fn lease_end(&self) -> Millis {
        if self.is_own_quorum {
            return MemberLease::UNLIMITED;
        }
        match self.contact_at {
            Some(at) => at.plus(self.sync_ms - self.margin_ms()),
            None => MemberLease::EXPIRED,
        }
    }

    /// Records that the replica runs. Call it before passing in the bytes that it has found.
    ///
    /// After a pause, the sockets can hold bytes that are as old as the pause. If the lease has ended meanwhile, the
    /// others may have given up on this member since, so those bytes do not renew it at all.
    pub(crate) fn on_running(&mut self, now: Millis) {
        let was_paused = now > self.running_at.plus(TICK_GAP_MAX_MS);
        if was_paused {
            self.backlog = self.running_at..now.plus(BACKLOG_MS);
            if (self.running_at..=now).contains(&self.lease_end()) {
                self.trusted_from = self.backlog.end;
            }
        }
        self.running_at = self.running_at.max(now);
    }

    /// Records new member lists, in which the members that `is_voter` selects vote.
    pub(crate) fn on_members(&mut self, is_own_quorum: bool, is_voter: impl Fn(Sid) -> bool, now: Millis) {
        if self.is_own_quorum {
            self.renew(now);
        }
        self.is_own_quorum = is_own_quorum;
        self.followers.retain(|sid, _| is_voter(*sid));
    }

    /// Records bytes from a leader.
    pub(crate) fn on_leader(&mut self, received_at: Millis) {
        if let Some(arrived_at) = self.earliest_arrival(received_at) {
            self.renew(arrived_at);
        }
    }

    /// Records bytes from a voter that follows this member. `is_quorum` returns whether this member is a quorum with
    /// the voters that its argument selects.
    pub(crate) fn on_follower(
        &mut self,
        sid: Sid,
        received_at: Millis,
        is_quorum: impl Fn(&dyn Fn(Sid) -> bool) -> bool,
    ) {
        let Some(arrived_at) = self.earliest_arrival(received_at) else {
            return;
        };
        let heard_at = self.followers.entry(sid).or_insert(arrived_at);
        *heard_at = arrived_at.max(*heard_at);
        let is_fresh = self.contact_at.is_some_and(|at| arrived_at < at.plus(self.margin_ms()));
        if is_fresh {
            return;
        }

        let was_heard = |sid: Sid, since: Millis| self.followers.get(&sid).is_some_and(|at| *at >= since);
        let times = self.followers.values().copied();
        let quorum_at = times.filter(|since| is_quorum(&|sid| was_heard(sid, *since))).max();
        self.contact_at = self.contact_at.max(quorum_at);
    }

    /// Returns when bytes that were read at `received_at` may have reached the socket, or `None` if they are no contact.
    fn earliest_arrival(&self, received_at: Millis) -> Option<Millis> {
        if received_at < self.trusted_from {
            None
        } else if self.backlog.contains(&received_at) {
            Some(self.backlog.start)
        } else {
            Some(received_at)
        }
    }

    fn renew(&mut self, at: Millis) {
        self.contact_at = self.contact_at.max(Some(at));
    }

    fn margin_ms(&self) -> i64 {
        self.sync_ms / MARGIN_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC_MS: i64 = 10_000;
    const LEASE_MS: i64 = 9_900;

    fn contact() -> Contact {
        Contact::new(SYNC_MS, Millis::new(0))
    }

    #[test]
    fn a_leaders_lease_runs_from_the_oldest_contact_that_its_quorum_needs() {
        let two_of_four = |was_heard: &dyn Fn(Sid) -> bool| (1..=4).filter(|id| was_heard(Sid::new(*id))).count() >= 2;
        let mut contact = contact();
        contact.on_follower(Sid::new(1), Millis::new(1_000), two_of_four);
        assert!(contact.lease_end() < Millis::new(0));

        for at in [2_000, 3_000] {
            contact.on_follower(Sid::new(2), Millis::new(at), two_of_four);
            assert_eq!(contact.lease_end(), Millis::new(1_000 + LEASE_MS));
        }
        contact.on_follower(Sid::new(3), Millis::new(4_000), two_of_four);
        assert_eq!(contact.lease_end(), Millis::new(3_000 + LEASE_MS));
    }

    #[test]
    fn the_backlog_of_a_pause_is_as_old_as_the_pause() {
        let mut contact = contact();
        contact.on_leader(Millis::new(0));
        let short_pause_end = Millis::new(5_000);
        contact.on_running(short_pause_end);
        contact.on_leader(short_pause_end);
        assert_eq!(contact.lease_end(), Millis::new(LEASE_MS));
        let fresh = short_pause_end.plus(BACKLOG_MS);
        contact.on_leader(fresh);
        assert_eq!(contact.lease_end(), fresh.plus(LEASE_MS));

        let long_pause_end = fresh.plus(SYNC_MS);
        contact.on_running(long_pause_end);
        contact.on_leader(long_pause_end);
        assert!(contact.lease_end() < long_pause_end);

        // A further gap does not prolong the distrust.
        let later = long_pause_end.plus(2 * TICK_GAP_MAX_MS);
        contact.on_running(later);
        contact.on_leader(later);
        assert_eq!(contact.lease_end(), long_pause_end.plus(LEASE_MS));
    }

    #[test]
    fn a_single_voter_has_contact_until_it_needs_another() {
        let mut contact = contact();
        contact.on_members(true, |_| true, Millis::new(0));
        assert_eq!(contact.lease_end(), MemberLease::UNLIMITED);
        contact.on_members(false, |_| true, Millis::new(60_000));
        assert_eq!(contact.lease_end(), Millis::new(60_000 + LEASE_MS));
    }
}
