//! The requests of a leader's own clients, until their transactions are applied. A deposed leader treats them as if it
//! had forwarded them to itself (`looking.rs`).
//!
//! Invariant: the requests are in the order of their zxids.

use std::collections::VecDeque;

use ids::{SessionId, Zxid};

use crate::replica::clients::forwarded::ForwardedOp;

/// The requests that this leader has ordered or is preparing.
#[derive(Default)]
pub(crate) struct Unanswered {
    requests: VecDeque<Ordered>,
}

struct Ordered {
    zxid: Zxid,
    session: SessionId,
    op: ForwardedOp,
}

impl Unanswered {
    /// Adds the request that gets `zxid`.
    #[inline]
    pub(crate) fn push(&mut self, zxid: Zxid, session: SessionId, op: ForwardedOp) {
        self.requests.push_back(Ordered { zxid, session, op });
    }

    /// Forgets the requests up to `applied`.
    #[inline]
    pub(crate) fn on_applied(&mut self, applied: Zxid) {
        while self.requests.front().is_some_and(|oldest| oldest.zxid <= applied) {
            self.requests.pop_front();
        }
    }

    /// Takes the requests after `announced`, oldest first.
    pub(crate) fn take_after(&mut self, announced: Zxid) -> impl Iterator<Item = (SessionId, ForwardedOp)> {
        self.on_applied(announced);
        self.requests.drain(..).map(|request| (request.session, request.op))
    }
}
