//! Estimates the busiest clients and paths from a sample of requests, for the web page.
//!
//! One request in [`SAMPLE_INTERVAL`] is chosen at random, and waits in its connection's [`PendingSamples`] for its
//! reply. Its path, the subtrees that contain it, and its session are then each counted in a [`TopSketch`]. The page
//! collects the sketches and sums them over a minute.
//!
//! When there are many samples, further ones are taken less often, and each counts several times. A busy frontend, or
//! one whose samples are not collected, then spends little time on them.
//!
//! Invariant (Space-Saving algorithm): a key with more than 1/`ENTRIES_MAX` of the sampled load is in the sketch.
//! Other keys may be there with an overestimated weight.
//!
//! Most requests cost only a counter decrement. A sampled one costs a few allocations, and a scan of a few thousand
//! bytes for each component of its path.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;

use ids::SessionId;

/// On average, one request in this many is sampled at first.
pub const SAMPLE_INTERVAL: u32 = 16;
/// The interval doubles after this many samples, until they are collected.
const SAMPLES_PER_DOUBLING: u32 = 256;
/// The most times that the interval doubles.
const DOUBLINGS_MAX: u32 = 4;
/// Maximum number of entries per sketch.
const ENTRIES_MAX: usize = 64;
/// Maximum stored path length in bytes. Longer paths are truncated.
const PATH_LEN_MAX: usize = 200;
/// The number of levels of the tree, from the root down, whose subtrees are counted.
pub(crate) const SUBTREE_LEVELS: usize = 16;
/// Maximum number of samples that wait for their replies on one connection. A full pipeline has about half as many.
const PENDING_MAX: usize = 512;
/// This many bytes have the same weight as one request.
pub const BYTES_PER_REQUEST: u64 = 1024;
/// Digits at the end of a sequential node's name.
const SEQUENCE_LEN: usize = 10;

/// The sampled load of one path or session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SketchEntry<K> {
    /// The path or session.
    pub key: K,
    /// The estimated number of requests, in units of [`SAMPLE_INTERVAL`].
    pub requests: u64,
    /// The estimated bytes of those requests and their replies, in the same units.
    pub bytes: u64,
    /// The weight of the entry that this one replaced, which is the maximum overestimate.
    inherited: u64,
}

impl<K> SketchEntry<K> {
    fn new(key: K, inherited: u64) -> SketchEntry<K> {
        SketchEntry {
            key,
            requests: 0,
            bytes: 0,
            inherited,
        }
    }

    fn weight(&self) -> u64 {
        self.inherited + self.requests + self.bytes / BYTES_PER_REQUEST
    }
}

/// Tracks the approximately busiest of any number of keys.
#[derive(Clone, Debug)]
pub struct TopSketch<K>(Vec<SketchEntry<K>>);

impl<K> Default for TopSketch<K> {
    fn default() -> TopSketch<K> {
        TopSketch(Vec::new())
    }
}

impl<K> TopSketch<K> {
    /// Counts a request of `len` bytes `times` times.
    fn record<Q>(&mut self, key: &Q, len: u64, times: u64)
    where
        K: Borrow<Q>,
        Q: ToOwned<Owned = K> + PartialEq + ?Sized,
    {
        let index = match self.0.iter().position(|entry| entry.key.borrow() == key) {
            Some(index) => index,
            None => self.insert(key.to_owned()),
        };
        self.0[index].requests += times;
        self.0[index].bytes += len * times;
    }

    /// Adds an entry for `key`, and returns its index. In a full sketch, it replaces the lightest entry.
    fn insert(&mut self, key: K) -> usize {
        if self.0.len() < ENTRIES_MAX {
            self.0.push(SketchEntry::new(key, 0));
            return self.0.len() - 1;
        }
        let entries = self.0.iter_mut().enumerate();
        let (index, lightest) = entries
            .min_by_key(|(_, entry)| entry.weight())
            .expect("the sketch is full");
        *lightest = SketchEntry::new(key, lightest.weight());
        index
    }

    /// Returns the entries, unordered.
    pub fn entries(&self) -> &[SketchEntry<K>] {
        &self.0
    }
}

impl<K: PartialEq> TopSketch<K> {
    /// Merges another frontend's sketch, keeping the busiest entries.
    fn merge(&mut self, other: TopSketch<K>) {
        for theirs in other.0 {
            match self.0.iter_mut().find(|ours| ours.key == theirs.key) {
                Some(ours) => {
                    ours.requests += theirs.requests;
                    ours.bytes += theirs.bytes;
                }
                None => self.0.push(theirs),
            }
        }
        self.0.sort_unstable_by_key(|entry| Reverse(entry.weight()));
        self.0.truncate(ENTRIES_MAX);
    }
}

/// One frontend's samples since they were last collected.
#[derive(Clone, Debug, Default)]
pub struct TopSamples {
    /// By path, without the sequence number of sequential nodes.
    pub paths: TopSketch<Vec<u8>>,
    /// By subtree, because thousands of quiet nodes may be busy together. The keys are those of [`subtrees`]. Each
    /// level has its own sketch, so that many small subtrees do not displace the large one that contains them.
    pub subtrees: Vec<TopSketch<Vec<u8>>>,
    /// By session.
    pub clients: TopSketch<SampledClient>,
}

/// A session and its client's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SampledClient {
    /// The session id.
    pub session: SessionId,
    /// The client's address.
    pub peer: SocketAddr,
}

impl TopSamples {
    /// Merges another frontend's samples, keeping the busiest entries.
    pub fn merge(&mut self, other: TopSamples) {
        self.paths.merge(other.paths);
        for (level, sketch) in other.subtrees.into_iter().enumerate() {
            self.subtrees_at(level).merge(sketch);
        }
        self.clients.merge(other.clients);
    }

    /// Counts a sample whose reply has `reply_len` bytes.
    fn add(&mut self, client: SampledClient, sample: &Sample, reply_len: usize) {
        let len = (sample.len + reply_len) as u64;
        let times = u64::from(sample.stride);
        self.clients.record(&client, len, times);

        let Some(path) = sample.path.as_deref() else { return };
        self.paths.record(path, len, times);
        for (level, subtree) in subtrees(path).enumerate() {
            self.subtrees_at(level).record(subtree, len, times);
        }
    }

    fn subtrees_at(&mut self, level: usize) -> &mut TopSketch<Vec<u8>> {
        if self.subtrees.len() <= level {
            self.subtrees.resize_with(level + 1, TopSketch::default);
        }
        &mut self.subtrees[level]
    }
}

/// A sampled request.
#[derive(Debug)]
pub struct Sample {
    xid: i32,
    /// The path as it is counted, or `None` if the request has none.
    path: Option<Box<[u8]>>,
    /// The length of the request, in bytes.
    len: usize,
    /// How many times the sample counts.
    stride: u32,
}

/// The sampled requests of one connection that have no reply yet, oldest first.
#[derive(Debug, Default)]
pub struct PendingSamples(VecDeque<Sample>);

impl PendingSamples {
    /// Adds a sample. At `PENDING_MAX`, the oldest one is dropped.
    pub fn push(&mut self, sample: Sample) {
        if self.0.len() == PENDING_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// Removes the sample of the request `xid`, if that request was sampled.
    #[inline]
    pub fn take(&mut self, xid: i32) -> Option<Sample> {
        if self.0.is_empty() {
            return None;
        }
        let index = self.0.iter().position(|sample| sample.xid == xid)?;
        let sample = self.0.remove(index);
        if self.0.is_empty() {
            // An idle connection keeps no memory for samples.
            self.0 = VecDeque::new();
        }
        sample
    }
}

/// The request sampler of one frontend.
#[derive(Debug)]
pub struct RequestSampler {
    samples: TopSamples,
    /// Requests remaining until the next sample.
    until_next_sample: u32,
    /// The number of samples since they were last collected.
    sample_count: u32,
    /// The interval that ends with the current sample, as a multiple of [`SAMPLE_INTERVAL`]. It counts that many times.
    stride: u32,
    random: u32,
}

impl Default for RequestSampler {
    fn default() -> RequestSampler {
        RequestSampler {
            samples: TopSamples::default(),
            until_next_sample: SAMPLE_INTERVAL,
            sample_count: 0,
            stride: 1,
            // The state of xorshift must not be 0.
            random: random::bits() as u32 | 1,
        }
    }
}

impl RequestSampler {
    /// Returns whether the current request should be sampled.
    #[inline]
    pub fn is_due(&mut self) -> bool {
        self.until_next_sample -= 1;
        if self.until_next_sample > 0 {
            return false;
        }
        self.stride = self.next_stride();
        self.sample_count = self.sample_count.saturating_add(1);
        self.begin_interval();
        true
    }

    /// Returns the interval until the next sample, as a multiple of [`SAMPLE_INTERVAL`].
    fn next_stride(&self) -> u32 {
        1 << (self.sample_count / SAMPLES_PER_DOUBLING).min(DOUBLINGS_MAX)
    }

    /// Chooses the next request to sample.
    fn begin_interval(&mut self) {
        // Randomise with xorshift. A fixed interval would always hit the same request of a client with a repeating
        // pattern.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 17;
        self.random ^= self.random << 5;
        self.until_next_sample = 1 + self.random % (2 * SAMPLE_INTERVAL * self.next_stride() - 1);
    }

    /// Returns the sample of the request that is due, which has `len` bytes. `path` is `None` if it has no path, and
    /// the first path if it has several.
    pub fn sample(&self, xid: i32, path: Option<&[u8]>, len: usize) -> Sample {
        let path = path.filter(|path| path.starts_with(b"/"));
        let path = path.map(|path| strip_sequence(&path[..path.len().min(PATH_LEN_MAX)]));
        Sample {
            xid,
            path: path.map(Box::from),
            len,
            stride: self.stride,
        }
    }

    /// Counts a sample of `client`, together with its reply of `reply_len` bytes.
    pub fn record(&mut self, client: SampledClient, sample: &Sample, reply_len: usize) {
        self.samples.add(client, sample, reply_len);
    }

    /// Returns and clears the samples.
    pub fn take(&mut self) -> TopSamples {
        let is_interval_stretched = self.next_stride() > 1;
        self.sample_count = 0;
        // An ordinary interval continues. On a quiet server, restarting it at each collection would lose samples.
        if is_interval_stretched {
            self.begin_interval();
        }
        mem::take(&mut self.samples)
    }
}

/// Strips the sequence number from a path. Sequential nodes are numerous, and each gets few requests.
fn strip_sequence(path: &[u8]) -> &[u8] {
    match path.split_last_chunk::<SEQUENCE_LEN>() {
        Some((rest, digits)) if digits.iter().all(u8::is_ascii_digit) && !rest.ends_with(b"/") => rest,
        _ => path,
    }
}

/// Returns the subtrees that contain `path`, from the root down, for at most [`SUBTREE_LEVELS`] levels. A subtree is
/// named by the prefix of its nodes' paths: `/a/b` is in `/` and in `/a/`.
pub fn subtrees(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..path.len()).filter(move |index| path[*index] == b'/');
    slashes.map(move |index| &path[..=index]).take(SUBTREE_LEVELS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_keys_are_kept_among_many_quiet_ones() {
        const FREQUENT: u32 = 1;
        const LARGE: u32 = 2;
        let mut sketch = TopSketch::<u32>::default();

        for number in 0..10_000 {
            let quiet = 1_000 + number;
            sketch.record(&quiet, 10, 1);
            if number % 20 == 0 {
                sketch.record(&FREQUENT, 10, 1);
            }
            if number % 500 == 0 {
                sketch.record(&LARGE, 1 << 20, 1);
            }
        }

        let entry = |key| sketch.entries().iter().find(|entry| entry.key == key).unwrap();
        assert_eq!(sketch.entries().len(), ENTRIES_MAX);
        assert_eq!(entry(FREQUENT).requests, 500);
        assert_eq!(entry(LARGE).bytes, 20 << 20);
    }

    #[test]
    fn a_sampled_request_stands_for_sixteen_although_the_interval_grows() {
        let mut sampler = RequestSampler::default();
        let client = SampledClient {
            session: SessionId::new(7),
            peer: SocketAddr::from(([127, 0, 0, 1], 5)),
        };

        for _ in 0..160_000 {
            if sampler.is_due() {
                let sample = sampler.sample(1, Some(b"/a/lock-0000000123"), 100);
                sampler.record(client, &sample, 900);
            }
        }

        assert_eq!(sampler.stride, 1 << DOUBLINGS_MAX);
        assert!(sampler.sample_count < 2_000);

        let samples = sampler.take();
        assert_eq!(sampler.next_stride(), 1);
        let [path] = samples.paths.entries() else {
            panic!("{samples:?}")
        };
        assert_eq!(path.key, b"/a/lock-");
        assert_eq!(path.bytes, path.requests * (100 + 900));
        assert!((9_000..11_000).contains(&path.requests), "{path:?}");
        assert!(sampler.take().paths.entries().is_empty());
    }

    /// Each collection once restarted the interval, so a quiet server reported about half of its requests.
    #[test]
    fn frequent_collections_do_not_lower_the_estimate() {
        const REQUESTS_PER_COLLECTION: u32 = 5;
        let mut sampler = RequestSampler::default();
        let mut sample_count = 0;

        for number in 0..160_000 {
            if sampler.is_due() {
                sample_count += 1;
            }
            if number % REQUESTS_PER_COLLECTION == 0 {
                sampler.take();
            }
        }

        assert!((9_000..11_000).contains(&sample_count), "{sample_count}");
    }

    #[test]
    fn a_reply_finds_its_own_sample_among_a_bounded_number() {
        let sampler = RequestSampler::default();
        let mut pending = PendingSamples::default();
        for xid in 0..=PENDING_MAX {
            pending.push(sampler.sample(xid as i32, None, xid));
        }

        assert!(pending.take(0).is_none());
        assert_eq!(pending.take(7).map(|sample| sample.len), Some(7));
        assert!(pending.take(7).is_none());
    }

    #[test]
    fn a_path_is_in_a_bounded_number_of_subtrees() {
        let found: Vec<&[u8]> = subtrees(b"/a/b/c").collect();
        assert_eq!(found, ["/", "/a/", "/a/b/"].map(str::as_bytes));
        assert_eq!(subtrees("/a".repeat(100).as_bytes()).count(), SUBTREE_LEVELS);
    }

    #[test]
    fn only_numbers_of_sequential_nodes_are_left_out() {
        assert_eq!(strip_sequence(b"/q/n-0000000001"), b"/q/n-");
        for whole in ["/q/n-000000001", "/q/0000000001", "/", "/a"] {
            assert_eq!(strip_sequence(whole.as_bytes()), whole.as_bytes());
        }
    }
}
