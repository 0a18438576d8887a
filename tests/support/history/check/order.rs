//! Rules about zxids and time: all transactions have one total order, which is consistent with real time.

use std::collections::BTreeMap;

use super::{HistoryIndex, SeenZxids};
use crate::history::Request;

/// A sequential znode that was created. The order of the fields sorts by zxid.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Sequential<'a> {
    czxid: i64,
    path: &'a str,
    number: i64,
}

/// Checks that a write gets a higher zxid than any that any client had seen before the write was sent.
pub(crate) fn real_time(index: &HistoryIndex<'_>) -> Vec<String> {
    let seen = SeenZxids::new(index.history);
    let mut found = Vec::new();
    for call in &index.history.calls {
        let Some(txn) = call.txn() else { continue };
        let before = seen.before(call.invoked);
        if txn <= before {
            found.push(format!(
                "real time order violated: zxid {before:#x} was seen before this write was sent: {call:?}"
            ));
        }
    }
    found
}

/// Checks that no two writes share a zxid.
pub(crate) fn one_txn_one_zxid(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut writes_by_zxid = BTreeMap::new();
    let mut found = Vec::new();
    for call in &index.history.calls {
        let Some(txn) = call.txn() else { continue };
        if let Some(other) = writes_by_zxid.insert(txn, call) {
            found.push(format!("zxid {txn:#x} was assigned twice: {other:?} and {call:?}"));
        }
    }
    found
}

/// Checks that sequence numbers are unique and increase with the zxid.
pub(crate) fn sequence_numbers_increase(index: &HistoryIndex<'_>) -> Vec<String> {
    let mut created = Vec::new();
    let mut found = Vec::new();
    for call in &index.history.calls {
        let Request::Create {
            path: prefix,
            is_sequential: true,
            ..
        } = &call.request
        else {
            continue;
        };
        for (path, stat) in call.nodes() {
            match sequence_number(path, prefix) {
                Some(number) => created.push(Sequential {
                    czxid: stat.czxid,
                    path,
                    number,
                }),
                None => found.push(format!("{path} is not a sequential znode with prefix {prefix}")),
            }
        }
    }

    created.sort_unstable();
    for pair in created.windows(2) {
        let earlier = &pair[0];
        let later = &pair[1];
        if later.number <= earlier.number {
            found.push(format!(
                "sequence numbers do not increase: {} at {:#x}, then {} at {:#x}",
                earlier.path, earlier.czxid, later.path, later.czxid
            ));
        }
    }
    found
}

fn sequence_number(path: &str, prefix: &str) -> Option<i64> {
    path.strip_prefix(prefix)?.parse().ok()
}
