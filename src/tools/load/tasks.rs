//! Chooses each request's operation, znode, value length and time. The same seed gives the same sequence.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::distr::Distribution;
use rand::distr::weighted::WeightedIndex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Exp1, Zipf};

use crate::plan::{Load, Share};
use crate::scrambled_zipf::ScrambledZipf;
use crate::workload::{KeyDistribution, Mix, Operation, Pace, Task, ZIPF_EXPONENT};

/// Generates a random sequence of tasks.
#[derive(Clone, Debug)]
pub(crate) struct TaskGenerator {
    random: SmallRng,
    operations: Weighted<Operation>,
    lengths: Weighted<RangeInclusive<u32>>,
    popularity: Popularity,
    nodes: u32,
    /// The number of the next znode to create. The threads of a run take the numbers in turns.
    next_created: u32,
    threads: u32,
    /// The created znodes that still exist, oldest first.
    created: VecDeque<u32>,
}

/// A [`KeyDistribution`] that is ready to draw from.
#[derive(Clone, Copy, Debug)]
enum Popularity {
    Uniform,
    Zipf(Zipf<f64>),
    Ycsb(ScrambledZipf),
    Latest(Zipf<f64>),
}

/// Items that are drawn in proportion to their weights.
#[derive(Clone, Debug)]
struct Weighted<T> {
    items: Vec<T>,
    distribution: WeightedIndex<u32>,
}

impl<T: Clone> Weighted<T> {
    fn new(entries: &[(T, u32)]) -> Weighted<T> {
        let weights = entries.iter().map(|(_, weight)| *weight);
        let distribution =
            WeightedIndex::new(weights).expect("at least one weight is positive, and all are below 2^16");
        Weighted {
            items: entries.iter().map(|(item, _)| item.clone()).collect(),
            distribution,
        }
    }

    fn sample(&self, random: &mut SmallRng) -> &T {
        &self.items[self.distribution.sample(random)]
    }
}

impl TaskGenerator {
    /// Creates the generator of one thread.
    pub(crate) fn new(load: &Load, share: Share) -> TaskGenerator {
        assert!(load.nodes > 0, "there must be a node to choose");
        let zipf = |exponent| Zipf::new(f64::from(load.nodes), exponent).expect("the exponent was checked");
        TaskGenerator {
            random: SmallRng::seed_from_u64(share.seed(load.seed, 0)),
            operations: Weighted::new(&load.mixes[0].0),
            lengths: Weighted::new(&load.values.0),
            popularity: match load.keys {
                KeyDistribution::Uniform => Popularity::Uniform,
                KeyDistribution::Zipf(exponent) => Popularity::Zipf(zipf(exponent)),
                KeyDistribution::Ycsb => Popularity::Ycsb(ScrambledZipf::new(load.nodes)),
                KeyDistribution::Latest => Popularity::Latest(zipf(ZIPF_EXPONENT)),
            },
            nodes: load.nodes,
            next_created: load.nodes + share.index,
            threads: share.count,
            created: VecDeque::new(),
        }
    }

    /// Starts a phase with this mix. Its sequence does not depend on how far the previous phase has come.
    pub(crate) fn begin(&mut self, mix: &Mix, seed: u64) {
        self.operations = Weighted::new(&mix.0);
        self.random = SmallRng::seed_from_u64(seed);
    }

    /// Returns the next task.
    pub(crate) fn task(&mut self) -> Task {
        let operation = *self.operations.sample(&mut self.random);
        match operation {
            Operation::Create | Operation::Ephemeral => self.create(operation),
            Operation::Delete => self.delete(),
            Operation::Get
            | Operation::Watch
            | Operation::Exists
            | Operation::Children
            | Operation::Lock
            | Operation::Sync
            | Operation::MultiRead => Task {
                operation,
                node: self.node(),
                value_len: 0,
            },
            Operation::Set
            | Operation::Sequential
            | Operation::Multi
            | Operation::Insert
            | Operation::Session
            | Operation::Notify => Task {
                operation,
                node: self.node(),
                value_len: self.value_len(),
            },
        }
    }

    fn create(&mut self, operation: Operation) -> Task {
        let node = self.next_created;
        self.next_created = node.wrapping_add(self.threads);
        Task {
            operation,
            node,
            value_len: self.value_len(),
        }
    }

    fn delete(&mut self) -> Task {
        let Some(node) = self.created.pop_front() else {
            return self.create(Operation::Create);
        };
        // Draw as a create does, so that the rest of the sequence does not depend on when the replies arrive.
        self.value_len();
        Task {
            operation: Operation::Delete,
            node,
            value_len: 0,
        }
    }

    /// Records that a znode was created, so that it can be deleted later.
    pub(crate) fn on_created(&mut self, node: u32) {
        self.created.push_back(node);
    }

    fn node(&mut self) -> u32 {
        match self.popularity {
            Popularity::Uniform => self.random.random_range(0..self.nodes),
            Popularity::Zipf(zipf) => self.rank(zipf),
            Popularity::Ycsb(scrambled) => scrambled.key(self.random.random()),
            Popularity::Latest(zipf) => {
                let rank = self.rank(zipf);
                self.newest(rank)
            }
        }
    }

    /// Returns the znode at this position, counted from the newest.
    fn newest(&self, rank: u32) -> u32 {
        match self.created.iter().rev().nth(rank as usize) {
            Some(node) => *node,
            None => self.nodes - 1 - (rank - self.created.len() as u32),
        }
    }

    /// Draws a position in the order of popularity, from 0.
    fn rank(&mut self, zipf: Zipf<f64>) -> u32 {
        (zipf.sample(&mut self.random) as u32).clamp(1, self.nodes) - 1
    }

    /// Returns the length of the next value, in bytes.
    pub(crate) fn value_len(&mut self) -> u32 {
        let range = match self.lengths.items.as_slice() {
            [only] => only,
            _ => self.lengths.sample(&mut self.random),
        };
        if range.start() == range.end() {
            *range.start()
        } else {
            self.random.random_range(range.clone())
        }
    }

    /// Returns the time until the next request of an open loop, or `None` for a closed loop.
    pub(crate) fn gap(&mut self, pace: Pace) -> Option<Duration> {
        let gap = match pace {
            Pace::Random(rate) => <Exp1 as Distribution<f64>>::sample(&Exp1, &mut self.random) / rate,
            Pace::Even(rate) => 1.0 / rate,
            Pace::Outstanding(_) => return None,
        };
        Some(Duration::from_secs_f64(gap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generator(mix: &str, keys: &str, lengths: &str) -> TaskGenerator {
        let load = Load {
            nodes: 100,
            seed: 7,
            mixes: vec![mix.parse().unwrap()],
            values: lengths.parse().unwrap(),
            keys: keys.parse().unwrap(),
            ..Load::of(vec![([127, 0, 0, 1], 1).into()])
        };
        TaskGenerator::new(&load, Share::WHOLE)
    }

    #[test]
    fn latest_prefers_the_znodes_that_were_created_last() {
        let mut generator = generator("get", "latest", "0");
        generator.on_created(100);
        generator.on_created(101);
        let mut hits = [0_u32; 102];
        for _ in 0..100_000 {
            hits[generator.task().node as usize] += 1;
        }
        assert!(hits[98..].is_sorted() && hits[101] > 18_000, "{hits:?}");
    }

    #[test]
    fn a_phase_repeats_its_operations_whenever_the_replies_arrive() {
        let sets = |earlier_tasks, has_replies| {
            let mix = "set,create,delete";
            let mut generator = generator(mix, "zipf", "0..200");
            for _ in 0..earlier_tasks {
                generator.task();
            }
            generator.begin(&mix.parse().unwrap(), 1);
            let mut sets = Vec::new();
            for _ in 0..1_000 {
                let task = generator.task();
                match task.operation {
                    Operation::Set => sets.push(task),
                    Operation::Create if has_replies => generator.on_created(task.node),
                    _ => {}
                }
            }
            sets
        };
        assert_eq!(sets(10, true), sets(20, false));
    }

    #[test]
    fn shares_and_gaps_are_kept_on_average() {
        let mut generator = generator("get=3,set=1", "uniform", "0..200");
        let mut gets = 0;
        let mut bytes = 0;
        let mut time = Duration::ZERO;
        for _ in 0..100_000 {
            let task = generator.task();
            assert!(task.node < 100);
            assert!(task.value_len <= 200);
            if task.operation == Operation::Get {
                gets += 1;
            }
            bytes += task.value_len;
            time += generator.gap(Pace::Random(1_000.0)).unwrap();
        }

        // Three quarters of the requests are gets, and 100,000 requests at 1,000 per second take 100 s. Each range
        // allows for random variation around the expected value.
        assert!((74_000..76_000).contains(&gets), "{gets}");
        assert!(
            (2_400_000..2_600_000).contains(&bytes),
            "a quarter of the requests write 100 bytes on average: {bytes}"
        );
        assert!((99.0..101.0).contains(&time.as_secs_f64()), "{time:?}");
    }

    /// With exponent 1 and 100 znodes, the first gets 1/5.187 of the requests, and the tenth a tenth of that.
    #[test]
    fn zipf_keys_follow_the_zipf_distribution() {
        let mut generator = generator("get", "zipf=1", "0");
        let mut hits = [0_u32; 100];
        for _ in 0..100_000 {
            hits[generator.task().node as usize] += 1;
        }
        // The expected counts are 19,279 and 1,928. The ranges allow about four standard deviations.
        assert!((18_800..19_800).contains(&hits[0]), "{hits:?}");
        assert!((1_750..2_100).contains(&hits[9]), "{hits:?}");
    }

    /// Regression: the YCSB presets used `zipf`, whose first of 100,000 znodes gets 7.8 % of the requests.
    #[test]
    fn ycsb_keys_have_the_shares_that_they_have_in_ycsb() {
        let load = Load {
            nodes: 100_000,
            seed: 7,
            keys: "ycsb".parse().unwrap(),
            ..Load::of(vec![([127, 0, 0, 1], 1).into()])
        };
        let mut generator = TaskGenerator::new(&load, Share::WHOLE);
        let mut hits = vec![0_u32; 100_000];
        for _ in 0..200_000 {
            hits[generator.task().node as usize] += 1;
        }

        // The first two ranks have 3.78 % and 1.90 %. The ranges allow about four standard deviations.
        assert!((7_200..7_900).contains(&hits[77_211]), "{}", hits[77_211]);
        hits.sort_unstable();
        assert!((3_550..4_050).contains(&hits[99_998]), "{}", hits[99_998]);
    }

    #[test]
    fn only_existing_znodes_are_deleted() {
        let mut generator = generator("delete", "uniform", "5");
        assert_eq!(
            generator.task(),
            Task {
                operation: Operation::Create,
                node: 100,
                value_len: 5
            }
        );
        assert_eq!(
            generator.task().operation,
            Operation::Create,
            "the first create has not completed yet"
        );
        generator.on_created(100);
        assert_eq!(
            generator.task(),
            Task {
                operation: Operation::Delete,
                node: 100,
                value_len: 0
            }
        );
        assert_eq!(generator.task().operation, Operation::Create);
    }
}
