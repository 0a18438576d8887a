//! Carries a parent's sequence counter to its copy.
//!
//! A server numbers a sequential znode by counting all children that its parent ever had. A copy has only had the
//! children that still exist, so it would use numbers again, and the order of a queue or the offsets of a topic would
//! be wrong.

use client::internal::walk::Visit;
use recipe::ephemerals::sequence_number;
use recipe::sequence::{self, next_number};

use crate::failure::CliError;
use crate::session::ZnodeLocation;

/// Returns the number that the znode's next sequential child would get, if a copy must preserve it. That is the case if
/// the znode has, or may have, sequential children, or if it stores a topic's messages. Returns `None` otherwise.
pub(super) fn next_sequence(from: &ZnodeLocation, visit: &Visit) -> Option<u32> {
    let counter = next_number(&visit.stat);
    // The children were listed after the stat was read, so their numbers can exceed `counter`, by at most the number of
    // children. A larger number, such as a Unix time, did not come from the counter.
    let plausible = 0..counter + visit.child_count() as i64;
    let numbers = visit.children.iter().filter_map(|name| sequence_number(name));
    match numbers.filter(|number| plausible.contains(number)).max() {
        Some(last) => u32::try_from(counter.max(last + 1)).ok(),
        // Only the first page of children was examined, and a later page may have sequential ones.
        None if visit.next_after().is_some() => u32::try_from(counter).ok(),
        None if counter > 0 && is_topic_log(&from.absolute(&visit.path)) => u32::try_from(counter).ok(),
        None => None,
    }
}

/// Advances the counter of each znode, given by its relative path, to its number. Returns a description of each
/// counter that stays behind.
pub(super) async fn advance_all(to: &ZnodeLocation, counters: &[(String, u32)]) -> Result<Vec<String>, CliError> {
    let paths: Vec<String> = counters.iter().map(|(relative, _)| to.absolute(relative)).collect();
    let stats = to.client.stats_and_kinds(&paths).await;

    let mut behind = Vec::new();
    let mut wanted = Vec::new();
    for ((counter, path), found) in counters.iter().zip(paths).zip(stats) {
        let next = i64::from(counter.1);
        if let Ok(Some(found)) = found {
            // If the copy has no children, those of the source were all ephemeral, as in a lock. No copied child has a
            // number that could be used twice, so the counter can stay as it is.
            let is_unused = found.stat.num_children == 0 && !is_topic_log(&path);
            if is_unused || next_number(&found.stat) >= next {
                continue;
            }
        }
        behind.push(counter);
        wanted.push((path, next));
    }

    let results = sequence::advance_all(&to.client, wanted).await;
    let results = results.map_err(|error| to.map_error(error))?;
    let mut problems = Vec::new();
    for ((relative, next), result) in behind.into_iter().zip(results) {
        let cause = match result {
            Ok(true) => continue,
            // The copy's counter is more than `GAP_MAX` below `next`.
            Ok(false) => format!("the limit is {} steps", sequence::GAP_MAX),
            Err(error) => to.map_error(error).text,
        };
        let name = to.name(relative);
        problems.push(format!(
            "the sequence counter of {name} cannot be advanced to {next} ({cause}). New sequential children would \
             repeat old numbers"
        ));
    }
    Ok(problems)
}

/// Returns whether `path` holds a topic's messages. Named subscribers store offsets, so its counter matters even if no
/// message is left.
fn is_topic_log(path: &str) -> bool {
    path.ends_with("/messages")
}
