//! Rules about sessions: a session never sees older state than before, on any member, and its ephemeral znodes exist
//! exactly as long as it does.

use std::collections::{BTreeMap, BTreeSet};

use super::{HistoryIndex, SeenZxids};
use crate::history::{Answer, Call, History, Request};
use crate::wire::code;

/// Groups the calls by session, preserving their order.
fn by_session<'a>(index: &HistoryIndex<'a>) -> BTreeMap<i64, Vec<&'a Call>> {
    let mut sessions = BTreeMap::<i64, Vec<&Call>>::new();
    for call in &index.history.calls {
        sessions.entry(call.session).or_default().push(call);
    }
    sessions
}

/// Checks that reply zxids never decrease within a session, and that no reply contains a zxid above the one in its
/// header.
pub(crate) fn reply_zxids_are_monotonic(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (session, calls) in by_session(index) {
        let mut highest = 0;
        for call in calls {
            let Some(zxid) = call.zxid() else { continue };
            if zxid < highest {
                found.push(format!(
                    "session {session:#x} had seen {highest:#x}, but received an older reply: {call:?}"
                ));
            }
            highest = highest.max(zxid);

            let mut contained_zxids = call
                .nodes()
                .iter()
                .flat_map(|(_, stat)| [stat.czxid, stat.mzxid, stat.pzxid]);
            if contained_zxids.any(|contained| contained > zxid) {
                found.push(format!("the reply's zxid is older than its contents: {call:?}"));
            }
        }
    }
    found
}

/// Checks that a read sees every acknowledged write and delete up to the highest zxid that its session had seen.
pub(crate) fn reads_are_not_stale(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for calls in by_session(index).into_values() {
        let mut seen = 0;
        for call in calls {
            if let Some(evidence) = staleness(index, call, seen) {
                found.push(format!(
                    "stale read: session had seen {seen:#x}, and {evidence}: {call:?}"
                ));
            }
            seen = seen.max(call.zxid().unwrap_or(0));
        }
    }
    found
}

/// Checks that a read after a sync sees every write that was acknowledged to any client before the sync.
pub(crate) fn syncs_catch_up(index: &HistoryIndex<'_>) -> Vec<String> {
    let seen = SeenZxids::new(index.history);
    let mut found = Vec::new();
    for call in &index.history.calls {
        if !matches!(call.request, Request::Get { is_synced: true, .. }) {
            continue;
        }
        let before = seen.before(call.invoked);
        if let Some(evidence) = staleness(index, call, before) {
            found.push(format!(
                "stale read: {before:#x} was seen before this sync, and {evidence}: {call:?}"
            ));
        }
    }
    found
}

/// If `call` is a read that returned state older than `seen`, returns the evidence.
fn staleness(index: &HistoryIndex<'_>, call: &Call, seen: i64) -> Option<String> {
    let Request::Get { path, .. } = &call.request else {
        return None;
    };
    let last_write = index.last_put(path, seen);

    if matches!(
        call.answer,
        Answer::Refused {
            code: code::NO_NODE,
            ..
        }
    ) {
        let txn = last_write?;
        if index.may_be_removed_after(path, txn) {
            return None;
        }
        return Some(format!("{path} existed at {txn:#x}"));
    }

    let (_, stat) = call.nodes().first()?;
    if let Some(txn) = last_write
        && stat.mzxid < txn
    {
        return Some(format!("{path} was written at {txn:#x}"));
    }
    if let Some(zxid) = index.removed_upto(path, seen)
        && stat.czxid <= zxid
    {
        return Some(format!("{path} was deleted after {zxid:#x}"));
    }
    None
}

/// Checks that the ephemerals of open sessions exist, that those of ended sessions do not, and that no session ended
/// unless its client closed it.
pub(crate) fn ephemerals_match_sessions(index: &HistoryIndex<'_>) -> Vec<String> {
    let history = index.history;
    let closed = closing_sessions(history, Call::is_done);
    let maybe_closed = closing_sessions(history, |call| call.answer == Answer::Lost);

    let mut found = Vec::new();
    for session in &history.expired {
        if !maybe_closed.contains(session) {
            found.push(format!("session {session:#x} expired unexpectedly"));
        }
    }

    for call in history.calls.iter().filter(|call| call.is_done()) {
        let is_open = history.alive.contains(&call.session) && !maybe_closed.contains(&call.session);
        check_ephemeral(index, call, is_open, &mut found);
    }

    for (owner, paths) in index.end.owned() {
        if closed.contains(&owner) || history.expired.contains(&owner) {
            found.push(format!(
                "session {owner:#x} has ended, but its ephemerals remain: {paths:?}"
            ));
        }
    }
    found
}

/// If `call` created an ephemeral znode, checks its owner, and that it still exists if the session `is_open`.
fn check_ephemeral(index: &HistoryIndex<'_>, call: &Call, is_open: bool, found: &mut Vec<String>) {
    let Some(path) = call.request.ephemeral_path() else {
        return;
    };
    let mut owners = call.nodes().iter().map(|(_, stat)| stat.ephemeral_owner);
    if owners.any(|owner| owner != call.session) {
        found.push(format!("an ephemeral znode has the wrong owner: {call:?}"));
    }

    let must_exist = is_open && !index.removals.contains_key(path);
    if must_exist && !index.end.nodes.contains_key(path) {
        found.push(format!(
            "the session is still open, but its ephemeral {path} is missing: {call:?}"
        ));
    }
}

/// Returns the sessions that sent a close request whose outcome `has_outcome` accepts.
fn closing_sessions(history: &History, has_outcome: impl Fn(&Call) -> bool) -> BTreeSet<i64> {
    history
        .calls
        .iter()
        .filter(|call| call.request == Request::Close && has_outcome(call))
        .map(|call| call.session)
        .collect()
}
