//! Restores a parent's sequence counter in its copy.
//!
//! A server numbers a sequential znode by counting all children that its parent ever had. A copy has only had the
//! children that still exist, so it would use numbers again, and the order of a queue or the offsets of a topic would
//! be wrong.

use recipe::sequence::{self, Advance, next_number};

use crate::failure::CliError;
use crate::records::ZnodeKind;
use crate::session::ZnodeLocation;

/// The counter that a copied znode must have.
pub(super) struct WantedCounter {
    /// The znode's relative path.
    pub path: String,
    /// The number of its next sequential child.
    pub next: u32,
    pub kind: Option<ZnodeKind>,
}

/// Returns whether the counter of a copy with this many `children` is restored. A server deletes an empty container
/// that has ever had a child, so advancing its counter would delete the copy.
pub(super) fn is_restored(kind: Option<ZnodeKind>, children: usize) -> bool {
    children > 0 || kind != Some(ZnodeKind::Container)
}

/// Advances each of `counters`. Returns a description of each one that stays behind.
pub(super) async fn advance_all(to: &ZnodeLocation, counters: &[WantedCounter]) -> Result<Vec<String>, CliError> {
    let paths: Vec<String> = counters.iter().map(|counter| to.absolute(&counter.path)).collect();
    let stats = to.client.stats_and_kinds(&paths).await;

    let mut behind = Vec::new();
    let mut wanted = Vec::new();
    for ((counter, path), found) in counters.iter().zip(paths).zip(stats) {
        let next = i64::from(counter.next);
        if let Ok(Some(found)) = found {
            let children = found.stat.num_children.unsigned_abs() as usize;
            if !is_restored(counter.kind, children) || next_number(&found.stat) >= next {
                continue;
            }
        }
        behind.push(counter);
        wanted.push((path, next));
    }

    let results = sequence::advance_all(&to.client, wanted).await;
    let results = results.map_err(|error| to.map_error(error))?;
    let mut problems = Vec::new();
    for (WantedCounter { path, next, .. }, result) in behind.into_iter().zip(results) {
        let cause = match result {
            Advance::Done => continue,
            Advance::TooFar => format!("the limit is {} steps", sequence::GAP_MAX),
            Advance::Failed(error) => to.map_error(error).text,
        };
        let name = to.name(path);
        problems.push(format!(
            "the sequence counter of {name} cannot be advanced to {next} ({cause}). New sequential children would \
             repeat old numbers"
        ));
    }
    Ok(problems)
}
