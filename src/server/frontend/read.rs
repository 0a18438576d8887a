//! Reads, which are answered from this frontend's tree in each connection's request order. Long replies that take several
//! turns are in `listing` and `multi_read`.
//!
//! Invariant: a watch is registered in the same turn as its read, so that any later change fires it.

pub mod chunked_reply;
pub mod listing;
pub(crate) mod long_reply;
pub mod multi_read;
pub(crate) mod page;

use std::borrow::Cow;
use std::sync::Arc;

use codec::request::decoded;
use config::MultiReadLimits;
use ids::SessionId;
use metrics::namespaces::Namespaces;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::keeper::{Extensions, FLAGS_PATH, KeeperOp, ListFilter, ReadKind};
use proto::opcode::OpCode;
use proto::record::{
    AddWatchRequest, CheckWatchesRequest, ChildPage, ClientInfo, ErrorResponse, ExistsRequest, GetAclRequest,
    GetAllChildrenNumberRequest, GetAllChildrenNumberResponse, GetChildrenRequest, GetDataRequest, GetDataResponse,
    GetEphemeralsRequest, GetEphemeralsResponse, RemoveWatchesRequest, SyncRequest, WhoAmIResponse,
};
use runtime::work;
use tree::Data;
use tree::acl::Identity;
use tree::code::Code;
use tree::read_view::ReadView;
use tree::scheme::Schemes;
use tree::stat::Stat;
use tree::tree::Tree;
use tree::watch::{Watch, WatcherId, WatcherType, Watches};

use super::watching::watched;
use chunked_reply::Sink;

/// The number of children whose names are one unit of work.
const NAMES_PER_UNIT: usize = 16;

/// A read's operation, and the extension that it is, if any.
type ReadCode = (OpCode, Option<KeeperOp>);

/// A tree as seen by a client with certain identities.
#[derive(Clone, Copy)]
pub(super) struct TreeView<'t> {
    pub tree: &'t Tree,
    pub schemes: &'t Schemes,
    pub identities: &'t [Identity],
}

/// Why a read has no record yet.
pub(super) enum Unanswered {
    Refused(Code),
    /// The children must be listed in slices.
    ManyChildren,
    /// A multiRead needs several slices. The metrics already include this many of its reads.
    ManyReads(usize),
}

impl From<Code> for Unanswered {
    fn from(code: Code) -> Unanswered {
        Unanswered::Refused(code)
    }
}

/// The state of the tree that a long reply reflects, and the identities of its client.
#[derive(Clone, Debug)]
pub(crate) struct ReadPoint {
    pub view: ReadView,
    pub zxid: i64,
    pub identities: Arc<[Identity]>,
}

/// A request for a node's children.
pub(super) struct ListRequest<'a> {
    pub path: Cow<'a, str>,
    watch: bool,
    pub kind: ReadKind,
    /// The part that the client wants if the list is long.
    pub page: Option<ChildPage<'a>>,
}

impl<'a> ListRequest<'a> {
    pub fn decode(code: ReadCode, body: &'a [u8]) -> Option<ListRequest<'a>> {
        let mut reader = Reader::new(body);
        let GetChildrenRequest { path, watch } = GetChildrenRequest::decode(&mut reader).ok()?;
        let (kind, page) = match code {
            (OpCode::GetChildren, _) => (ReadKind::Children, ChildPage::decode(&mut reader).ok()),
            (_, None) => (
                ReadKind::ChildrenAndStat(ListFilter::All),
                ChildPage::decode(&mut reader).ok(),
            ),
            (_, Some(_)) => (ReadKind::ChildrenAndStat(ListFilter::decode(&mut reader).ok()?), None),
        };
        Some(ListRequest {
            path,
            watch,
            kind,
            page,
        })
    }
}

/// The handler of one read.
pub(super) struct Reading<'a> {
    pub view: TreeView<'a>,
    pub watches: &'a mut Watches,
    pub watcher: WatcherId,
    pub session: SessionId,
    pub extensions: Extensions,
    pub limits: MultiReadLimits,
    /// Set if the read shows that the client cannot move to another member.
    pub is_pinned: &'a mut bool,
    pub traffic: &'a mut Namespaces,
}

impl Reading<'_> {
    /// Writes the record of the reply.
    #[inline]
    pub fn answer(
        &mut self,
        (op, extension): ReadCode,
        body: &[u8],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Unanswered> {
        let TreeView {
            tree,
            schemes,
            identities,
        } = self.view;
        match op {
            OpCode::Ping => {}
            OpCode::Sync => frame.writer().string(decoded::<SyncRequest<'_>>(body)?.path.as_deref()),
            OpCode::Exists => self.exists(&decoded(body)?, frame)?,
            OpCode::GetData => self.get_data(&decoded(body)?, frame)?,
            OpCode::GetChildren | OpCode::GetChildren2 => self.get_children((op, extension), body, frame)?,
            OpCode::MultiRead => self
                .view
                .answer_short(body, self.extensions, self.limits, frame, self.traffic)?,
            OpCode::GetAcl => {
                let (acl, stat) = tree.read_acl(&decoded::<GetAclRequest<'_>>(body)?.path, identities, schemes)?;
                codec::reply::encode_acl(&acl, &mut frame.writer());
                codec::reply::stat(&stat).encode(&mut frame.writer());
            }
            OpCode::GetAllChildrenNumber => {
                let request: GetAllChildrenNumberRequest<'_> = decoded(body)?;
                let node = tree.readable(&request.path, identities, schemes)?;
                // The node was just found by this path, so a count exists.
                let count = tree
                    .all_children_number(&request.path)
                    .unwrap_or_else(|| node.descendant_count());
                let total_number = i32::try_from(count).unwrap_or(i32::MAX);
                GetAllChildrenNumberResponse { total_number }.encode(&mut frame.writer());
            }
            OpCode::GetEphemerals => {
                let request: GetEphemeralsRequest<'_> = decoded(body)?;
                let ephemerals = tree.ephemerals_with_prefix(self.session, request.prefix_path.as_deref());
                let ephemerals: Vec<_> = ephemerals.map(Cow::Owned).collect();
                work::charge(tree.weighted_ephemerals_of(self.session));
                GetEphemeralsResponse { ephemerals }.encode(&mut frame.writer());
            }
            OpCode::AddWatch => {
                let AddWatchRequest { path, mode } = decoded(body)?;
                self.watch(
                    true,
                    watched(&path),
                    Watch::from_add_mode(mode).ok_or(Code::MarshallingError)?,
                );
                ErrorResponse { err: 0 }.encode(&mut frame.writer());
            }
            OpCode::CheckWatches => {
                let CheckWatchesRequest { path, watcher_type } = decoded(body)?;
                let kind = WatcherType::from_wire(watcher_type).ok_or(Code::MarshallingError)?;
                self.watches
                    .contains(self.watcher, watched(&path), kind)
                    .then_some(())
                    .ok_or(Code::NoWatcher)?;
            }
            OpCode::RemoveWatches => {
                let RemoveWatchesRequest { path, watcher_type } = decoded(body)?;
                let kind = WatcherType::from_wire(watcher_type).ok_or(Code::MarshallingError)?;
                self.watches
                    .remove(self.watcher, watched(&path), kind)
                    .then_some(())
                    .ok_or(Code::NoWatcher)?;
            }
            OpCode::WhoAmI => {
                let names = identities
                    .iter()
                    .map(|it| ((*it.scheme).into(), schemes.user_name(it).into()));
                let client_info = names
                    .map(|(auth_scheme, user)| ClientInfo { auth_scheme, user })
                    .collect();
                WhoAmIResponse { client_info }.encode(&mut frame.writer());
            }
            other => unreachable!("{other:?} is not a read"),
        }
        Ok(())
    }

    fn exists(&mut self, request: &ExistsRequest<'_>, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let stat = self
            .view
            .tree
            .exists(&request.path, self.view.identities, self.view.schemes);
        self.watch(
            request.watch && matches!(stat, Ok(_) | Err(Code::NoNode)),
            &request.path,
            Watch::Data,
        );
        codec::reply::stat(&stat?).encode(&mut frame.writer());
        self.traffic.read(&request.path, 0);
        Ok(())
    }

    fn get_data(&mut self, request: &GetDataRequest<'_>, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        // ClickHouse never resumes a session. Some of its versions read the flags below their chroot.
        *self.is_pinned |= request.path.ends_with(FLAGS_PATH);
        let node = match self
            .view
            .tree
            .readable(&request.path, self.view.identities, self.view.schemes)
        {
            Err(Code::NoNode) if !request.watch => return self.announce_extensions(&request.path, frame),
            node => node?,
        };
        self.traffic.read(&request.path, put_data(node.data(), frame));
        codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        self.watch(request.watch, &request.path, Watch::Data);
        Ok(())
    }

    fn announce_extensions(&self, path: &str, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let (_, data) = self.extensions.announcement(path).ok_or(Code::NoNode)?;
        let stat = codec::reply::stat(&Stat {
            data_length: data.len() as i32,
            ..Stat::default()
        });
        GetDataResponse { data: Some(data), stat }.encode(&mut frame.writer());
        Ok(())
    }

    fn get_children(&mut self, code: ReadCode, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Unanswered> {
        let request = ListRequest::decode(code, body).ok_or(Code::MarshallingError)?;
        let node = self
            .view
            .tree
            .readable(&request.path, self.view.identities, self.view.schemes)?;
        self.watch(request.watch, &request.path, Watch::Child);
        if listing::is_long(Some(node), request.kind) {
            return Err(Unanswered::ManyChildren);
        }
        self.traffic.read(&request.path, put_names(node.children(), frame));
        if request.kind != ReadKind::Children {
            codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        }
        Ok(())
    }

    fn watch(&mut self, is_wanted: bool, path: &str, watch: Watch) {
        if is_wanted {
            self.watches.add(self.watcher, path, watch);
        }
    }
}

/// Returns whether the reply to a read may take a slice or more with this tree.
pub(super) fn is_long(tree: &Tree, (op, extension): ReadCode, body: &[u8]) -> bool {
    match op {
        OpCode::GetChildren | OpCode::GetChildren2 => ListRequest::decode((op, extension), body)
            .is_some_and(|request| listing::is_long(tree.get(&request.path), request.kind)),
        OpCode::MultiRead => multi_read::is_long(tree, body),
        OpCode::GetEphemerals => true,
        _ => false,
    }
}

/// Writes a znode's data, and returns its length.
pub(super) fn put_data(data: Option<Data<'_>>, frame: &mut impl Sink) -> usize {
    match data {
        None => frame.writer().buffer(None),
        Some(Data::Slice(bytes)) => frame.writer().buffer(Some(bytes)),
        Some(Data::Shared(bytes)) => frame.shared_buffer(bytes),
    }
    data.map_or(0, |data| data.as_slice().len())
}

/// Writes a list of names, and returns the sum of their lengths.
pub(super) fn put_names<'n>(names: impl ExactSizeIterator<Item = &'n str>, frame: &mut impl Sink) -> usize {
    work::charge((names.len() / NAMES_PER_UNIT) as u64);
    let mut writer = frame.writer();
    writer.count(Some(names.len()));
    names.inspect(|name| writer.string(Some(name))).map(str::len).sum()
}
