//! Carries a parent's sequence counter to its copy.
//!
//! A server numbers a sequential znode by counting all children that its parent ever had. A copy has only had the
//! children that still exist, so it would use numbers again, and the order of a queue or the offsets of a topic would
//! be wrong.

use recipe::ephemerals::sequence_number;
use recipe::sequence::{self, next_number};

use crate::failure::CliError;
use crate::session::ZnodeLocation;
use crate::walk::Visit;
use crate::watch_flag::NO_WATCH;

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

/// Advances the counter of the znode at this relative path to `next`.
pub(super) async fn advance(to: &ZnodeLocation, relative: &str, next: u32) -> Result<(), CliError> {
    let path = to.absolute(relative);
    let stat = to
        .client
        .exists(&path, NO_WATCH)
        .await
        .map_err(|error| to.map_error(error))?;

    // If the copy has no children, those of the source were all ephemeral, as in a lock. No copied child has a number
    // that could be used twice, so the counter can stay as it is.
    if stat.is_some_and(|stat| stat.num_children == 0) && !is_topic_log(&path) {
        return Ok(());
    }

    let problem = match sequence::advance(&to.client, &path, next.into()).await {
        Ok(true) => return Ok(()),
        // The copy's counter is more than `GAP_MAX` below `next`.
        Ok(false) => format!("the limit is {} steps", sequence::GAP_MAX),
        Err(error) => to.map_error(error).text,
    };

    let name = to.name(relative);
    Err(format!(
        "the sequence counter of {name} cannot be advanced to {next} ({problem}). New sequential children would repeat \
         old numbers"
    )
    .into())
}

/// Returns whether `path` holds a topic's messages. Named subscribers store offsets, so its counter matters even if no
/// message is left.
fn is_topic_log(path: &str) -> bool {
    path.ends_with("/messages")
}
