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
/// A path is listed only if its load is at least the total load divided by this number.
const SHARE_MIN_DIVISOR: u64 = 50;

/// The samples of all frontends, one entry per poll.
#[derive(Default)]
pub struct TopWindow {
    polls: VecDeque<(Instant, TopSamples)>,
}

/// The sampled totals of one path or client.
#[derive(Clone, Copy, Default, Debug)]
struct Load {
    requests: u64,
    bytes: u64,
}

impl Load {
    fn weight(self) -> u64 {
        self.requests + self.bytes / BYTES_PER_REQUEST
    }

    fn add(&mut self, requests: u64, bytes: u64) {
        self.requests += requests;
        self.bytes += bytes;
    }
}

type Loads<K> = HashMap<K, Load>;

impl TopWindow {
    /// Adds the samples of one poll and drops those outside the window.
    pub fn add(&mut self, samples: TopSamples, now: Instant) {
        self.polls.push_back((now, samples));
        // The first entry only marks the start of the window. Its samples are from before that time.
        while self
            .polls
            .get(1)
            .is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW)
        {
            self.polls.pop_front();
        }
    }

    /// Returns the top paths and clients, with rates per second.
    pub fn lists(&self) -> Value {
        let (Some((first, _)), Some((last, _))) = (self.polls.front(), self.polls.back()) else {
            return Value::Null;
        };
        let seconds = last.duration_since(*first).as_secs_f64().max(1.0);

        let mut paths = Loads::new();
        let mut parents = Loads::new();
        let mut clients = Loads::new();
        let mut peers = HashMap::new();
        for (_, samples) in self.polls.iter().skip(1) {
            add_sketch(&mut paths, &samples.paths, |path| &**path);
            add_sketch(&mut parents, &samples.parents, |path| &**path);
            add_sketch(&mut clients, &samples.clients, |client| client.session);
            for entry in samples.clients.entries() {
                peers.insert(entry.key.session, entry.key.peer);
            }
        }

        let mut total = Load::default();
        for load in clients.values() {
            total.add(load.requests, load.bytes);
        }
        let paths = heavy_paths(paths, parents, total);

        let path_json = |path: String| json!({ "path": path });
        let client_json =
            |session: SessionId| json!({ "session": session.to_string(), "peer": peers[&session].to_string() });
        json!({ "paths": rows(paths, seconds, path_json), "clients": rows(clients, seconds, client_json) })
    }
}

/// Returns the individually busy nodes, plus a `/node/*` entry for each parent whose remaining children are busy
/// together.
fn heavy_paths(paths: Loads<&[u8]>, mut parents: Loads<&[u8]>, total: Load) -> Loads<String> {
    let is_heavy = |load: &Load| load.weight() * SHARE_MIN_DIVISOR >= total.weight();
    let mut heavy = Loads::new();
    for (path, load) in paths.into_iter().filter(|(_, load)| is_heavy(load)) {
        if let Some(parent_load) = parent(path).and_then(|parent| parents.get_mut(parent)) {
            parent_load.requests = parent_load.requests.saturating_sub(load.requests);
            parent_load.bytes = parent_load.bytes.saturating_sub(load.bytes);
        }
        heavy.insert(String::from_utf8_lossy(path).into_owned(), load);
    }
    for (path, load) in parents.into_iter().filter(|(_, load)| is_heavy(load)) {
        heavy.insert(format!("{}/*", String::from_utf8_lossy(path)), load);
    }
    heavy
}

/// Adds each entry of `sketch` to the load that `key` selects.
fn add_sketch<'s, K, Q: Hash + Eq>(loads: &mut Loads<Q>, sketch: &'s TopSketch<K>, key: impl Fn(&'s K) -> Q) {
    for entry in sketch.entries() {
        let load = loads.entry(key(&entry.key)).or_default();
        load.add(entry.requests, entry.bytes);
    }
}

/// Returns the busiest keys with their estimated rates. `describe` returns the fields that identify a key.
fn rows<K>(loads: Loads<K>, seconds: f64, describe: impl Fn(K) -> Value) -> Vec<Value> {
    let mut busiest: Vec<(K, Load)> = loads.into_iter().collect();
    busiest.sort_unstable_by_key(|(_, load)| Reverse(load.weight()));
    busiest.truncate(ROWS_MAX);

    let rate = |sampled: u64| (sampled as f64 * f64::from(SAMPLE_INTERVAL) / seconds).round();
    let mut rows = Vec::new();
    for (key, load) in busiest {
        let mut row = describe(key);
        row["requests"] = json!(rate(load.requests));
        row["bytes"] = json!(rate(load.bytes));
        rows.push(row);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_light_nodes_are_heavy_together() {
        let load = |requests| Load {
            requests,
            bytes: requests * 100,
        };
        let names: Vec<String> = (0..60).map(|number| format!("/a/{number}")).collect();
        let mut paths: Loads<&[u8]> = names.iter().map(|name| (name.as_bytes(), load(10))).collect();
        paths.extend([(&b"/a/hot"[..], load(300)), (&b"/b/one"[..], load(100))]);
        let parents = Loads::from([(&b"/a"[..], load(900)), (&b"/b"[..], load(100))]);

        let mut found: Vec<(String, u64)> = heavy_paths(paths, parents, load(1000))
            .into_iter()
            .map(|(path, load)| (path, load.requests))
            .collect();
        found.sort();

        let expected = [("/a/*", 600), ("/a/hot", 300), ("/b/one", 100)];
        assert_eq!(found, expected.map(|(path, requests)| (path.to_owned(), requests)));
    }
}
