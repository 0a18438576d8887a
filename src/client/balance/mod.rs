//! Which of several backends gets the next request.
//!
//! Flow       `replace` (who is there) and `mark` (who is well) -> `pick` for each request -> `release` when it is over.
//! Invariant  who is marked down gets nothing, and comes back gently: in [`RAMP_MS`] his share grows to the full one. The same
//!            arguments lead to the same choice: time and chance are the caller's.
//! Hashes     a key stays with its backend while others come and go; `ring` has the ways of nginx and memcached's clients.

mod ring;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use ids::Millis;
use rand::{Rng, RngExt};

use ring::Ring;

/// How long a backend that comes back takes until it has its full share again, ms.
pub const RAMP_MS: i64 = 30_000;
/// With a bounded load a backend has at most so many hundredths of the average.
const LOAD_MAX_PERCENT: u64 = 125;

/// How one chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// One after the other, by weight.
    RoundRobin,
    /// Any, by weight.
    Random,
    /// The one with the fewest open requests for its weight.
    LeastConnections,
    /// Of two random ones the one with fewer open requests for its weight: without a herd on the emptiest.
    TwoChoices,
    /// By the key's CRC32, as nginx's `hash … consistent`.
    Crc32,
    /// By the key's MD5, as memcached's clients do it (ketama).
    Md5,
    /// As `Crc32`, but nobody gets much more than the average: then the next on the ring.
    Bounded,
}

/// The policies by name.
pub const POLICIES: [(&str, Policy); 7] = [
    ("round-robin", Policy::RoundRobin),
    ("random", Policy::Random),
    ("least-connections", Policy::LeastConnections),
    ("two-choices", Policy::TwoChoices),
    ("crc32", Policy::Crc32),
    ("md5", Policy::Md5),
    ("bounded", Policy::Bounded),
];

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Policy, String> {
        let known = POLICIES.iter().find(|(name, _)| *name == text).map(|(_, policy)| *policy);
        known.ok_or_else(|| format!("expected one of {}", POLICIES.map(|(name, _)| name).join(", ")))
    }
}

/// How a backend is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It answers, and has since then.
    Up(Millis),
    /// It does not, or it lags behind.
    Down,
}

#[derive(Clone, Debug)]
struct Backend {
    /// As host:port.
    name: Box<str>,
    weight: u32,
    health: Health,
    open: u64,
    /// For the round: who has waited longest for its weight.
    credit: i64,
}

impl Backend {
    /// In thousandths of its weight, what it may have now.
    fn share(&self, now: Millis) -> u64 {
        let ready = match self.health {
            Health::Down => 0,
            Health::Up(since) => (now.to_i64() - since.to_i64()).clamp(1, RAMP_MS).unsigned_abs(),
        };
        u64::from(self.weight) * (ready * 1000).div_ceil(RAMP_MS.unsigned_abs())
    }

    /// Whether it has fewer open requests for its weight.
    fn is_freer(&self, other: &Backend, now: Millis) -> bool {
        self.open * other.share(now) < other.open * self.share(now)
    }
}

/// See the head of the file.
#[derive(Clone, Debug)]
pub struct Balancer {
    policy: Policy,
    backends: Vec<Backend>,
    ring: Ring,
}

impl Balancer {
    /// Without a backend.
    pub fn new(policy: Policy) -> Balancer {
        Balancer { policy, backends: Vec::new(), ring: Ring::default() }
    }

    /// Takes another list of names (host:port) and weights. Who stays is as before; who comes is up, with its full share at once.
    pub fn replace(&mut self, list: &[(&str, u32)]) {
        let mut before = std::mem::take(&mut self.backends);
        // The order in which they are found means nothing.
        let mut list = list.to_vec();
        list.sort_unstable();
        list.dedup_by_key(|(name, _)| *name);
        for (name, weight) in list.into_iter().filter(|(_, weight)| *weight > 0) {
            let known = before.iter().position(|backend| *backend.name == *name).map(|at| before.swap_remove(at));
            let new = || Backend {
                name: name.into(),
                weight,
                health: Health::Up(Millis::new(i64::MIN / 2)),
                open: 0,
                credit: 0,
            };
            self.backends.push(Backend { weight, ..known.unwrap_or_else(new) });
        }
        let list = self.backends.iter().map(|backend| (&*backend.name, backend.weight));
        self.ring = match self.policy {
            Policy::Crc32 | Policy::Bounded => Ring::crc32(list),
            Policy::Md5 => Ring::md5(list),
            Policy::RoundRobin | Policy::Random | Policy::LeastConnections | Policy::TwoChoices => Ring::default(),
        };
    }

    /// Says how a backend is. One that is up already goes on as it was.
    pub fn mark(&mut self, name: &str, is_up: bool, now: Millis) {
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            backend.health = match backend.health {
                _ if !is_up => Health::Down,
                Health::Down => Health::Up(now),
                up => up,
            };
        }
    }

    /// The backend for the next request, which is open from now on. `key` counts for hashes only. `None` when nobody is up.
    pub fn pick(&mut self, key: &[u8], now: Millis, random: &mut impl Rng) -> Option<&str> {
        let at = match self.policy {
            Policy::RoundRobin => self.next_in_turn(now),
            Policy::Random => self.draw(now, random, None),
            Policy::LeastConnections => self.freest(now, random),
            Policy::TwoChoices => {
                let one = self.draw(now, random, None)?;
                let other = self.draw(now, random, Some(one)).unwrap_or(one);
                Some(if self.backends[other].is_freer(&self.backends[one], now) { other } else { one })
            }
            Policy::Crc32 | Policy::Md5 | Policy::Bounded => self.by_key(key, now),
        }?;
        let backend = &mut self.backends[at];
        backend.open += 1;
        Some(&backend.name)
    }

    /// A request is over.
    pub fn release(&mut self, name: &str) {
        let found = self.backends.iter_mut().find(|backend| *backend.name == *name);
        found.into_iter().for_each(|backend| backend.open = backend.open.saturating_sub(1));
    }

    /// Everybody gets credit for his share, and who has most pays for all: who weighs more comes more often, but not in a row.
    fn next_in_turn(&mut self, now: Millis) -> Option<usize> {
        let mut total = 0;
        for backend in &mut self.backends {
            let share = backend.share(now).cast_signed();
            backend.credit += share;
            total += share;
        }
        let able = self.backends.iter().enumerate().filter(|(_, backend)| backend.share(now) > 0);
        // Of equals the first.
        let (at, _) = able.rev().max_by_key(|(_, backend)| backend.credit)?;
        self.backends[at].credit -= total;
        Some(at)
    }

    /// One by chance, but not `other`.
    fn draw(&self, now: Millis, random: &mut impl Rng, other: Option<usize>) -> Option<usize> {
        let share = |at: usize| if Some(at) == other { 0 } else { self.backends[at].share(now) };
        let total: u64 = (0..self.backends.len()).map(share).sum();
        let mut drawn = (total > 0).then(|| random.random_range(0..total))?;
        (0..self.backends.len()).find(|at| match drawn.checked_sub(share(*at)) {
            Some(rest) => {
                drawn = rest;
                false
            }
            None => true,
        })
    }

    /// Of equals one by chance.
    fn freest(&self, now: Millis, random: &mut impl Rng) -> Option<usize> {
        let first = self.draw(now, random, None)?;
        let able = (0..self.backends.len()).filter(|at| self.backends[*at].share(now) > 0);
        Some(able.fold(first, |best, at| if self.backends[at].is_freer(&self.backends[best], now) { at } else { best }))
    }

    fn by_key(&self, key: &[u8], now: Millis) -> Option<usize> {
        let hash = crc32fast::hash(key);
        let open: u64 = self.backends.iter().map(|backend| backend.open).sum();
        let total: u64 = self.backends.iter().map(|backend| backend.share(now)).sum();
        let may_take = |at: &usize| {
            let backend = &self.backends[*at];
            let (share, full) = (backend.share(now), u64::from(backend.weight) * 1000);
            // Who comes back gets his keys back one after the other, and each for good.
            let is_back = share > 0 && u64::from(hash.rotate_left(16)) * full < share << 32;
            let has_room = || backend.open < ((open + 1) * share * LOAD_MAX_PERCENT).div_ceil(total * 100);
            is_back && (self.policy != Policy::Bounded || has_room())
        };
        let in_order = self.ring.from(key);
        let mut able = in_order.iter().copied().filter(may_take);
        // If all are on their way back, the first of them.
        able.next().or_else(|| in_order.into_iter().find(|at| self.backends[*at].share(now) > 0))
    }
}
