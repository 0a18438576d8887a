//! Why sessions move and connections close, and how often.

use std::collections::BTreeMap;

/// Why a session moves to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveCause {
    /// Its member closed the connection, and does not serve.
    MemberClosed,
    /// Its member does not answer health checks.
    MemberSilent,
    /// Its member has more than its share, or is being drained or removed.
    Rebalance,
}

impl MoveCause {
    /// Every cause.
    pub const ALL: [MoveCause; 3] = [MoveCause::MemberClosed, MoveCause::MemberSilent, MoveCause::Rebalance];

    /// Returns the name for logs and metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            MoveCause::MemberClosed => "member_closed",
            MoveCause::MemberSilent => "member_silent",
            MoveCause::Rebalance => "rebalance",
        }
    }
}

/// Why the proxy closes a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CloseReason {
    /// The client's first frame is not a handshake, or a member sent a frame that does not decode.
    InvalidFrame,
    /// No member accepted the client's handshake.
    NoMember,
    /// The member closed the connection deliberately, or closed that of a session which is bound to it.
    ClosedByMember,
    /// The session is bound to its member: it uses SASL, is read-only, or exceeds a memory limit.
    NotMovable,
    /// No member has the results and events that the client missed.
    NoHistory,
    /// A write was applied, but an earlier request has no answer.
    OutOfOrder,
    /// The new member rejected the session or its authentication.
    Rejected,
    /// The client has been silent for so long that it may be dead, or connected elsewhere.
    ClientSilent,
    /// The handshake or the move took too long.
    TimedOut,
}

impl CloseReason {
    /// Every reason.
    pub const ALL: [CloseReason; 9] = [
        CloseReason::InvalidFrame,
        CloseReason::NoMember,
        CloseReason::ClosedByMember,
        CloseReason::NotMovable,
        CloseReason::NoHistory,
        CloseReason::OutOfOrder,
        CloseReason::Rejected,
        CloseReason::ClientSilent,
        CloseReason::TimedOut,
    ];

    /// Returns the name for logs and metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            CloseReason::InvalidFrame => "invalid_frame",
            CloseReason::NoMember => "no_member",
            CloseReason::ClosedByMember => "closed_by_member",
            CloseReason::NotMovable => "not_movable",
            CloseReason::NoHistory => "no_history",
            CloseReason::OutOfOrder => "out_of_order",
            CloseReason::Rejected => "rejected",
            CloseReason::ClientSilent => "client_silent",
            CloseReason::TimedOut => "timed_out",
        }
    }
}

/// Totals since the pool was created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Requests received from clients.
    pub requests: u64,
    /// Completed moves.
    pub moves: BTreeMap<MoveCause, u64>,
    /// Connections that the proxy closed.
    pub closes: BTreeMap<CloseReason, u64>,
    /// Writes that were applied before a move, and answered after it.
    pub recovered_writes: u64,
    /// Requests that were sent again after a move.
    pub resent_requests: u64,
    /// Watch events that clients missed during a move, and received after it.
    pub replayed_events: u64,
}
