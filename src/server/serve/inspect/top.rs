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
pub const ONE_IN: u32 = 16;
/// Maximum number of entries per sketch.
const KEPT_MAX: usize = 64;
/// Maximum stored path length in bytes. Longer paths are truncated.
const PATH_LEN_MAX: usize = 200;
/// This many bytes have the same weight as one request.
pub const BYTES_OF_A_REQUEST: u64 = 1024;
/// Digits at the end of a sequential node's name.
const SEQUENCE_LEN: usize = 10;

/// The sampled load of one path or session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load<K> {
    /// The path or session.
    pub key: K,
    /// The number of sampled requests. Each represents [`SAMPLE_INTERVAL`] real ones.
    pub requests: u64,
    /// The bytes of those requests and their replies.
    pub bytes: u64,
    /// The weight of the entry that this one replaced, which is the maximum overestimate.
    inherited: u64,
}

impl<K> Load<K> {
    fn weight(&self) -> u64 {
        self.inherited + self.requests + self.bytes / BYTES_OF_A_REQUEST
    }
}

/// Tracks the approximately busiest of any number of keys.
#[derive(Clone, Debug)]
pub struct Sketch<K>(Vec<Load<K>>);

impl<K> Default for Sketch<K> {
    fn default() -> Sketch<K> {
        Sketch(Vec::new())
    }
}

impl<K> Sketch<K> {
    /// Counts a request and returns the index of its entry.
    fn note<Q>(&mut self, key: &Q, bytes: u64) -> usize
    where
        K: Borrow<Q>,
        Q: ToOwned<Owned = K> + PartialEq + ?Sized,
    {
        let at = match self.0.iter().position(|load| load.key.borrow() == key) {
            Some(at) => at,
            None if self.0.len() < KEPT_MAX => {
                self.0.push(Load { key: key.to_owned(), requests: 0, bytes: 0, inherited: 0 });
                self.0.len() - 1
            }
            None => {
                let (at, lightest) =
                    self.0.iter_mut().enumerate().min_by_key(|(_, load)| load.weight()).expect("the sketch is full");
                *lightest = Load { key: key.to_owned(), requests: 0, bytes: 0, inherited: lightest.weight() };
                at
            }
        };
        self.0[at].requests += 1;
        self.0[at].bytes += bytes;
        at
    }

    /// Returns the entries, unordered.
    pub fn loads(&self) -> &[Load<K>] {
        &self.0
    }
}

impl<K: PartialEq> Sketch<K> {
    /// Merges another core's sketch, keeping the busiest entries.
    fn merge(&mut self, other: Sketch<K>) {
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
        self.0.truncate(KEPT_MAX);
    }
}

/// One core's samples since they were last collected.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// By path, without the sequence number of sequential nodes.
    pub paths: Sketch<Vec<u8>>,
    /// By parent path, because thousands of quiet nodes may be busy together. Children of the root are excluded.
    pub parents: Sketch<Vec<u8>>,
    /// By session.
    pub clients: Sketch<Client>,
}

/// A session and its client's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Client {
    /// The session id.
    pub session: SessionId,
    /// The client's address.
    pub peer: SocketAddr,
}

impl Seen {
    /// Merges another core's samples, keeping the busiest entries.
    pub fn merge(&mut self, other: Seen) {
        self.paths.merge(other.paths);
        self.parents.merge(other.parents);
        self.clients.merge(other.clients);
    }
}

/// The indexes of one request's entries in the sketches.
#[derive(Clone, Copy, Debug)]
struct Places {
    client: usize,
    path: Option<usize>,
    parent: Option<usize>,
}

/// The request sampler of one core.
#[derive(Debug)]
pub(crate) struct Heavy {
    seen: Seen,
    /// Requests remaining until the next sample.
    left: u32,
    random: u32,
    /// The entries of the sampled request that is currently being answered.
    answering: Option<Places>,
}

impl Heavy {
    pub(crate) fn new() -> Heavy {
        Heavy { seen: Seen::default(), left: ONE_IN, random: random::bits() as u32 | 1, answering: None }
    }

    /// Returns whether the current request should be sampled.
    pub(crate) fn is_due(&mut self) -> bool {
        self.left -= 1;
        if self.left > 0 {
            return false;
        }
        // Randomise with xorshift. A fixed interval would always hit the same request of a client with a repeating
        // pattern.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 17;
        self.random ^= self.random << 5;
        self.left = 1 + self.random % (2 * ONE_IN - 1);
        true
    }

    /// Records a sampled request of `len` bytes. `path` is `None` if it has no path, and the first path if it has
    /// several.
    pub(crate) fn note(&mut self, client: Client, path: Option<&[u8]>, len: usize) {
        let len = len as u64;
        let client = self.seen.clients.note(&client, len);
        let path = path.filter(|path| path.starts_with(b"/")).map(|path| kind(&path[..path.len().min(PATH_LEN_MAX)]));
        let parent = path.and_then(parent).map(|parent| self.seen.parents.note(parent, len));
        let path = path.map(|path| self.seen.paths.note(path, len));
        self.answering = Some(Places { client, path, parent });
    }

    /// Adds a reply's bytes, if it belongs to the sampled request.
    pub(crate) fn answered(&mut self, len: usize) {
        let Some(Places { client, path, parent }) = self.answering.take() else { return };
        let len = len as u64;
        self.seen.clients.0[client].bytes += len;
        path.into_iter().for_each(|at| self.seen.paths.0[at].bytes += len);
        parent.into_iter().for_each(|at| self.seen.parents.0[at].bytes += len);
    }

    /// Ends the current request, so that later replies are not attributed to it.
    pub(crate) fn leave(&mut self) {
        self.answering = None;
    }

    /// Returns and clears the samples.
    pub(crate) fn take(&mut self) -> Seen {
        self.answering = None;
        mem::take(&mut self.seen)
    }
}

/// Strips the sequence number from a path. Sequential nodes are numerous, and each gets few requests.
fn kind(path: &[u8]) -> &[u8] {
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

    fn note(sketch: &mut Sketch<u32>, key: u32, bytes: u64) {
        sketch.note(&key, bytes);
    }

    #[test]
    fn the_heavy_are_kept_among_many_light_ones() {
        let mut sketch = Sketch::default();
        for light in 0..10_000 {
            note(&mut sketch, 1_000 + light, 10);
            if light % 20 == 0 {
                note(&mut sketch, 1, 10);
            }
            if light % 500 == 0 {
                note(&mut sketch, 2, 1 << 20);
            }
        }
        let load = |key| sketch.loads().iter().find(|load| load.key == key).cloned();
        assert_eq!(sketch.loads().len(), KEPT_MAX);
        assert_eq!(load(1).map(|load| load.requests), Some(500));
        assert_eq!(load(2).map(|load| load.bytes), Some(20 << 20));
    }

    #[test]
    fn one_request_in_sixteen_is_looked_at() {
        let mut heavy = Heavy::new();
        let client = Client { session: SessionId::new(7), peer: SocketAddr::from(([127, 0, 0, 1], 5)) };
        for _ in 0..160_000 {
            if heavy.is_due() {
                heavy.note(client, Some(b"/a/lock-0000000123"), 100);
            }
            heavy.answered(900);
            heavy.leave();
        }
        let seen = heavy.take();
        let [path] = seen.paths.loads() else { panic!("{seen:?}") };
        assert_eq!((&*path.key, path.bytes), (&b"/a/lock-"[..], path.requests * 1000));
        assert!((9_000..11_000).contains(&path.requests), "{path:?}");
        assert!(heavy.take().paths.loads().is_empty());
    }

    #[test]
    fn only_numbers_of_sequential_nodes_are_left_out() {
        assert_eq!(kind(b"/q/n-0000000001"), b"/q/n-");
        for whole in ["/q/n-000000001", "/q/0000000001", "/", "/a"] {
            assert_eq!(kind(whole.as_bytes()), whole.as_bytes());
        }
    }
}
