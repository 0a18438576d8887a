//! Orders ClickHouse Keeper's writes. A recursive delete is prepared in slices, between which reads and heartbeats
//! continue.
//!
//! Invariant: meanwhile, the requests of local clients are held, and learners are not read. The write therefore keeps
//! its place in the order. A handover waits for it too, because it needs replies from the learners.

use bytes::Bytes;
use codec::request::with_keeper_write;
use ids::{Millis, SessionId, Xid};
use proto::keeper::KeeperOp;
use runtime::work;
use tree::acl::Identity;

use super::{Leading, RequestSource};
use crate::mailbox::messages::ReplyTo;
use crate::replica::member::Member;

/// The number of request bytes that earn a slice one step of work. Each slice decodes the request again, so a long
/// request gets longer slices. Otherwise decoding would take most of the time.
const DECODED_BYTES_PER_STEP: usize = 64;

/// A write that needs another slice.
pub(super) struct SlicedWrite {
    op: KeeperOp,
    body: Bytes,
    reply_to: Option<ReplyTo>,
    session: SessionId,
    cxid: Xid,
    identities: Box<[Identity]>,
    time: Millis,
}

impl Leading<'_> {
    /// Prepares the next slice of the unfinished write, if there is one.
    pub(crate) fn continue_write(&mut self) {
        let Some(write) = self.sequencer.unfinished.take() else {
            return;
        };
        let source = RequestSource {
            reply_to: write.reply_to,
            session: write.session,
            cxid: write.cxid,
            identities: &write.identities,
            frame: Some(&write.body),
        };
        let is_ordered = self.step(write.op, &write.body, &source, write.time);
        if !is_ordered {
            self.sequencer.unfinished = Some(write);
        }
    }

    /// Orders one of Keeper's writes, or keeps it for [`continue_write`](Leading::continue_write) if one slice is not
    /// enough.
    pub(super) fn order_extension(&mut self, op: KeeperOp, body: &Bytes, source: &RequestSource<'_>) {
        // The request does not show which nodes a recursive delete reaches, so it may reach a quota node. The
        // protection is therefore enabled whenever any member might run ZooKeeper.
        self.sequencer.settings.protects_java_members =
            self.member.as_deref().is_some_and(Member::may_have_java_members);

        let time = self.now.wall;
        let is_ordered = self.step(op, body, source, time);
        if is_ordered {
            return;
        }

        let write = SlicedWrite {
            op,
            body: body.clone(),
            reply_to: source.reply_to,
            session: source.session,
            cxid: source.cxid,
            identities: source.identities.into(),
            time,
        };
        self.sequencer.unfinished = Some(Box::new(write));
        self.db.backlog().notify();
    }

    /// Prepares one slice, and returns whether the write is ordered.
    fn step(&mut self, op: KeeperOp, body: &[u8], source: &RequestSource<'_>, time: Millis) -> bool {
        let decoding_steps = body.len() / DECODED_BYTES_PER_STEP;
        let steps = work::slice_len(decoding_steps.max(work::SLICE_UNITS as usize));
        let mut steps_left = steps;
        let is_ordered = with_keeper_write(op, body, |request| {
            self.order_slice(request, source, time, &mut steps_left)
        });
        work::charge((steps - steps_left) as u64);
        is_ordered
    }
}
