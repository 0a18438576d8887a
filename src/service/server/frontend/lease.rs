//! Keeps a frontend from answering sessions after the member's [lease](shared::MemberLease) has ended.
//!
//! Another leader may have expired those sessions. A client that got an answer would believe that it still holds its
//! locks, so its connection is closed instead.
//!
//! Invariant: the lease is checked with a new reading of the clock before every flush. Only read-only sessions and
//! four-letter commands are exempt.

use std::sync::Arc;

use probe::Probe;
use runtime::clock;
use shared::{MemberLease, Shared};
use status::roles::Mode;

use super::connection::Conn;

/// A frontend's view of the lease.
pub(crate) struct LeaseCheck {
    shared: Arc<Shared>,
    is_read_only: bool,
    /// Whether the current lapse of the lease has been logged.
    is_logged: bool,
}

impl LeaseCheck {
    /// Creates the check of a frontend that is not in read-only mode.
    pub(crate) fn new(shared: Arc<Shared>) -> LeaseCheck {
        LeaseCheck {
            shared,
            is_read_only: false,
            is_logged: false,
        }
    }

    /// Records the frontend's new mode.
    pub(crate) fn set_mode(&mut self, mode: Mode) {
        self.is_read_only = mode == Mode::ReadOnly;
    }

    /// Returns whether sessions may be answered now.
    #[inline]
    pub(crate) fn may_answer(&mut self) -> bool {
        let ends_at = self.shared.lease.ends_at();
        let may_answer = ends_at == MemberLease::UNLIMITED || self.is_read_only || clock::monotonic() < ends_at;
        if may_answer {
            self.is_logged = false;
        }
        may_answer
    }

    /// Closes a connection that has a session or has asked for one, after [`may_answer`](LeaseCheck::may_answer) has
    /// returned false.
    #[cold]
    pub(crate) fn close(&mut self, conn: &mut Conn) {
        if !conn.has_asked_for_session() || conn.link().is_closed() {
            return;
        }
        Probe::LeaseEndsConnection.reach();
        conn.close();
        if !self.is_logged {
            self.is_logged = true;
            tracing::warn!(
                "closing client connections: this member has heard neither a leader nor a quorum for syncLimit; \
                 check its network, its disk, and whether it was paused"
            );
        }
    }
}
