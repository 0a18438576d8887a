//! Load balancing: chooses the backend for each request.
//!
//! The caller sets the backends with `replace` and their health with `mark`. It calls `pick` to start a request and
//! `release` when the request ends.
//!
//! Invariant: a backend that is marked down gets no requests. After it recovers, its share ramps up to its full weight
//! over [`RAMP_MS`]. The choice is deterministic, because the caller supplies the time and the random generator.
//!
//! With the hash policies, a key stays on its backend while other backends are added or removed. The `ring` module is
//! compatible with nginx and with memcached clients.

mod rebalance;
mod ring;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use ids::Millis;
use rand::{Rng, RngExt};

use ring::Ring;

/// Time for a recovered backend to ramp up to its full share, in ms.
pub const RAMP_MS: i64 = 30_000;
/// The most load that [`Policy::Bounded`] gives one backend, as a percentage of the average.
const LOAD_MAX_PERCENT: u64 = 125;
/// The share of one unit of weight, once the ramp-up is over.
const SHARE_PER_WEIGHT: u64 = 1000;
/// The health of a new backend: up for so long that it has no ramp-up.
const ALWAYS_UP: Health = Health::Up(Millis::new(i64::MIN / 2));

/// A load balancing policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Weighted round robin.
    RoundRobin,
    /// Weighted random choice.
    Random,
    /// The backend with the fewest open requests relative to its weight.
    LeastConnections,
    /// The less loaded of two random backends, relative to weight. This avoids a stampede on the least loaded one.
    TwoChoices,
    /// Consistent hashing on the key's CRC32, like nginx's `hash … consistent`.
    Crc32,
    /// Consistent hashing on the key's MD5, like memcached clients (ketama).
    Md5,
    /// Like `Crc32`, but a backend that is well above the average load is skipped for the next one on the ring.
    Bounded,
}

impl Policy {
    /// Returns whether the policy chooses by the request's key.
    fn is_hash(self) -> bool {
        matches!(self, Policy::Crc32 | Policy::Md5 | Policy::Bounded)
    }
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
        if let Some((_, policy)) = POLICIES.iter().find(|(name, _)| *name == text) {
            return Ok(*policy);
        }
        let names = POLICIES.map(|(name, _)| name);
        Err(format!("expected one of {}", names.join(", ")))
    }
}

/// The health of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// The backend has been healthy since the given time.
    Up(Millis),
    /// The backend does not respond, or is lagging.
    Down,
}

#[derive(Clone, Debug)]
struct Backend {
    /// The address, as host:port.
    name: Box<str>,
    weight: u32,
    health: Health,
    /// The number of open requests.
    open: u64,
    /// Round-robin credit. The backend that has waited longest relative to its weight has the most.
    credit: i64,
}

impl Backend {
    /// Returns the effective weight at `now`, in thousandths. It is reduced during the ramp-up.
    fn share(&self, now: Millis) -> u64 {
        let Health::Up(since) = self.health else { return 0 };
        let ramped_ms = (now.to_i64() - since.to_i64()).clamp(1, RAMP_MS).unsigned_abs();
        // Rounding up gives a backend that has just recovered a share above zero.
        let share_per_weight = (ramped_ms * SHARE_PER_WEIGHT).div_ceil(RAMP_MS.unsigned_abs());
        u64::from(self.weight) * share_per_weight
    }

    /// Returns the share after the ramp-up.
    fn full_share(&self) -> u64 {
        u64::from(self.weight) * SHARE_PER_WEIGHT
    }

    /// Returns whether this backend has fewer open requests than `other`, relative to weight.
    fn is_less_loaded(&self, other: &Backend, now: Millis) -> bool {
        // This compares `open / share` of both backends, without dividing.
        self.open * other.share(now) < other.open * self.share(now)
    }
}

/// The sums over all backends, from which [`Policy::Bounded`] derives the limit of each.
#[derive(Clone, Copy)]
struct LoadBound {
    total_open: u64,
    total_share: u64,
}

impl LoadBound {
    /// Returns whether `backend` stays within [`LOAD_MAX_PERCENT`] of its fair load with one more request.
    fn has_room(self, backend: &Backend, now: Millis) -> bool {
        let LoadBound {
            total_open,
            total_share,
        } = self;
        // The fair load is `(total_open + 1) * share / total_share`, and the limit is a percentage of it, rounded up.
        let open_max = ((total_open + 1) * backend.share(now) * LOAD_MAX_PERCENT).div_ceil(total_share * 100);
        backend.open < open_max
    }
}

/// Distributes requests over a set of weighted backends according to a [`Policy`].
#[derive(Clone, Debug)]
pub struct Balancer {
    policy: Policy,
    /// The backends, sorted by name.
    backends: Vec<Backend>,
    ring: Ring,
}

impl Balancer {
    /// Creates a balancer with no backends.
    pub fn new(policy: Policy) -> Balancer {
        Balancer {
            policy,
            backends: Vec::new(),
            ring: Ring::default(),
        }
    }

    /// Replaces the list of backends, given as names (host:port) and weights. Existing backends keep their state. New
    /// ones are up and get their full share immediately.
    pub fn replace(&mut self, list: &[(&str, u32)]) {
        let previous = std::mem::take(&mut self.backends);
        // The order of the input must not affect the choice.
        let mut list = list.to_vec();
        list.sort_unstable();
        list.dedup_by_key(|(name, _)| *name);
        for (name, weight) in list.into_iter().filter(|(_, weight)| *weight > 0) {
            let backend = match previous.binary_search_by_key(&name, |backend| &*backend.name) {
                Ok(index) => Backend {
                    weight,
                    ..previous[index].clone()
                },
                Err(_) => Backend {
                    name: name.into(),
                    weight,
                    health: ALWAYS_UP,
                    open: 0,
                    credit: 0,
                },
            };
            self.backends.push(backend);
        }

        // Rebuild the ring for the new backends.
        self.set_policy(self.policy);
    }

    /// Changes the policy. The backends keep their state.
    pub fn set_policy(&mut self, policy: Policy) {
        let list = self.backends.iter().map(|backend| (&*backend.name, backend.weight));
        self.policy = policy;
        self.ring = match policy {
            Policy::Crc32 | Policy::Bounded => Ring::crc32(list),
            Policy::Md5 => Ring::md5(list),
            Policy::RoundRobin | Policy::Random | Policy::LeastConnections | Policy::TwoChoices => Ring::default(),
        };
    }

    /// Sets the health of a backend. Marking a healthy backend as up does not restart its ramp-up.
    pub fn mark(&mut self, name: &str, is_up: bool, now: Millis) {
        if is_up {
            self.mark_up(name, now);
        } else {
            self.mark_down(name);
        }
    }

    /// Marks a backend as up. Its ramp-up starts only if it was down.
    pub(crate) fn mark_up(&mut self, name: &str, now: Millis) {
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            if backend.health == Health::Down {
                backend.health = Health::Up(now);
            }
        }
    }

    /// Marks a backend as down.
    pub(crate) fn mark_down(&mut self, name: &str) {
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            backend.health = Health::Down;
        }
    }

    /// Chooses the backend for the next request and counts that request as open. Only the hash policies use `key`.
    /// Returns `None` if no backend is up.
    pub fn pick(&mut self, key: &[u8], now: Millis, random: &mut impl Rng) -> Option<&str> {
        let index = self.choose(key, now, random)?;
        Some(self.open_request(index))
    }

    /// Like [`pick`](Balancer::pick), but treats the backends that are not allowed as down.
    pub fn pick_among(
        &mut self,
        key: &[u8],
        now: Millis,
        random: &mut impl Rng,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Option<&str> {
        let index = self.restricted(is_allowed, |balancer| balancer.choose(key, now, random))?;
        Some(self.open_request(index))
    }

    /// Counts a request as open on a backend that the caller has chosen.
    pub fn acquire(&mut self, name: &str) {
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            backend.open += 1;
        }
    }

    /// Records that a request to the named backend has ended.
    pub fn release(&mut self, name: &str) {
        if let Some(backend) = self.backends.iter_mut().find(|backend| *backend.name == *name) {
            backend.open = backend.open.saturating_sub(1);
        }
    }

    fn choose(&mut self, key: &[u8], now: Millis, random: &mut impl Rng) -> Option<usize> {
        match self.policy {
            Policy::RoundRobin => self.next_round_robin(now),
            Policy::Random => self.draw(now, random, None),
            Policy::LeastConnections => self.least_loaded(now, random),
            Policy::TwoChoices => self.better_of_two(now, random),
            Policy::Crc32 | Policy::Md5 | Policy::Bounded => self.by_key(key, now),
        }
    }

    fn open_request(&mut self, index: usize) -> &str {
        self.backends[index].open += 1;
        &self.backends[index].name
    }

    /// Calls `act` while the backends that are not allowed count as down.
    fn restricted<T>(&mut self, is_allowed: impl Fn(&str) -> bool, act: impl FnOnce(&mut Balancer) -> T) -> T {
        let health: Vec<Health> = self.backends.iter().map(|backend| backend.health).collect();
        for backend in self.backends.iter_mut().filter(|backend| !is_allowed(&backend.name)) {
            backend.health = Health::Down;
        }
        let result = act(self);
        for (backend, health) in self.backends.iter_mut().zip(health) {
            backend.health = health;
        }
        result
    }

    /// Smooth weighted round robin. Every backend earns its share as credit, and the one with the most credit is chosen
    /// and charged the total. A heavier backend is chosen more often, interleaved with the others.
    fn next_round_robin(&mut self, now: Millis) -> Option<usize> {
        let mut total = 0;
        for backend in &mut self.backends {
            let share = backend.share(now).cast_signed();
            backend.credit += share;
            total += share;
        }

        let up = self
            .backends
            .iter()
            .enumerate()
            .filter(|(_, backend)| backend.share(now) > 0);
        // On a tie, choose the first.
        let (index, _) = up.rev().max_by_key(|(_, backend)| backend.credit)?;
        self.backends[index].credit -= total;
        Some(index)
    }

    /// Chooses a backend other than `excluded` at random, by weight.
    fn draw(&self, now: Millis, random: &mut impl Rng, excluded: Option<usize>) -> Option<usize> {
        let share = |index: usize| {
            if Some(index) == excluded {
                0
            } else {
                self.backends[index].share(now)
            }
        };
        let total: u64 = (0..self.backends.len()).map(share).sum();
        if total == 0 {
            return None;
        }

        let mut drawn = random.random_range(0..total);
        for index in 0..self.backends.len() {
            match drawn.checked_sub(share(index)) {
                Some(rest) => drawn = rest,
                None => return Some(index),
            }
        }
        None
    }

    /// Chooses the less loaded of two random backends.
    fn better_of_two(&self, now: Millis, random: &mut impl Rng) -> Option<usize> {
        let first = self.draw(now, random, None)?;
        let second = self.draw(now, random, Some(first)).unwrap_or(first);
        if self.backends[second].is_less_loaded(&self.backends[first], now) {
            Some(second)
        } else {
            Some(first)
        }
    }

    /// Chooses the least loaded backend. Ties are broken at random.
    fn least_loaded(&self, now: Millis, random: &mut impl Rng) -> Option<usize> {
        let mut best = self.draw(now, random, None)?;
        for (index, backend) in self.backends.iter().enumerate() {
            if backend.share(now) > 0 && backend.is_less_loaded(&self.backends[best], now) {
                best = index;
            }
        }
        Some(best)
    }

    /// Returns whether a backend takes a key that the ring assigns to it.
    fn may_take(&self, index: usize, key: &[u8], now: Millis, bound: Option<LoadBound>) -> bool {
        let backend = &self.backends[index];
        let share = backend.share(now);
        if share == 0 {
            return false;
        }

        // A recovering backend regains its keys gradually, and keeps each key once it has it. For that, each key has a
        // fixed pseudo-random rank below 2^32. The backend takes the key once `key_rank / 2^32 < share / full_share`,
        // which is multiplied out below to avoid divisions.
        let key_rank = u64::from(crc32fast::hash(key).rotate_left(16));
        let has_regained_key = key_rank * backend.full_share() < share << 32;
        has_regained_key && bound.is_none_or(|bound| bound.has_room(backend, now))
    }

    /// Returns the bound on each backend's load, if the policy has one.
    fn load_bound(&self, now: Millis) -> Option<LoadBound> {
        (self.policy == Policy::Bounded).then(|| LoadBound {
            total_open: self.backends.iter().map(|backend| backend.open).sum(),
            total_share: self.backends.iter().map(|backend| backend.share(now)).sum(),
        })
    }

    /// Chooses the first backend on the ring that takes `key`.
    fn by_key(&self, key: &[u8], now: Millis) -> Option<usize> {
        let bound = self.load_bound(now);
        let in_order = || self.ring.backends_for(key);
        if let Some(index) = in_order().find(|index| self.may_take(*index, key, now, bound)) {
            return Some(index);
        }
        // If no backend qualifies because all are ramping up, use the first that is up.
        in_order().find(|index| self.backends[*index].share(now) > 0)
    }
}
