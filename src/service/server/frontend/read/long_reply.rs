//! A reply that is built after its read was executed, in one slice or several. `responder/long.rs` advances it.
//!
//! Invariant: it has a view of the state in which the read was executed, and uses little memory until its first slice.

use std::sync::Arc;

use config::MultiReadLimits;
use proto::keeper::Extensions;
use runtime::work;
use tree::acl::Identity;
use tree::read_view::{ReadView, Scope};
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink as _};
use super::list_reply::ListReply;
use super::multi_read::{PendingMultiRead, scopes_of};
use super::shared_lists::SharedLists;
use super::step::{Step, StepContext, StepError};
use super::{ListRequest, ReadPoint, TreeView, listing, put_data, size};

/// The memory of an open view, roughly.
const VIEW_BYTES: usize = 128;

/// A reply that is not complete yet. It must end with [`release`](LongReply::release).
pub(crate) struct LongReply {
    point: ReadPoint,
    content: Content,
}

enum Content {
    /// The data of the node at this path.
    Data(Box<str>),
    /// The ACL of the node at this path.
    Acl(Box<str>),
    List(Box<ListReply>),
    MultiRead(Box<PendingMultiRead>),
}

/// The tree in which a read is being executed, and the identities of its client.
pub(in crate::frontend) struct Execution<'t> {
    pub tree: &'t mut Tree,
    pub identities: Arc<[Identity]>,
}

impl Execution<'_> {
    /// Returns the reply to a getData of a node that the client may read.
    pub(crate) fn data(self, path: &str) -> LongReply {
        let view = self.tree.open_view(&[Scope::node(path)]);
        self.reply(view, Content::Data(path.into()))
    }

    /// Returns the reply to a getACL.
    pub(crate) fn acl(self, path: &str) -> LongReply {
        let mut scopes = Vec::new();
        self.tree.add_read_scopes(path, &mut scopes);
        let view = self.tree.open_view(&scopes);
        self.reply(view, Content::Acl(path.into()))
    }

    /// Returns the list of the children of a node that the client may read. A page has at most `share_bytes`.
    pub(crate) fn list(self, xid: i32, request: &ListRequest<'_>, share_bytes: usize) -> LongReply {
        let filter = request.kind.filter().expect("it is a list");
        let view = self.tree.open_view(&[listing::scope_of(&request.path, filter)]);
        let list = ListReply::new(xid, request, self.tree, share_bytes);
        self.reply(view, Content::List(Box::new(list)))
    }

    /// Returns the reply to a multiRead. The metrics already include its first `recorded` reads.
    pub(crate) fn multi_read(
        self,
        xid: i32,
        body: &[u8],
        extensions: Extensions,
        limits: MultiReadLimits,
        recorded: usize,
    ) -> LongReply {
        let scopes = scopes_of(self.tree, body, extensions);
        let view = self.tree.open_view(&scopes);
        let reads = PendingMultiRead::new(xid, body, extensions, limits, recorded);
        self.reply(view, Content::MultiRead(Box::new(reads)))
    }

    fn reply(self, view: ReadView, content: Content) -> LongReply {
        let point = ReadPoint {
            view,
            zxid: self.tree.last_zxid().to_wire(),
            identities: self.identities,
        };
        LongReply { point, content }
    }
}

impl LongReply {
    /// Returns the state of the tree that the reply reflects.
    pub(crate) fn point(&self) -> &ReadPoint {
        &self.point
    }

    /// Returns the memory that is used or reserved so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let content_bytes = match &self.content {
            Content::Data(path) | Content::Acl(path) => path.len(),
            Content::List(list) => list.held_bytes(),
            Content::MultiRead(reads) => reads.held_bytes(),
        };
        size_of::<LongReply>() + VIEW_BYTES + content_bytes
    }

    /// Returns the path whose children are being listed, unless only a page of them is wanted.
    pub(crate) fn listed_path(&self) -> Option<&str> {
        match &self.content {
            Content::List(list) if !list.is_page() => Some(list.path()),
            Content::MultiRead(reads) => reads.listed_path(),
            _ => None,
        }
    }

    /// Returns whether the next slice needs more than `allowed_bytes` of memory that the reply does not hold yet.
    pub(crate) fn needs_room(&self, tree: &Tree, schemes: &Schemes, lists: &SharedLists, allowed_bytes: usize) -> bool {
        let ReadPoint { view, identities, .. } = &self.point;
        let node = |path| tree.get_in(*view, path).expect("the view has this node");
        match &self.content {
            Content::Data(path) => node(path).stat.data_length as usize > allowed_bytes,
            Content::Acl(path) => size::acl_len(node(path).acl) > allowed_bytes,
            Content::List(list) => list.needs_room(lists, allowed_bytes),
            Content::MultiRead(reads) => reads.needs_room(
                TreeView {
                    tree,
                    schemes,
                    identities,
                },
                allowed_bytes,
            ),
        }
    }

    /// Writes one slice.
    pub(crate) fn step(&mut self, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        let ReadPoint { view, identities, .. } = &self.point;
        let mut record = ChunkedReply::default();
        let stat = match &mut self.content {
            Content::List(list) => return list.step(&self.point, context),
            Content::MultiRead(reads) => return reads.step(&self.point, context),
            Content::Data(path) => {
                let node = context.tree.get_in(*view, path).expect("the view has this node");
                let len = put_data(node.data, &mut record);
                context.traffic.read(path, len);
                node.stat
            }
            Content::Acl(path) => {
                let (acl, stat) = context.tree.read_acl_in(*view, path, identities, context.schemes)?;
                codec::reply::encode_acl(&acl, &mut record.writer());
                work::charge(work::units_of_item(record.len_bytes()));
                stat
            }
        };
        codec::reply::encode_stat(&stat, &mut record.writer());
        Ok(Step::Record(record))
    }

    /// Frees what the tree keeps for this reply.
    pub(crate) fn release(self, tree: &mut Tree, lists: &mut SharedLists) {
        match self.content {
            Content::Data(_) | Content::Acl(_) => tree.close_view(self.point.view),
            Content::List(list) => list.release(&self.point, tree, lists),
            Content::MultiRead(reads) => {
                reads.cancel(tree);
                tree.close_view(self.point.view);
            }
        }
    }
}
