//! Rules about zxids and time: all transactions have one total order, which is consistent with real time.

use std::collections::BTreeMap;

use super::{HistoryIndex, SeenZxids};
use crate::history::{Answer, Request};

/// Checks that a write gets a higher zxid than any that any client had seen before the write was sent.
pub fn real_time(case: &HistoryIndex<'_>) -> Vec<String> {
    let seen = SeenZxids::new(case.history);
    let late = case.history.calls.iter().filter_map(|call| {
        let txn = call.txn()?;
        let before = seen.before(call.invoked);
        (txn <= before).then(|| {
            format!("real time order violated: zxid {before:#x} was seen before this write was sent: {call:?}")
        })
    });
    late.collect()
}

/// Checks that no two writes share a zxid.
pub fn one_txn_one_zxid(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut taken = BTreeMap::new();
    let mut broken = Vec::new();
    for call in &case.history.calls {
        if let Some(txn) = call.txn()
            && let Some(other) = taken.insert(txn, call)
        {
            broken.push(format!("zxid {txn:#x} was assigned twice: {other:?} and {call:?}"));
        }
    }
    broken
}

/// Checks that sequence numbers are unique and increase with the zxid.
pub fn sequence_numbers_increase(case: &HistoryIndex<'_>) -> Vec<String> {
    let mut numbered: Vec<(i64, &str, i64)> = Vec::new();
    let mut broken = Vec::new();
    for call in &case.history.calls {
        if let (
            Request::Create {
                path: prefix,
                is_sequential: true,
                ..
            },
            Answer::Done { nodes, .. },
        ) = (&call.request, &call.answer)
        {
            for (path, stat) in nodes {
                match path
                    .strip_prefix(prefix.as_str())
                    .and_then(|digits| digits.parse().ok())
                {
                    Some(number) => numbered.push((stat.czxid, path, number)),
                    None => broken.push(format!("{path} is not a sequential znode with prefix {prefix}")),
                }
            }
        }
    }
    numbered.sort_unstable();
    for pair in numbered.windows(2) {
        let [(zxid, path, number), (next_zxid, next_path, next_number)] = [pair[0], pair[1]];
        if next_number <= number {
            broken.push(format!(
                "sequence numbers do not increase: {path} at {zxid:#x}, then {next_path} at {next_zxid:#x}"
            ));
        }
    }
    broken
}
