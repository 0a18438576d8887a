//! The busiest clients and paths of the last minute.
//!
//! Each poll adds what the frontends have sampled since the previous poll to a [`TopWindow`]. It sums the samples
//! over [`WINDOW`] and lists the top [`ROWS_MAX`] of each kind.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::time::{Duration, Instant};

use ids::SessionId;
use serde_json::{Value, json};
use status::top::{BYTES_PER_REQUEST, SAMPLE_INTERVAL, TopSamples, TopSketch, parent};

/// The period over which samples are summed.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of rows per list.
const ROWS_MAX: usize = 12;
/// A path is listed only if it accounts for at least 1/N of the total load.
const SHARE_MIN_DIVISOR: u64 = 50;

/// The samples of all frontends, one entry per poll.
#[derive(Default)]
pub struct TopWindow(VecDeque<(Instant, TopSamples)>);

/// The sampled totals of one path or client.
#[derive(Clone, Copy, Default, Debug)]
struct Sum {
    requests: u64,
    bytes: u64,
}

impl Sum {
    fn weight(self) -> u64 {
        self.requests + self.bytes / BYTES_PER_REQUEST
    }

    fn add(&mut self, requests: u64, bytes: u64) {
        self.requests += requests;
        self.bytes += bytes;
    }
}

type Sums<K> = HashMap<K, Sum>;

impl TopWindow {
    /// Adds the samples of one poll and drops those outside the window.
    pub fn add(&mut self, seen: TopSamples, now: Instant) {
        self.0.push_back((now, seen));
        // The first entry only marks the start of the window. Its samples are from before that time.
        while self.0.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW) {
            self.0.pop_front();
        }
    }

    /// Returns the top paths and clients, with rates per second.
    pub fn lists(&self) -> Value {
        let (Some((first, _)), Some((last, _))) = (self.0.front(), self.0.back()) else {
            return Value::Null;
        };
        let seconds = last.duration_since(*first).as_secs_f64().max(1.0);

        let mut paths = Sums::new();
        let mut parents = Sums::new();
        let mut clients = Sums::new();
        let mut peers = HashMap::new();
        for (_, samples) in self.0.iter().skip(1) {
            add_sketch(&mut paths, &samples.paths, |path| &**path);
            add_sketch(&mut parents, &samples.parents, |path| &**path);
            add_sketch(&mut clients, &samples.clients, |client| client.session);
            for entry in samples.clients.entries() {
                peers.insert(entry.key.session, entry.key.peer);
            }
        }

        let mut total = Sum::default();
        for sum in clients.values() {
            total.add(sum.requests, sum.bytes);
        }
        let paths = heavy_paths(paths, parents, total);

        let path_json = |path: String| json!({ "path": path });
        let client_json =
            |session: SessionId| json!({ "session": session.to_string(), "peer": peers[&session].to_string() });
        json!({ "paths": lines(paths, seconds, path_json), "clients": lines(clients, seconds, client_json) })
    }
}

/// Returns the individually busy nodes, plus a `/node/*` entry for each parent whose remaining children are busy
/// together.
fn heavy_paths(paths: Sums<&[u8]>, mut parents: Sums<&[u8]>, total: Sum) -> Sums<String> {
    let is_heavy = |sum: &Sum| sum.weight() * SHARE_MIN_DIVISOR >= total.weight();
    let mut heavy = Sums::new();
    for (path, sum) in paths.into_iter().filter(|(_, sum)| is_heavy(sum)) {
        if let Some(above) = parent(path).and_then(|parent| parents.get_mut(parent)) {
            above.requests = above.requests.saturating_sub(sum.requests);
            above.bytes = above.bytes.saturating_sub(sum.bytes);
        }
        heavy.insert(String::from_utf8_lossy(path).into_owned(), sum);
    }
    for (path, sum) in parents.into_iter().filter(|(_, sum)| is_heavy(sum)) {
        heavy.insert(format!("{}/*", String::from_utf8_lossy(path)), sum);
    }
    heavy
}

/// Adds each entry of `sketch` to the sum that `key` selects.
fn add_sketch<'s, K, Q: Hash + Eq>(sums: &mut Sums<Q>, sketch: &'s TopSketch<K>, key: impl Fn(&'s K) -> Q) {
    for entry in sketch.entries() {
        let sum = sums.entry(key(&entry.key)).or_default();
        sum.add(entry.requests, entry.bytes);
    }
}

/// Returns the busiest keys with their estimated rates. `describe` returns the fields that identify a key.
fn lines<K>(sums: Sums<K>, seconds: f64, describe: impl Fn(K) -> Value) -> Vec<Value> {
    let mut busiest: Vec<(K, Sum)> = sums.into_iter().collect();
    busiest.sort_unstable_by_key(|(_, sum)| Reverse(sum.weight()));
    busiest.truncate(ROWS_MAX);

    let rate = |sampled: u64| (sampled as f64 * f64::from(SAMPLE_INTERVAL) / seconds).round();
    let mut lines = Vec::new();
    for (key, sum) in busiest {
        let mut line = describe(key);
        line["requests"] = json!(rate(sum.requests));
        line["bytes"] = json!(rate(sum.bytes));
        lines.push(line);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_light_nodes_are_heavy_together() {
        let load = |requests| Sum {
            requests,
            bytes: requests * 100,
        };
        let names: Vec<String> = (0..60).map(|number| format!("/a/{number}")).collect();
        let mut paths: Sums<&[u8]> = names.iter().map(|name| (name.as_bytes(), load(10))).collect();
        paths.extend([(&b"/a/hot"[..], load(300)), (&b"/b/one"[..], load(100))]);
        let parents = Sums::from([(&b"/a"[..], load(900)), (&b"/b"[..], load(100))]);

        let mut found: Vec<(String, u64)> = heavy_paths(paths, parents, load(1000))
            .into_iter()
            .map(|(path, sum)| (path, sum.requests))
            .collect();
        found.sort();

        let expected = [("/a/*", 600), ("/a/hot", 300), ("/b/one", 100)];
        assert_eq!(found, expected.map(|(path, requests)| (path.to_owned(), requests)));
    }
}
