//! Detects that znodes were created or deleted without an event, as they are if the client may not read them.
//!
//! The server's count of the subtree's znodes is compared with the cache's. That takes one request, however large the
//! subtree is. A creation and a deletion that both cause no event cancel out, if they fall between the same two counts.

use std::mem::replace;

use client::internal::decoded;
use client::{Client, ClientError, Code};
use proto::record::{
    ExistsRequest, ExistsResponse, GetAllChildrenNumberRequest, GetAllChildrenNumberResponse, Request,
};

use super::Snapshot;
use super::batch::{Batch, ZnodeState};
use crate::paths::SUBTREE_ROOT;
use crate::view::Depth;

/// The server's count of a subtree.
#[derive(Clone, Copy)]
pub(super) enum Count {
    /// The number of znodes, including the root.
    Znodes(i64),
    RootDenied,
    /// The server cannot count, or the cache uses one-time watches and reads the whole subtree instead.
    Unavailable,
}

/// The contents that a cache will have once a batch is applied.
pub(super) struct PendingContents<'a> {
    pub published: &'a Snapshot,
    pub batch: &'a Batch,
}

/// Compares successive counts with the contents of a cache.
#[derive(Default)]
pub(super) struct Census {
    /// By how many znodes the server's count exceeded the cache's after the last full read. The difference is normally
    /// the descendants of unreadable znodes, which the cache cannot list. Later counts must show the same difference.
    surplus: i64,
    /// The last full read, if no count was compared since.
    unchecked_read: Option<FullRead>,
}

/// What has happened between a full read and the first count that is compared with it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FullRead {
    /// No event has arrived.
    Current,
    /// Events have arrived, and their znodes were read again.
    Amended,
}

impl Count {
    /// Asks the server for the number of znodes at and below `root`, down to `depth`.
    pub(crate) async fn read(client: &Client, root: &str, depth: Depth) -> Result<Count, ClientError> {
        let request = match depth {
            Depth::One => Request::Exists(ExistsRequest {
                path: root.into(),
                watch: false,
            }),
            Depth::All => Request::GetAllChildrenNumber(GetAllChildrenNumberRequest { path: root.into() }),
        };

        let reply = match client.read(&request, root).await {
            Ok(Some(reply)) => reply,
            Ok(None) => return Ok(Count::Znodes(0)),
            Err(error) if error.is(Code::NoAuth) => return Ok(Count::RootDenied),
            Err(error) if error.is(Code::Unimplemented) => return Ok(Count::Unavailable),
            Err(error) => return Err(error),
        };
        let descendants = match depth {
            Depth::One => decoded::<ExistsResponse>(&reply.record, root)?.stat.num_children,
            Depth::All => decoded::<GetAllChildrenNumberResponse>(&reply.record, root)?.total_number,
        };
        Ok(Count::Znodes(i64::from(descendants) + 1))
    }
}

impl Census {
    /// Records that the whole subtree was read, so that the next count sets the expected surplus.
    pub(crate) fn on_full_read(&mut self) {
        self.unchecked_read = Some(FullRead::Current);
    }

    /// Records that only the znodes with events were read.
    pub(crate) fn on_partial_read(&mut self) {
        if let Some(read) = &mut self.unchecked_read {
            *read = FullRead::Amended;
        }
    }

    /// Returns whether the server's count agrees with the cache's contents. If not, the caller reads the whole subtree.
    /// The caller must have handled all waiting events first, because the two would otherwise describe different
    /// states.
    ///
    /// The first count after a full read also sets the surplus that later counts must have.
    pub(crate) fn reconcile(&mut self, count: Count, contents: &PendingContents<'_>) -> bool {
        let surplus = match count {
            Count::Znodes(count) => count - contents.count(),
            Count::RootDenied => return contents.is_denied(SUBTREE_ROOT),
            Count::Unavailable => return true,
        };
        let Some(read) = self.unchecked_read.take() else {
            return surplus == self.surplus;
        };
        // If the subtree has changed during the read, a znode that was read may have become unreadable and then been
        // deleted, which causes no event. A count that is too low then does not show how the server counts.
        let may_have_deleted_znode = read == FullRead::Amended && surplus < 0;
        if may_have_deleted_znode {
            return surplus == self.surplus;
        }
        // If a full read leaves the same difference as the previous one, the server counts differently from the cache.
        // Accept that difference, because another full read would not remove it.
        let previous = replace(&mut self.surplus, surplus);
        let is_repeated = surplus == previous;
        // The descendants of an unreadable znode explain any count that is too high, but none that is too low.
        let has_hidden_descendants = surplus > 0 && contents.has_denied();
        surplus == 0 || is_repeated || has_hidden_descendants
    }
}

impl PendingContents<'_> {
    /// Returns whether the znode at `path` exists but may not be read.
    pub(crate) fn is_denied(&self, path: &str) -> bool {
        match self.batch.znodes.get(path) {
            Some(state) => state.is_denied(),
            None => self.retained().is_some_and(|snapshot| snapshot.denied.contains(path)),
        }
    }

    /// Returns whether an ancestor of `path`, up to the root, may not be read.
    pub(crate) fn is_below_denied(&self, path: &str) -> bool {
        if path.is_empty() {
            return false;
        }
        let mut ancestors = path.match_indices('/').map(|(end, _)| &path[..end]);
        self.is_denied(SUBTREE_ROOT) || ancestors.any(|ancestor| self.is_denied(ancestor))
    }

    fn has_denied(&self) -> bool {
        let had_denied = self.retained().is_some_and(|snapshot| !snapshot.denied.is_empty());
        had_denied || self.batch.znodes.values().any(ZnodeState::is_denied)
    }

    /// Returns the number of znodes, including the root and the unreadable ones.
    fn count(&self) -> i64 {
        let states = self.batch.znodes.values();
        let mut count = states.filter(|state| !matches!(state, ZnodeState::Absent)).count();
        if let Some(Snapshot { root, view, denied, .. }) = self.retained() {
            let was_known = |path: &&String| {
                view.znodes().contains_key(*path) || denied.contains(*path) || (path.is_empty() && root.is_some())
            };
            count += view.znodes().len() + denied.len();
            if root.is_some() {
                count += 1;
            }
            // The batch's entries for znodes that the snapshot already has replace the snapshot's entries, so subtract
            // the latter.
            count -= self.batch.znodes.keys().filter(was_known).count();
        }
        i64::try_from(count).unwrap_or(i64::MAX)
    }

    /// Returns the published snapshot, unless the batch replaces all of it.
    fn retained(&self) -> Option<&Snapshot> {
        (!self.batch.is_full).then_some(self.published)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_that_two_full_reads_leave_is_accepted() {
        let batch = Batch {
            is_full: true,
            ..Batch::default()
        };
        let contents = PendingContents {
            published: &Snapshot::default(),
            batch: &batch,
        };
        let mut census = Census::default();
        census.on_full_read();
        assert!(!census.reconcile(Count::Znodes(2), &contents));

        census.on_full_read();
        assert!(census.reconcile(Count::Znodes(2), &contents));

        // From now on, only that difference is accepted.
        assert!(census.reconcile(Count::Znodes(2), &contents));
        assert!(!census.reconcile(Count::Znodes(0), &contents));
        assert!(!census.reconcile(Count::Znodes(3), &contents));
    }

    /// Regression: an unreadable znode also excused a count that was too low, so the cache kept a deleted znode.
    #[test]
    fn an_unreadable_znode_explains_only_a_count_that_is_too_high() {
        let mut batch = Batch {
            is_full: true,
            ..Batch::default()
        };
        batch.znodes.insert("hidden".to_owned(), ZnodeState::Denied);
        let contents = PendingContents {
            published: &Snapshot::default(),
            batch: &batch,
        };

        for (count, is_accepted) in [(0, false), (1, true), (2, true)] {
            let mut census = Census::default();
            census.on_full_read();
            let agrees = census.reconcile(Count::Znodes(count), &contents);
            assert_eq!(agrees, is_accepted, "{count}");
        }
    }

    /// Regression: the same race in two full reads passed for a server that counts differently, so the cache kept a
    /// deleted znode.
    #[test]
    fn a_znode_too_many_is_not_accepted_after_reads_that_changes_have_overtaken() {
        let mut batch = Batch {
            is_full: true,
            ..Batch::default()
        };
        batch.znodes.insert("deleted".to_owned(), ZnodeState::Denied);
        let contents = PendingContents {
            published: &Snapshot::default(),
            batch: &batch,
        };

        let mut census = Census::default();
        for _ in 0..2 {
            census.on_full_read();
            census.on_partial_read();
            assert!(!census.reconcile(Count::Znodes(0), &contents));
        }
        census.on_full_read();
        census.on_partial_read();
        assert!(census.reconcile(Count::Znodes(1), &contents));
    }
}
