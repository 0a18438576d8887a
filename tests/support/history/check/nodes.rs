//! Rules about znodes: versions count the writes, all data comes from a write, and the writes explain the final state.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{HistoryIndex, data_of, written};
use crate::history::{Answer, Call, Request};
use crate::wire::Stat;

/// One observation of a znode, in a reply or in the final state.
struct Observation<'a> {
    path: &'a str,
    stat: &'a Stat,
    data: Option<&'a str>,
    /// The write whose own reply this is, if any.
    by: Option<&'a Call>,
    returned: Duration,
}

/// Returns every observation of a znode that holds data written by the load.
fn observations<'a>(case: &'a HistoryIndex<'_>) -> Vec<Observation<'a>> {
    let mut looks = Vec::new();
    for call in &case.history.calls {
        let Answer::Done { nodes, data, .. } = &call.answer else {
            continue;
        };
        let by = call.request.is_write().then_some(call);
        let data = data_of(&call.request).or(data.as_deref());
        looks.extend(nodes.iter().map(|(path, stat)| Observation {
            path,
            stat,
            data,
            by,
            returned: call.returned,
        }));
    }
    for (path, node) in &case.end.nodes {
        let data = node.data.as_deref().and_then(|data| std::str::from_utf8(data).ok());
        looks.push(Observation {
            path,
            stat: &node.stat,
            data,
            by: None,
            returned: Duration::MAX,
        });
    }
    // The load's parent znodes have no data, and znodes outside its root belong to other loads.
    looks.retain(|look| look.data.is_some_and(|data| !data.is_empty()) && look.path.starts_with(&case.history.root));
    looks
}

/// Checks that within one incarnation of a znode, each version has one zxid and zxids increase with versions. Also
/// checks that an incarnation begins after the previous one ends.
pub fn versions_match_writes(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut broken = Vec::new();
    // For each incarnation (path and czxid), the observations by version.
    let mut lives = BTreeMap::<(&str, i64), BTreeMap<i32, Observation<'_>>>::new();
    for look in observations(case) {
        let Stat {
            czxid, mzxid, version, ..
        } = *look.stat;
        if (version == 0) != (czxid == mzxid) {
            broken.push(format!(
                "version {version} of {} is inconsistent with czxid {czxid:#x} and mzxid {mzxid:#x}",
                look.path
            ));
        }
        if let Some(Call {
            request: Request::Set { version: asked, .. },
            ..
        }) = look.by
            && *asked >= 0
            && version != asked + 1
        {
            broken.push(format!(
                "a set of {} that expected version {asked} produced version {version}",
                look.path
            ));
        }
        let life = lives.entry((look.path, czxid)).or_default();
        match life.get(&version) {
            Some(other) if other.stat.mzxid != mzxid => {
                let pair = (other.stat.mzxid, mzxid);
                broken.push(format!(
                    "version {version} of {} has two zxids: {:#x} and {:#x}",
                    look.path, pair.0, pair.1
                ));
            }
            Some(Observation { by: Some(_), .. }) => {}
            _ => drop(life.insert(version, look)),
        }
    }
    let mut before: Option<(&str, i64)> = None;
    let mut unexplained = BTreeMap::<&str, usize>::new();
    for ((path, czxid), life) in &lives {
        if let Some((other, last)) = before
            && other == *path
            && last >= *czxid
        {
            broken.push(format!(
                "an earlier incarnation of {path} was written at {last:#x}, after it was recreated at {czxid:#x}"
            ));
        }
        let mut last = 0;
        for (version, look) in life {
            if look.stat.mzxid <= last {
                broken.push(format!(
                    "version {version} of {path} has zxid {:#x}, but an earlier version has {last:#x}",
                    look.stat.mzxid
                ));
            }
            last = look.stat.mzxid;
        }
        before = Some((path, last));
        let versions = 1 + life
            .last_key_value()
            .map_or(0, |(version, _)| version.unsigned_abs() as usize);
        let known = life.values().filter(|look| look.by.is_some()).count();
        *unexplained.entry(path).or_default() += versions - known.min(versions);
    }
    for (path, count) in unexplained {
        let lost = [path, without_number(path)]
            .into_iter()
            .filter_map(|path| case.lost.get(path))
            .max()
            .copied()
            .unwrap_or(0);
        if count > lost {
            broken.push(format!(
                "{path}: {count} writes without an acknowledgement, but only {lost} lost replies"
            ));
        }
    }
    broken
}

/// Strips the sequence number from a path. A request contains only the prefix; the number is in the reply.
fn without_number(path: &str) -> &str {
    path.trim_end_matches(|letter: char| letter.is_ascii_digit())
}

/// Checks that all data comes from exactly one write that was sent and not rejected, and has that write's zxid.
pub fn data_has_one_origin(case: &HistoryIndex<'_>) -> Vec<String> {
    let origins: BTreeMap<&str, &Call> = case
        .history
        .calls
        .iter()
        .filter_map(|call| data_of(&call.request).map(|data| (data, call)))
        .collect();
    let mut broken = Vec::new();
    let mut places = BTreeMap::<&str, i64>::new();
    for look in observations(case) {
        let data = look.data.unwrap_or_default();
        let mzxid = look.stat.mzxid;
        match origins.get(data) {
            None => broken.push(format!("no client wrote {data:?}, found at {}", look.path)),
            Some(origin) => {
                let reaches = |path: &&str| *path == look.path || *path == without_number(look.path);
                let is_reached = written(&origin.request).iter().any(reaches);
                let is_early = origin.invoked > look.returned;
                if matches!(origin.answer, Answer::Refused { .. }) || is_early || !is_reached {
                    broken.push(format!(
                        "{data:?} was found at {} with zxid {mzxid:#x}, which its write cannot explain: {origin:?}",
                        look.path
                    ));
                }
                let place = origin.txn().unwrap_or_else(|| *places.entry(data).or_insert(mzxid));
                if place != mzxid {
                    broken.push(format!(
                        "{data:?} at {} was written at {place:#x} and at {mzxid:#x}",
                        look.path
                    ));
                }
            }
        }
    }
    broken
}

/// Checks that the final state reflects the last write to each path: no acknowledged write is lost, and no acknowledged
/// delete is undone.
pub fn end_is_explained(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut broken = Vec::new();
    for (path, puts) in &case.puts {
        let Some((last, call)) = puts.last() else { continue };
        let is_ephemeral = matches!(call.request, Request::Create { is_ephemeral: true, .. });
        match case.end.nodes.get(*path) {
            Some(node) if node.stat.mzxid < *last => {
                broken.push(format!(
                    "{path} has final mzxid {:#x}, older than an acknowledged write: {call:?}",
                    node.stat.mzxid
                ));
            }
            Some(_) => {}
            // Ephemeral znodes are checked by a separate rule.
            None if is_ephemeral || case.may_be_removed_after(path, *last) => {}
            None => broken.push(format!("{path} is missing from the final state: {call:?}")),
        }
    }
    for path in case.removals.keys() {
        if let (Some(node), Some(removed)) = (case.end.nodes.get(*path), case.removed_upto(path, i64::MAX - 1))
            && node.stat.czxid <= removed
        {
            broken.push(format!(
                "{path} with czxid {:#x} reappeared, although it was deleted after {removed:#x}",
                node.stat.czxid
            ));
        }
    }
    broken
}
