//! Orders ClickHouse Keeper's writes. A recursive delete is prepared in slices, between which reads and heartbeats continue.
//!
//! Invariant: meanwhile, the requests of local clients are held, and learners are not read. The write therefore keeps its place
//! in the order. A handover waits for it too, because it needs replies from the learners.

use bytes::Bytes;
use codec::request::with_keeper_write;
use ids::{Millis, SessionId, Xid};
use proto::keeper::KeeperOp;
use runtime::work;
use tree::acl::Identity;

use super::{Leading, RequestSource};
use crate::mailbox::messages::ReplyTo;

/// Each slice decodes the request again. A long request gets longer slices, so that this does not dominate.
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
    pub fn continue_write(&mut self) {
        let Some(write) = self.sequencer.unfinished.take() else {
            return;
        };
        let SlicedWrite {
            op,
            ref body,
            reply_to,
            session,
            cxid,
            ref identities,
            time,
        } = *write;
        if !self.step(
            op,
            body,
            &RequestSource {
                reply_to,
                session,
                cxid,
                identities,
                frame: Some(body),
            },
            time,
        ) {
            self.sequencer.unfinished = Some(write);
        }
    }

    pub(super) fn order_extension(&mut self, op: KeeperOp, body: &Bytes, source: &RequestSource<'_>) {
        // The request does not show which nodes a recursive delete reaches.
        self.sequencer.settings.spares_java = self
            .member
            .as_ref()
            .is_some_and(|member| member.may_have_java_members());
        let &RequestSource {
            reply_to,
            session,
            cxid,
            identities,
            ..
        } = source;
        let time = self.now.wall;
        if !self.step(op, body, source, time) {
            let write = SlicedWrite {
                op,
                body: body.clone(),
                reply_to,
                session,
                cxid,
                identities: identities.into(),
                time,
            };
            self.sequencer.unfinished = Some(Box::new(write));
            self.db.backlog().notify();
        }
    }

    /// Prepares one slice, and returns whether the write is ordered.
    fn step(&mut self, op: KeeperOp, body: &[u8], source: &RequestSource<'_>, time: Millis) -> bool {
        let steps = work::slice_len((work::SLICE_UNITS as usize).max(body.len() / DECODED_BYTES_PER_STEP));
        let mut steps_left = steps;
        let is_ordered = with_keeper_write(op, body, |request| {
            self.order_slice(request, source, time, &mut steps_left)
        });
        work::charge((steps - steps_left) as u64);
        is_ordered
    }
}
