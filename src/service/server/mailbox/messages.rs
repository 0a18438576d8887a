//! The messages between the frontends, the replica and the log.
//!
//! A write travels from a frontend to the replica ([`ToReplica`]), on to the log ([`ToLog`]), back to the replica
//! ([`FromLog`]), and back to the frontends ([`ToFrontend`]).
//!
//! Invariant: the replica's messages to one frontend stay in order. A frontend that handles a reply has therefore
//! applied every transaction committed before it.
//!
//! Frontends do not send each other messages: a status query goes through the replica. Accepted sockets have their own
//! mailboxes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use data_dir::member_store::{Comparison, OwnWrites};
use data_dir::server_log::OverlapTotals;
use futures_channel::oneshot;
use ids::{SessionId, Xid, Zxid};
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use proto::record::{ControlCaller, ControlEnvelope, ControlReply, ControlRequest};
use runtime::work;
use status::command::FourLetterCommand;
use status::roles::{Mode, RoleStatus, StatusQueryId};
use status::scan::{Page, Scan};
use storage::Wait;
use tree::acl::Identity;
use tree::code::Code;
use tree::node_hashes::NodeHashes;
use tree::tree::Tree;
use tree::txn::{CreateTxn, SetDataTxn, Txn, TxnOp};
use zab::config::EnsembleConfig;
use zab::message::LinkId;
use zab::origin::EnsembleId;
use zab::outbox::Epochs;
use zab::sync::LogLookup;

pub use super::handshakes::{NewSession, PasswordCheck};

/// Identifies a connection by its slot on a frontend. The generation distinguishes it from earlier users of the
/// slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnId {
    /// Index into the frontend's connections.
    pub slot: u32,
    /// The number of connections that have had the slot, including this one. It wraps around.
    pub generation: u32,
}

/// Identifies a client connection across all frontends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientConn {
    /// The index of the frontend.
    pub frontend: u16,
    /// The connection on that frontend.
    pub conn: ConnId,
}

/// Identifies a request that waits in its connection's pipeline for the replica's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyTo {
    /// The connection that sent the request.
    pub origin: ClientConn,
    /// Identifies the request within the connection. The order of the responses does not identify it, because a
    /// rejection can overtake the commit of an earlier request.
    pub request_id: RequestId,
}

/// The number of a request to the replica within its connection.
pub type RequestId = u32;

/// A committed transaction, to be applied by every frontend.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The transaction.
    pub txn: Txn,
    /// Hashes computed while preparing it on this server, reused when applying it.
    pub hashes: Option<NodeHashes>,
    /// The request to answer. `None` if no client of this server is waiting for it.
    pub reply_to: Option<ReplyTo>,
    /// When it passed each stage.
    pub stages: StageTimes,
}

impl Committed {
    /// Creates the entry for a transaction that was prepared here, or received from the leader, at `prepared`.
    pub fn new(txn: Txn, hashes: Option<NodeHashes>, reply_to: Option<ReplyTo>, prepared: Instant) -> Committed {
        Committed {
            txn,
            hashes,
            reply_to,
            stages: StageTimes::new(prepared),
        }
    }

    /// Returns the units of work for applying the transaction, without its notifications.
    #[inline]
    pub(crate) fn work_units(&self) -> u64 {
        work_units(&self.txn.op)
    }
}

/// Returns the units of work of an operation. The common cases are inlined, because each stage of a write asks.
#[inline]
fn work_units(op: &TxnOp) -> u64 {
    match op {
        TxnOp::Create(CreateTxn { data: Some(data), .. }) | TxnOp::SetData(SetDataTxn { data: Some(data), .. }) => {
            work::units_of_item(data.len())
        }
        _ => work_units_without_data(op),
    }
}

#[inline(never)]
fn work_units_without_data(op: &TxnOp) -> u64 {
    match op {
        TxnOp::CloseSession { paths: Some(paths) } => {
            1 + paths.iter().map(|path| work::units_of_item(path.len())).sum::<u64>()
        }
        // With `closeSessionTxn.enabled=false`, the transaction does not list the session's ephemerals. Their number is
        // unknown here, so a fixed estimate is charged.
        TxnOp::CloseSession { paths: None } => work::SLICE_UNITS / 8,
        TxnOp::Multi(ops) => 1 + ops.iter().map(work_units).sum::<u64>(),
        _ => 1,
    }
}

/// The times at which a transaction passed each stage of the write path.
#[derive(Clone, Copy, Debug)]
pub struct StageTimes {
    /// When it was prepared here, or received from the leader.
    pub prepared: Instant,
    /// When it became durable on this server, or when it was committed if that came first.
    pub synced: Instant,
    /// When it was committed.
    pub committed: Instant,
}

impl StageTimes {
    /// Sets all times to `prepared`.
    pub fn new(prepared: Instant) -> StageTimes {
        StageTimes {
            prepared,
            synced: prepared,
            committed: prepared,
        }
    }
}

/// A client's write request, not yet decoded.
#[derive(Debug)]
pub struct Write {
    /// The request to answer.
    pub reply_to: ReplyTo,
    /// The client's session.
    pub session: SessionId,
    /// The client's request number.
    pub cxid: Xid,
    /// The operation.
    pub op: OpCode,
    /// Set if the body is one of ClickHouse Keeper's writes. `op` is then a multi.
    pub extension: Option<KeeperOp>,
    /// The request body, copied out of the receive buffer. Small values in the resulting transaction share its memory.
    pub body: Bytes,
    /// The connection's identities when the request was received.
    pub identities: Arc<[Identity]>,
    /// When the request was received.
    pub received: Instant,
}

/// A handshake that presents an existing session.
#[derive(Debug)]
pub struct Resume {
    /// The new connection.
    pub origin: ClientConn,
    /// The session.
    pub session: SessionId,
    /// Negotiated timeout.
    pub timeout_ms: i32,
    /// The last transaction that the client has seen.
    pub seen: Zxid,
    /// Whether the client sent the session's correct password.
    pub password: PasswordCheck,
    /// `None` if the client resumes the session itself. If a proxy moves the session, this is the last zxid that the
    /// proxy saw on the previous connection. The move is refused if the client has resumed the session after that zxid.
    pub moved_after: Option<Zxid>,
}

/// An operator's control request, from a client that has the permission for it.
#[derive(Debug)]
pub struct ControlCall {
    /// The request to answer.
    pub reply_to: ReplyTo,
    /// The client.
    pub caller: ControlCaller,
    /// The request.
    pub request: ControlRequest,
    /// The limit for the request, and for the lists in the reply, in bytes.
    pub list_len_max: i32,
}

/// From a frontend to the replica.
#[derive(Debug)]
pub enum ToReplica {
    /// A write. Answered with `Committed` or `Refused`.
    Write(Write),
    /// Create a session. Answered with `Committed` or `Refused`.
    Open {
        /// The request to answer.
        reply_to: ReplyTo,
        /// Its timeout and password.
        terms: NewSession,
        /// The last transaction that the client has seen.
        seen: Zxid,
    },
    /// Resume an existing session on a new connection. Answered with `SessionGranted` or a rejection.
    Resume(Resume),
    /// The client closes its session. Answered with `Committed` or `Refused`.
    Close {
        /// The request to answer.
        reply_to: ReplyTo,
        /// The session.
        session: SessionId,
        /// The client's request number.
        cxid: Xid,
    },
    /// A sync. Answered once all currently committed transactions have been announced.
    Sync {
        /// The request to answer.
        reply_to: ReplyTo,
        /// The client's session.
        session: SessionId,
        /// The client's request number.
        cxid: Xid,
        /// The request body.
        body: Bytes,
        /// Identities of the connection.
        identities: Arc<[Identity]>,
    },
    /// The session's client is active, so its timeout restarts.
    Touch(SessionId),
    /// A periodic report that a frontend reads its clients. While it is missing, no session expires.
    Running {
        /// The index of the frontend.
        frontend: u16,
    },
    /// A connection that had a session has closed.
    Release {
        /// The connection.
        origin: ClientConn,
        /// Its session.
        session: SessionId,
    },
    /// Start a status query: collect the data for a four-letter command from all roles.
    QueryStatus(StatusQueryId, FourLetterCommand),
    /// A frontend's part of a status query, to be forwarded to the frontend that started it.
    Status(StatusQueryId, Box<RoleStatus>),
    /// Read a page of the replica's sessions, or forward the request to its frontend.
    ReadPage(Box<PageRequest>),
    /// A control request. Answered with `Controlled`.
    Control(Box<ControlCall>),
    /// The reply to `Describe`.
    Described(Box<ControlEnvelope>),
    /// The difference between a frontend's digest and the leader's has changed.
    DigestDifference(DigestDifference),
}

/// By how much the digest of a frontend's tree differs from the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DigestDifference {
    /// The index of the frontend.
    pub frontend: u16,
    /// Identifies the tree: the number of `Discard`, `Replace` and `Replaced` messages that the frontend has handled.
    pub tree_replacements: u64,
    /// The difference modulo 2^64, or 0 if there is none.
    pub difference: u64,
}

/// What a frontend needs to know about the ensemble while its member serves.
#[derive(Debug)]
pub struct EnsembleView {
    /// The ensemble id that proxies receive, if the members agree on one.
    pub id: Option<EnsembleId>,
    /// Whether the leader is unable to prepare ClickHouse Keeper's writes.
    pub leader_lacks_extensions: bool,
    /// The contents of `/zookeeper/config`.
    pub config_text: Arc<str>,
    /// The version of that member list.
    pub config_version: Zxid,
    /// The modification time of `/zookeeper/config`, in ms since 1970.
    pub config_time_ms: i64,
}

/// Asks the owner of a table for one page of it.
#[derive(Debug)]
pub struct PageRequest {
    /// The index of the frontend that has the table, unless the replica has it.
    pub frontend: u16,
    /// The table and the position.
    pub scan: Scan,
    /// Receives the page. It is dropped if the table no longer exists.
    pub reply: oneshot::Sender<Page>,
}

/// From the replica to a frontend.
#[derive(Debug)]
pub enum ToFrontend {
    /// Apply these transactions, notify watchers, and reply to the requests that came from this frontend.
    Committed(Arc<[Committed]>),
    /// Reply with an error, in request order.
    Refused(ConnId, RequestId, Code),
    /// The request is not executed, because its session is closing or gone. Close the connection after the earlier
    /// replies.
    Dropped(ConnId, RequestId),
    /// A local session was closed, which needs no transaction. Reply in request order.
    Closed(ConnId, RequestId),
    /// A sync has completed: all transactions committed before it have been announced.
    Synced(ConnId, RequestId),
    /// The connection now owns the session.
    SessionGranted(ConnId, SessionId),
    /// The session does not exist or is closing, or the password is wrong.
    SessionRefused(ConnId, SessionId),
    /// Decide on the password of this handshake, and send it again.
    RecheckPassword(Box<Resume>),
    /// Close the connection without a reply, because the client has seen this zxid, which this server lacks.
    Ahead(ConnId, Zxid),
    /// Close the connection without a reply, because it no longer owns its session.
    Disconnect(ConnId),
    /// The connection's session has expired. Drop its requests until the session's close is committed.
    Expiring(ConnId),
    /// The log has caught up, so reading from clients may resume.
    LogCaughtUp,
    /// The server's mode has changed. If it has no leader, client connections are closed.
    SetMode {
        /// The new mode.
        mode: Mode,
        /// Set when a member begins to serve. Otherwise the frontend keeps what it has.
        ensemble: Option<Arc<EnsembleView>>,
    },
    /// The member has lost its leader. Keep the connections, but read no requests until the next `SetMode`.
    Suspend,
    /// Free this frontend's tree, because another is being built. No clients are being served.
    Discard,
    /// Replace this frontend's tree. No clients are being served.
    Replace(Arc<Tree>),
    /// The tree has been replaced. Sent instead of `Replace` to a frontend that shares the replica's tree.
    Replaced,
    /// Collect this frontend's data for a four-letter command.
    QueryStatus(StatusQueryId, FourLetterCommand),
    /// One role's part of a status query that this frontend started.
    Status(StatusQueryId, Box<RoleStatus>),
    /// Read a page for the report of another frontend.
    ReadPage(Box<PageRequest>),
    /// The result of a control request.
    Controlled(Box<ControlCall>, Box<ControlReply>),
    /// Log a control request of another member's client, which this server executes.
    Executing(Box<(ControlRequest, ControlCaller)>),
    /// Report this server's status for a control request. Answered with `Described`.
    Describe(Box<ControlEnvelope>),
    /// The last message: the server is stopping. Send the remaining replies and close the connections.
    End,
}

/// From the replica to the log. Messages are executed in order, except that reads do not delay later messages.
#[derive(Debug)]
pub enum ToLog {
    /// An encoded transaction.
    Entry {
        /// Its zxid.
        zxid: Zxid,
        /// The transaction in the log's format.
        bytes: Bytes,
    },
    /// The transactions encoded in one turn.
    Entries(Entries),
    /// A snapshot covers everything up to this zxid, so older log segments may be removed.
    PurgeBefore(u64),
    /// Sync all earlier entries, even with `forceSync=no`.
    RequireSync,
    /// Save the epochs, and optionally adopt the staged generation. Answered with `Saved`.
    Save {
        /// The epochs to save.
        epochs: Epochs,
        /// Whether the snapshot and log written since `BeginState` replace the current ones.
        adopt: bool,
    },
    /// Store the committed member list, before any later message is handled. There is no answer.
    SaveMembers {
        /// The list.
        list: Arc<EnsembleConfig>,
        /// Whether the save must succeed, because a later member list may follow in the log. If it is set, the log
        /// waits for space on a full disk. Otherwise a full disk skips the save.
        is_required: bool,
    },
    /// Truncate the log after `last`, and remove all later snapshots. All earlier entries are durable. Answered with
    /// `Truncated`.
    Truncate {
        /// The last transaction to keep.
        last: Zxid,
        /// Whether the tree in memory is past `last` and must be reloaded.
        reload: bool,
    },
    /// Find the log entries around a zxid. Answered with `Located`.
    Locate {
        /// The learner's link, echoed in the response.
        link: LinkId,
        /// The zxid to look for.
        zxid: Zxid,
    },
    /// Read up to `READ_MAX_BYTES` of durable entries in a range. Answered with `Read`.
    Read {
        /// The learner's link, echoed in the response.
        link: LinkId,
        /// The start of the range, exclusive.
        after: Zxid,
        /// The end of the range, inclusive.
        upto: Zxid,
    },
    /// Start staging the leader's snapshot as a new generation, next to the current one. Any earlier staged generation
    /// is discarded.
    BeginState {
        /// The last transaction in the snapshot.
        zxid: Zxid,
    },
    /// The next piece of the staged snapshot's body.
    State(Bytes),
    /// The body is complete. Make the snapshot durable, and open an empty log for the entries that follow. Answered
    /// with `StateReady`.
    EndState {
        /// The metadata for [`SnapshotWriter::finish`](storage::SnapshotWriter::finish).
        metadata: Vec<u8>,
    },
    /// What the staged snapshot has of the writes in `StateReady`. It decides whether the replaced files are kept.
    Compared(Box<Comparison>),
    /// Discard any staged generation, and load the tree from disk. Answered with `Reloaded`.
    Reload,
    /// The current generation is damaged. Keep its files when it is replaced.
    Damaged,
    /// The last message.
    End,
}

/// Encoded transactions stored back to back. They share one allocation, because another thread has to free it.
#[derive(Debug, Default)]
pub struct Entries {
    pub(super) bytes: Vec<u8>,
    /// Each transaction's zxid and end offset.
    ends: Vec<(Zxid, usize)>,
}

impl Entries {
    /// Adds the entry that `encode` appends, and returns its length.
    pub fn push(&mut self, zxid: Zxid, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.bytes.len();
        encode(&mut self.bytes);
        self.ends.push((zxid, self.bytes.len()));
        self.bytes.len() - start
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Takes all entries, and reserves the same capacity for the next ones. Returns `None` if there are none.
    pub fn take(&mut self) -> Option<Entries> {
        if self.is_empty() {
            return None;
        }
        let bytes = Vec::with_capacity(self.bytes.len());
        let ends = Vec::with_capacity(self.ends.len());
        Some(std::mem::replace(self, Entries { bytes, ends }))
    }

    /// Iterates over the entries and their zxids, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Zxid, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |&(zxid, end)| {
            let entry = &self.bytes[start..end];
            start = end;
            (zxid, entry)
        })
    }
}

/// From the log to the replica.
#[derive(Debug)]
pub enum FromLog {
    /// The epochs are durable.
    Saved {
        /// The new snapshot directory, if a staged generation was adopted.
        snapshot_dir: Option<PathBuf>,
    },
    /// The result of `Truncate`.
    Truncated {
        /// The log's new last zxid. `None` if it could not be truncated there, in which case nothing was changed.
        kept: Option<Zxid>,
        /// The tree at that zxid, if a reload was requested.
        tree: Option<Box<Tree>>,
    },
    /// The result of `Locate`.
    Located {
        /// The link from the request.
        link: LinkId,
        /// What was found.
        located: LogLookup,
    },
    /// The result of `Read`.
    Read {
        /// The link from the request.
        link: LinkId,
        /// Consecutive entries, oldest first. `None` if the start of the range has been purged.
        entries: Option<Vec<(Zxid, Bytes)>>,
    },
    /// The result of `EndState`.
    StateReady {
        /// The writes that the staged snapshot would replace. `None` if writing it failed, and nothing is staged.
        replaced: Option<OwnWrites>,
    },
    /// The result of `Reload`.
    Reloaded {
        /// The tree as of the last log entry.
        tree: Box<Tree>,
    },
    /// A sync has succeeded.
    Durable {
        /// All transactions up to this one are durable.
        upto: Zxid,
        /// Those up to this one also survive a power cut. Only `forceSync=no` makes it differ from `upto`.
        stable: Zxid,
        /// The total size of all entries synced since startup.
        synced_bytes: u64,
        /// What overlapping has cost for these transactions.
        overlap: OverlapTotals,
        /// The duration of the sync.
        took: Duration,
        /// The number of transactions in the sync.
        batch: u64,
        /// Whether the thread blocked for the sync, or a task awaited it.
        wait: Wait,
    },
    /// The transactions up to this one, which were reported without a sync, now survive a power cut.
    Stable(Zxid),
    /// The log's capacity for writes has changed. The replica should check it again.
    Room,
    /// A sync has failed. The server stops.
    Failed,
}
