//! Tests how requests are distributed, and which keys move when a backend is added or removed.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;

const NAMES: [&str; 5] = ["a:1", "b:1", "c:1", "d:1", "e:1"];
const PICKS: u64 = 20_000;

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

    /// Counts how often each backend is picked. Requests are released immediately unless `stay` is set.
    fn spread(&mut self, stay: bool) -> BTreeMap<String, u64> {
        let mut picked = BTreeMap::new();
        for key in 0..PICKS {
            let name = self.pick(key).expect("a backend is up");
            if !stay {
                self.balancer.release(&name);
            }
            *picked.entry(name).or_default() += 1;
        }
        picked
    }

    fn owners(&mut self) -> Vec<String> {
        (0..PICKS).map(|key| self.pick(key).expect("a backend is up")).collect()
    }
}

fn every_policy(check: impl Fn(Policy)) {
    for (_, policy) in POLICIES.iter() {
        check(*policy);
    }
}

fn is_near(found: u64, wanted: u64, percent: u64) -> bool {
    found.abs_diff(wanted) * 100 <= wanted * percent
}

#[test]
fn requests_are_distributed_by_weight() {
    every_policy(|policy| {
        let picked = Fixture::new(policy, &[1, 1, 2]).spread(true);
        // Ring points are pseudo-random, with only 160 per unit of weight, so the tolerance is wider.
        let percent = if matches!(policy, Policy::Crc32 | Policy::Md5 | Policy::Bounded) {
            27
        } else {
            5
        };
        for (name, share) in [("a:1", 1), ("b:1", 1), ("c:1", 2)] {
            assert!(
                is_near(picked[name], PICKS * share / 4, percent),
                "{policy:?} {picked:?}"
            );
        }
    });
}

#[test]
fn a_down_backend_gets_no_requests_and_ramps_up_after_recovery() {
    every_policy(|policy| {
        let mut bench = Fixture::new(policy, &[1, 1, 1]);
        let before = bench.spread(false)["b:1"];
        bench.balancer.mark("b:1", false, bench.now);
        assert_eq!(bench.spread(false).get("b:1"), None, "{policy:?}");
        bench.balancer.mark("b:1", true, bench.now);
        bench.now = bench.now.plus(RAMP_MS / 10);
        if policy != Policy::LeastConnections && policy != Policy::TwoChoices {
            let early = bench.spread(false)["b:1"];
            assert!(early > 0 && early < before / 4, "{policy:?}: {early} of {before}");
        }
        bench.now = bench.now.plus(RAMP_MS);
        assert!(is_near(bench.spread(false)["b:1"], before, 6), "{policy:?}");
        for name in NAMES.iter() {
            bench.balancer.mark(name, false, bench.now);
        }
        assert_eq!(bench.pick(1), None);
    });
}

#[test]
fn only_the_keys_of_a_removed_backend_move() {
    for policy in [Policy::Crc32, Policy::Md5] {
        let mut bench = Fixture::new(policy, &[1; 5]);
        let before = bench.owners();
        bench
            .balancer
            .replace(&NAMES[..4].iter().map(|name| (*name, 1)).collect::<Vec<_>>());
        let after = bench.owners();
        let moved = before.iter().zip(&after).filter(|(before, after)| before != after);
        let mut others = 0;
        let mut own = 0;
        for (before, _) in moved {
            if before == "e:1" { own += 1 } else { others += 1 }
        }
        assert!(own > 0 && others == 0, "{policy:?}: {own} and {others}");
        // Marking a backend down moves the same keys as removing it, and marking it up moves them back.
        let mut marked = Fixture::new(policy, &[1; 5]);
        marked.balancer.mark("e:1", false, marked.now);
        assert_eq!(marked.owners(), after);
        marked.balancer.mark("e:1", true, marked.now);
        marked.now = marked.now.plus(RAMP_MS);
        assert_eq!(marked.owners(), before);
    }
}

#[test]
fn a_bounded_load_is_bounded() {
    let mut bench = Fixture::new(Policy::Bounded, &[1; 5]);
    // All requests use the same key and stay open.
    let mut picked: BTreeMap<String, u64> = BTreeMap::new();
    for _ in 0..1000 {
        *picked.entry(bench.pick(1).unwrap()).or_default() += 1;
    }
    assert!(picked.values().all(|count| *count <= 250), "{picked:?}");
}

#[test]
fn two_choices_reduce_the_maximum_load() {
    let fullest = |policy| *Fixture::new(policy, &[1; 5]).spread(true).values().max().unwrap() - PICKS / 5;
    let two = fullest(Policy::TwoChoices);
    let one = fullest(Policy::Random);
    assert!(two * 5 < one, "{two} above the average, {one} with one choice");
}

#[test]
fn round_robin_interleaves_a_heavy_backend() {
    let mut bench = Fixture::new(Policy::RoundRobin, &[1, 1, 2]);
    let round: Vec<String> = (0..4).map(|key| bench.pick(key).unwrap()).collect();
    assert_eq!(round, ["c:1", "a:1", "b:1", "c:1"]);
}

#[test]
fn moves_restore_the_shares_of_a_recovered_backend_and_then_end() {
    for (_, policy) in POLICIES {
        let mut fixture = Fixture::new(policy, &[1, 1, 2]);
        fixture.balancer.mark(NAMES[2], false, fixture.now);
        let mut placed: Vec<String> = (0..2_000)
            .map(|key| fixture.pick(key).expect("a backend is up"))
            .collect();
        fixture.balancer.mark(NAMES[2], true, fixture.now);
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
        assert!((0..5).any(|_| move_all() == 0), "{policy:?} keeps moving");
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
        balancer.mark(NAMES[1], false, now);
        assert_eq!(
            balancer.move_target(NAMES[1], b"key", now, |name| name == NAMES[2]),
            Some(NAMES[2])
        );
        assert_eq!(balancer.move_target(NAMES[1], b"key", now, |_| false), None);
    }
}
