//! Which server a client connects to next.
//!
//! Flow       `next_try` for each try, `on_connected` when one has worked;  `replace` when the list has changed.
//! Invariant  every server is tried before one is tried again. By default chance decides, for each client by itself, so that they
//!            spread evenly; when the list changes just so many move that they do again.
//! Absent     the pause between tries, and looking names up.

use ids::Millis;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};

use crate::balance::{Balancer, Policy};
use crate::connect_string::Address;

/// Nobody comes back gently here: a server that was tried is as good as the others in the next round.
const ALWAYS: Millis = Millis::new(0);

/// See the head of the file.
#[derive(Clone, Debug)]
pub struct Servers {
    all: Vec<Address>,
    policy: Policy,
    /// Those that were tried in this round are marked down.
    balancer: Balancer,
    /// What hashes choose by, and where chance comes from.
    seed: u64,
    random: SmallRng,
    /// To be tried before the others.
    first: Vec<Address>,
    /// Tries since the last that worked.
    tries: usize,
}

impl Servers {
    /// With [`Policy::Random`] clients spread evenly, each for itself; hashes give the same server to the same seed.
    ///
    /// # Panics
    /// Without one.
    pub fn new(mut servers: Vec<Address>, policy: Policy, seed: u64) -> Servers {
        assert!(!servers.is_empty(), "a client needs a server");
        servers.sort();
        servers.dedup();
        let mut balancer = Balancer::new(policy);
        let names: Vec<String> = servers.iter().map(Address::to_string).collect();
        balancer.replace(&names.iter().map(|name| (name.as_str(), 1)).collect::<Vec<_>>());
        let random = SmallRng::seed_from_u64(seed);
        Servers { all: servers, policy, balancer, seed, random, first: Vec::new(), tries: 0 }
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// The server for the next try.
    pub fn next_try(&mut self) -> Address {
        self.tries += 1;
        let server = self.first.pop().or_else(|| self.pick()).unwrap_or_else(|| {
            self.begin_round();
            self.pick().expect("there is one")
        });
        self.balancer.mark(&server.to_string(), false, ALWAYS);
        server
    }

    fn pick(&mut self) -> Option<Address> {
        let name = self.balancer.pick(&self.seed.to_le_bytes(), ALWAYS, &mut self.random)?.to_owned();
        self.balancer.release(&name);
        self.all.iter().find(|server| server.to_string() == name).cloned()
    }

    fn begin_round(&mut self) {
        self.all.iter().for_each(|server| self.balancer.mark(&server.to_string(), true, ALWAYS));
    }

    /// Another than the last that was tried, to be looked at only. `None` if there is none.
    pub fn another(&mut self, last: &Address) -> Option<Address> {
        let others: Vec<&Address> = self.all.iter().filter(|server| *server != last).collect();
        (!others.is_empty()).then(|| others[self.random.random_range(0..others.len())].clone())
    }

    /// The next one to be tried.
    pub fn prefer(&mut self, server: Address) {
        self.first.push(server);
    }

    /// Tries all other servers before this one.
    pub fn avoid(&mut self, server: &Address) {
        self.balancer.mark(&server.to_string(), false, ALWAYS);
    }

    /// Whether all have been tried in vain.
    pub fn is_round_over(&self) -> bool {
        self.tries > 0 && self.tries.is_multiple_of(self.all.len())
    }

    /// The last one serves.
    pub fn on_connected(&mut self) {
        self.first.clear();
        self.tries = 0;
        self.begin_round();
    }

    /// Takes another list. Says whether the client should leave the server that it has.
    ///
    /// The probabilities are ZooKeeper's: with S servers before and T now, a client whose server stays moves to a new one
    /// with probability 1 − S/T; one whose server goes moves to one that stays with o(S − T) / T(S − o), of which there are o.
    #[expect(clippy::cast_precision_loss, reason = "lists are short")]
    pub fn replace(&mut self, servers: Vec<Address>, present: Option<&Address>) -> bool {
        let next = Servers::new(servers, self.policy, self.random.next_u64());
        let before = std::mem::replace(self, next);
        let random = &mut self.random;
        let Some(present) = present else { return false };
        let mut all = self.all.clone();
        all.shuffle(random);
        let (stay, come): (Vec<_>, Vec<_>) = all.into_iter().partition(|server| before.all.contains(server));
        let (was, is, staying) = (before.count() as f64, self.all.len() as f64, stay.len() as f64);
        let is_there = stay.contains(present);
        let (leaves, to_new) = match (is > was, is_there) {
            (true, true) => (random.random_bool(1.0 - was / is), true),
            (false, true) => (false, false),
            (true, false) => (true, true),
            // The server that goes was there, so that not all stay.
            (false, false) => {
                (true, !random.random_bool((staying * (was - is) / (is * (was - staying))).clamp(0.0, 1.0)))
            }
        };
        if leaves {
            let (then, first) = if to_new { (stay, come) } else { (come, stay) };
            // Taken from the end.
            self.first = then.into_iter().chain(first).collect();
        }
        leaves
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn servers(numbers: std::ops::Range<u16>) -> Vec<Address> {
        numbers.map(|port| Address { host: "a".into(), port }).collect()
    }

    #[test]
    fn all_are_tried_before_one_is_tried_again() {
        let mut all = Servers::new(servers(0..5), Policy::Random, 1);
        assert!(!all.is_round_over());
        let mut tried: Vec<Address> = (0..5).map(|_| all.next_try()).collect();
        assert!(all.is_round_over());
        tried.sort();
        assert_eq!(tried, servers(0..5));
        all.next_try();
        all.on_connected();
        assert!(!all.is_round_over());
    }

    /// Clients of each server after a change, and how many have moved.
    fn spread(before: std::ops::Range<u16>, after: std::ops::Range<u16>) -> (BTreeMap<u16, u32>, u32) {
        let (mut clients, mut moved) = (BTreeMap::new(), 0);
        for seed in 0..20_000 {
            let mut all = Servers::new(servers(before.clone()), Policy::Random, seed);
            let mut present = all.next_try();
            all.on_connected();
            if all.replace(servers(after.clone()), Some(&present)) {
                moved += 1;
                present = all.next_try();
            }
            *clients.entry(present.port).or_default() += 1;
        }
        (clients, moved)
    }

    #[test]
    fn after_a_change_every_server_has_its_share() {
        for (before, after, moving) in [(0..3, 0..5, 8_000), (0..5, 0..3, 8_000), (0..3, 1..4, 6_667), (0..4, 0..4, 0)]
        {
            let (clients, moved) = spread(before.clone(), after.clone());
            let share = 20_000 / after.len() as u32;
            assert_eq!(clients.len(), after.len());
            assert!(
                clients.values().all(|count| count.abs_diff(share) < share / 20),
                "{before:?} {after:?} {clients:?}"
            );
            assert!(moved.abs_diff(moving) < 300, "{before:?} {after:?}: {moved}");
        }
    }
}
