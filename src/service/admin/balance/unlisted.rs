//! Finds the members that are missing from the clients' connect strings, so that rebalancing stops trying to fill them.
//!
//! A server cannot see connect strings, and an unlisted member looks like one that has just restarted. Each member that
//! has too few connections is therefore on *trial*. The trial has a small *budget* of connections that this member may
//! close, and the budget grows with each connection that the member on trial gains.
//!
//! Invariant: a member counts as unlisted only after the budget is used up, and only until its number of connections
//! changes or the trial is repeated.

use std::collections::BTreeMap;

use ids::Millis;

use super::messages::{Availability, MemberLoad};
use super::plan::{accepting, tolerance, total};

/// The number of clients that should arrive at a member on trial if the clients list it. A trial's budget is at least
/// this number times the number of accepting members, unless the ensemble has fewer connections.
const ARRIVALS_EXPECTED: usize = 4;
/// The trials are forgotten after this long without a round, because the clients may have been changed.
const REMEMBERED_MS: i64 = 60_000;
/// The bounds of the pause before a failed trial is repeated. The pause doubles after each failure. Trials are repeated
/// because stale DNS or a load balancer can keep clients away from a restarted member for a while.
const BACKOFF_MIN_MS: i64 = 60_000;
const BACKOFF_MAX_MS: i64 = 3_600_000;

/// One member's trials of the others, by server id.
#[derive(Default)]
pub(super) struct Trials {
    by_member: BTreeMap<u64, Trial>,
    updated_at: Option<Millis>,
}

/// The attempt to fill one member that has too few connections.
struct Trial {
    /// The fewest connections that the member has had during the trial. Its gains are measured from this number.
    fewest: u32,
    /// Its connections at the last poll, or when it was found to be unlisted.
    latest: u32,
    /// The connections that were closed during the trial.
    closed: usize,
    /// The connections that the trial may close. It grows when the member gains some.
    closed_max: usize,
    /// The time at which the failed trial is repeated, or `None` if the trial has not failed.
    unlisted_until: Option<Millis>,
    /// The pause after the trial fails.
    backoff_ms: i64,
}

impl Trials {
    /// Updates the trials from a poll.
    pub(super) fn on_poll(&mut self, members: &[MemberLoad], is_observer: impl Fn(u64) -> bool, now: Millis) {
        if self.updated_at.is_some_and(|at| now >= at.plus(REMEMBERED_MS)) {
            self.by_member.clear();
        }
        self.updated_at = Some(now);
        self.by_member.retain(|id, trial| {
            let member = members.iter().find(|member| member.id == *id);
            member.is_some_and(|member| trial.still_applies(member))
        });

        let listed = self.listed(members);
        let mean = total(&listed) / accepting(&listed).count().max(1);
        let most = accepting(members).map(|member| member.connections).max().unwrap_or(0);
        let budget_per_arrival = (ARRIVALS_EXPECTED * accepting(members).count()).min(total(members));

        for &MemberLoad { id, connections, .. } in accepting(members) {
            let has_enough = connections as usize >= mean || most - connections <= tolerance(connections);
            if has_enough {
                self.by_member.remove(&id);
                continue;
            }
            // Clients try their servers in turn, so after a rolling restart many of them reach the empty member only at
            // their second move. Voters are seldom unlisted, and get the longer trial.
            let initial_budget = if is_observer(id) {
                budget_per_arrival
            } else {
                budget_per_arrival.max(mean)
            };
            let trial = self.by_member.entry(id).or_insert_with(|| Trial::new(connections));
            trial.on_poll(connections, initial_budget, budget_per_arrival, now);
        }
    }

    /// Records that connections were closed.
    pub(super) fn on_closed(&mut self, count: usize) {
        for trial in self.by_member.values_mut() {
            trial.closed += count;
        }
    }

    /// Returns how many more connections may be closed: the smallest remaining budget of the running trials, or
    /// `usize::MAX` if none is running. At 0, the next poll decides whether a trial has failed.
    pub(super) fn allowance(&self) -> usize {
        let open = self.by_member.values().filter(|trial| !trial.is_unlisted());
        open.map(|trial| trial.closed_max.saturating_sub(trial.closed))
            .min()
            .unwrap_or(usize::MAX)
    }

    /// Returns the ids of the members whose trial has failed.
    pub(super) fn unlisted(&self) -> impl Iterator<Item = u64> {
        self.by_member
            .iter()
            .filter(|(_, trial)| trial.is_unlisted())
            .map(|(id, _)| *id)
    }

    /// Returns `members` without those that accept clients, but are unlisted.
    pub(super) fn listed(&self, members: &[MemberLoad]) -> Vec<MemberLoad> {
        let is_left_out =
            |member: &MemberLoad| member.state == Availability::Accepting && self.unlisted().any(|id| id == member.id);
        members.iter().filter(|member| !is_left_out(member)).copied().collect()
    }
}

impl Trial {
    fn new(connections: u32) -> Trial {
        Trial {
            fewest: connections,
            latest: connections,
            closed: 0,
            closed_max: 0,
            unlisted_until: None,
            backoff_ms: BACKOFF_MIN_MS,
        }
    }

    /// Allows `initial_budget` connections to be closed, and `budget_per_arrival` more for each that the member
    /// has gained.
    fn on_poll(&mut self, connections: u32, initial_budget: usize, budget_per_arrival: usize, now: Millis) {
        if let Some(retry_at) = self.unlisted_until {
            if now < retry_at {
                return;
            }
            // Repeat the failed trial, with a longer pause in case it fails again.
            *self = Trial {
                backoff_ms: (2 * self.backoff_ms).min(BACKOFF_MAX_MS),
                ..Trial::new(connections)
            };
        }

        let was_used_up = self.closed >= self.closed_max;
        self.fewest = self.fewest.min(connections);
        self.latest = connections;
        self.closed_max = initial_budget + budget_per_arrival * (connections - self.fewest) as usize;

        // The trial fails if its budget was spent before this poll, and no arrival has extended it.
        let has_failed = was_used_up && self.closed >= self.closed_max;
        self.unlisted_until = has_failed.then(|| now.plus(self.backoff_ms));
    }

    fn is_unlisted(&self) -> bool {
        self.unlisted_until.is_some()
    }

    /// Returns whether the trial, or its verdict, is still valid for `member`. It is not if the member no longer takes
    /// clients, has lost more connections than the tolerance, or was unlisted and has gained more than the tolerance.
    fn still_applies(&self, member: &MemberLoad) -> bool {
        let has_changed = member.connections.abs_diff(self.latest) > tolerance(self.latest);
        let is_being_filled = !self.is_unlisted() && member.connections > self.latest;
        match member.state {
            Availability::Accepting => !has_changed || is_being_filled,
            Availability::Down | Availability::Draining | Availability::LeadingOnly => false,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balance::plan::{Spread, excess, spread};

    const START: Millis = Millis::new(0);
    /// The id of the member that starts with too few connections.
    const LAST: u64 = 3;

    /// The role of member [`LAST`], and whether the clients list it.
    #[derive(Clone, Copy, PartialEq)]
    enum LastMember {
        ListedObserver,
        UnlistedObserver,
        UnlistedVoter,
    }

    struct Outcome {
        disconnects: usize,
        /// The trials of the first member.
        trials: Trials,
    }

    fn loads(counts: [u32; 4]) -> Vec<MemberLoad> {
        (0..)
            .zip(counts)
            .map(|(id, connections)| MemberLoad {
                id,
                state: Availability::Accepting,
                connections,
            })
            .collect()
    }

    /// Rebalances until the members that the clients list are even.
    fn rebalance(mut counts: [u32; 4], last: LastMember) -> Outcome {
        let listed = if last == LastMember::ListedObserver { 4 } else { 3 };
        let is_observer = |id| id == LAST && last != LastMember::UnlistedVoter;
        let mut all: [Trials; 4] = Default::default();
        let mut disconnects = 0;

        for _round in 0..100 {
            let members = loads(counts);
            for (from, trials) in all.iter_mut().enumerate() {
                trials.on_poll(&members, is_observer, START);
                let count = excess(&trials.listed(&members), from as u64).min(trials.allowance());
                trials.on_closed(count);
                for _client in 0..count {
                    // The clients go to the other listed members in turn.
                    let offset = 1 + disconnects % (listed - 1);
                    counts[from] -= 1;
                    counts[(from + offset) % listed] += 1;
                    disconnects += 1;
                }
            }
        }

        assert_eq!(spread(&loads(counts)[..listed]), Spread::Even, "{counts:?}");
        let [trials, ..] = all;
        Outcome { disconnects, trials }
    }

    #[test]
    fn an_unlisted_observer_costs_the_same_few_disconnects_at_any_size() {
        // Each of the three listed members runs one trial among four members.
        let expected = 3 * ARRIVALS_EXPECTED * 4;
        for counts in [[50, 50, 50, 0], [50, 50, 50, 10], [5000, 5000, 5000, 0]] {
            assert_eq!(rebalance(counts, LastMember::UnlistedObserver).disconnects, expected);
        }

        let outcome = rebalance([75, 75, 0, 0], LastMember::UnlistedObserver);
        assert!(outcome.disconnects < 150, "a restarted voter is filled meanwhile");
    }

    #[test]
    fn an_unlisted_voter_costs_less_than_one_disconnect_for_each_client() {
        let outcome = rebalance([50, 50, 50, 0], LastMember::UnlistedVoter);
        assert!(outcome.disconnects < 150);
    }

    #[test]
    fn continuous_rebalancing_repeats_a_trial_with_backoff() {
        let members = loads([50, 50, 50, 0]);
        let closed_per_trial = ARRIVALS_EXPECTED * members.len();
        let mut trials = Trials::default();

        let mut trial_minutes = Vec::new();
        for second in (0..12_000).step_by(3) {
            trials.on_poll(&members, |id| id == LAST, START.plus(second * 1000));
            if trials.unlisted().next().is_none() {
                trials.on_closed(closed_per_trial);
                trial_minutes.push(second / 60);
            }
        }

        assert_eq!(trial_minutes, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
    }

    #[test]
    fn a_listed_observer_is_filled() {
        let outcome = rebalance([5000, 5000, 5000, 0], LastMember::ListedObserver);
        assert_eq!(outcome.trials.unlisted().count(), 0);
    }

    #[test]
    fn a_member_is_unlisted_until_it_gains_clients_or_rebalancing_pauses() {
        // A gain of 2 connections is within the tolerance, and a gain of 5 is not.
        for (connections, after_ms, expected) in [(2, 0, Some(LAST)), (5, 0, None), (0, REMEMBERED_MS, None)] {
            let mut trials = rebalance([50, 50, 50, 0], LastMember::UnlistedObserver).trials;
            trials.on_poll(&loads([50, 50, 50, connections]), |id| id == LAST, START.plus(after_ms));
            assert_eq!(trials.unlisted().next(), expected);
        }
    }
}
