//! The work that takes several turns, while the tree keeps changing: snapshots, listings, read views and compaction.

use super::Tree;
use crate::LentValues;
use crate::compaction::{Footprint, Round};
use crate::listing::ListingId;
use crate::read_view::{self, ChildChange, ChildDiff, ReadView, Scope, ViewedNode};
use crate::snapshot::{SnapshotHead, SnapshotItem, SnapshotProgress};

impl Tree {
    /// Starts a snapshot of the tree's current state.
    ///
    /// # Panics
    /// If a snapshot is already in progress.
    pub fn begin_snapshot(&mut self) -> SnapshotHead {
        self.store.begin_snapshot(&self.sessions, self.history.gaps());
        SnapshotHead {
            zxid: self.last_zxid(),
            digest: self.digest(),
            sessions: self.sessions().len(),
            nodes: self.node_count(),
            fingerprint: self.history.last_fingerprint(),
        }
    }

    /// Emits items or skips empty slots, up to `budget` in total. Stops early once it has emitted 256 KiB.
    ///
    /// # Panics
    /// If no snapshot is in progress.
    pub fn snapshot_step(&mut self, budget: usize, out: impl FnMut(SnapshotItem<'_>)) -> SnapshotProgress {
        self.store.snapshot_step(budget, out)
    }

    /// Returns the memory of the earlier states of nodes and ACLs that the tree keeps for the snapshot in progress.
    #[inline]
    pub fn snapshot_backlog_bytes(&self) -> usize {
        let Some(run) = self.store.snapshot() else {
            return 0;
        };
        run.queued_bytes() + self.store.acls().held_bytes() as usize
    }

    /// Cancels the snapshot in progress, for example if its file could not be written.
    pub fn cancel_snapshot(&mut self) {
        self.store.end_snapshot();
    }

    /// Returns whether a snapshot is in progress.
    #[inline]
    #[cfg(test)]
    pub(crate) fn is_snapshotting(&self) -> bool {
        self.store.snapshot().is_some()
    }

    /// Starts listing the current children of `path`. Returns the listing's id and the number of children.
    pub fn listing_begin(&mut self, path: &str) -> Option<(ListingId, usize)> {
        let parent = self.store.nodes().find(path)?;
        let child_count = self.store.node(parent).child_count() as usize;
        let id = self.store.begin_listing(parent);
        Some((id, child_count))
    }

    /// Passes up to `budget` names to `out`, or fewer if they are long. Returns false once the listing has ended.
    ///
    /// # Panics
    /// If the listing has already ended.
    pub fn listing_step(&mut self, id: ListingId, budget: usize, out: impl FnMut(&str)) -> bool {
        self.store.listing_step(id, budget, out)
    }

    /// Cancels a listing, unless it has ended.
    pub fn listing_cancel(&mut self, id: ListingId) {
        self.store.listings_mut().cancel(id);
    }

    /// Returns the large values of the nodes, which replies send without a copy.
    #[inline]
    pub fn lent_values(&mut self) -> &mut LentValues {
        self.store.lent_values()
    }

    /// Opens a view of some parts of the current state. The caller must read nothing else in it.
    pub fn open_view(&mut self, scopes: &[Scope]) -> ReadView {
        self.store.views_mut().open(scopes)
    }

    /// Closes a view if it is open. [`collect_view_garbage`](Tree::collect_view_garbage) frees its memory.
    pub fn close_view(&mut self, view: ReadView) {
        self.store.views_mut().close(view);
    }

    /// Returns the estimated memory of the earlier states that are saved for views.
    #[inline]
    pub fn view_bytes(&self) -> usize {
        self.store.views().bytes()
    }

    /// Returns the size of the states that are saved for one view. A shared state counts for only one.
    pub fn bytes_saved_for(&self, view: ReadView) -> usize {
        self.store.views().owned_by(view)
    }

    /// Returns whether closed views have left states that no other view may need.
    #[inline]
    pub fn has_view_garbage(&self) -> bool {
        self.store.views().has_orphans()
    }

    /// Checks one such state, and frees it unless another view needs it.
    pub fn collect_view_garbage(&mut self) {
        self.store.views_mut().collect();
    }

    /// Returns the node at `node_path` in an open view.
    pub fn get_in(&self, view: ReadView, node_path: &str) -> Option<ViewedNode<'_>> {
        read_view::find(&self.store, view, node_path)
    }

    /// Advances a comparison of two views by one node. Returns `None` once it is complete.
    pub fn diff_step(&self, diff: &mut ChildDiff) -> Option<ChildChange<'_>> {
        diff.step(&self.store)
    }

    /// Returns the memory of the znodes and ACLs, and that of the holes between them.
    #[inline]
    pub fn footprint(&self) -> Footprint {
        Footprint {
            used_bytes: self.memory_bytes(),
            hole_bytes: self.store.sizes().holes().bytes() + self.store.acls().holes().bytes(),
        }
    }

    /// Does one short step of `round`. Returns false once the round has finished with this tree.
    ///
    /// A large value stays where it is if `is_being_sent` returns true for it, because the reply would keep it anyway.
    pub fn compaction_step(&mut self, round: &mut Round, is_being_sent: impl Fn(&[u8]) -> bool) -> bool {
        self.store.compaction_step(round, &is_being_sent)
    }

    /// Does a whole compaction at once, for a tree that has no readers and no clones.
    pub fn compact(&mut self) {
        for mut round in Round::all() {
            while self.compaction_step(&mut round, |_| false) {}
        }
    }
}
