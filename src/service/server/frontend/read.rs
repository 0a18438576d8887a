//! Reads, which are answered from this frontend's tree in each connection's request order. A reply that
//! takes several turns, or has to wait, is in `long_reply`.
//!
//! Invariant: a watch is registered in the same turn as its read, so that any later change fires it.

pub(crate) mod chunked_reply;
mod list_reply;
mod list_stream;
pub(crate) mod listing;
pub(crate) mod long_reply;
pub(crate) mod multi_read;
mod names;
mod page;
pub(crate) mod shared_lists;
pub(super) mod size;
pub(crate) mod step;

use std::borrow::Cow;
use std::sync::Arc;

use codec::request::decoded;
use metrics::namespaces::Namespaces;
use net::buffer::{ReplyFrame, SHARED_MIN_BYTES};
use proto::jute::{Reader, Record as _};
use proto::keeper::{FLAGS_PATH, KeeperOp, ListFilter, ReadKind};
use proto::opcode::OpCode;
use proto::record::{
    AddWatchRequest, CheckWatchesRequest, ChildPage, ClientInfo, ErrorResponse, ExistsRequest, GetAclRequest,
    GetAllChildrenNumberRequest, GetAllChildrenNumberResponse, GetChildrenRequest, GetDataRequest, GetDataResponse,
    GetEphemeralsRequest, RemoveWatchesRequest, SyncRequest, WhoAmIResponse,
};
use runtime::work;
use tree::Data;
use tree::acl::Identity;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::read_view::ReadView;
use tree::scheme::Schemes;
use tree::stat::Stat;
use tree::tree::Tree;
use tree::watch::{Watch, WatcherType, Watches};

use super::connection::Conn;
use super::request::Op;
use super::settings::FrontendSettings;
use super::watching::{watched, watcher};
use chunked_reply::Sink;
use shared_lists::SharedLists;

/// The number of children whose names are one unit of work.
const NAMES_PER_UNIT: usize = 16;

/// A tree as seen by a client with certain identities.
#[derive(Clone, Copy)]
pub(super) struct TreeView<'t> {
    pub tree: &'t Tree,
    pub schemes: &'t Schemes,
    pub identities: &'t [Identity],
}

/// Why a read has no record yet.
pub(super) enum Unanswered {
    /// The read has failed with this code.
    Refused(Code),
    /// The reply needs several slices. If it is a multiRead, the metrics already include this many of its reads.
    Long(usize),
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
    pub watch: bool,
    pub kind: ReadKind,
    /// The part that the client wants if the list is long.
    pub page: Option<ChildPage<'a>>,
}

impl<'a> ListRequest<'a> {
    /// Decodes the body of a getChildren, a getChildren2 or a filtered list. Returns `None` if it is malformed.
    pub(crate) fn decode(op: Op, body: &'a [u8]) -> Option<ListRequest<'a>> {
        let mut reader = Reader::new(body);
        let GetChildrenRequest { path, watch } = GetChildrenRequest::decode(&mut reader).ok()?;
        let kind = match op {
            Op::ZooKeeper(OpCode::GetChildren) => ReadKind::Children,
            Op::ZooKeeper(_) => ReadKind::ChildrenAndStat(ListFilter::All),
            Op::Keeper(_) => ReadKind::ChildrenAndStat(ListFilter::decode(&mut reader).ok()?),
        };
        let page = match op {
            Op::ZooKeeper(_) => ChildPage::decode(&mut reader).ok(),
            Op::Keeper(_) => None,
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
    pub conn: &'a Conn,
    pub settings: &'a FrontendSettings,
    pub watches: &'a mut Watches,
    pub lists: &'a mut SharedLists,
    pub traffic: &'a mut Namespaces,
    /// Set if the read shows that the client cannot move to another member.
    pub pins_connection: bool,
}

impl Reading<'_> {
    /// Writes the record of the reply.
    #[inline]
    pub(crate) fn answer(&mut self, op: Op, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Unanswered> {
        let opcode = match op {
            Op::ZooKeeper(opcode) => opcode,
            Op::Keeper(KeeperOp::FilteredList) => return self.get_children(op, body, frame),
            Op::Keeper(KeeperOp::MultiRead) => return self.multi_read(body, frame),
            Op::Keeper(other) => unreachable!("{other:?} is not a read"),
        };
        match opcode {
            OpCode::Ping => {}
            OpCode::Sync => {
                let request: SyncRequest<'_> = decoded(body)?;
                frame.writer().string(request.path.as_deref());
            }
            OpCode::Exists => self.exists(body, frame)?,
            OpCode::GetData => self.get_data(&decoded(body)?, frame)?,
            OpCode::GetChildren | OpCode::GetChildren2 => self.get_children(op, body, frame)?,
            OpCode::MultiRead => self.multi_read(body, frame)?,
            OpCode::GetAcl => self.get_acl(&decoded(body)?, frame)?,
            OpCode::GetAllChildrenNumber => self.count_descendants(&decoded(body)?, frame)?,
            OpCode::GetEphemerals => self.get_ephemerals(&decoded(body)?, frame),
            OpCode::AddWatch => self.add_watch(&decoded(body)?, frame)?,
            OpCode::CheckWatches => self.check_watches(&decoded(body)?)?,
            OpCode::RemoveWatches => self.remove_watches(&decoded(body)?)?,
            OpCode::WhoAmI => self.who_am_i(frame),
            other => unreachable!("{other:?} is not a read"),
        }
        Ok(())
    }

    fn exists(&mut self, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let request: ExistsRequest<'_> = decoded(body)?;
        let view = self.view;
        let stat = view.tree.exists(&request.path, view.identities, view.schemes);
        // A watch on a missing znode fires when that is created.
        if request.watch && matches!(stat, Ok(_) | Err(Code::NoNode)) {
            self.watch(&request.path, Watch::Data);
        }
        codec::reply::stat(&stat?).encode(&mut frame.writer());
        codec::reply::encode_kind_if_asked(body, view.tree, &request.path, &mut frame.writer());
        let data_len = 0;
        self.traffic.read(&request.path, data_len);
        Ok(())
    }

    fn get_data(&mut self, request: &GetDataRequest<'_>, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        // Only ClickHouse reads the feature flags, in some versions below its chroot. It never resumes a session, so it
        // must not be moved to another member.
        if request.path.ends_with(FLAGS_PATH) {
            self.pins_connection = true;
        }
        let view = self.view;
        let node = match view.tree.readable(&request.path, view.identities, view.schemes) {
            Err(Code::NoNode) if !request.watch => return self.announce_extensions(&request.path, frame),
            node => node?,
        };

        let len = put_data(node.data(), frame);
        self.traffic.read(&request.path, len);
        codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        if request.watch {
            self.watch(&request.path, Watch::Data);
        }
        Ok(())
    }

    /// Answers the read of a missing znode, with the feature flags if `path` is where they are announced.
    fn announce_extensions(&self, path: &str, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let (_, data) = self.conn.extensions().announcement(path).ok_or(Code::NoNode)?;
        let stat = codec::reply::stat(&Stat {
            data_length: data.len() as i32,
            ..Stat::default()
        });
        GetDataResponse { data: Some(data), stat }.encode(&mut frame.writer());
        Ok(())
    }

    fn get_children(&mut self, op: Op, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Unanswered> {
        let request = ListRequest::decode(op, body).ok_or(Code::MarshallingError)?;
        let view = self.view;
        let node = view.tree.readable(&request.path, view.identities, view.schemes)?;
        let len = self.put_children(&request, node, frame).ok_or(Unanswered::Long(0))?;
        if request.watch {
            self.watch(&request.path, Watch::Child);
        }
        self.traffic.read(&request.path, len);
        if request.kind != ReadKind::Children {
            codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        }
        Ok(())
    }

    /// Writes the names of a node's children, and returns the sum of their lengths. Returns `None` if they need slices.
    fn put_children(
        &mut self,
        request: &ListRequest<'_>,
        node: NodeRef<'_>,
        frame: &mut ReplyFrame<'_>,
    ) -> Option<usize> {
        let is_whole = request.kind.filter() == Some(ListFilter::All) && request.page.is_none();
        if is_whole && let Some(names) = self.lists.find(&request.path, &node.stat()) {
            return Some(names.put(frame));
        }
        if listing::is_long(node, request.kind) {
            return None;
        }
        if is_whole && size::expected_list_bytes(node) >= SHARED_MIN_BYTES {
            return Some(self.lists.encode(&request.path, node).put(frame));
        }
        Some(put_names(node.children(), frame))
    }

    fn multi_read(&mut self, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Unanswered> {
        let extensions = self.conn.extensions();
        let limits = self.settings.config.local.multi_read;
        self.view.answer_short(body, extensions, limits, frame, self.traffic)
    }

    fn get_acl(&self, request: &GetAclRequest<'_>, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let view = self.view;
        let (acl, stat) = view.tree.read_acl(&request.path, view.identities, view.schemes)?;
        codec::reply::encode_acl(&acl, &mut frame.writer());
        codec::reply::stat(&stat).encode(&mut frame.writer());
        Ok(())
    }

    fn count_descendants(
        &self,
        request: &GetAllChildrenNumberRequest<'_>,
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let view = self.view;
        let node = view.tree.readable(&request.path, view.identities, view.schemes)?;
        // The node was just found by this path, so a count exists.
        let count = view.tree.all_children_number(&request.path);
        let count = count.unwrap_or_else(|| node.descendant_count());
        let total_number = i32::try_from(count).unwrap_or(i32::MAX);
        GetAllChildrenNumberResponse { total_number }.encode(&mut frame.writer());
        Ok(())
    }

    fn get_ephemerals(&self, request: &GetEphemeralsRequest<'_>, frame: &mut ReplyFrame<'_>) {
        let tree = self.view.tree;
        let session = self.conn.session();
        work::charge(tree.weighted_ephemerals_of(session));

        // The record is a list of strings, whose count is known only at the end.
        let mut writer = frame.writer();
        let count_at = writer.position();
        let mut count = 0;
        writer.i32(count);
        tree.visit_ephemerals(session, request.prefix_path.as_deref(), |path| {
            writer.string(Some(path));
            count += 1;
        });
        writer.patch_i32(count_at, count);
    }

    fn add_watch(&mut self, request: &AddWatchRequest<'_>, frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let watch = Watch::from_add_mode(request.mode).ok_or(Code::MarshallingError)?;
        self.watch(watched(&request.path), watch);
        ErrorResponse { err: 0 }.encode(&mut frame.writer());
        Ok(())
    }

    fn check_watches(&self, request: &CheckWatchesRequest<'_>) -> Result<(), Code> {
        let kind = WatcherType::from_wire(request.watcher_type).ok_or(Code::MarshallingError)?;
        let id = watcher(self.conn.id());
        let exists = self.watches.contains(id, watched(&request.path), kind);
        if exists { Ok(()) } else { Err(Code::NoWatcher) }
    }

    fn remove_watches(&mut self, request: &RemoveWatchesRequest<'_>) -> Result<(), Code> {
        let kind = WatcherType::from_wire(request.watcher_type).ok_or(Code::MarshallingError)?;
        let id = watcher(self.conn.id());
        let existed = self.watches.remove(id, watched(&request.path), kind);
        if existed { Ok(()) } else { Err(Code::NoWatcher) }
    }

    fn who_am_i(&self, frame: &mut ReplyFrame<'_>) {
        let infos = self.view.identities.iter().map(|identity| ClientInfo {
            auth_scheme: (*identity.scheme).into(),
            user: self.view.schemes.user_name(identity).into(),
        });
        let client_info = infos.collect();
        WhoAmIResponse { client_info }.encode(&mut frame.writer());
    }

    fn watch(&mut self, path: &str, watch: Watch) {
        self.watches.add(watcher(self.conn.id()), path, watch);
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
    let mut len = 0;
    for name in names {
        writer.string(Some(name));
        len += name.len();
    }
    len
}
