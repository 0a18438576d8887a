//! Chooses where a long-lived request, such as a session, should move after the backends have changed.
//!
//! Invariant: while the backends stay the same, the moves come to an end. A ramp-up limits the moves to a backend, but
//! moves nothing away from it.

use ids::Millis;

use super::{Balancer, Health, Policy};

/// By how much a backend's load must exceed another's, in percent, before requests move between them.
const TOLERANCE_PERCENT: u64 = 4;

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
        let (to, is_better) = if matches!(self.policy, Policy::Crc32 | Policy::Md5 | Policy::Bounded) {
            let to = self.restricted(is_other, |balancer| balancer.by_key(key, now))?;
            let preferred = self
                .ring
                .backends_for(key)
                .into_iter()
                .find(|at| [from, to].contains(at));
            (to, preferred == Some(to) && self.may_take(to, key, now))
        } else {
            let others = (0..self.backends.len()).filter(|at| is_other(&self.backends[*at].name));
            let (load, to) = others
                .filter_map(|at| Some((self.load_with_one_more(at, now)?, at)))
                .min()?;
            let from = &self.backends[from];
            (
                to,
                load * (100 + TOLERANCE_PERCENT) < load_of(from.open, u64::from(from.weight) * 1000)? * 100,
            )
        };
        (is_better || self.backends[from].health == Health::Down).then_some(&self.backends[to].name)
    }

    fn load_with_one_more(&self, at: usize, now: Millis) -> Option<u64> {
        load_of(self.backends[at].open + 1, self.backends[at].share(now))
    }
}

/// Returns the open requests per share, as a fixed-point number. `None` for a backend that is down.
fn load_of(open: u64, share: u64) -> Option<u64> {
    (open << 32).checked_div(share)
}
