//! Chooses each request's operation, znode, value length and time. The same seed gives the same sequence.

use std::collections::VecDeque;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use rand::distr::Distribution;
use rand::distr::weighted::WeightedIndex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Exp1, Zipf};

/// The maximum value length, in bytes: ZooKeeper's default `jute.maxbuffer`, minus room for the request's other fields.
const VALUE_LEN_MAX: u32 = 1_000_000;
/// The default exponent for `zipf`, as in common key-value store benchmarks.
const ZIPF_EXPONENT: f64 = 0.99;
/// The maximum exponent. Above it, almost all requests would go to one znode.
const ZIPF_EXPONENT_MAX: f64 = 5.0;

/// An operation that a benchmark session can perform.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// getData on a znode.
    Get,
    /// setData on a znode.
    Set,
    /// exists on a znode.
    Exists,
    /// getChildren on the parent of all test znodes.
    Children,
    /// Creates a persistent znode.
    Create,
    /// Creates an ephemeral znode.
    Ephemeral,
    /// Creates a sequential znode.
    Sequential,
    /// Deletes the oldest znode that `Create` or `Ephemeral` made. If there is none, a `Create` runs instead.
    Delete,
    /// A multi that checks a znode and sets its data.
    Multi,
    /// Opens a session, creates an ephemeral znode and closes the session.
    Session,
    /// Takes a lock that all sessions contend for, using ephemeral sequential znodes.
    Lock,
    /// setData on a watched znode. It completes when the last watcher is notified.
    Notify,
    /// getData on a znode, with a watch that the next write of that znode fires.
    Watch,
    /// A multi like that of an insert in ClickHouse: it checks a znode, creates two sequential ones, and sets the
    /// first.
    Insert,
}

impl Operation {
    /// All operations, in order of discriminant.
    pub const ALL: [Operation; 14] = [
        Operation::Get,
        Operation::Set,
        Operation::Exists,
        Operation::Children,
        Operation::Create,
        Operation::Ephemeral,
        Operation::Sequential,
        Operation::Delete,
        Operation::Multi,
        Operation::Session,
        Operation::Lock,
        Operation::Notify,
        Operation::Watch,
        Operation::Insert,
    ];

    /// Returns the name used in mixes and reports.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Get => "get",
            Operation::Set => "set",
            Operation::Exists => "exists",
            Operation::Children => "children",
            Operation::Create => "create",
            Operation::Ephemeral => "ephemeral",
            Operation::Sequential => "sequential",
            Operation::Delete => "delete",
            Operation::Multi => "multi",
            Operation::Session => "session",
            Operation::Lock => "lock",
            Operation::Notify => "notify",
            Operation::Watch => "watch",
            Operation::Insert => "insert",
        }
    }

    /// Returns whether the reply waits for a disk sync, or `None` if the operation needs several requests.
    pub fn waits_for_disk(self) -> Option<bool> {
        match self {
            Operation::Get | Operation::Watch | Operation::Exists | Operation::Children => Some(false),
            Operation::Set
            | Operation::Create
            | Operation::Ephemeral
            | Operation::Sequential
            | Operation::Delete
            | Operation::Multi
            | Operation::Insert => Some(true),
            Operation::Session | Operation::Lock | Operation::Notify => None,
        }
    }
}

/// The error for an invalid workload specification.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("found {found:?}; expected {expected}")]
pub struct WorkloadError {
    found: String,
    expected: &'static str,
}

/// Parses weighted items such as `this=3,that=1`, where `=1` may be omitted. Returns `None` if an item is invalid or
/// all weights are zero.
fn parse_weighted<T>(text: &str, parse_item: impl Fn(&str) -> Option<T>) -> Option<Vec<(T, u32)>> {
    let mut items = Vec::new();
    for entry in text.split(',') {
        let (name, weight) = entry.split_once('=').unwrap_or((entry, "1"));
        let item = parse_item(name.trim())?;
        let weight: u16 = weight.trim().parse().ok()?;
        items.push((item, u32::from(weight)));
    }
    let has_weight = items.iter().any(|(_, weight)| *weight > 0);
    has_weight.then_some(items)
}

/// Operations with their weights, written as `get=3,set=1`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mix(Vec<(Operation, u32)>);

impl Mix {
    /// Returns whether the mix includes `operation`.
    pub fn has(&self, operation: Operation) -> bool {
        self.0.iter().any(|(listed, _)| *listed == operation)
    }
}

impl FromStr for Mix {
    type Err = WorkloadError;

    fn from_str(text: &str) -> Result<Mix, WorkloadError> {
        let operation = |name: &str| Operation::ALL.into_iter().find(|operation| operation.name() == name);
        parse_weighted(text, operation).map(Mix).ok_or_else(|| WorkloadError {
            found: text.to_owned(),
            expected: "weighted operations, as in get=3,set=1; the operations are get, set, exists, children, create, \
                 ephemeral, sequential, delete, multi, session, lock, notify, watch and insert",
        })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(operation, _)] = self.0.as_slice() {
            return f.write_str(operation.name());
        }
        for (at, (operation, weight)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "," };
            write!(f, "{separator}{}={weight}", operation.name())?;
        }
        Ok(())
    }
}

/// Mixes that are measured in sequence, written as `set;get=1,set=1;get`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mixes(pub Vec<Mix>);

impl FromStr for Mixes {
    type Err = WorkloadError;

    fn from_str(text: &str) -> Result<Mixes, WorkloadError> {
        text.split(';').map(str::parse).collect::<Result<_, _>>().map(Mixes)
    }
}

/// Value lengths with their weights, written as `100`, `10..1000` or `100=9,10000..20000=1`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValueLengths(Vec<(RangeInclusive<u32>, u32)>);

impl ValueLengths {
    /// Returns the maximum length, in bytes.
    pub fn max(&self) -> u32 {
        self.0
            .iter()
            .map(|(range, _)| *range.end())
            .max()
            .expect("there is at least one range")
    }
}

impl FromStr for ValueLengths {
    type Err = WorkloadError;

    fn from_str(text: &str) -> Result<ValueLengths, WorkloadError> {
        let range = |text: &str| {
            let (min, max) = text.split_once("..").unwrap_or((text, text));
            let range = min.parse::<u32>().ok()?..=max.parse::<u32>().ok()?;
            (!range.is_empty() && *range.end() <= VALUE_LEN_MAX).then_some(range)
        };
        parse_weighted(text, range).map(ValueLengths).ok_or_else(|| WorkloadError {
            found: text.to_owned(),
            expected: "a length of up to 1000000 bytes (100), a range (10..1000) or a weighted list (100=9,10000=1)",
        })
    }
}

/// The distribution of requests over the znodes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum KeyDistribution {
    /// All znodes are equally likely.
    Uniform,
    /// A Zipf distribution with this exponent s: the n-th znode is chosen 1/n^s as often as the first.
    Zipf(f64),
}

impl FromStr for KeyDistribution {
    type Err = WorkloadError;

    fn from_str(text: &str) -> Result<KeyDistribution, WorkloadError> {
        let exponent = match text {
            "uniform" => return Ok(KeyDistribution::Uniform),
            "zipf" => Some(ZIPF_EXPONENT),
            _ => text.strip_prefix("zipf=").and_then(|exponent| exponent.parse().ok()),
        };
        let exponent = exponent.filter(|exponent| (0.0..=ZIPF_EXPONENT_MAX).contains(exponent));
        exponent.map(KeyDistribution::Zipf).ok_or_else(|| WorkloadError {
            found: text.to_owned(),
            expected: "uniform, zipf, or zipf with an exponent up to 5, as in zipf=0.9",
        })
    }
}

/// When requests are sent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Open loop: this many requests per second over all sessions, at random intervals (a Poisson process), regardless
    /// of the replies.
    Random(f64),
    /// Open loop: this many requests per second, at fixed intervals.
    Even(f64),
    /// Closed loop: each session keeps this many requests in flight, and sends the next when one completes.
    Outstanding(usize),
}

impl Pace {
    /// Returns the same kind of open loop at another rate.
    pub fn at(self, rate: f64) -> Pace {
        if matches!(self, Pace::Even(_)) {
            Pace::Even(rate)
        } else {
            Pace::Random(rate)
        }
    }

    /// Returns the average time between operations, or zero for a closed loop.
    pub fn mean_interval(self) -> Duration {
        match self {
            Pace::Random(rate) | Pace::Even(rate) => Duration::from_secs_f64(1.0 / rate),
            Pace::Outstanding(_) => Duration::ZERO,
        }
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pace::Random(rate) => write!(f, "{rate:.0}/s at random intervals"),
            Pace::Even(rate) => write!(f, "{rate:.0}/s at fixed intervals"),
            Pace::Outstanding(count) => write!(f, "{count} outstanding on each session"),
        }
    }
}

/// One operation with its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Task {
    /// The operation.
    pub operation: Operation,
    /// The number of the znode.
    pub node: u32,
    /// The length of the value, in bytes.
    pub value_len: u32,
}

/// Generates a random sequence of tasks.
#[derive(Clone, Debug)]
pub struct TaskGenerator {
    random: SmallRng,
    operations: Weighted<Operation>,
    lengths: Weighted<RangeInclusive<u32>>,
    /// `None` if all znodes are equally likely.
    popularity: Option<Zipf<f64>>,
    nodes: u32,
    /// The number of the next znode to create.
    next_created: u32,
    /// The created znodes that still exist, oldest first.
    created: VecDeque<u32>,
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
    /// Creates a generator over `nodes` existing znodes.
    pub fn new(mix: &Mix, lengths: &ValueLengths, keys: KeyDistribution, nodes: u32, seed: u64) -> TaskGenerator {
        assert!(nodes > 0, "there must be a node to choose");
        let zipf = |exponent| Zipf::new(f64::from(nodes), exponent).expect("the exponent was checked");
        TaskGenerator {
            random: SmallRng::seed_from_u64(seed),
            operations: Weighted::new(&mix.0),
            lengths: Weighted::new(&lengths.0),
            popularity: match keys {
                KeyDistribution::Uniform => None,
                KeyDistribution::Zipf(exponent) => Some(zipf(exponent)),
            },
            nodes,
            next_created: nodes,
            created: VecDeque::new(),
        }
    }

    /// Switches to another mix of operations.
    pub fn change(&mut self, mix: &Mix) {
        self.operations = Weighted::new(&mix.0);
    }

    /// Returns the next task.
    pub fn task(&mut self) -> Task {
        let operation = *self.operations.sample(&mut self.random);
        match operation {
            Operation::Create | Operation::Ephemeral => self.create(operation),
            Operation::Delete => match self.created.pop_front() {
                Some(node) => Task {
                    operation,
                    node,
                    value_len: 0,
                },
                None => self.create(Operation::Create),
            },
            Operation::Get | Operation::Watch | Operation::Exists | Operation::Children | Operation::Lock => Task {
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
        self.next_created += 1;
        Task {
            operation,
            node,
            value_len: self.value_len(),
        }
    }

    /// Records that a znode was created, so that it can be deleted later.
    pub fn on_created(&mut self, node: u32) {
        self.created.push_back(node);
    }

    fn node(&mut self) -> u32 {
        match &self.popularity {
            None => self.random.random_range(0..self.nodes),
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "a whole number from 1 to nodes"
            )]
            Some(zipf) => (zipf.sample(&mut self.random) as u32).clamp(1, self.nodes) - 1,
        }
    }

    /// Returns the length of the next value, in bytes.
    pub fn value_len(&mut self) -> u32 {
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
    pub fn gap(&mut self, pace: Pace) -> Option<Duration> {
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
        let nodes = 100;
        let seed = 7;
        let mix = mix.parse().unwrap();
        let lengths = lengths.parse().unwrap();
        TaskGenerator::new(&mix, &lengths, keys.parse().unwrap(), nodes, seed)
    }

    #[test]
    fn valid_specifications_parse_and_invalid_ones_fail() {
        for valid in ["get=3,set=1", "create", "delete=0,notify=2"] {
            assert_eq!(valid.parse::<Mix>().unwrap().to_string(), valid);
        }
        for invalid in ["", "get=", "get=-1", "get=0", "put=1", "get=1:set=1", "get=70000"] {
            assert!(invalid.parse::<Mix>().is_err(), "{invalid}");
        }

        assert_eq!("set;get=1,set=1;get".parse::<Mixes>().unwrap().0.len(), 3);
        assert!("set;;get".parse::<Mixes>().is_err());

        assert_eq!("100=9,10..2000=1".parse::<ValueLengths>().unwrap().max(), 2000);
        for invalid in ["", "-1", "10..5", "1000001", "1..2..3"] {
            assert!(invalid.parse::<ValueLengths>().is_err(), "{invalid}");
        }

        assert_eq!("zipf=1.5".parse(), Ok(KeyDistribution::Zipf(1.5)));
        for invalid in ["", "zipf=", "zipf=-1", "zipf=6", "zipf=nan", "uniform=1"] {
            assert!(invalid.parse::<KeyDistribution>().is_err(), "{invalid}");
        }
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
