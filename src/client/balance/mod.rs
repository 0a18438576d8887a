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
        let known = POLICIES
            .iter()
            .find(|(name, _)| *name == text)
            .map(|(_, policy)| *policy);
        known.ok_or_else(|| format!("expected one of {}", POLICIES.map(|(name, _)| name).join(", ")))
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
    open: u64,
    /// Round-robin credit. The backend that has waited longest relative to its weight has the most.
    credit: i64,
}

impl Backend {
    /// Returns the effective weight at `now`, in thousandths. It is reduced during the ramp-up.
    fn share(&self, now: Millis) -> u64 {
        let ready = match self.health {
            Health::Down => 0,
            Health::Up(since) => (now.to_i64() - since.to_i64()).clamp(1, RAMP_MS).unsigned_abs(),
        };
        u64::from(self.weight) * (ready * 1000).div_ceil(RAMP_MS.unsigned_abs())
    }

    /// Returns whether this backend has fewer open requests than `other`, relative to weight.
    fn is_less_loaded(&self, other: &Backend, now: Millis) -> bool {
        self.open * other.share(now) < other.open * self.share(now)
    }
}

/// Distributes requests over a set of weighted backends according to a [`Policy`].
#[derive(Clone, Debug)]
pub struct Balancer {
    policy: Policy,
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
        let mut before = std::mem::take(&mut self.backends);
        // The order of the input must not affect the choice.
        let mut list = list.to_vec();
        list.sort_unstable();
        list.dedup_by_key(|(name, _)| *name);
        for (name, weight) in list.into_iter().filter(|(_, weight)| *weight > 0) {
            let known = before
                .iter()
                .position(|backend| *backend.name == *name)
                .map(|at| before.swap_remove(at));
            let new = || Backend {
                name: name.into(),
                weight,
                health: Health::Up(Millis::new(i64::MIN / 2)),
                open: 0,
                credit: 0,
            };
            self.backends.push(Backend {
                weight,
                ..known.unwrap_or_else(new)
            });
        }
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
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            backend.health = match backend.health {
                _ if !is_up => Health::Down,
                Health::Down => Health::Up(now),
                up => up,
            };
        }
    }

    /// Chooses the backend for the next request and counts that request as open. Only the hash policies use `key`.
    /// Returns `None` if no backend is up.
    pub fn pick(&mut self, key: &[u8], now: Millis, random: &mut impl Rng) -> Option<&str> {
        let at = self.choose(key, now, random)?;
        Some(self.open_request(at))
    }

    /// Like [`pick`](Balancer::pick), but treats the backends that are not allowed as down.
    pub fn pick_among(
        &mut self,
        key: &[u8],
        now: Millis,
        random: &mut impl Rng,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Option<&str> {
        let at = self.restricted(is_allowed, |balancer| balancer.choose(key, now, random))?;
        Some(self.open_request(at))
    }

    /// Counts a request as open on a backend that the caller has chosen.
    pub fn acquire(&mut self, name: &str) {
        for backend in self.backends.iter_mut().filter(|backend| *backend.name == *name) {
            backend.open += 1;
        }
    }

    /// Records that a request to the named backend has ended.
    pub fn release(&mut self, name: &str) {
        let found = self.backends.iter_mut().find(|backend| *backend.name == *name);
        for backend in found {
            backend.open = backend.open.saturating_sub(1);
        }
    }

    fn choose(&mut self, key: &[u8], now: Millis, random: &mut impl Rng) -> Option<usize> {
        match self.policy {
            Policy::RoundRobin => self.next_round_robin(now),
            Policy::Random => self.draw(now, random, None),
            Policy::LeastConnections => self.least_loaded(now, random),
            Policy::TwoChoices => {
                let one = self.draw(now, random, None)?;
                let other = self.draw(now, random, Some(one)).unwrap_or(one);
                Some(if self.backends[other].is_less_loaded(&self.backends[one], now) {
                    other
                } else {
                    one
                })
            }
            Policy::Crc32 | Policy::Md5 | Policy::Bounded => self.by_key(key, now),
        }
    }

    fn open_request(&mut self, at: usize) -> &str {
        self.backends[at].open += 1;
        &self.backends[at].name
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
        let able = self
            .backends
            .iter()
            .enumerate()
            .filter(|(_, backend)| backend.share(now) > 0);
        // On a tie, choose the first.
        let (at, _) = able.rev().max_by_key(|(_, backend)| backend.credit)?;
        self.backends[at].credit -= total;
        Some(at)
    }

    /// Chooses a backend at random by weight, excluding `other`.
    fn draw(&self, now: Millis, random: &mut impl Rng, other: Option<usize>) -> Option<usize> {
        let share = |at: usize| {
            if Some(at) == other {
                0
            } else {
                self.backends[at].share(now)
            }
        };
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

    /// Chooses the least loaded backend. Ties are broken at random.
    fn least_loaded(&self, now: Millis, random: &mut impl Rng) -> Option<usize> {
        let first = self.draw(now, random, None)?;
        let able = (0..self.backends.len()).filter(|at| self.backends[*at].share(now) > 0);
        Some(able.fold(first, |best, at| {
            if self.backends[at].is_less_loaded(&self.backends[best], now) {
                at
            } else {
                best
            }
        }))
    }

    /// Returns whether a backend takes a key that the ring assigns to it.
    fn may_take(&self, at: usize, key: &[u8], now: Millis) -> bool {
        let backend = &self.backends[at];
        let share = backend.share(now);
        let full = u64::from(backend.weight) * 1000;
        // A recovering backend regains its keys gradually, and keeps each key once it has it.
        let is_back = share > 0 && u64::from(crc32fast::hash(key).rotate_left(16)) * full < share << 32;
        let has_room = || {
            let open: u64 = self.backends.iter().map(|backend| backend.open).sum();
            let total: u64 = self.backends.iter().map(|backend| backend.share(now)).sum();
            backend.open < ((open + 1) * share * LOAD_MAX_PERCENT).div_ceil(total * 100)
        };
        is_back && (self.policy != Policy::Bounded || has_room())
    }

    fn by_key(&self, key: &[u8], now: Millis) -> Option<usize> {
        let in_order = self.ring.backends_for(key);
        let mut able = in_order.iter().copied().filter(|at| self.may_take(*at, key, now));
        // If no backend qualifies because all are ramping up, use the first that is up.
        able.next()
            .or_else(|| in_order.into_iter().find(|at| self.backends[*at].share(now) > 0))
    }
}
