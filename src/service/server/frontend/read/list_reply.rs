//! The reply to a request for a node's children, if it is not built at once.

use std::rc::Rc;

use probe::Probe;
use proto::keeper::{ListFilter, ReadKind};
use runtime::work;
use tree::stat::Stat;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink as _};
use super::list_stream::ListStream;
use super::listing::PendingListing;
use super::names::Names;
use super::page::PageSelection;
use super::shared_lists::{Claim, SharedLists};
use super::step::{STEP_UNITS, Step, StepContext, StepError};
use super::{ListRequest, ReadPoint, size};

/// The state of such a reply.
pub(super) struct ListReply {
    xid: i32,
    path: Box<str>,
    kind: ReadKind,
    stat: Stat,
    /// The expected length of the names, with a margin.
    expected_bytes: usize,
    source: Source,
}

/// Where the names come from.
enum Source {
    /// The reply has had no memory yet. It has a selection if the client wants only one page.
    Undecided(Option<PageSelection>),
    /// From a list that other replies may use too.
    Shared(Claim),
    /// From a listing with a filter or a page.
    Own(Box<PendingListing>),
    /// From two passes, because there was no room for the whole list.
    Stream(Box<ListStream>),
}

impl ListReply {
    /// Prepares the list of a node that exists in the current tree. It reserves, and a page has, at most `share_bytes`.
    pub(crate) fn new(xid: i32, request: &ListRequest<'_>, tree: &Tree, share_bytes: usize) -> ListReply {
        let node = tree.get(&request.path).expect("the node was just found");
        let page = request.page.as_ref().map(|page| PageSelection::new(page, share_bytes));
        ListReply {
            xid,
            path: (*request.path).into(),
            kind: request.kind,
            stat: node.stat(),
            expected_bytes: share_bytes.min(size::expected_list_bytes(node) / 4 * 5),
            source: Source::Undecided(page),
        }
    }

    /// Returns the path of the node whose children are listed.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the reply has begun, and is only one page of the list.
    pub(crate) fn is_page(&self) -> bool {
        self.page().is_some()
    }

    /// Returns the memory that is used or reserved, without that of a shared list.
    pub(crate) fn held_bytes(&self) -> usize {
        let names_bytes = match &self.source {
            Source::Undecided(page) => page.as_ref().map_or(0, PageSelection::held_bytes),
            Source::Shared(_) => 0,
            Source::Own(listing) => listing.held_bytes().max(self.expected_bytes),
            Source::Stream(stream) => stream.held_bytes(),
        };
        size_of::<ListReply>() + self.path.len() + names_bytes
    }

    /// Returns whether the next slice needs more memory than is reserved, or than `allowed_bytes` if it is the first.
    pub(crate) fn needs_room(&self, lists: &SharedLists, allowed_bytes: usize) -> bool {
        match &self.source {
            Source::Undecided(_) => self.expected_bytes > allowed_bytes,
            Source::Shared(claim) => lists.needs_room(claim),
            Source::Own(listing) => listing.held_bytes() > self.expected_bytes,
            Source::Stream(stream) => stream.is_streaming(),
        }
    }

    /// Writes one slice.
    pub(crate) fn step(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        if self.must_stream(context) {
            Probe::ListStreamed.reach();
            let mut tail = ChunkedReply::default();
            self.put_stat(&mut tail);
            let stream = ListStream::new(context.tree, &self.path, &self.stat, point, self.xid, tail);
            self.source = Source::Stream(Box::new(stream));
        }
        if let Source::Stream(stream) = &mut self.source {
            work::charge(STEP_UNITS);
            return stream.step(point, context);
        }

        let Some(names) = self.step_names(point, context)? else {
            return Ok(Step::Pending);
        };
        let mut record = ChunkedReply::default();
        let names_len = names.put(&mut record);
        context.traffic.read(&self.path, names_len);
        self.put_stat(&mut record);
        if let Some(page) = self.page() {
            record.writer().bool(page.has_more());
        }
        Ok(Step::Record(record))
    }

    /// Frees what the tree keeps for this reply.
    pub(crate) fn release(self, point: &ReadPoint, tree: &mut Tree, lists: &mut SharedLists) {
        match self.source {
            Source::Undecided(_) => tree.close_view(point.view),
            Source::Shared(claim) => lists.leave(claim, tree),
            Source::Own(listing) => {
                listing.cancel(tree);
                tree.close_view(point.view);
            }
            Source::Stream(stream) => {
                stream.cancel(tree);
                tree.close_view(point.view);
            }
        }
    }

    /// Returns whether the reply is about to begin, and would need a whole list of its own for which there is no room.
    fn must_stream(&self, context: &StepContext<'_>) -> bool {
        let is_whole = matches!(self.source, Source::Undecided(None)) && self.kind.filter() == Some(ListFilter::All);
        let lacks_room = !context.has_room && self.expected_bytes > context.preferred_bytes;
        is_whole && lacks_room && !context.lists.has(&self.path, &self.stat)
    }

    fn put_stat(&self, out: &mut ChunkedReply) {
        if self.kind != ReadKind::Children {
            codec::reply::encode_stat(&self.stat, &mut out.writer());
        }
    }

    fn page(&self) -> Option<&PageSelection> {
        match &self.source {
            Source::Own(listing) => listing.page(),
            Source::Undecided(_) | Source::Shared(_) | Source::Stream(_) => None,
        }
    }

    /// Encodes one slice of the names, and returns them once they are complete.
    fn step_names(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Option<Rc<Names>>, StepError> {
        let (names, len) = match &mut self.source {
            Source::Undecided(page) => {
                let page = page.take();
                return self.begin(page, point, context);
            }
            Source::Shared(claim) if claim.names().is_some() => return Ok(claim.names()),
            Source::Shared(claim) => {
                let len = context.lists.step(claim, context.tree, context.schemes);
                (claim.names(), len)
            }
            Source::Own(listing) => {
                let names = listing.step(context.tree, context.schemes)?;
                (names.map(Rc::new), listing.held_bytes())
            }
            Source::Stream(_) => unreachable!("a stream has no complete list"),
        };
        work::charge(STEP_UNITS);
        if len > context.list_max_bytes {
            return Err(StepError::TooLong);
        }
        Ok(names)
    }

    /// Chooses the source of the names, and takes its first slice.
    fn begin(
        &mut self,
        page: Option<PageSelection>,
        point: &ReadPoint,
        context: &mut StepContext<'_>,
    ) -> Result<Option<Rc<Names>>, StepError> {
        let StepContext { tree, lists, .. } = context;
        let filter = self.kind.filter().expect("it is a list");
        if filter == ListFilter::All && page.is_none() {
            if let Some(names) = lists.find(&self.path, &self.stat) {
                return Ok(Some(names));
            }
            self.source = Source::Shared(lists.join(tree, &self.path, &self.stat, point, self.expected_bytes));
        } else {
            let mut listing = PendingListing::new(tree, &self.path, &self.stat, filter, point.clone());
            if let Some(page) = page {
                listing.select(page);
            }
            self.source = Source::Own(Box::new(listing));
        }
        self.step_names(point, context)
    }
}
