//! Reads, which are answered from this frontend's tree in each connection's request order. Long replies that take several
//! turns are in `listing` and `multi_read`.
//!
//! Invariant: a watch is registered in the same turn as its read, so that any later change fires it.

pub mod chunked_reply;
pub mod listing;
pub mod multi_read;
pub(crate) mod pending;

use std::borrow::Cow;
use std::rc::Rc;

use codec::request::decoded;
use net::buffer::ReplyFrame;
use proto::jute::Record;
use proto::opcode::OpCode;
use proto::record::{
    ClientInfo, ErrorResponse, ExistsRequest, GetAclRequest, GetAllChildrenNumberRequest, GetAllChildrenNumberResponse,
    GetChildrenRequest, GetDataRequest, GetEphemeralsRequest, GetEphemeralsResponse, SyncRequest, WhoAmIResponse,
};
use runtime::clock::Now;
use runtime::work;
use tree::Data;
use tree::acl::Identity;
use tree::code::Code;
use tree::tree::Tree;
use tree::watch::Watch;

use super::Frontend;
use super::connection::RequestContext;
use crate::mailbox::messages::ConnId;
use chunked_reply::Sink;

/// The number of children whose names are one unit of work.
const NAMES_PER_UNIT: usize = 16;

impl Frontend {
    /// Answers one read. A long one is put at the head of the queue instead.
    pub(super) fn answer_read(&mut self, request: RequestContext, body: &[u8], identities: &[Identity], now: Now) {
        let Some(op) = request.op else { return };
        self.log_if_slow_read(request, body, now);
        match op {
            OpCode::SetWatches | OpCode::SetWatches2 => self.set_watches(request, op, body),
            OpCode::MultiRead => self.multi_read(request, body, identities, now),
            OpCode::GetChildren | OpCode::GetChildren2 if self.begin_listing(request, op, body, identities) => {}
            _ => self.answer(request, now, |frontend, frame| frontend.read(request.conn, op, body, identities, frame)),
        }
    }

    fn read(
        &mut self,
        id: ConnId,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let tree = Rc::clone(&self.tree);
        let tree = &*tree.borrow();
        match op {
            OpCode::Ping => Ok(()),
            OpCode::Sync => {
                decoded::<SyncRequest<'_>>(body).map(|request| frame.writer().string(request.path.as_deref()))
            }
            OpCode::Exists => self.exists(id, tree, body, identities, frame),
            OpCode::GetData => self.get_data(id, tree, body, identities, frame),
            OpCode::GetChildren | OpCode::GetChildren2 => self.get_children(id, tree, op, body, identities, frame),
            OpCode::GetAcl => self.get_acl(tree, body, identities, frame),
            OpCode::GetAllChildrenNumber => {
                let request: GetAllChildrenNumberRequest<'_> = decoded(body)?;
                let node = tree.readable(&request.path, identities, &self.settings.schemes)?;
                // The node was just found by this path, so a count exists.
                let count = tree.all_children_number(&request.path).unwrap_or_else(|| node.descendant_count());
                let total_number = i32::try_from(count).unwrap_or(i32::MAX);
                GetAllChildrenNumberResponse { total_number }.encode(&mut frame.writer());
                Ok(())
            }
            OpCode::GetEphemerals => self.get_ephemerals(id, tree, body, frame),
            OpCode::AddWatch => {
                self.add_watch(id, body)?;
                ErrorResponse { err: 0 }.encode(&mut frame.writer());
                Ok(())
            }
            OpCode::CheckWatches => self.check_watches(id, body),
            OpCode::RemoveWatches => self.remove_watches(id, body),
            OpCode::WhoAmI => {
                let client_info = identities.iter().map(|identity| self.client_info(identity)).collect();
                WhoAmIResponse { client_info }.encode(&mut frame.writer());
                Ok(())
            }
            other => unreachable!("{other:?} is not a read"),
        }
    }

    fn client_info<'i>(&self, identity: &'i Identity) -> ClientInfo<'i> {
        ClientInfo {
            auth_scheme: Cow::Borrowed(&identity.scheme),
            user: Cow::Borrowed(self.settings.schemes.user_name(identity)),
        }
    }

    fn exists(
        &mut self,
        id: ConnId,
        tree: &Tree,
        body: &[u8],
        identities: &[Identity],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let request: ExistsRequest<'_> = decoded(body)?;
        let stat = tree.exists(&request.path, identities, &self.settings.schemes);
        if request.watch && matches!(stat, Ok(_) | Err(Code::NoNode)) {
            self.watch(id, &request.path, Watch::Data);
        }
        codec::reply::stat(&stat?).encode(&mut frame.writer());
        self.metrics.namespaces.read(&request.path, 0);
        Ok(())
    }

    fn get_data(
        &mut self,
        id: ConnId,
        tree: &Tree,
        body: &[u8],
        identities: &[Identity],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let request: GetDataRequest<'_> = decoded(body)?;
        self.note_clickhouse(id, &request.path);
        let node = tree.readable(&request.path, identities, &self.settings.schemes)?;
        self.metrics.namespaces.read(&request.path, put_data(node.data(), frame));
        codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        if request.watch {
            self.watch(id, &request.path, Watch::Data);
        }
        Ok(())
    }

    fn get_children(
        &mut self,
        id: ConnId,
        tree: &Tree,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let request: GetChildrenRequest<'_> = decoded(body)?;
        let node = tree.readable(&request.path, identities, &self.settings.schemes)?;
        self.metrics.namespaces.read(&request.path, put_names(node.children(), frame));
        if op == OpCode::GetChildren2 {
            codec::reply::stat(&node.stat()).encode(&mut frame.writer());
        }
        if request.watch {
            self.watch(id, &request.path, Watch::Child);
        }
        Ok(())
    }

    fn get_acl(
        &self,
        tree: &Tree,
        body: &[u8],
        identities: &[Identity],
        frame: &mut ReplyFrame<'_>,
    ) -> Result<(), Code> {
        let request: GetAclRequest<'_> = decoded(body)?;
        let (acl, stat) = tree.read_acl(&request.path, identities, &self.settings.schemes)?;
        codec::reply::encode_acl(&acl, &mut frame.writer());
        codec::reply::stat(&stat).encode(&mut frame.writer());
        Ok(())
    }

    fn get_ephemerals(&mut self, id: ConnId, tree: &Tree, body: &[u8], frame: &mut ReplyFrame<'_>) -> Result<(), Code> {
        let request: GetEphemeralsRequest<'_> = decoded(body)?;
        let session = self.conn(id).map(|conn| conn.session).unwrap_or_default();
        let ephemerals = tree.ephemerals_with_prefix(session, request.prefix_path.as_deref());
        let ephemerals: Vec<_> = ephemerals.map(Cow::Owned).collect();
        work::charge(ephemerals.len() as u64);
        GetEphemeralsResponse { ephemerals }.encode(&mut frame.writer());
        Ok(())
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
