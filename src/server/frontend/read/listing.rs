//! Lists a node's children in slices: if there are very many, if they are filtered, or if the list is of an earlier
//! state. A client may ask for one page of such a list.

use metrics::namespaces::Namespaces;
use proto::keeper::{ListFilter, ReadKind};
use runtime::work;
use tree::acl::perms;
use tree::code::Code;
use tree::listing::{ListingId, NAME_UNIT_BYTES};
use tree::node_ref::NodeRef;
use tree::scheme::Schemes;
use tree::stat::Stat;
use tree::tree::Tree;

use super::ReadPoint;
use super::chunked_reply::{ChunkedReply, Sink as _};
use super::page::PageSelection;

/// Lists with at least this many children are written in slices. Shorter ones take a few tens of microseconds.
const CHILDREN_MIN: usize = 1024;
/// Lists whose names have more bytes than this are written in slices too.
const NAMES_MIN_BYTES: usize = 256 * 1024;
/// Names written before other tasks get to run: about 100 us if every name is a cache miss.
const SLICE_NAMES: usize = 512;

/// Returns whether a read of `node` is a list that takes slices. The node of a queued read may not exist yet.
pub(super) fn is_long(node: Option<NodeRef<'_>>, kind: ReadKind) -> bool {
    match kind.filter() {
        None => false,
        Some(ListFilter::All) => node.is_some_and(is_wide),
        Some(_) => true,
    }
}

fn is_wide(node: NodeRef<'_>) -> bool {
    node.child_count() >= work::slice_len(CHILDREN_MIN) || node.names_exceed(NAMES_MIN_BYTES)
}

/// A listing in progress.
#[derive(Debug)]
pub struct PendingListing {
    pub(super) point: ReadPoint,
    path: Box<str>,
    stat: Option<Stat>,
    filter: ListFilter,
    /// The tree's cursor over the children that existed when this list began. `None` once all of them have been
    /// visited, or if the node had already been deleted from the current tree.
    tree_listing: Option<ListingId>,
    /// Names that may belong to the list, and have yet to be looked up in the read view to decide that. `None` if no
    /// lookup is needed, because the list consists of exactly the children that `tree_listing` visits.
    candidates: Option<Vec<Box<str>>>,
    /// Set if only one page is wanted. Its names are written after all children have been visited.
    page: Option<PageSelection>,
    names: ChunkedReply,
    count: usize,
}

impl PendingListing {
    /// Begins listing a node that exists at `point`.
    pub(crate) fn new(tree: &mut Tree, path: &str, kind: ReadKind, point: ReadPoint) -> PendingListing {
        let node = tree.get_in(point.view, path).expect("the node was just found");
        let stat = (kind != ReadKind::Children).then_some(node.stat);
        let filter = kind.filter().expect("it is a list");
        let candidates = match node.unchanged {
            Some(_) if filter == ListFilter::All => None,
            // The filter must look up each child.
            Some(_) => Some(Vec::new()),
            // The list is of an earlier state, so it may include children that have been deleted since.
            None => Some(tree.deleted_children(point.view, path).collect()),
        };
        let tree_listing = tree.listing_begin(path).map(|(id, _)| id);

        PendingListing {
            point,
            path: path.into(),
            stat,
            filter,
            tree_listing,
            candidates,
            page: None,
            names: ChunkedReply::default(),
            count: 0,
        }
    }

    /// Restricts a list of all current children to one page.
    pub(crate) fn select(&mut self, page: PageSelection) {
        assert!(self.candidates.is_none(), "only an unfiltered list has pages");
        self.page = Some(page);
    }

    /// Returns whether the client wants only one page of the list.
    pub(crate) fn is_page(&self) -> bool {
        self.page.is_some()
    }

    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.names.held_bytes() + self.page.as_ref().map_or(0, PageSelection::held_bytes)
    }

    /// Returns the path of the node whose children are listed.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the encoded length of the list so far, including its count.
    pub(crate) fn len_bytes(&self) -> usize {
        size_of::<i32>() + self.names.len_bytes()
    }

    /// Returns the sum of the lengths of the names so far.
    pub(super) fn names_len(&self) -> usize {
        self.names.len_bytes() - self.count * size_of::<i32>()
    }

    /// Writes one slice. Returns false if the list is complete, and NOAUTH if the filter meets a child that may not be
    /// read.
    pub(crate) fn step(&mut self, tree: &mut Tree, schemes: &Schemes) -> Result<bool, Code> {
        let slice_len = work::slice_len(SLICE_NAMES);
        if let Some(id) = self.tree_listing {
            let has_more = tree.listing_step(id, slice_len, |name| self.on_found(name));
            if !has_more {
                self.tree_listing = None;
            }
        }

        let mut visited_units = 0;
        while visited_units < slice_len
            && let Some(name) = self.next_found()
        {
            visited_units += 1 + name.len() / NAME_UNIT_BYTES;
            if self.is_page() || self.includes(&name, tree, schemes)? {
                self.write_name(&name);
            }
        }
        self.names.end_slice();
        Ok(self.tree_listing.is_some() || visited_units >= slice_len)
    }

    /// Returns the record of the reply.
    pub(crate) fn finish(self, traffic: Option<&mut Namespaces>) -> ChunkedReply {
        if let Some(traffic) = traffic {
            traffic.read(&self.path, self.names_len());
        }
        let mut record = ChunkedReply::default();
        record.writer().count(Some(self.count));
        record.append(self.names);
        if let Some(stat) = &self.stat {
            codec::reply::encode_stat(stat, &mut record.writer());
        }
        if let Some(page) = &self.page {
            record.writer().bool(page.has_more());
        }
        record
    }

    /// Ends the tree's listing, if it is still in progress.
    pub(super) fn cancel(&self, tree: &mut Tree) {
        if let Some(id) = self.tree_listing {
            tree.listing_cancel(id);
        }
    }

    /// Writes the name of a current child, or stores it if a filter or a page has yet to select it.
    fn on_found(&mut self, name: &str) {
        if let Some(candidates) = &mut self.candidates {
            candidates.push(name.into());
        } else if let Some(page) = &mut self.page {
            page.offer(name);
        } else {
            self.write_name(name);
        }
    }

    fn write_name(&mut self, name: &str) {
        self.names.writer().string(Some(name));
        self.count += 1;
    }

    /// Takes the next stored name. Those of a page are known only after all children have been visited.
    fn next_found(&mut self) -> Option<Box<str>> {
        match (&mut self.candidates, &mut self.page) {
            (Some(candidates), _) => candidates.pop(),
            (None, Some(page)) if self.tree_listing.is_none() => page.pop(),
            (None, _) => None,
        }
    }

    /// Returns whether a child exists in the read view, and passes the filter.
    fn includes(&self, name: &str, tree: &Tree, schemes: &Schemes) -> Result<bool, Code> {
        let path = [self.path.trim_end_matches('/'), "/", name].concat();
        let Some(child) = tree.get_in(self.point.view, &path) else {
            return Ok(false);
        };
        match self.filter {
            ListFilter::All => Ok(true),
            _ if !schemes.allow(child.acl, perms::READ, &self.point.identities) => Err(Code::NoAuth),
            ListFilter::Persistent => Ok(child.stat.ephemeral_owner == 0),
            ListFilter::Ephemeral => Ok(child.stat.ephemeral_owner != 0),
        }
    }
}
