//! The reads of a tree that take several turns, while the tree keeps changing: snapshots, listings and read views.

use alloc::boxed::Box;

use super::Tree;
use crate::listing::ListingId;
use crate::read_view::{self, ReadView, ViewedNode};
use crate::snapshot::run::SnapshotRun;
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
        }
    }

    /// Emits items or skips empty slots, up to `budget` in total. Stops early once it has emitted 256 KiB.
    ///
    /// # Panics
    /// If no snapshot is in progress.
    pub fn snapshot_step(&mut self, budget: usize, out: impl FnMut(SnapshotItem<'_>)) -> SnapshotProgress {
        self.store.snapshot_step(budget, out)
    }

    /// Returns the memory of the earlier states of nodes that the snapshot in progress has yet to emit.
    #[inline]
    pub fn snapshot_backlog_bytes(&self) -> usize {
        self.store.snapshot().map_or(0, SnapshotRun::queued_bytes)
    }

    /// Cancels the snapshot in progress, for example if its file could not be written.
    pub fn cancel_snapshot(&mut self) {
        self.store.end_snapshot();
    }

    /// Returns whether a snapshot is in progress.
    #[inline]
    pub fn is_snapshotting(&self) -> bool {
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

    /// Opens a view of the current state.
    pub fn open_view(&mut self) -> ReadView {
        self.store.views_mut().open()
    }

    /// Restricts a view to the paths that start with `prefix`, so that other nodes are no longer saved for it. The
    /// caller must not read any other path in the view afterwards.
    pub fn narrow_view(&mut self, view: ReadView, prefix: &[u8]) {
        self.store.views_mut().narrow(view, prefix);
    }

    /// Closes a view if it is open.
    pub fn close_view(&mut self, view: ReadView) {
        self.store.views_mut().close(view);
    }

    /// Returns whether the caller must close a view to keep the memory of all views within `limit_bytes`. At the limit,
    /// this first frees what closed views have left.
    pub fn views_exceed(&mut self, limit_bytes: usize) -> bool {
        self.store.views_mut().sweep_and_check_limit(limit_bytes)
    }

    /// Returns the node at `node_path` in an open view.
    pub fn get_in(&self, view: ReadView, node_path: &str) -> Option<ViewedNode<'_>> {
        read_view::find(&self.store, view, node_path)
    }

    /// Returns the names of the children that `parent` has in an open view, but not in the current tree.
    pub fn deleted_children(&self, view: ReadView, parent: &str) -> impl Iterator<Item = Box<str>> {
        read_view::deleted_children(&self.store, view, parent)
    }
}
