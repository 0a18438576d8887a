//! Tests how requests are distributed, and which keys move when a backend is added or removed.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;

const NAMES: [&str; 5] = ["a:1", "b:1", "c:1", "d:1", "e:1"];
const PICKS: u64 = 20_000;

/// What happens to a request once its backend is picked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requests {
    StayOpen,
    EndAtOnce,
}

struct Fixture {
    balancer: Balancer,
    random: SmallRng,
    now: Millis,
}

impl Fixture {
    fn new(policy: Policy, weights: &[u32]) -> Fixture {
        let mut balancer = Balancer::new(policy);
        let list: Vec<(&str, u32)> = NAMES.into_iter().zip(weights.iter().copied()).collect();
        balancer.replace(&list);
        Fixture {
            balancer,
            random: SmallRng::seed_from_u64(7),
            now: Millis::new(1_000_000),
        }
    }

    fn pick(&mut self, key: u64) -> Option<String> {
        self.balancer
            .pick(format!("key-{key}").as_bytes(), self.now, &mut self.random)
            .map(str::to_owned)
    }

    /// Counts how often each backend is picked.
    fn spread(&mut self, requests: Requests) -> BTreeMap<String, u64> {
        let mut picked = BTreeMap::new();
        for key in 0..PICKS {
            let name = self.pick(key).expect("a backend is up");
            if requests == Requests::EndAtOnce {
                self.balancer.release(&name);
            }
            *picked.entry(name).or_default() += 1;
        }
        picked
    }

    /// Returns the backend of each key.
    fn owners(&mut self) -> Vec<String> {
        (0..PICKS).map(|key| self.pick(key).expect("a backend is up")).collect()
    }
}

/// Returns whether `found` differs from `wanted` by at most `percent`.
fn is_near(found: u64, wanted: u64, percent: u64) -> bool {
    found.abs_diff(wanted) * 100 <= wanted * percent
}

#[test]
fn requests_are_distributed_by_weight() {
    for (_, policy) in POLICIES {
        let picked = Fixture::new(policy, &[1, 1, 2]).spread(Requests::StayOpen);
        // Ring points are pseudo-random, with only 160 per unit of weight, so the tolerance is wider.
        let percent = if policy.is_hash() { 27 } else { 5 };
        for (name, share) in [("a:1", 1), ("b:1", 1), ("c:1", 2)] {
            assert!(
                is_near(picked[name], PICKS * share / 4, percent),
                "{policy:?} {picked:?}"
            );
        }
    }
}

#[test]
fn a_down_backend_gets_no_requests_and_ramps_up_after_recovery() {
    for (_, policy) in POLICIES {
        let mut fixture = Fixture::new(policy, &[1, 1, 1]);
        let before = fixture.spread(Requests::EndAtOnce)["b:1"];

        fixture.balancer.mark_down("b:1");
        assert_eq!(fixture.spread(Requests::EndAtOnce).get("b:1"), None, "{policy:?}");

        fixture.balancer.mark_up("b:1", fixture.now);
        fixture.now = fixture.now.plus(RAMP_MS / 10);
        // The policies that compare loads see only idle backends here, so they are left out.
        if policy != Policy::LeastConnections && policy != Policy::TwoChoices {
            let early = fixture.spread(Requests::EndAtOnce)["b:1"];
            // A tenth of the ramp-up has passed, and a quarter leaves room for chance.
            assert!(early > 0 && early < before / 4, "{policy:?}: {early} of {before}");
        }

        fixture.now = fixture.now.plus(RAMP_MS);
        let after_ramp_up = fixture.spread(Requests::EndAtOnce)["b:1"];
        let tolerance_percent = 6;
        assert!(is_near(after_ramp_up, before, tolerance_percent), "{policy:?}");

        for name in NAMES {
            fixture.balancer.mark_down(name);
        }
        assert_eq!(fixture.pick(1), None);
    }
}

#[test]
fn only_the_keys_of_a_removed_backend_move() {
    for policy in [Policy::Crc32, Policy::Md5] {
        let mut fixture = Fixture::new(policy, &[1; 5]);
        let before = fixture.owners();

        let remaining: Vec<(&str, u32)> = NAMES[..4].iter().map(|name| (*name, 1)).collect();
        fixture.balancer.replace(&remaining);
        let after = fixture.owners();
        assert_ne!(before, after, "{policy:?}");

        for (old_owner, new_owner) in before.iter().zip(&after) {
            if old_owner != new_owner {
                assert_eq!(old_owner, "e:1", "{policy:?}");
            }
        }

        // Marking a backend down moves the same keys as removing it, and marking it up moves them back.
        let mut marked = Fixture::new(policy, &[1; 5]);
        marked.balancer.mark_down("e:1");
        assert_eq!(marked.owners(), after);

        marked.balancer.mark_up("e:1", marked.now);
        marked.now = marked.now.plus(RAMP_MS);
        assert_eq!(marked.owners(), before);
    }
}

#[test]
fn a_bounded_load_is_bounded() {
    let mut fixture = Fixture::new(Policy::Bounded, &[1; 5]);
    // All requests use the same key and stay open.
    let mut picked: BTreeMap<String, u64> = BTreeMap::new();
    for _ in 0..1000 {
        *picked.entry(fixture.pick(1).unwrap()).or_default() += 1;
    }
    let load_max = 250; // 125% of the average of 200.
    assert!(picked.values().all(|count| *count <= load_max), "{picked:?}");
}

#[test]
fn two_choices_reduce_the_maximum_load() {
    let excess_load = |policy| {
        let picked = Fixture::new(policy, &[1; 5]).spread(Requests::StayOpen);
        picked.values().max().unwrap() - PICKS / 5
    };
    let with_two_choices = excess_load(Policy::TwoChoices);
    let at_random = excess_load(Policy::Random);
    assert!(
        with_two_choices * 5 < at_random,
        "{with_two_choices} above the average, {at_random} with one choice"
    );
}

#[test]
fn round_robin_interleaves_a_heavy_backend() {
    let mut fixture = Fixture::new(Policy::RoundRobin, &[1, 1, 2]);
    let round: Vec<String> = (0..4).map(|key| fixture.pick(key).unwrap()).collect();
    assert_eq!(round, ["c:1", "a:1", "b:1", "c:1"]);
}

#[test]
fn moves_restore_the_shares_of_a_recovered_backend_and_then_end() {
    for (_, policy) in POLICIES {
        let mut fixture = Fixture::new(policy, &[1, 1, 2]);
        fixture.balancer.mark_down(NAMES[2]);
        let mut placed: Vec<String> = (0..2_000)
            .map(|key| fixture.pick(key).expect("a backend is up"))
            .collect();

        fixture.balancer.mark_up(NAMES[2], fixture.now);
        let balancer = &mut fixture.balancer;
        let now = fixture.now.plus(RAMP_MS);
        let mut move_all = || {
            let mut moves = 0;
            for (key, name) in placed.iter_mut().enumerate() {
                let Some(to) = balancer.move_target(name, format!("key-{key}").as_bytes(), now, |_| true) else {
                    continue;
                };
                let from = std::mem::replace(name, to.to_owned());
                balancer.release(&from);
                balancer.acquire(name);
                moves += 1;
            }
            moves
        };

        let rounds_max = 5;
        let has_settled = (0..rounds_max).any(|_| move_all() == 0);
        assert!(has_settled, "{policy:?} keeps moving");

        // The backend has half of the total weight, so it should get about 1,000 of the 2,000 keys.
        let share = placed.iter().filter(|name| *name == NAMES[2]).count();
        assert!((850..=1_150).contains(&share), "{policy:?} gave the backend {share}");
    }
}

#[test]
fn nothing_moves_to_a_backend_that_is_not_allowed() {
    for (_, policy) in POLICIES {
        let Fixture {
            mut balancer,
            mut random,
            now,
        } = Fixture::new(policy, &[1, 1, 1]);
        assert_eq!(
            balancer.pick_among(b"key", now, &mut random, |name| name == NAMES[1]),
            Some(NAMES[1])
        );

        balancer.mark_down(NAMES[1]);
        assert_eq!(
            balancer.move_target(NAMES[1], b"key", now, |name| name == NAMES[2]),
            Some(NAMES[2])
        );
        assert_eq!(balancer.move_target(NAMES[1], b"key", now, |_| false), None);
    }
}
