//! Writes long replies in slices, round-robin, so that other requests need not wait. While memory is short, only the
//! oldest advances, so that it completes.
//!
//! A connection has at most one long reply, because its later requests wait for it.
//!
//! A reply is *hurried*, that is, written without a pause between its slices, in two cases: the connection's next write
//! is about to be applied, or the tree has saved too many changed nodes for the reply's read view. All hurried replies
//! share one budget of slices per turn. A reply that cannot be completed in time fails.
//!
//! Invariant: the reply has the state and the zxid from the time when its request reached the head of the pipeline. The
//! connection's notifications are held until it ends, because they must not overtake a reply with older data.

use std::cmp::Reverse;

use proto::keeper::{Extensions, ListFilter};
use runtime::work;
use tree::acl::Identity;
use tree::code::Code;
use tree::read_view::ReadView;

use super::Responder;
use crate::frontend::connection::backpressure::OUTBOX_HIGH_BYTES;
use crate::frontend::connection::table::ConnTable;
use crate::frontend::context::Context;
use crate::frontend::pipeline::ReplyPermit;
use crate::frontend::read::listing::PendingListing;
use crate::frontend::read::long_reply::LongReply;
use crate::frontend::read::multi_read::PendingMultiRead;
use crate::frontend::read::page::PageSelection;
use crate::frontend::read::{ListRequest, ReadPoint};
use crate::frontend::request::Op;
use crate::frontend::sizes::{is_long_list, shortened};
use crate::mailbox::messages::ConnId;

/// The units of work for one slice of a long reply.
const STEP_UNITS: u64 = 128;
/// The most slices that one turn writes to complete replies before their connections' writes: about 100 ms.
const COMPLETED_SLICES_MAX: usize = 512;
/// The most slices that one turn writes to free earlier states of the tree. Later turns can continue that work.
const HURRIED_SLICES_MAX: usize = 24;

/// The connections that have a long reply, oldest first.
#[derive(Default)]
pub struct LongReplies {
    conns: Vec<ConnId>,
    /// The index in `conns` of the connection whose reply continues next.
    next: usize,
    /// The connections whose streamed reply waits for the client to read. They are not in `conns`.
    parked: Vec<ConnId>,
    /// The slices that this turn has written without a pause.
    hurried_slices: usize,
}

impl LongReplies {
    /// Returns whether no reply can continue. Parked replies do not count.
    pub fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// Gives the next turn a full budget for hurried replies.
    #[inline]
    pub fn end_turn(&mut self) {
        self.hurried_slices = 0;
    }

    /// Starts again at the oldest reply if the previous round has ended.
    pub fn begin_round(&mut self, is_memory_short: bool) {
        if self.current(is_memory_short).is_none() {
            self.next = 0;
        }
    }

    /// Returns the connection whose reply continues next, or `None` at the end of a round.
    pub fn current(&self, is_memory_short: bool) -> Option<ConnId> {
        if is_memory_short && self.next != 0 {
            return None;
        }
        self.conns.get(self.next).copied()
    }

    /// Forgets a connection whose reply has ended, or that is gone.
    pub fn remove(&mut self, id: ConnId) {
        self.conns.retain(|other| *other != id);
        self.parked.retain(|other| *other != id);
    }

    /// Resumes the parked replies of the connections for which `is_chosen` returns true, because their clients may have
    /// read more.
    #[inline]
    pub fn unpark(&mut self, context: &Context, is_chosen: impl Fn(ConnId) -> bool) {
        for id in self.parked.extract_if(.., |id| is_chosen(*id)) {
            self.conns.push(id);
            context.wakeups.long_reply.notify();
        }
    }

    /// Returns the connections whose reply reads an earlier state of the tree, from the newest state to the oldest.
    pub fn with_views(&self, conns: &mut ConnTable) -> Vec<ConnId> {
        let mut found = Vec::new();
        for &id in self.conns.iter().chain(&self.parked) {
            if let Some(conn) = conns.get(id)
                && let Some(reply) = conn.pipeline().long_reply()
                && reply.point().view != ReadView::CURRENT
            {
                found.push((reply.point().view, id));
            }
        }
        found.sort_unstable_by_key(|(view, _)| Reverse(*view));
        found.into_iter().map(|(_, id)| id).collect()
    }
}

impl Responder<'_> {
    /// Writes one slice of the current long reply, which is this connection's.
    pub fn step_long_reply(&mut self) {
        let waits_for_client = self.is_streaming() && self.conn.link().pending_bytes() > OUTBOX_HIGH_BYTES;
        if waits_for_client {
            self.long_replies.remove(self.conn.id());
            self.long_replies.parked.push(self.conn.id());
            return;
        }
        match self.advance() {
            Ok(has_more) if has_more => self.long_replies.next += 1,
            Ok(_) => self.end_long_reply(Ok(())),
            Err(code) => self.end_long_reply(Err(code)),
        }
    }

    /// Ends the long reply without a pause. The reply fails if this turn's budget of slices is not enough.
    pub fn complete_long_reply(&mut self) {
        let has_ended = self.hurry(COMPLETED_SLICES_MAX);
        if !has_ended {
            self.fail_long_reply();
        }
    }

    /// Writes slices without a pause, so that the tree can drop earlier states. Returns whether the reply has ended.
    pub fn hurry_long_reply(&mut self) -> bool {
        self.hurry(HURRIED_SLICES_MAX)
    }

    /// Ends the long reply with an error, because the tree changes faster than it is written.
    pub fn fail_long_reply(&mut self) {
        if !self.conn.link().is_closed() {
            tracing::warn!(
                peer = %self.conn.peer(), session = %self.conn.session(),
                "a long read fails because too much data has changed meanwhile; read less at once, or raise \
                 ringkeeper.connectionMemoryMb"
            );
        }
        // An error cannot follow a part of a frame that is already sent.
        if self.is_streaming() {
            self.conn.close();
        }
        self.end_long_reply(Err(Code::MarshallingError));
    }

    /// Begins a list of children that takes several slices.
    pub(super) fn begin_listing(&mut self, permit: ReplyPermit, op: Op, body: &[u8], identities: &[Identity]) {
        let list = ListRequest::decode(op, body).expect("it was just decoded");
        // Only a filter looks at the children themselves, which may change meanwhile.
        let view = if list.kind.filter() == Some(ListFilter::All) {
            ReadView::CURRENT
        } else {
            self.context.tree.borrow_mut().open_view()
        };
        let point = self.read_point(view, identities);

        let mut listing = PendingListing::new(&mut self.context.tree.borrow_mut(), &list.path, list.kind, point);
        if let Some(page) = &list.page {
            listing.select(PageSelection::new(page, self.budget.reply_max_bytes()));
        }
        self.begin_long_reply(permit, LongReply::Listing(Box::new(listing)));
    }

    /// Begins a multiRead that takes several slices. The metrics already include its first `recorded` reads.
    pub(super) fn begin_multi_read(
        &mut self,
        permit: ReplyPermit,
        body: &[u8],
        identities: &[Identity],
        recorded: usize,
    ) {
        // A reply may be streamed only if no other request is pending. No other reply may enter the outbox in the
        // middle of its frame, and no write may depend on how fast the client reads.
        let is_alone = !self.conn.pipeline().has_queued() && !self.conn.credentials().is_verifying();
        let extensions = self.conn.extensions();
        let may_stream = extensions != Extensions::Off && is_alone;
        let stream_xid = may_stream.then_some(permit.xid);

        let view = self.context.tree.borrow_mut().open_view();
        let point = self.read_point(view, identities);
        let limits = config::multi_read_limits(&self.context.settings.added);
        let mut reads = PendingMultiRead::new(body, extensions, limits, point, recorded, stream_xid);
        reads.narrow_view(&mut self.context.tree.borrow_mut());
        self.begin_long_reply(permit, LongReply::MultiRead(Box::new(reads)));
    }

    fn read_point(&self, view: ReadView, identities: &[Identity]) -> ReadPoint {
        ReadPoint {
            view,
            zxid: self.context.zxid(),
            identities: identities.into(),
        }
    }

    fn begin_long_reply(&mut self, permit: ReplyPermit, reply: LongReply) {
        self.conn.pipeline_mut().interrupt(permit, reply);
        self.long_replies.conns.push(self.conn.id());
        self.context.wakeups.long_reply.notify();
    }

    fn is_streaming(&self) -> bool {
        let reply = self.conn.pipeline().long_reply();
        reply.is_some_and(LongReply::is_streamed) && !self.conn.link().is_closed()
    }

    /// Writes slices until the reply ends, or the turn has written `slices_max` without a pause. Returns whether the
    /// reply has ended.
    fn hurry(&mut self, slices_max: usize) -> bool {
        while self.long_replies.hurried_slices < slices_max {
            let reply = self.conn.pipeline().long_reply();
            if reply.is_some_and(LongReply::depends_on_client) {
                return false;
            }
            self.long_replies.hurried_slices += 1;
            let outcome = match self.advance() {
                Ok(has_more) if has_more => continue,
                Ok(_) => Ok(()),
                Err(code) => Err(code),
            };
            self.end_long_reply(outcome);
            return true;
        }
        false
    }

    /// Writes one slice, and returns whether more follow. Fails if the reply cannot fit into the memory of connections.
    fn advance(&mut self) -> Result<bool, Code> {
        let has_more = self.write_slice();
        self.budget.update(self.conn);

        let pipeline = self.conn.pipeline();
        let reply = pipeline.long_reply().expect("a listed connection has a long reply");
        let exceeds_budget = has_more.is_ok() && !self.is_streaming() && self.budget.is_exceeded_by(reply.held_bytes());
        if !exceeds_budget && !reply.is_too_long() {
            return has_more;
        }
        tracing::warn!(
            peer = %self.conn.peer(), session = %self.conn.session(),
            path = reply.listed_path().map(shortened), limit_mib = self.budget.limit_bytes() >> 20,
            "a read fails because its reply is too long; read less at once, or raise ringkeeper.connectionMemoryMb. \
             `ringkeeper cli` can list and delete any number of children"
        );
        Err(Code::MarshallingError)
    }

    /// Writes one slice, and returns whether more follow. None follows if the connection is closed.
    fn write_slice(&mut self) -> Result<bool, Code> {
        work::charge(STEP_UNITS);
        if self.conn.link().is_closed() {
            return Ok(false);
        }

        let tree = &mut *self.context.tree.borrow_mut();
        let schemes = &self.context.settings.schemes;
        let reply = self.conn.pipeline_mut().long_reply_mut();
        match reply.expect("a listed connection has a long reply") {
            LongReply::Listing(listing) => {
                let has_more = listing.step(tree, schemes);
                // Keep the session alive: the client sends no further ping while one waits for this reply.
                self.conn.touch(self.context, self.now);
                has_more
            }
            LongReply::MultiRead(reads) => {
                let buffered_max = self.budget.reply_max_bytes();
                let has_more = reads.step(tree, schemes, buffered_max, &mut self.metrics.namespaces)?;
                if let Some(part) = reads.take_streamed() {
                    for chunk in part.into_chunks() {
                        self.conn.link().outbox().raw_shared(chunk);
                    }
                    self.output.flush(self.conn, self.budget);
                    self.conn.touch(self.context, self.now);
                }
                Ok(has_more)
            }
        }
    }

    /// Sends the long reply or its error, then the notifications and replies that have waited for it.
    fn end_long_reply(&mut self, outcome: Result<(), Code>) {
        self.long_replies.remove(self.conn.id());
        if let Some(reply) = self.conn.pipeline().long_reply() {
            reply.release(&mut self.context.tree.borrow_mut());
        }
        self.conn.wake_reader();
        // The reply of a closed connection is incomplete. It is dropped together with the connection.
        if self.conn.link().is_closed() {
            return;
        }

        let pipeline = self.conn.pipeline_mut();
        let (permit, reply) = pipeline
            .take_long_reply()
            .expect("a listed connection has a long reply");
        match outcome {
            Ok(()) => self.send_long_reply(permit, reply),
            Err(code) => self.reply_code(permit, reply.point().zxid, code.to_i32()),
        }

        let notifications = self.conn.notifications_mut().take_held();
        self.conn.link().outbox().raw(&notifications);
        self.budget.update(self.conn);
        self.answer_ready();
    }

    fn send_long_reply(&mut self, permit: ReplyPermit, reply: LongReply) {
        let zxid = reply.point().zxid;
        match reply {
            LongReply::MultiRead(reads) => match reads.streamed_len() {
                // All slices of a streamed reply are in the outbox already.
                Some(len) => self.end_reply(permit, zxid, len),
                None => self.reply(permit, zxid, |frame| reads.append_to(frame)),
            },
            LongReply::Listing(listing) => {
                let len = listing.len_bytes();
                if is_long_list(len, self.context) && !listing.is_page() {
                    let sizes = &mut self.stats.sizes;
                    sizes.on_long_list(listing.path(), len, self.conn, self.metrics, self.now.monotonic);
                }
                let record = listing.finish(Some(&mut self.metrics.namespaces));
                self.reply(permit, zxid, |frame| record.append_to(frame));
            }
        }
    }
}
