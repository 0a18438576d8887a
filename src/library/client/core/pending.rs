//! The requests of a session that have no reply yet.

use ids::Millis;

use super::frames::WatchEffect;
use super::lease::Reach;
use super::messages::{Action, Failure, Reply, RequestId};

/// A request that has no reply yet. It is kept small, because the load generator holds many.
#[derive(Debug)]
pub(super) struct PendingRequest {
    /// `None` if the caller no longer waits for the reply.
    pub id: Option<RequestId>,
    /// The request's effect on the watches if it succeeds, and the path that it affects.
    pub watch: Option<Box<(WatchEffect, Box<str>)>>,
    /// Whether the request closes the session.
    pub closes_session: bool,
    /// Whether the caller needs the body of the reply.
    pub is_record_wanted: bool,
    /// The length of the frame in bytes, or 0 if the caller encoded it.
    pub len: u32,
    /// How far the request travels, which decides what its answer proves for the lease.
    pub reach: Reach,
    /// Whether it reads a page of a child list, for which the server visits all children.
    pub is_page: bool,
}

/// A request that waits for a connection.
#[derive(Debug)]
pub(super) struct UnsentRequest {
    /// The encoded request. Its xid is set when it is sent.
    pub frame: Vec<u8>,
    pub extension: Option<Extension>,
    pub request: PendingRequest,
}

/// The part of a request that is not in ZooKeeper's protocol.
#[derive(Clone, Copy, Debug)]
pub(super) enum Extension {
    /// The last `len` bytes ask for a page of a list, or for a znode's kind. The request is valid without them.
    Suffix { len: usize },
    /// The whole request is a control request.
    Control,
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct SentRequest {
    pub xid: i32,
    pub sent_at: Millis,
    pub request: PendingRequest,
}

impl PendingRequest {
    /// Creates a request whose content the core does not know. It sets no watch, and proves nothing for the lease.
    pub(crate) fn opaque(id: RequestId) -> PendingRequest {
        PendingRequest {
            id: Some(id),
            watch: None,
            closes_session: false,
            is_record_wanted: true,
            len: 0,
            reach: Reach::Member,
            is_page: false,
        }
    }

    /// Reports the outcome, unless the caller has cancelled the request.
    pub(crate) fn complete(self, outcome: Result<Reply, Failure>, out: &mut Vec<Action>) {
        if let Some(id) = self.id {
            out.push(Action::Answer(id, outcome));
        }
    }
}
