//! The reads of a store that take several turns: a snapshot, listings of children, and read views.
//!
//! Each of them sees the state at its start, so the store reports every change to them before it makes it.

use alloc::boxed::Box;

use super::NodeStore;
use super::lent::LentValues;
use crate::gaps::Gaps;
use crate::listing::{ListingId, Listings};
use crate::read_view::saved::{Aspect, SavedNode, SavedNodes};
use crate::session_table::SessionTable;
use crate::snapshot::run::SnapshotRun;
use crate::snapshot::{SnapshotItem, SnapshotProgress};
use crate::znode::{Data, NodeId};

impl NodeStore {
    /// Starts a snapshot of the nodes, which also emits `sessions` and `gaps`.
    ///
    /// # Panics
    /// If a snapshot is already in progress.
    pub(crate) fn begin_snapshot(&mut self, sessions: &SessionTable, gaps: &Gaps) {
        assert!(self.snapshot.is_none(), "one snapshot at a time");
        let acl_bound = self.acls.hold();
        let node_bound = self.nodes.slab().id_bound();
        let digest = self.options.digest.then_some(self.digest);

        let run = SnapshotRun::new(sessions, gaps, acl_bound, node_bound, digest);
        self.snapshot = Some(Box::new(run));
    }

    /// Advances the snapshot in progress, and ends it once everything is emitted.
    ///
    /// # Panics
    /// If no snapshot is in progress.
    pub(crate) fn snapshot_step(&mut self, budget: usize, out: impl FnMut(SnapshotItem<'_>)) -> SnapshotProgress {
        let run = self.snapshot.as_mut().expect("a snapshot is in progress");
        let progress = run.step(self.nodes.slab(), &self.acls, budget, out);
        if progress.done {
            self.end_snapshot();
        }
        progress
    }

    /// Ends the snapshot in progress, if there is one, and frees the ACL lists that only it needed.
    pub(crate) fn end_snapshot(&mut self) {
        if self.snapshot.take().is_some() {
            self.acls.release_hold();
        }
    }

    /// Returns the snapshot in progress.
    #[inline]
    pub(crate) fn snapshot(&self) -> Option<&SnapshotRun> {
        self.snapshot.as_deref()
    }

    /// Starts listing the current children of `parent`.
    pub(crate) fn begin_listing(&mut self, parent: NodeId) -> ListingId {
        self.listings.begin(self.nodes.slab(), parent)
    }

    /// Passes the next names of a listing to `out`. Returns false once the listing has ended.
    pub(crate) fn listing_step(&mut self, id: ListingId, budget: usize, out: impl FnMut(&str)) -> bool {
        self.listings.step(self.nodes.slab(), id, budget, out)
    }

    /// Returns the listings in progress, to cancel one.
    pub(crate) fn listings_mut(&mut self) -> &mut Listings {
        &mut self.listings
    }

    /// Returns the open read views and the nodes that are saved for them.
    #[inline]
    pub(crate) fn views(&self) -> &SavedNodes {
        &self.views
    }

    /// Returns the read views, to open or close one.
    #[inline]
    pub(crate) fn views_mut(&mut self) -> &mut SavedNodes {
        &mut self.views
    }

    /// Saves the node's old image if a snapshot or a read view needs it. Call this before an operation first changes
    /// the node.
    #[inline]
    pub(crate) fn before_change(&mut self, id: NodeId) {
        if let Some(run) = &mut self.snapshot {
            run.preserve(self.nodes.slab(), id);
        }
        self.save_for_views(id, Aspect::Content);
    }

    /// Saves the node's old image if a read view needs it.
    #[inline]
    pub(super) fn save_for_views(&mut self, id: NodeId, change: Aspect) {
        if self.views.has_views() {
            self.save_for_open_views(id, change);
        }
    }

    /// Returns the large values, to lend them to replies.
    #[inline]
    pub(crate) fn lent_values(&mut self) -> &mut LentValues {
        &mut self.lent
    }

    /// Reports to the read views and the replies that the node's data is about to be replaced or removed.
    #[inline]
    pub(super) fn before_dropping_data(&mut self, id: NodeId) {
        if let Some(Data::Shared(data)) = self.nodes.slab()[id].data() {
            self.views.on_value_dropped(data);
            self.lent.on_dropped(data);
        }
    }

    #[cold]
    fn save_for_open_views(&mut self, id: NodeId, change: Aspect) {
        let node_path = self.nodes.path_of(id);
        if let Some(owner) = self.views.exposed_to(&node_path, change) {
            let saved = SavedNode::new(self.stat(id), self.node(id).data(), self.acl_of(id));
            self.views.save(&node_path, Some(saved), owner);
        }
    }
}
