//! Estimates the busiest clients and paths from a sample of requests, for the web page.
//!
//! One request in [`SAMPLE_INTERVAL`] is chosen at random. Its path, parent path and session are each counted in a
//! [`TopSketch`]. The page collects the sketches and sums them over a minute.
//!
//! Invariant (Space-Saving algorithm): a key with more than 1/[`ENTRIES_MAX`] of the sampled load is in the sketch.
//! Other keys may be there with an overestimated weight.
//!
//! Most requests cost only a counter decrement. A sampled one costs a scan of a few thousand bytes, and rarely an
//! allocation. If a request waits for a commit or for an earlier request, only its own bytes are counted, not those of
//! its reply.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::mem;
use std::net::SocketAddr;

use ids::SessionId;

/// On average, one request in this many is sampled.
pub const SAMPLE_INTERVAL: u32 = 16;
/// Maximum number of entries per sketch.
const ENTRIES_MAX: usize = 64;
/// Maximum stored path length in bytes. Longer paths are truncated.
const PATH_LEN_MAX: usize = 200;
/// This many bytes have the same weight as one request.
pub const BYTES_PER_REQUEST: u64 = 1024;
/// Digits at the end of a sequential node's name.
const SEQUENCE_LEN: usize = 10;

/// The sampled load of one path or session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SketchEntry<K> {
    /// The path or session.
    pub key: K,
    /// The number of sampled requests. Each represents [`SAMPLE_INTERVAL`] real ones.
    pub requests: u64,
    /// The bytes of those requests and their replies.
    pub bytes: u64,
    /// The weight of the entry that this one replaced, which is the maximum overestimate.
    inherited: u64,
}

impl<K> SketchEntry<K> {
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
    /// Counts a request and returns the index of its entry.
    fn record<Q>(&mut self, key: &Q, bytes: u64) -> usize
    where
        K: Borrow<Q>,
        Q: ToOwned<Owned = K> + PartialEq + ?Sized,
    {
        let at = match self.0.iter().position(|load| load.key.borrow() == key) {
            Some(at) => at,
            None if self.0.len() < ENTRIES_MAX => {
                self.0.push(SketchEntry {
                    key: key.to_owned(),
                    requests: 0,
                    bytes: 0,
                    inherited: 0,
                });
                self.0.len() - 1
            }
            None => {
                let (at, lightest) = self
                    .0
                    .iter_mut()
                    .enumerate()
                    .min_by_key(|(_, load)| load.weight())
                    .expect("the sketch is full");
                *lightest = SketchEntry {
                    key: key.to_owned(),
                    requests: 0,
                    bytes: 0,
                    inherited: lightest.weight(),
                };
                at
            }
        };
        self.0[at].requests += 1;
        self.0[at].bytes += bytes;
        at
    }

    /// Returns the entries, unordered.
    pub fn entries(&self) -> &[SketchEntry<K>] {
        &self.0
    }
}

impl<K: PartialEq> TopSketch<K> {
    /// Merges another frontend's sketch, keeping the busiest entries.
    fn merge(&mut self, other: TopSketch<K>) {
        for load in other.0 {
            match self.0.iter_mut().find(|mine| mine.key == load.key) {
                Some(mine) => {
                    mine.requests += load.requests;
                    mine.bytes += load.bytes;
                }
                None => self.0.push(load),
            }
        }
        self.0.sort_unstable_by_key(|load| Reverse(load.weight()));
        self.0.truncate(ENTRIES_MAX);
    }
}

/// One frontend's samples since they were last collected.
#[derive(Clone, Debug, Default)]
pub struct TopSamples {
    /// By path, without the sequence number of sequential nodes.
    pub paths: TopSketch<Vec<u8>>,
    /// By parent path, because thousands of quiet nodes may be busy together. Children of the root are excluded.
    pub parents: TopSketch<Vec<u8>>,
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
        self.parents.merge(other.parents);
        self.clients.merge(other.clients);
    }
}

/// The indexes of one request's entries in the sketches.
#[derive(Clone, Copy, Debug)]
struct EntryIndexes {
    client: usize,
    path: Option<usize>,
    parent: Option<usize>,
}

/// The request sampler of one frontend.
#[derive(Debug)]
pub struct RequestSampler {
    samples: TopSamples,
    /// Requests remaining until the next sample.
    left: u32,
    random: u32,
    /// The entries of the sampled request that is currently being answered.
    answering: Option<EntryIndexes>,
}

impl Default for RequestSampler {
    fn default() -> RequestSampler {
        RequestSampler {
            samples: TopSamples::default(),
            left: SAMPLE_INTERVAL,
            random: random::bits() as u32 | 1,
            answering: None,
        }
    }
}

impl RequestSampler {
    /// Returns whether the current request should be sampled.
    pub fn is_due(&mut self) -> bool {
        self.left -= 1;
        if self.left > 0 {
            return false;
        }
        // Randomise with xorshift. A fixed interval would always hit the same request of a client with a repeating
        // pattern.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 17;
        self.random ^= self.random << 5;
        self.left = 1 + self.random % (2 * SAMPLE_INTERVAL - 1);
        true
    }

    /// Records a sampled request of `len` bytes. `path` is `None` if it has no path, and the first path if it has
    /// several.
    pub fn record(&mut self, client: SampledClient, path: Option<&[u8]>, len: usize) {
        let len = len as u64;
        let client = self.samples.clients.record(&client, len);
        let path = path
            .filter(|path| path.starts_with(b"/"))
            .map(|path| strip_sequence(&path[..path.len().min(PATH_LEN_MAX)]));
        let parent = path
            .and_then(parent)
            .map(|parent| self.samples.parents.record(parent, len));
        let path = path.map(|path| self.samples.paths.record(path, len));
        self.answering = Some(EntryIndexes { client, path, parent });
    }

    /// Adds a reply's bytes, if it belongs to the sampled request.
    pub fn answered(&mut self, len: usize) {
        let Some(EntryIndexes { client, path, parent }) = self.answering.take() else {
            return;
        };
        let len = len as u64;
        self.samples.clients.0[client].bytes += len;
        for at in path {
            self.samples.paths.0[at].bytes += len;
        }
        for at in parent {
            self.samples.parents.0[at].bytes += len;
        }
    }

    /// Ends the current request, so that later replies are not attributed to it.
    pub fn end_request(&mut self) {
        self.answering = None;
    }

    /// Returns and clears the samples.
    pub fn take(&mut self) -> TopSamples {
        self.answering = None;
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

/// Returns the parent path, unless the parent is the root.
pub fn parent(path: &[u8]) -> Option<&[u8]> {
    let end = path.iter().rposition(|byte| *byte == b'/')?;
    (end > 0).then(|| &path[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(sketch: &mut TopSketch<u32>, key: u32, bytes: u64) {
        sketch.record(&key, bytes);
    }

    #[test]
    fn busy_keys_are_kept_among_many_quiet_ones() {
        let mut sketch = TopSketch::default();
        for light in 0..10_000 {
            note(&mut sketch, 1_000 + light, 10);
            if light % 20 == 0 {
                note(&mut sketch, 1, 10);
            }
            if light % 500 == 0 {
                note(&mut sketch, 2, 1 << 20);
            }
        }
        let load = |key| sketch.entries().iter().find(|load| load.key == key).cloned();
        assert_eq!(sketch.entries().len(), ENTRIES_MAX);
        assert_eq!(load(1).map(|load| load.requests), Some(500));
        assert_eq!(load(2).map(|load| load.bytes), Some(20 << 20));
    }

    #[test]
    fn one_request_in_sixteen_is_sampled() {
        let mut heavy = RequestSampler::default();
        let client = SampledClient {
            session: SessionId::new(7),
            peer: SocketAddr::from(([127, 0, 0, 1], 5)),
        };
        for _ in 0..160_000 {
            if heavy.is_due() {
                heavy.record(client, Some(b"/a/lock-0000000123"), 100);
            }
            heavy.answered(900);
            heavy.end_request();
        }
        let seen = heavy.take();
        let [path] = seen.paths.entries() else {
            panic!("{seen:?}")
        };
        assert_eq!((&*path.key, path.bytes), (&b"/a/lock-"[..], path.requests * 1000));
        assert!((9_000..11_000).contains(&path.requests), "{path:?}");
        assert!(heavy.take().paths.entries().is_empty());
    }

    #[test]
    fn only_numbers_of_sequential_nodes_are_left_out() {
        assert_eq!(strip_sequence(b"/q/n-0000000001"), b"/q/n-");
        for whole in ["/q/n-000000001", "/q/0000000001", "/", "/a"] {
            assert_eq!(strip_sequence(whole.as_bytes()), whole.as_bytes());
        }
    }
}
