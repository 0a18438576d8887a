//! Rules about sessions: a session never sees older state than before, on any member, and its ephemeral znodes exist
//! exactly as long as it does.

use std::collections::{BTreeMap, BTreeSet};

use super::{HistoryIndex, SeenZxids};
use crate::history::{Answer, Call, Request};
use crate::wire::code;

/// Groups the calls by session, preserving their order.
fn by_session<'a>(case: &HistoryIndex<'a>) -> BTreeMap<i64, Vec<&'a Call>> {
    let mut sessions = BTreeMap::<i64, Vec<&Call>>::new();
    for call in &case.history.calls {
        sessions.entry(call.session).or_default().push(call);
    }
    sessions
}

/// Checks that reply zxids never decrease within a session, and that no reply contains a zxid above the one in its
/// header.
pub fn reply_zxids_are_monotonic(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut broken = Vec::new();
    for (session, calls) in by_session(case) {
        let mut highest = 0;
        for call in calls {
            let Some(zxid) = call.zxid() else { continue };
            if zxid < highest {
                broken.push(format!(
                    "session {session:#x} had seen {highest:#x}, but received an older reply: {call:?}"
                ));
            }
            highest = highest.max(zxid);
            if let Answer::Done { nodes, .. } = &call.answer
                && nodes
                    .iter()
                    .any(|(_, stat)| stat.mzxid.max(stat.czxid).max(stat.pzxid) > zxid)
            {
                broken.push(format!("the reply's zxid is older than its contents: {call:?}"));
            }
        }
    }
    broken
}

/// Checks that a read sees every acknowledged write and delete up to the highest zxid that its session had seen.
pub fn reads_are_not_stale(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut broken = Vec::new();
    for calls in by_session(case).into_values() {
        let mut seen = 0;
        for call in calls {
            broken.extend(
                stale(case, call, seen)
                    .map(|why| format!("stale read: session had seen {seen:#x}, and {why}: {call:?}")),
            );
            seen = seen.max(call.zxid().unwrap_or(0));
        }
    }
    broken
}

/// Checks that a read after a sync sees every write that was acknowledged to any client before the sync.
pub fn syncs_catch_up(case: &HistoryIndex<'_>) -> Vec<String> {
    let seen = SeenZxids::new(case.history);
    let synced = case
        .history
        .calls
        .iter()
        .filter(|call| matches!(call.request, Request::Get { is_synced: true, .. }));
    let broken = synced.filter_map(|call| {
        let before = seen.before(call.invoked);
        stale(case, call, before)
            .map(|why| format!("stale read: {before:#x} was seen before this sync, and {why}: {call:?}"))
    });
    broken.collect()
}

/// If `call` is a read that returned state older than `seen`, returns the evidence.
fn stale(case: &HistoryIndex<'_>, call: &Call, seen: i64) -> Option<String> {
    let Request::Get { path, .. } = &call.request else {
        return None;
    };
    let written = case.last_put(path, seen);
    match (&call.answer, written) {
        (
            Answer::Refused {
                code: code::NO_NODE, ..
            },
            Some(txn),
        ) if !case.may_be_removed_after(path, txn) => Some(format!("{path} existed at {txn:#x}")),
        (Answer::Done { nodes, .. }, written) => {
            let stat = nodes.first().map(|(_, stat)| stat)?;
            let removed = case.removed_upto(path, seen);
            if written.is_some_and(|txn| stat.mzxid < txn) {
                written.map(|txn| format!("{path} was written at {txn:#x}"))
            } else if removed.is_some_and(|zxid| stat.czxid <= zxid) {
                removed.map(|zxid| format!("{path} was deleted after {zxid:#x}"))
            } else {
                None
            }
        }
        _ => None,
    }
}

/// Checks that the ephemerals of open sessions exist, that those of ended sessions do not, and that no session ended
/// unless its client closed it.
pub fn ephemerals_match_sessions(case: &HistoryIndex<'_>) -> Vec<String> {
    let closes = |call: &&Call| call.request == Request::Close;
    let closed: BTreeSet<i64> = case
        .history
        .calls
        .iter()
        .filter(closes)
        .filter(|call| matches!(call.answer, Answer::Done { .. }))
        .map(|call| call.session)
        .collect();
    let undecided: BTreeSet<i64> = case
        .history
        .calls
        .iter()
        .filter(closes)
        .filter(|call| call.answer == Answer::Lost)
        .map(|call| call.session)
        .collect();
    let lives = |session: &i64| case.history.alive.contains(session) && !undecided.contains(session);
    let mut broken = Vec::new();
    for session in case
        .history
        .expired
        .iter()
        .filter(|session| !undecided.contains(session))
    {
        broken.push(format!("session {session:#x} expired unexpectedly"));
    }
    for call in &case.history.calls {
        let (
            Request::Create {
                path,
                is_ephemeral: true,
                ..
            },
            Answer::Done { nodes, .. },
        ) = (&call.request, &call.answer)
        else {
            continue;
        };
        if nodes.iter().any(|(_, stat)| stat.ephemeral_owner != call.session) {
            broken.push(format!("an ephemeral znode has the wrong owner: {call:?}"));
        }
        let is_there = case.end.nodes.contains_key(path);
        if !is_there && lives(&call.session) && !case.removals.contains_key(path.as_str()) {
            broken.push(format!(
                "the session is still open, but its ephemeral {path} is missing: {call:?}"
            ));
        }
    }
    for (owner, paths) in case.end.owned() {
        if closed.contains(&owner) || case.history.expired.contains(&owner) {
            broken.push(format!(
                "session {owner:#x} has ended, but its ephemerals remain: {paths:?}"
            ));
        }
    }
    broken
}
