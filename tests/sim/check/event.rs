//! What servers and proxies report to the checks.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use super::contents::Contents;
use super::members::MemberList;
use crate::files::{OnDisk, Stored};
use crate::model::state::{Edit, Stamp};
use crate::model::{Path, Session, Zxid};
use crate::network::NodeId;
use crate::stream::StreamId;

/// A report from a server or a proxy to the checks. Each variant describes the node that sends the report.
#[derive(Clone, Debug, Hash)]
pub enum CheckEvent {
    /// A leader proposes a transaction.
    Proposed {
        /// The transaction.
        txn: Rc<Txn>,
        /// The zxid of the preceding one.
        prev: Zxid,
        /// A transaction that the leader had applied before it prepared this one.
        applied: Zxid,
    },
    /// A member applies a transaction.
    Applied {
        /// The transaction, and the tree after it.
        position: Position,
        /// The digest of the encoded transaction.
        payload: u64,
        /// Whether clients can see it. A member that is catching up may apply transactions that are never committed.
        is_committed: bool,
    },
    /// A learner that does not serve yet has learned that this transaction of its leader's epoch is committed.
    CatchesUp(Zxid),
    /// A member has loaded a tree, at its start or to replace another.
    Loaded(Position),
    /// Everything in a member's tree.
    Contents(Rc<Contents>),
    /// A member starts to serve clients, so its whole history is committed.
    Serving {
        /// Its tree.
        position: Position,
        /// Its epoch.
        epoch: u32,
        /// Whether it is the leader, or standalone.
        leads: bool,
    },
    /// A learner stays in its term, although its leader has been silent for
    /// [`silence_max`](super::progress::silence_max).
    FollowsSilentLeader,
    /// A server's log begins to refuse writes for lack of space.
    LacksSpace,
    /// It accepts writes again.
    HasSpace,
    /// The free bytes of a server's limited volume have changed.
    FreeSpace(u64),
    /// A leader starts a handover to this member, for a transfer or for a priority.
    ChoosesSuccessor(NodeId),
    /// A member stops serving clients.
    Idle,
    /// A standalone server has restarted with a log that ends at this zxid. It will use the later zxids again.
    ReusesZxids(Zxid),
    /// `recover` or `restore` has replaced the ensemble's history with the one that ends at this transaction.
    Rewound(Zxid),
    /// The durable files of a server have changed.
    OnDisk(OnDisk),
    /// A member takes part in an election.
    Votes {
        /// The end of its history.
        last: Zxid,
    },
    /// An election or a handover has given a member this leader, which may be the member itself. The term may never
    /// begin.
    Elects(NodeId),
    /// A member sends a vote for a candidate, instead of abstaining.
    SendsVote,
    /// A learner sends ACKEPOCH.
    Promised(Promise),
    /// A learner sends ACK. A zxid with the counter 0 acknowledges the epoch's initial history.
    Acknowledged(Zxid),
    /// A learner answers a confirmation round, in which the leader asks whether a quorum still follows it. If the
    /// learner commits early, a sync that it forwards has the same meaning.
    Confirms,
    /// A member has an epoch's initial history, and starts to store the epoch.
    AdoptsEpoch(Adoption),
    /// A member logs a new member list.
    LogsMembers {
        /// The transaction with that list.
        zxid: Zxid,
        /// The version of the list that the member regards as committed.
        committed: Zxid,
    },
    /// A member of an ensemble with dynamic membership uses these lists in its term.
    UsesLists(ListVersions),
    /// The leader has told a member to truncate its log after this transaction.
    Truncates(Zxid),
    /// A server's process starts.
    Starts,
    /// A member has recovered this from its disk at its start.
    Recovered(Stored),
    /// A member has found at its start that its data is damaged.
    FoundDamage,
    /// A server has logged that a restart does not need its damaged files any more.
    Healed {
        /// Whether a restart would in fact still read a damaged file.
        needs_repair: bool,
    },
    /// A sync of a server's log or of one of its registers has failed.
    SyncFailed,
    /// A server's files have been inspected for outstanding work.
    Needs {
        /// The kind of work.
        chore: Chore,
        /// Whether the files need that work.
        is_needed: bool,
    },
    /// A member starts with a new, empty directory.
    Wiped,
    /// A server or a proxy starts to connect.
    Dialed,
    /// A server or a proxy has logged this many lines.
    Logged(u32),
    /// A server or a proxy has logged this error.
    LoggedError(String),
    /// A proxy acts for the client on this connection.
    Proxied(StreamId, ProxyEvent),
    /// A proxy asks a member to take over a session.
    RequestsMove {
        /// The session.
        session: Session,
        /// The last zxid on its connection.
        seen: Zxid,
    },
}

/// The state of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// Its last transaction.
    pub zxid: Zxid,
    /// Its digest.
    pub digest: u64,
}

/// The versions of the member lists with which a member counts quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ListVersions {
    /// The list that it regards as committed.
    pub committed: Zxid,
    /// The list of a reconfig in progress.
    pub proposed: Option<Zxid>,
}

/// A learner's promise to reject the leaders of older epochs.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Promise {
    /// The leader's epoch.
    pub epoch: u32,
    /// The leader.
    pub leader: NodeId,
    /// The end of the history that the learner reports.
    pub last: Zxid,
    /// Whether ACKEPOCH has the learner's current epoch. Only such a promise may count towards a quorum. A repeated
    /// promise has none.
    pub is_new: bool,
}

/// The adoption of an epoch.
#[derive(Clone, Debug, Hash)]
pub struct Adoption {
    /// The epoch.
    pub epoch: u32,
    /// The member's last transaction.
    pub last: Zxid,
    /// Whether a snapshot from the leader also replaces the member's state.
    pub is_state_new: bool,
    /// The member list that the member regards as committed.
    pub members: Rc<MemberList>,
}

/// Work that a server does on its files by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Chore {
    /// The scrubber reports a damaged file, even one that a restart would not read.
    Report,
    /// The scrubber replaces damaged files that a restart would read.
    Repair,
    /// The server removes old snapshots, and the state that a leader's snapshot has replaced.
    Purge,
    /// The server removes the log segments that no retained snapshot needs.
    PurgeLog,
    /// The server writes a snapshot.
    Snapshot,
    /// An idle member records how far its log reaches.
    RecordEnd,
}

/// What a proxy does for a client.
#[derive(Clone, Copy, Debug, Hash)]
pub enum ProxyEvent {
    /// The proxy forwards the client's first auth packet, which goes to this server.
    AuthForwarded(NodeId),
    /// It resumes the session on this server, after another one has served it.
    Moves(NodeId),
    /// It sends a plain setWatches, which asks for the changes after this zxid.
    GapBegins(Zxid),
    /// The member has answered that setWatches at this zxid.
    GapEnds(Zxid),
    /// It closes the connection, instead of passing on that the session has expired.
    WithholdsRefusal,
    /// A fault that is not in the plan breaks or silences its connection to the member, or the health connections that
    /// it needs in order to move.
    LosesMember,
}

/// The cause of a transaction that records a session's new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// The client has resumed the session.
    Resume,
    /// A proxy has moved it.
    Move,
}

/// A transaction.
#[derive(Debug, Default)]
pub struct Txn {
    /// Its zxid, time and session.
    pub stamp: Stamp,
    /// What it does.
    pub change: Change,
    /// Whether it is the refusal of a write from a connection that the session has left.
    pub is_late_write: bool,
    /// Its cause, if it records that the session has moved to another connection.
    pub fence: Option<Fence>,
    /// The digest of its encoding.
    pub payload: u64,
    /// The digest that the leader predicts for the tree. A failed write has none.
    pub digest: Option<u64>,
}

/// The effect of a transaction.
#[derive(Debug, Default)]
pub enum Change {
    /// The transaction has no effect, because it is a failed write or a fence. Scripted scenarios also use this variant
    /// for every transaction except a reconfig.
    #[default]
    Nothing,
    /// The transaction carries out a client's write. The list is empty if the write consists only of checks.
    Edits(Vec<Edit>),
    /// It deletes a container or a TTL znode.
    Reap(Path),
    /// It opens its session.
    OpenSession {
        /// The session's timeout.
        timeout_ms: i32,
        /// Whether the session has a secret password.
        is_secret: bool,
    },
    /// It closes its session.
    CloseSession {
        /// Whether the session's client has asked for that.
        is_requested: bool,
    },
    /// It changes the members.
    Members(Rc<MemberList>),
}

impl Txn {
    /// Returns the edits with which it carries out a client's write. Any other transaction has none.
    pub fn edits(&self) -> &[Edit] {
        match &self.change {
            Change::Edits(edits) => edits,
            _ => &[],
        }
    }
}

impl Hash for Txn {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.payload.hash(hasher);
    }
}
