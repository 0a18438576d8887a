//! Traverses a subtree depth-first, with parents before their children and siblings sorted by name.
//!
//! [`Walk::next`] yields [`WalkStep::Enter`] for a znode, then the steps for its descendants, then [`WalkStep::Leave`]
//! for the same znode.
//!
//! The walk reads in *rounds* of pipelined requests. A round serves the first znodes in depth-first order that are known
//! and not yet read, whatever their parents and levels are. A level of the tree costs at most two rounds that are not
//! full, unless the `buffer` is full.
//!
//! Invariant: two walks over equal trees visit the same paths in the same order. Znodes that are found to be deleted are
//! skipped.

mod buffer;
mod entry;
mod plan;
mod round;
mod visit;

use std::cmp::Ordering;

use crate::error::ClientError;
use crate::handle::Client;
use buffer::Buffer;
use plan::Plan;
pub use plan::WalkDetail;
pub use visit::{Visit, WalkStep};

/// A depth-first traversal of a subtree.
pub struct Walk {
    client: Client,
    plan: Plan,
    buffer: Buffer,
    /// Whether a znode was visited whose kind is unknown.
    has_unknown_kind: bool,
}

impl Walk {
    /// Prepares a walk of the subtree at `root`. If that znode does not exist, the walk is empty.
    pub fn new(client: &Client, root: &str, detail: WalkDetail) -> Walk {
        Walk {
            client: client.clone(),
            plan: Plan::new(root, detail),
            buffer: Buffer::with_root(),
            has_unknown_kind: false,
        }
    }

    /// Sets a one-time watch on each list of children and on each value that is read.
    #[must_use]
    pub fn watching(mut self) -> Walk {
        self.plan.watches = true;
        self
    }

    /// Visits only the first `children` children of each znode, provided that one page holds them.
    #[must_use]
    pub fn at_most(mut self, children: usize) -> Walk {
        self.plan.children_max = children;
        self
    }

    /// Visits only the znodes that are at most `depth` levels below the root.
    #[must_use]
    pub fn down_to(mut self, depth: usize) -> Walk {
        self.plan.depth_max = depth;
        self
    }

    /// Returns the next step, or `None` at the end.
    ///
    /// # Errors
    /// If the next znode cannot be read. All znodes before it have then been visited, and a further call continues after
    /// its subtree. If only a later page of its children cannot be read, a further call asks for that page again.
    ///
    /// # Cancel safety
    /// No step is lost. The next call repeats the reads that were in flight.
    pub async fn next(&mut self) -> Result<Option<WalkStep>, ClientError> {
        while !self.buffer.is_empty() {
            if self.buffer.needs_round() {
                Box::pin(self.read_round()).await;
                continue;
            }
            if let Some((parent, after)) = self.buffer.missing_page() {
                let path = self.plan.absolute(parent);
                let page = Box::pin(self.client.next_page(&path, &after)).await?;
                self.buffer.add_page(page);
            }

            let Some(step) = self.buffer.take_step(&self.plan)? else {
                continue;
            };
            if let WalkStep::Enter(visit) = &step {
                self.has_unknown_kind |= visit.kind.is_none();
            }
            return Ok(Some(step));
        }
        Ok(None)
    }

    /// Returns the next znode, or `None` at the end.
    ///
    /// # Errors
    /// See [`next`](Walk::next).
    pub async fn next_node(&mut self) -> Result<Option<Visit>, ClientError> {
        loop {
            match self.next().await? {
                Some(WalkStep::Enter(visit)) => return Ok(Some(*visit)),
                Some(WalkStep::Leave(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Returns whether the kind of a visited znode is unknown, because the server hides it or it was not requested.
    pub fn has_unknown_kind(&self) -> bool {
        self.has_unknown_kind
    }

    /// Skips the descendants of the znode that was entered last.
    pub fn skip(&mut self) {
        self.buffer.skip();
    }

    async fn read_round(&mut self) {
        let start = self.buffer.plan_round(&self.plan);
        let replies = round::send(&self.client, &self.plan, self.buffer.entries(start)).await;
        self.buffer
            .finish_round(start, &self.plan, |entries| replies.store(entries));
    }
}

/// Compares two paths by the order in which a [`Walk`] visits them.
pub fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_sort_in_depth_first_order() {
        let mut paths = ["/a-b", "/a/b", "", "/b", "/a"];
        paths.sort_by(|a, b| order(a, b));
        assert_eq!(paths, ["", "/a", "/a/b", "/a-b", "/b"]);
    }
}
