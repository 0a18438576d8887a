//! Checks a history for consistency violations, and checks that its requests explain the final state.
//!
//! `HistoryIndex` indexes the history once. Each rule lists its violations, and `violations` concatenates the lists.
//!
//! Invariant: a rule reports only behaviour that no correct ensemble can show, whatever was killed and however slow it
//! was. A request without a reply may or may not have taken effect, possibly much later.
//!
//! There is no search for a linearization. Zxids define the order, so each rule is a pass over sorted lists.

mod nodes;
mod order;
mod sessions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Answer, Call, History, Request};
use crate::ensemble::dump::Dump;

/// The maximum number of violations in a failure message.
const SHOWN_MAX: usize = 30;

/// The optional guarantees that an ensemble must provide under the faults of a scenario.
#[derive(Clone, Copy, Debug, Default)]
pub struct Guarantees {
    /// A read after a sync sees every write acknowledged before the sync. ZooKeeper does not guarantee this. A leader
    /// resumed after SIGSTOP answers without consulting a quorum. Also, any leader handles its own clients' sync as a
    /// read, which can overtake a commit that a follower has already applied.
    pub sync_is_strict: bool,
}

impl Guarantees {
    /// All optional guarantees.
    pub const STRICT: Self = Self { sync_is_strict: true };
}

/// Returns a description of each violation. `end` is the members' final state, read while the load's sessions were
/// open.
pub fn violations(history: &History, end: &Dump, guarantees: Guarantees) -> Vec<String> {
    let index = HistoryIndex::new(history, end);
    let mut found = Vec::new();
    found.extend(order::real_time(&index));
    found.extend(order::one_txn_one_zxid(&index));
    found.extend(order::sequence_numbers_increase(&index));
    found.extend(nodes::versions_match_writes(&index));
    found.extend(nodes::data_has_one_origin(&index));
    found.extend(nodes::end_is_explained(&index));
    found.extend(sessions::reply_zxids_are_monotonic(&index));
    found.extend(sessions::reads_are_not_stale(&index));
    found.extend(sessions::ephemerals_match_sessions(&index));
    if guarantees.sync_is_strict {
        found.extend(sessions::syncs_catch_up(&index));
    }

    // A reply and the final state may reveal the same violation.
    found.dedup();
    found
}

/// Asserts that the history has no violations.
///
/// # Panics
/// If it has any. The message lists them.
pub fn assert_consistent(history: &History, end: &Dump, guarantees: Guarantees) {
    let found = violations(history, end, guarantees);
    let shown: Vec<_> = found.iter().take(SHOWN_MAX).map(String::as_str).collect();
    assert!(
        found.is_empty(),
        "{} consistency violations in {} calls:\n{}",
        found.len(),
        history.calls.len(),
        shown.join("\n")
    );
}

/// A history and the final state, with the writes indexed by path.
struct HistoryIndex<'a> {
    history: &'a History,
    end: &'a Dump,
    /// For each path, the acknowledged creates and sets, in zxid order.
    puts: BTreeMap<&'a str, Vec<Put<'a>>>,
    /// For each path, the deletes that were not rejected.
    removals: BTreeMap<&'a str, Vec<Removal>>,
    /// For each path, the number of creates and sets that got no reply.
    lost_writes: BTreeMap<&'a str, usize>,
}

/// An acknowledged create or set.
struct Put<'a> {
    zxid: i64,
    call: &'a Call,
}

/// A delete that took effect, or may have.
#[derive(Clone, Copy, Debug)]
struct Removal {
    /// For an acknowledged delete, an exclusive lower bound on its zxid: the highest zxid seen before it was sent.
    above: Option<i64>,
    /// An inclusive upper bound on its zxid, or `i64::MAX` if there was no reply.
    upto: i64,
}

impl<'a> HistoryIndex<'a> {
    fn new(history: &'a History, end: &'a Dump) -> Self {
        let mut index = Self {
            history,
            end,
            puts: BTreeMap::new(),
            removals: BTreeMap::new(),
            lost_writes: BTreeMap::new(),
        };
        let seen = SeenZxids::new(history);
        for call in &history.calls {
            index.add(call, &seen);
        }
        for puts in index.puts.values_mut() {
            puts.sort_by_key(|put| put.zxid);
        }
        index
    }

    fn add(&mut self, call: &'a Call, seen: &SeenZxids) {
        match (&call.request, &call.answer) {
            (Request::Get { .. } | Request::Close, _) | (_, Answer::Refused { .. }) => {}
            (Request::Delete { path }, Answer::Done { zxid, .. }) => {
                let removal = Removal {
                    above: Some(seen.before(call.invoked)),
                    upto: *zxid,
                };
                self.removals.entry(path).or_default().push(removal);
            }
            (Request::Delete { path }, Answer::Lost) => {
                let removal = Removal {
                    above: None,
                    upto: i64::MAX,
                };
                self.removals.entry(path).or_default().push(removal);
            }
            (_, Answer::Done { nodes, .. }) => {
                for (path, stat) in nodes {
                    let put = Put { zxid: stat.mzxid, call };
                    self.puts.entry(path).or_default().push(put);
                }
            }
            (request, Answer::Lost) => {
                for path in written_paths(request) {
                    *self.lost_writes.entry(path).or_default() += 1;
                }
            }
        }
    }

    /// Returns the zxid of the last acknowledged write to `path` that is at most `upto`.
    fn last_put(&self, path: &str, upto: i64) -> Option<i64> {
        let puts = self.puts.get(path)?;
        let count = puts.partition_point(|put| put.zxid <= upto);
        puts[..count].last().map(|put| put.zxid)
    }

    /// Returns whether `path` may have been deleted after the transaction `txn`.
    fn may_be_removed_after(&self, path: &str, txn: i64) -> bool {
        self.removals
            .get(path)
            .is_some_and(|removals| removals.iter().any(|removal| removal.upto > txn))
    }

    /// Returns the highest lower bound among the deletes of `path` that had completed by `upto`. A znode created at or
    /// before that zxid no longer exists.
    fn removed_upto(&self, path: &str, upto: i64) -> Option<i64> {
        let removals = self.removals.get(path)?;
        removals
            .iter()
            .filter(|removal| removal.upto <= upto)
            .filter_map(|removal| removal.above)
            .max()
    }
}

/// The highest zxid that any client had seen in a reply, over time.
struct SeenZxids {
    /// For each reply, in order of arrival: its time, and the highest zxid up to and including it.
    replies: Vec<(Duration, i64)>,
}

impl SeenZxids {
    fn new(history: &History) -> Self {
        let mut replies: Vec<(Duration, i64)> = history
            .calls
            .iter()
            .filter_map(|call| call.zxid().map(|zxid| (call.returned, zxid)))
            .collect();
        replies.sort_unstable();

        let mut highest = 0;
        for (_, zxid) in &mut replies {
            highest = highest.max(*zxid);
            *zxid = highest;
        }
        Self { replies }
    }

    /// Returns the highest zxid in the replies that arrived before `time`.
    fn before(&self, time: Duration) -> i64 {
        let count = self.replies.partition_point(|(returned, _)| *returned < time);
        self.replies[..count].last().map_or(0, |(_, highest)| *highest)
    }
}

/// Returns the paths that a request writes data to. For a sequential create this is the prefix, which is not a znode.
fn written_paths(request: &Request) -> Vec<&str> {
    match request {
        Request::Create { path, .. } | Request::Set { path, .. } => vec![path],
        Request::SetBoth { paths, .. } => paths.iter().map(String::as_str).collect(),
        Request::Delete { .. } | Request::Get { .. } | Request::Close => Vec::new(),
    }
}

/// Returns the data that a request writes.
fn data_of(request: &Request) -> Option<&str> {
    match request {
        Request::Create { data, .. } | Request::Set { data, .. } | Request::SetBoth { data, .. } => Some(data),
        Request::Delete { .. } | Request::Get { .. } | Request::Close => None,
    }
}
