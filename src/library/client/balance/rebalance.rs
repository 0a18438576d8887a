//! Chooses where a long-lived request, such as a session, should move after the backends have changed.
//!
//! Invariant: while the backends stay the same, the moves come to an end. A ramp-up limits the moves to a backend, but
//! moves nothing away from it.

use ids::Millis;

use super::{Balancer, Health};

/// By how much a backend's load must exceed another's, in percent, before requests move between them.
const TOLERANCE_PERCENT: u64 = 4;

/// The best other backend for a request.
struct Candidate {
    /// The backend's index.
    to: usize,
    /// Whether it is better than the request's current backend, even if that is up.
    is_better: bool,
}

impl Balancer {
    /// Returns the allowed backend to which a request that is open on `from` should move, if any. The hash policies
    /// return a key to its own backend, and the others even out the number of open requests relative to weight.
    pub fn move_target(
        &mut self,
        from: &str,
        key: &[u8],
        now: Millis,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Option<&str> {
        let is_other = |name: &str| name != from && is_allowed(name);
        let from = self.backends.iter().position(|backend| *backend.name == *from)?;

        let Candidate { to, is_better } = if self.policy.is_hash() {
            self.candidate_by_key(from, key, now, is_other)?
        } else {
            self.candidate_by_load(from, now, is_other)?
        };
        let should_move = is_better || self.backends[from].health == Health::Down;
        should_move.then_some(&self.backends[to].name)
    }

    /// Returns the allowed backend that would get `key`. It is better if it comes before `from` on the ring.
    fn candidate_by_key(
        &mut self,
        from: usize,
        key: &[u8],
        now: Millis,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Option<Candidate> {
        let to = self.restricted(is_allowed, |balancer| balancer.by_key(key, now))?;
        let preferred = self.ring.backends_for(key).find(|index| [from, to].contains(index));
        let is_better = preferred == Some(to) && self.may_take(to, key, now, self.load_bound(now));
        Some(Candidate { to, is_better })
    }

    /// Returns the allowed backend that would have the least load. It is better if that is clearly below the load of
    /// `from`.
    fn candidate_by_load(&self, from: usize, now: Millis, is_allowed: impl Fn(&str) -> bool) -> Option<Candidate> {
        let allowed = (0..self.backends.len()).filter(|index| is_allowed(&self.backends[*index].name));
        let loads = allowed.filter_map(|index| Some((self.load_with_one_more(index, now)?, index)));
        let (target_load, to) = loads.min()?;

        let source = &self.backends[from];
        let source_load = load_of(source.open, source.full_share())?;
        let is_better = target_load * (100 + TOLERANCE_PERCENT) < source_load * 100;
        Some(Candidate { to, is_better })
    }

    fn load_with_one_more(&self, index: usize, now: Millis) -> Option<u64> {
        let backend = &self.backends[index];
        load_of(backend.open + 1, backend.share(now))
    }
}

/// Returns the open requests per share, as a fixed-point number. `None` for a backend that is down.
fn load_of(open: u64, share: u64) -> Option<u64> {
    (open << 32).checked_div(share)
}
