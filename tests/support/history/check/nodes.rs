//! Rules about znodes: versions count the writes, all data comes from a write, and the writes explain the final state.
//!
//! An *incarnation* is the life of a znode from one create to the next delete. Its czxid identifies it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{HistoryIndex, data_of, written_paths};
use crate::history::{Answer, Call, Request};
use crate::wire::Stat;

/// One observation of a znode, in a reply or in the final state.
struct Observation<'a> {
    path: &'a str,
    stat: &'a Stat,
    /// The data, which is empty if it is unknown or not text.
    data: &'a str,
    /// The write whose own reply this is, if any.
    write: Option<&'a Call>,
    returned: Duration,
}

/// One observation for each known version of an incarnation. That of the write itself is preferred.
type Versions<'a> = BTreeMap<i32, Observation<'a>>;
/// The incarnations by path and czxid.
type Incarnations<'a> = BTreeMap<(&'a str, i64), Versions<'a>>;

/// Checks that within one incarnation of a znode, each version has one zxid and zxids increase with versions. Also
/// checks that an incarnation begins after the previous one ends, and that some write accounts for every version.
pub(crate) fn versions_match_writes(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut found = Vec::new();
    let mut incarnations = Incarnations::new();
    for observation in observations(index) {
        check_version(&observation, &mut found);
        let key = (observation.path, observation.stat.czxid);
        let versions = incarnations.entry(key).or_default();
        add_version(versions, observation, &mut found);
    }

    check_zxid_order(&incarnations, &mut found);
    check_unacknowledged_versions(index, &incarnations, &mut found);
    found
}

/// Checks that all data comes from exactly one write that was sent and not rejected, and has that write's zxid.
pub(crate) fn data_has_one_origin(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut origins = BTreeMap::new();
    for call in &index.history.calls {
        if let Some(data) = data_of(&call.request) {
            origins.insert(data, call);
        }
    }

    let mut found = Vec::new();
    // A write without a reply is assumed to have the zxid with which its data is first observed.
    let mut assumed_zxids = BTreeMap::new();
    for observation in observations(index) {
        let Observation { path, data, stat, .. } = observation;
        let mzxid = stat.mzxid;
        let Some(origin) = origins.get(data) else {
            found.push(format!("no client wrote {data:?}, found at {path}"));
            continue;
        };

        if !can_explain(origin, &observation) {
            found.push(format!(
                "{data:?} was found at {path} with zxid {mzxid:#x}, which its write cannot explain: {origin:?}"
            ));
        }

        let written_at = match origin.txn() {
            Some(zxid) => zxid,
            None => *assumed_zxids.entry(data).or_insert(mzxid),
        };
        if written_at != mzxid {
            found.push(format!(
                "{data:?} at {path} was written at {written_at:#x} and at {mzxid:#x}"
            ));
        }
    }
    found
}

/// Checks that the final state reflects the last write to each path: no acknowledged write is lost, and no acknowledged
/// delete is undone.
pub(crate) fn end_is_explained(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (path, puts) in &index.puts {
        let Some(last) = puts.last() else { continue };
        let call = last.call;
        // Ephemeral znodes are checked by a separate rule.
        let may_be_missing = call.request.ephemeral_path().is_some() || index.may_be_removed_after(path, last.zxid);

        if let Some(node) = index.end.nodes.get(*path) {
            let mzxid = node.stat.mzxid;
            if mzxid < last.zxid {
                found.push(format!(
                    "{path} has final mzxid {mzxid:#x}, older than an acknowledged write: {call:?}"
                ));
            }
        } else if !may_be_missing {
            found.push(format!("{path} is missing from the final state: {call:?}"));
        }
    }

    check_deletes_are_final(index, &mut found);
    found
}

/// Checks that no znode in the final state is older than an acknowledged delete of its path.
fn check_deletes_are_final(index: &HistoryIndex<'_>, found: &mut Vec<String>) {
    // A delete without a reply has the bound `i64::MAX`, so this leaves it out.
    const ACKNOWLEDGED_MAX: i64 = i64::MAX - 1;

    for path in index.removals.keys() {
        let Some(node) = index.end.nodes.get(*path) else {
            continue;
        };
        let czxid = node.stat.czxid;
        if let Some(removed) = index.removed_upto(path, ACKNOWLEDGED_MAX)
            && czxid <= removed
        {
            found.push(format!(
                "{path} with czxid {czxid:#x} reappeared, although it was deleted after {removed:#x}"
            ));
        }
    }
}

/// Returns every observation of a znode that holds data written by the load.
fn observations<'a>(index: &'a HistoryIndex<'_>) -> Vec<Observation<'a>> {
    let mut all = Vec::new();
    for call in &index.history.calls {
        let Answer::Done { nodes, data, .. } = &call.answer else {
            continue;
        };
        let write = call.request.is_write().then_some(call);
        let data = data_of(&call.request).or(data.as_deref()).unwrap_or_default();
        for (path, stat) in nodes {
            all.push(Observation {
                path,
                stat,
                data,
                write,
                returned: call.returned,
            });
        }
    }

    for (path, node) in &index.end.nodes {
        let bytes = node.data.as_deref().unwrap_or_default();
        all.push(Observation {
            path,
            stat: &node.stat,
            data: str::from_utf8(bytes).unwrap_or_default(),
            write: None,
            returned: Duration::MAX,
        });
    }

    // The load's parent znodes have no data, and znodes outside its root belong to other loads.
    all.retain(|observation| !observation.data.is_empty() && observation.path.starts_with(&index.history.root));
    all
}

/// Checks the version of one observation against its zxids, and against the version that its write expected.
fn check_version(observation: &Observation<'_>, found: &mut Vec<String>) {
    let path = observation.path;
    let Stat {
        czxid, mzxid, version, ..
    } = *observation.stat;
    let is_first_version = version == 0;
    let is_unmodified = czxid == mzxid;
    if is_first_version != is_unmodified {
        found.push(format!(
            "version {version} of {path} is inconsistent with czxid {czxid:#x} and mzxid {mzxid:#x}"
        ));
    }

    let Some(write) = observation.write else { return };
    if let Request::Set { version: expected, .. } = write.request
        && expected >= 0
        && version != expected + 1
    {
        found.push(format!(
            "a set of {path} that expected version {expected} produced version {version}"
        ));
    }
}

/// Adds an observation to its incarnation, unless that version is already known with another zxid.
fn add_version<'a>(versions: &mut Versions<'a>, observation: Observation<'a>, found: &mut Vec<String>) {
    let Stat { mzxid, version, .. } = *observation.stat;
    if let Some(known) = versions.get(&version) {
        if known.stat.mzxid != mzxid {
            found.push(format!(
                "version {version} of {} has two zxids: {:#x} and {mzxid:#x}",
                observation.path, known.stat.mzxid
            ));
            return;
        }
        // Keep the write's own reply, which shows that the version was acknowledged.
        if known.write.is_some() {
            return;
        }
    }
    versions.insert(version, observation);
}

/// Checks that zxids increase from each version to the next, and from each incarnation of a path to the next.
fn check_zxid_order(incarnations: &Incarnations<'_>, found: &mut Vec<String>) {
    // The path and the last mzxid of the previous incarnation.
    let mut previous: Option<(&str, i64)> = None;
    for (&(path, czxid), versions) in incarnations {
        if let Some((previous_path, previous_mzxid)) = previous
            && previous_path == path
            && previous_mzxid >= czxid
        {
            found.push(format!(
                "an earlier incarnation of {path} was written at {previous_mzxid:#x}, after it was recreated at \
                 {czxid:#x}"
            ));
        }

        let mut last = 0;
        for (version, observation) in versions {
            let mzxid = observation.stat.mzxid;
            if mzxid <= last {
                found.push(format!(
                    "version {version} of {path} has zxid {mzxid:#x}, but an earlier version has {last:#x}"
                ));
            }
            last = mzxid;
        }
        previous = Some((path, last));
    }
}

/// Checks that no path has more versions without an acknowledged write than it has writes without a reply.
fn check_unacknowledged_versions(index: &HistoryIndex<'_>, incarnations: &Incarnations<'_>, found: &mut Vec<String>) {
    let mut unacknowledged = BTreeMap::<&str, usize>::new();
    for (&(path, _), versions) in incarnations {
        let last_version = versions.keys().last().copied().unwrap_or(0);
        let writes = last_version.unsigned_abs() as usize + 1;
        let acknowledged = versions
            .values()
            .filter(|observation| observation.write.is_some())
            .count();
        *unacknowledged.entry(path).or_default() += writes.saturating_sub(acknowledged);
    }

    let lost_at = |path: &str| index.lost_writes.get(path).copied().unwrap_or(0);
    for (path, count) in unacknowledged {
        // A lost sequential create is recorded under its prefix, because only the reply has the full path.
        let lost = lost_at(path).max(lost_at(without_number(path)));
        if count > lost {
            found.push(format!(
                "{path}: {count} writes without an acknowledgement, but only {lost} lost replies"
            ));
        }
    }
}

/// Returns whether `write` can be the source of the observed data.
fn can_explain(write: &Call, observation: &Observation<'_>) -> bool {
    let paths = written_paths(&write.request);
    let has_path = paths.contains(&observation.path) || paths.contains(&without_number(observation.path));
    let was_sent_before = write.invoked <= observation.returned;
    let was_refused = matches!(write.answer, Answer::Refused { .. });
    has_path && was_sent_before && !was_refused
}

/// Strips the sequence number from a path. A request contains only the prefix; the number is in the reply.
fn without_number(path: &str) -> &str {
    path.trim_end_matches(|letter: char| letter.is_ascii_digit())
}
