//! Finds out which offsets of a topic have a message.
//!
//! Publishers delete only the oldest messages, so the offsets normally follow from the parent's metadata. The children
//! are listed only if that result is wrong at either end, as in a copy of a topic or after a message was deleted by
//! hand.

use std::ops::Range;

use client::{Client, ClientError, CreateMode};
use futures_lite::future;
use proto::record::{NO_WATCH, Stat};

use crate::acl::creator_below;
use crate::ephemerals::{DIGITS, sequence_number};
use crate::sequence::next_number;

/// The prefix before the offset in a message's name.
pub(super) const MESSAGE: &str = "msg-";
/// The maximum number of times that the offsets are derived from the parent's metadata before the messages are listed
/// instead. There is a second attempt because the first can fail merely because a publisher has just deleted old
/// messages.
const ATTEMPTS_MAX: usize = 2;

/// The offsets of the retained messages.
pub(super) struct Offsets {
    /// The offsets, in ascending order.
    runs: Vec<Range<i64>>,
    /// The offset of the next message to be published.
    pub next: i64,
    /// Whether the parent's sequence counter is below `next`.
    pub is_counter_behind: bool,
}

/// Returns the path of the message at `offset`.
pub(super) fn message_path(parent: &str, offset: i64) -> String {
    format!("{parent}/{MESSAGE}{offset:0DIGITS$}")
}

impl Offsets {
    /// Reads the offsets of the messages below `parent`, a child of `topic` that is created if it does not exist.
    pub(crate) async fn read(client: &Client, topic: &str, parent: &str) -> Result<Offsets, ClientError> {
        let mut counter = 0;
        for _ in 0..ATTEMPTS_MAX {
            let stat = client.exists(parent, NO_WATCH).await?;
            if stat.is_none() {
                let creator = creator_below(client, topic).await?;
                creator.ensure(parent, CreateMode::Persistent).await?;
            }
            let expected = expected_offsets(&stat.unwrap_or_default());
            counter = expected.end;
            if is_plausible(client, parent, &expected).await? {
                return Ok(Offsets {
                    runs: vec![expected],
                    next: counter,
                    is_counter_behind: false,
                });
            }
        }

        Offsets::list(client, parent, counter).await
    }

    /// Finds the offsets by listing the messages. `counter` is the parent's sequence counter.
    async fn list(client: &Client, parent: &str, counter: i64) -> Result<Offsets, ClientError> {
        let names = client.children(parent, NO_WATCH).await?.unwrap_or_default();
        let messages = names.iter().filter(|name| name.starts_with(MESSAGE));
        let mut runs: Vec<_> = messages
            .filter_map(|name| sequence_number(name))
            .map(|offset| offset..offset + 1)
            .collect();
        runs.sort_unstable_by_key(|run| run.start);
        let after_last_message = runs.last().map_or(0, |run| run.end);
        let next = after_last_message.max(counter);
        Ok(Offsets {
            runs,
            next,
            is_counter_behind: counter < next,
        })
    }

    /// Returns the lowest offset from `offset` on that has a message.
    pub(crate) fn first_from(&self, offset: i64) -> Option<i64> {
        self.runs.iter().find_map(|run| (run.start.max(offset)..run.end).next())
    }

    /// Returns the number of messages.
    pub(crate) fn count(&self) -> i64 {
        self.runs.iter().map(|run| run.end - run.start).sum()
    }

    /// Returns the offsets in ascending order.
    pub(crate) fn ascending(self) -> impl Iterator<Item = i64> {
        self.runs.into_iter().flatten()
    }
}

/// Returns whether the range `offsets` matches the messages at both of its ends: its first and last offsets have a
/// message, unless the range is empty, and the offsets just outside it have none.
async fn is_plausible(client: &Client, parent: &str, offsets: &Range<i64>) -> Result<bool, ClientError> {
    // The four reads are pipelined.
    let stat = |offset| async move { client.exists(&message_path(parent, offset), NO_WATCH).await };
    let at_start = future::zip(stat(offsets.start - 1), stat(offsets.start));
    let at_end = future::zip(stat(offsets.end - 1), stat(offsets.end));
    let ((before, first), (last, after)) = Box::pin(future::zip(at_start, at_end)).await;
    if before?.is_some() {
        return Ok(false);
    }

    let first = first?;
    let last = last?;
    let has_both_ends = first.is_some() && last.is_some();
    let expects_messages = !offsets.is_empty();
    if has_both_ends != expects_messages {
        return Ok(false);
    }
    if after?.is_none() {
        return Ok(true);
    }

    // There is a message just after the range. The range is still right if that message was published after the
    // metadata was read, in which case the parent's counter has advanced too.
    let stat = client.exists(parent, NO_WATCH).await?;
    Ok(stat.is_some_and(|stat| next_number(&stat) > offsets.end))
}

/// Returns the offsets of the retained messages, assuming that only the oldest were deleted.
fn expected_offsets(parent: &Stat) -> Range<i64> {
    let next = next_number(parent);
    next - i64::from(parent.num_children)..next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retained_offsets_follow_from_the_parents_stat() {
        // Ten creates and four deletes make 14 changes.
        let parent = Stat {
            cversion: 14,
            num_children: 6,
            ..Stat::default()
        };
        assert_eq!(expected_offsets(&parent), 4..10);
        assert!(expected_offsets(&Stat::default()).is_empty());
    }
}
