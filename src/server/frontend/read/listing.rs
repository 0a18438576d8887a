//! Listings: getChildren replies for nodes with very many children. They are written in slices, so that other requests
//! need not wait.
//!
//! Invariant: the reply has the children, Stat and zxid from the time when the request reached the head of its queue.
//! The connection's notifications are held until the listing ends, because they must not overtake a reply with older
//! data.
//!
//! A connection has at most one listing, because later requests wait for it.

use std::rc::Rc;

use codec::request::decoded;
use proto::jute::Record as _;
use proto::opcode::OpCode;
use proto::record::{GetChildrenRequest, ReplyHeader};
use runtime::clock::Now;
use runtime::work::{self, Slice};
use tree::acl::Identity;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::watch::Watch;

use super::chunked_reply::{ChunkedReply, Sink as _};
use super::pending::PendingListing;
use crate::frontend::Frontend;
use crate::frontend::connection::RequestContext;
use crate::frontend::queue::Wait;
use crate::mailbox::messages::ConnId;

/// Lists with at least this many children are written in slices. Shorter ones take a few tens of microseconds.
const CHILDREN_MIN: usize = 1024;

/// Names written before other tasks get to run: about 100 us if every name is a cache miss.
const SLICE_NAMES: usize = 512;

/// The units of work for one slice of a long reply.
const STEP_UNITS: u64 = 128;

/// Returns whether a node's children are listed in slices.
pub(in crate::frontend) fn is_long(node: &NodeRef<'_>) -> bool {
    node.child_count() >= work::slice_len(CHILDREN_MIN)
}

impl Frontend {
    /// Starts a listing if the node has enough children. Returns false if the request should be answered immediately
    /// instead.
    pub(crate) fn begin_listing(
        &mut self,
        request: RequestContext,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
    ) -> bool {
        let Ok(record) = decoded::<GetChildrenRequest<'_>>(body) else { return false };
        let mut tree = self.tree.borrow_mut();
        let stat = match tree.readable(&record.path, identities, &self.settings.schemes) {
            Ok(node) if is_long(&node) => codec::reply::stat(&node.stat()),
            _ => return false,
        };
        let Some((id, count)) = tree.listing_begin(&record.path) else { return false };
        let zxid = tree.last_zxid().to_wire();
        drop(tree);
        let mut encoded = ChunkedReply::default();
        encoded.writer().count(Some(count));
        let stat = (op == OpCode::GetChildren2).then_some(stat);
        let path = (*record.path).into();
        let wait = Wait::Listing(Box::new(PendingListing { id, encoded, path, names_len: 0, stat, zxid }));
        self.begin_long(request, wait);
        if record.watch {
            self.watch(request.conn, &record.path, Watch::Child);
        }
        true
    }

    /// Writes one slice each of the next few long replies, round-robin. While memory is short, only the oldest advances,
    /// so that it completes. Returns false when none is left.
    pub fn step_long_answers(&mut self, now: Now) -> bool {
        let slice = Slice::begin();
        let starts_over = self.long_answer_next >= self.long_answers.len() || self.is_memory_short();
        let mut at = if starts_over { 0 } else { self.long_answer_next };
        while at < self.long_answers.len() && (at == 0 || !self.is_memory_short()) && !slice.is_used_up() {
            work::charge(STEP_UNITS);
            let id = self.long_answers[at];
            let stepped = self.step_long_answer(id);
            self.update_memory_usage(id);
            if stepped == Ok(true) {
                at += 1;
            } else {
                self.long_answers.remove(at);
                self.end_long_answer(id, stepped.err(), now);
            }
        }
        self.long_answer_next = at;
        !self.long_answers.is_empty()
    }

    /// Writes the rest of a connection's long reply without a pause.
    pub(in crate::frontend) fn complete_long_answer(&mut self, id: ConnId, now: Now) {
        let refusal = loop {
            work::charge(STEP_UNITS);
            match self.step_long_answer(id) {
                Ok(true) => {}
                last => break last.err(),
            }
        };
        self.long_answers.retain(|other| *other != id);
        self.end_long_answer(id, refusal, now);
    }

    /// Writes one slice. Returns false if the reply is complete or its connection is closed.
    fn step_long_answer(&mut self, id: ConnId) -> Result<bool, Code> {
        let tree = Rc::clone(&self.tree);
        let Some(conn) = self.conn(id).filter(|conn| !conn.link.is_closed()) else { return Ok(false) };
        let Some(Wait::Listing(listing)) = conn.queue.first_wait_mut() else {
            return self.step_multi_read(id);
        };
        let PendingListing { id, encoded, names_len, .. } = &mut **listing;
        let goes_on = tree.borrow_mut().listing_step(*id, work::slice_len(SLICE_NAMES), |name| {
            *names_len += name.len();
            encoded.writer().string(Some(name));
        });
        encoded.end_slice();
        Ok(goes_on)
    }

    fn end_long_answer(&mut self, id: ConnId, refusal: Option<Code>, now: Now) {
        // The reply of a closed connection is incomplete. It is dropped together with the connection.
        if self.conn(id).is_none_or(|conn| conn.link.is_closed()) {
            return;
        }
        match (self.dequeue(id), refusal) {
            (Some((request, _)), Some(code)) => self.refuse_in_turn(request, code, now),
            (Some((request, Wait::Listing(listing))), None) => self.end_listing(request, *listing, now),
            (Some((request, Wait::MultiRead(pending))), None) => self.end_multi_read(request, *pending, now),
            (_, None) | (None, _) => return,
        }
        self.run_queue(id, now);
    }

    fn end_listing(&mut self, request: RequestContext, listing: PendingListing, now: Now) {
        let PendingListing { encoded, path, names_len, stat, zxid, .. } = listing;
        self.metrics.namespaces.read(&path, names_len);
        let Some(conn) = self.conn(request.conn) else { return };
        let link = Rc::clone(&conn.link);
        let held = std::mem::take(&mut conn.held);
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        ReplyHeader { xid: request.xid, zxid, err: 0 }.encode(&mut frame.writer());
        encoded.append_to(&mut frame);
        if let Some(stat) = stat {
            stat.encode(&mut frame.writer());
        }
        let body_len = frame.finish();
        for notification in held {
            outbox.raw(&notification);
        }
        drop(outbox);
        self.answered(request, zxid, body_len, now);
    }
}
