//! Who asks most, and for what: an estimate from some of the requests, for the operators' page.
//!
//! Flow       one request in [`ONE_IN`], at random -> its path, the node above, and its session in a [`Sketch`] each -> the page
//!            takes them and sums them up over a minute.
//! Invariant  whoever makes more than one [`KEPT_MAX`]th of what is sampled is in the sketch (Space-Saving); others may be there with
//!            more than they did.
//! Cost       a count-down for most requests; a walk over a few thousand bytes, and rarely an allocation, for the others.
//! Absent     the answers to requests that wait for others of their connection, or for a commit: only their own bytes count.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::mem;
use std::net::SocketAddr;

use ids::SessionId;

/// One request in so many is looked at.
pub const ONE_IN: u32 = 16;
/// Entries of a sketch.
const KEPT_MAX: usize = 64;
/// Longest path that is kept, bytes; a longer one counts as its beginning.
const PATH_LEN_MAX: usize = 200;
/// So many bytes weigh as much as a request.
pub const BYTES_OF_A_REQUEST: u64 = 1024;
/// Digits at the end of a sequential node's name.
const SEQUENCE_LEN: usize = 10;

/// What was seen of one path or session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load<K> {
    /// Which.
    pub key: K,
    /// Requests that were looked at, each for [`ONE_IN`].
    pub requests: u64,
    /// Their bytes, and those of their answers.
    pub bytes: u64,
    /// What it had when it took another's place, and may be the other's.
    inherited: u64,
}

impl<K> Load<K> {
    fn weight(&self) -> u64 {
        self.inherited + self.requests + self.bytes / BYTES_OF_A_REQUEST
    }
}

/// The heaviest of any number of keys, about.
#[derive(Clone, Debug)]
pub struct Sketch<K>(Vec<Load<K>>);

impl<K> Default for Sketch<K> {
    fn default() -> Sketch<K> {
        Sketch(Vec::new())
    }
}

impl<K> Sketch<K> {
    /// Counts a request, and says where.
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
                    self.0.iter_mut().enumerate().min_by_key(|(_, load)| load.weight()).expect("it is full");
                *lightest = Load { key: key.to_owned(), requests: 0, bytes: 0, inherited: lightest.weight() };
                at
            }
        };
        self.0[at].requests += 1;
        self.0[at].bytes += bytes;
        at
    }

    /// What is known, in no order.
    pub fn loads(&self) -> &[Load<K>] {
        &self.0
    }
}

impl<K: PartialEq> Sketch<K> {
    /// Takes in what another core has seen. The heaviest stay.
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

/// What one core has seen since somebody took it.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// By path. Numbers of sequential nodes are left out.
    pub paths: Sketch<Vec<u8>>,
    /// By the node above: thousands of light ones may be heavy together. Not those below the root.
    pub parents: Sketch<Vec<u8>>,
    /// By session.
    pub clients: Sketch<Client>,
}

/// A session, and where it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Client {
    /// Which.
    pub session: SessionId,
    /// The client's end.
    pub peer: SocketAddr,
}

impl Seen {
    /// Takes in what another core has seen. The heaviest stay.
    pub fn merge(&mut self, other: Seen) {
        self.paths.merge(other.paths);
        self.parents.merge(other.parents);
        self.clients.merge(other.clients);
    }
}

/// Where a request is in the sketches.
#[derive(Clone, Copy, Debug)]
struct Places {
    client: usize,
    path: Option<usize>,
    parent: Option<usize>,
}

/// The samples of one core.
#[derive(Debug)]
pub(crate) struct Heavy {
    seen: Seen,
    /// Requests until the next that is looked at.
    left: u32,
    random: u32,
    /// Where the request is that is being answered.
    answering: Option<Places>,
}

impl Heavy {
    pub(crate) fn new() -> Heavy {
        Heavy { seen: Seen::default(), left: ONE_IN, random: random::bits() as u32 | 1, answering: None }
    }

    /// Whether the request that has come is one to look at.
    pub(crate) fn is_due(&mut self) -> bool {
        self.left -= 1;
        if self.left > 0 {
            return false;
        }
        // Xorshift: even distances would always meet the same request of a client that repeats itself.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 17;
        self.random ^= self.random << 5;
        self.left = 1 + self.random % (2 * ONE_IN - 1);
        true
    }

    /// Looks at a request of so many bytes. Some are about no path, or about several, of which the first is meant.
    pub(crate) fn note(&mut self, client: Client, path: Option<&[u8]>, len: usize) {
        let len = len as u64;
        let client = self.seen.clients.note(&client, len);
        let path = path.filter(|path| path.starts_with(b"/")).map(|path| kind(&path[..path.len().min(PATH_LEN_MAX)]));
        let parent = path.and_then(parent).map(|parent| self.seen.parents.note(parent, len));
        let path = path.map(|path| self.seen.paths.note(path, len));
        self.answering = Some(Places { client, path, parent });
    }

    /// An answer was given. If it is that of the request that was looked at, it counts.
    pub(crate) fn answered(&mut self, len: usize) {
        let Some(Places { client, path, parent }) = self.answering.take() else { return };
        let len = len as u64;
        self.seen.clients.0[client].bytes += len;
        path.into_iter().for_each(|at| self.seen.paths.0[at].bytes += len);
        parent.into_iter().for_each(|at| self.seen.parents.0[at].bytes += len);
    }

    /// What is answered from now on was asked by others.
    pub(crate) fn leave(&mut self) {
        self.answering = None;
    }

    /// What was seen since the last time.
    pub(crate) fn take(&mut self) -> Seen {
        self.answering = None;
        mem::take(&mut self.seen)
    }
}

/// A path without the number of a sequential node: there are many such nodes, and few requests for each.
fn kind(path: &[u8]) -> &[u8] {
    match path.split_last_chunk::<SEQUENCE_LEN>() {
        Some((rest, digits)) if digits.iter().all(u8::is_ascii_digit) && !rest.ends_with(b"/") => rest,
        _ => path,
    }
}

/// The path of the node above, unless that is the root.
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
