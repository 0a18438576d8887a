//! Chooses the server that a client connects to next.
//!
//! The caller uses `next_try` for each attempt, `on_connected` after a success, and `replace` when the server list
//! changes.
//!
//! Invariant: every server is tried before any is tried again. By default each client picks at random, so that clients
//! spread evenly. When the list changes, just enough clients move to restore the balance.
//!
//! Backoff and name resolution are handled elsewhere.

use ids::Millis;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};

use crate::balance::{Balancer, Policy};
use crate::connect_string::Address;

/// The time that is passed to the balancer. The balancer uses the time only to ramp up a recovered backend. With a
/// constant time, all servers that are marked up again at the start of a round have the same share.
const FIXED_TIME: Millis = Millis::new(0);

/// A client's server list, and its progress through the current round of attempts.
#[derive(Clone, Debug)]
pub struct Servers {
    all: Vec<Address>,
    policy: Policy,
    /// Chooses the next server. A *round* is one attempt at every server, and the servers that were already tried in
    /// the current round are marked down.
    balancer: Balancer,
    /// The key for hash policies, and the seed of `random`.
    seed: u64,
    random: SmallRng,
    /// Servers to try before the others, with the next one last.
    preferred: Vec<Address>,
    /// Attempts since the last successful one.
    tries: usize,
}

impl Servers {
    /// Creates a server list. With [`Policy::Random`], clients spread evenly without coordination. The hash policies
    /// map the same seed to the same server.
    ///
    /// # Panics
    /// If `servers` is empty.
    pub fn new(mut servers: Vec<Address>, policy: Policy, seed: u64) -> Servers {
        assert!(!servers.is_empty(), "a client needs a server");
        servers.sort();
        servers.dedup();
        let mut balancer = Balancer::new(policy);
        let names: Vec<String> = servers.iter().map(Address::to_string).collect();
        let backends: Vec<(&str, u32)> = names.iter().map(|name| (name.as_str(), 1)).collect();
        balancer.replace(&backends);
        let random = SmallRng::seed_from_u64(seed);
        Servers {
            all: servers,
            policy,
            balancer,
            seed,
            random,
            preferred: Vec::new(),
            tries: 0,
        }
    }

    /// Returns the number of servers.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the server for the next connection attempt.
    pub fn next_try(&mut self) -> Address {
        self.tries += 1;
        let server = match self.preferred.pop().or_else(|| self.pick()) {
            Some(server) => server,
            None => {
                self.begin_round();
                self.pick().expect("the server list is not empty")
            }
        };
        self.balancer.mark_down(&server.to_string());
        server
    }

    /// Chooses a server that has not been tried in this round.
    fn pick(&mut self) -> Option<Address> {
        let key = self.seed.to_le_bytes();
        let name = self.balancer.pick(&key, FIXED_TIME, &mut self.random)?.to_owned();
        self.balancer.release(&name);
        self.all.iter().find(|server| server.to_string() == name).cloned()
    }

    fn begin_round(&mut self) {
        for server in &self.all {
            self.balancer.mark_up(&server.to_string(), FIXED_TIME);
        }
    }

    /// Returns a random server other than `last`, for a probe. Returns `None` if there is no other server.
    pub fn another(&mut self, last: &Address) -> Option<Address> {
        let others: Vec<&Address> = self.all.iter().filter(|server| *server != last).collect();
        if others.is_empty() {
            return None;
        }
        let index = self.random.random_range(0..others.len());
        Some(others[index].clone())
    }

    /// Returns all servers other than `first`, in random order.
    pub fn others(&mut self, first: &Address) -> Vec<Address> {
        let mut others: Vec<Address> = self.all.iter().filter(|server| *server != first).cloned().collect();
        others.shuffle(&mut self.random);
        others
    }

    /// Makes `server` the next one to try.
    pub fn prefer(&mut self, server: Address) {
        self.preferred.push(server);
    }

    /// Tries all other servers before this one.
    pub fn avoid(&mut self, server: &Address) {
        self.balancer.mark_down(&server.to_string());
    }

    /// Returns whether a full round of attempts has just failed.
    pub fn is_round_over(&self) -> bool {
        self.tries > 0 && self.tries.is_multiple_of(self.all.len())
    }

    /// Records that the last attempt succeeded.
    pub fn on_connected(&mut self) {
        self.preferred.clear();
        self.tries = 0;
        self.begin_round();
    }

    /// Replaces the server list. Returns whether the client should disconnect from its current server.
    ///
    /// The probabilities are ZooKeeper's. There were `old` servers and are now `new`, of which `kept` are in both
    /// lists. If the client's server remains in a longer list, the client moves to an added server with probability
    /// `1 - old / new`. If its server is removed and the list has not grown, it moves to a kept server with probability
    /// `kept * (old - new) / (new * (old - kept))`, and otherwise to an added one.
    #[expect(clippy::cast_precision_loss, reason = "lists are short")]
    pub fn replace(&mut self, servers: Vec<Address>, current: Option<&Address>) -> bool {
        let next = Servers::new(servers, self.policy, self.random.next_u64());
        let previous = std::mem::replace(self, next);
        let Some(current) = current else { return false };

        let mut all = self.all.clone();
        all.shuffle(&mut self.random);
        let (kept, added): (Vec<_>, Vec<_>) = all.into_iter().partition(|server| previous.all.contains(server));

        let old_count = previous.count() as f64;
        let new_count = self.count() as f64;
        let kept_count = kept.len() as f64;
        let has_grown = new_count > old_count;

        let mut prefers_kept = false;
        if kept.contains(current) {
            let moves = has_grown && self.random.random_bool(1.0 - old_count / new_count);
            if !moves {
                return false;
            }
        } else if !has_grown {
            // The removed server was in the old list, so `kept_count < old_count` and the divisor is not zero.
            let probability = kept_count * (old_count - new_count) / (new_count * (old_count - kept_count));
            prefers_kept = self.random.random_bool(probability.clamp(0.0, 1.0));
        }

        // Servers are popped from the end.
        self.preferred = if prefers_kept {
            [added, kept].concat()
        } else {
            [kept, added].concat()
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const CLIENTS: u32 = 20_000;

    fn servers(numbers: std::ops::Range<u16>) -> Vec<Address> {
        numbers.map(|port| Address { host: "a".into(), port }).collect()
    }

    #[test]
    fn all_are_tried_before_one_is_tried_again() {
        let mut list = Servers::new(servers(0..5), Policy::Random, 1);
        assert!(!list.is_round_over());

        let mut tried: Vec<Address> = (0..5).map(|_| list.next_try()).collect();
        assert!(list.is_round_over());

        tried.sort();
        assert_eq!(tried, servers(0..5));

        list.next_try();
        list.on_connected();
        assert!(!list.is_round_over());
    }

    /// Returns the number of clients on each server after the list changes, and how many clients moved.
    fn spread(before: std::ops::Range<u16>, after: std::ops::Range<u16>) -> (BTreeMap<u16, u32>, u32) {
        let mut clients = BTreeMap::new();
        let mut moved = 0;
        for seed in 0..u64::from(CLIENTS) {
            let mut list = Servers::new(servers(before.clone()), Policy::Random, seed);
            let mut current = list.next_try();
            list.on_connected();
            if list.replace(servers(after.clone()), Some(&current)) {
                moved += 1;
                current = list.next_try();
            }
            *clients.entry(current.port).or_default() += 1;
        }
        (clients, moved)
    }

    #[test]
    fn after_a_change_every_server_has_its_share() {
        // Only as many clients move as the balance needs: two fifths, two fifths, a third, and none.
        for (before, after, expected_moves) in [
            (0..3, 0..5, 8_000),
            (0..5, 0..3, 8_000),
            (0..3, 1..4, 6_667),
            (0..4, 0..4, 0),
        ] {
            let (clients, moved) = spread(before.clone(), after.clone());
            let share = CLIENTS / after.len() as u32;
            // The margins for chance: 5% of a server's share, and 1.5% of all clients.
            let share_margin = share / 20;
            let moves_margin = 300;
            assert_eq!(clients.len(), after.len());
            assert!(
                clients.values().all(|count| count.abs_diff(share) < share_margin),
                "{before:?} {after:?} {clients:?}"
            );
            assert!(
                moved.abs_diff(expected_moves) < moves_margin,
                "{before:?} {after:?}: {moved}"
            );
        }
    }
}
