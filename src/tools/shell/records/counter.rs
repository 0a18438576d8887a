//! Reads the sequence counter that a record carries to its copy, where `sequence` restores it.

use client::internal::walk::Visit;
use recipe::ephemerals::sequence_number;
use recipe::sequence::next_number;

use crate::session::ZnodeLocation;

/// Returns the number that the znode's next sequential child would get, or `None` if it has never had such a child. A
/// deleted child leaves no name, so it counts as sequential.
pub(super) fn next_sequence(from: &ZnodeLocation, visit: &Visit) -> Option<u32> {
    let counter = next_number(&visit.stat);
    // The children were listed after the stat was read, so their numbers can exceed `counter`, by at most the number of
    // children. A larger number, such as a Unix time, did not come from the counter.
    let plausible = 0..counter + visit.child_count() as i64;
    let numbers = visit.children.iter().filter_map(|name| sequence_number(name));
    if let Some(last) = numbers.filter(|number| plausible.contains(number)).max() {
        return u32::try_from(counter.max(last + 1)).ok();
    }

    // The counter of the root does not include `/zookeeper`.
    let uncounted = i64::from(from.path.is_empty() && visit.path.is_empty());
    let has_deleted_children = counter + uncounted > i64::from(visit.stat.num_children);
    // Only the first page of children was examined.
    let has_unseen_children = visit.next_after().is_some();
    if has_deleted_children || has_unseen_children {
        u32::try_from(counter).ok()
    } else {
        None
    }
}
