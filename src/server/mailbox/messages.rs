//! What roles say to each other.
//!
//! Flow       serve -> `ToReplica` -> replica -> `ToLog` -> log -> `FromLog` -> replica -> `ToServe` -> serve.
//! Invariant  the replica's messages to one core keep their order, so that whoever handles an answer has applied every
//!            transaction that was committed before it was given.
//! Absent     messages between serving cores: a survey goes through the replica. Accepted sockets travel by themselves.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};
use proto::opcode::OpCode;
use storage::Wait;
use tree::acl::Identity;
use tree::code::Code;
use tree::node_hashes::NodeHashes;
use tree::tree::Tree;
use tree::txn::Txn;
use zab::message::LinkId;
use zab::outbox::Epochs;
use zab::sync::Located;

use super::Weigh;
use crate::serve::four_letter::facts::{Facts, SurveyId};
use crate::serve::four_letter::word::Word;

/// A connection, by the slot it has on its core. The generation tells it from earlier tenants of the slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnId {
    /// Index into the core's connections.
    pub slot: u32,
    /// How many connections had the slot before.
    pub generation: u32,
}

/// Who waits for an answer, or holds a session: a connection of one serving core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// Number of the serving core.
    pub core: u16,
    /// The connection on it.
    pub conn: ConnId,
}

/// A request that waits in its connection's queue for the replica's word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Asked {
    /// Whose it is.
    pub origin: Origin,
    /// Which of the connection's it is: answers do not come in the order of requests, as refusals overtake commits.
    pub ticket: u32,
}

/// A transaction that the disk holds, to be applied by every core.
#[derive(Debug)]
pub struct Committed {
    /// What happens.
    pub txn: Txn,
    /// What preparing it here has computed for applying it.
    pub hashes: Option<NodeHashes>,
    /// Who asked; `None` when the server itself did.
    pub asked: Option<Asked>,
    /// When it has passed each stage.
    pub stages: Stages,
}

/// When a transaction has come how far.
#[derive(Clone, Copy, Debug)]
pub struct Stages {
    /// It was prepared here, or came from the leader.
    pub prepared: Instant,
    /// This server's disk had it, or it was committed before.
    pub synced: Instant,
    /// A quorum had it.
    pub committed: Instant,
}

impl Stages {
    /// At the first one.
    pub fn new(prepared: Instant) -> Stages {
        Stages { prepared, synced: prepared, committed: prepared }
    }
}

/// A write as the wire brought it.
#[derive(Debug)]
pub struct Write {
    /// Who asks.
    pub asked: Asked,
    /// The session that it belongs to.
    pub session: SessionId,
    /// The client's number of it.
    pub cxid: Xid,
    /// What it asks.
    pub op: OpCode,
    /// The record behind the header, copied out of the receive buffer. Small values of its transaction point into it.
    pub body: Bytes,
    /// Identities of the connection when it was received.
    pub identities: Arc<[Identity]>,
    /// When it was.
    pub received: Instant,
}

/// From a serving core to the replica.
#[derive(Debug)]
pub enum ToReplica {
    /// A write: committed or refused.
    Write(Write),
    /// A new session: committed or refused.
    Open {
        /// Who asks.
        asked: Asked,
        /// Negotiated timeout.
        timeout_ms: i32,
        /// The last transaction that the client has seen.
        seen: Zxid,
    },
    /// A session is presented by another connection: attached or refused.
    Attach {
        /// Who asks.
        origin: Origin,
        /// The session.
        session: SessionId,
        /// Negotiated timeout.
        timeout_ms: i32,
        /// The last transaction that the client has seen.
        seen: Zxid,
        /// Whether the client knows the session's password.
        is_password_right: bool,
    },
    /// Its client ends a session: committed or refused.
    Close {
        /// Who asks.
        asked: Asked,
        /// The session.
        session: SessionId,
        /// The client's number of the request.
        cxid: Xid,
    },
    /// Answer when everything that is committed now has been said.
    Sync {
        /// Who asks.
        asked: Asked,
        /// Its session.
        session: SessionId,
        /// The client's number of the request.
        cxid: Xid,
        /// The record behind the header.
        body: Bytes,
        /// Identities of the connection.
        identities: Arc<[Identity]>,
    },
    /// Somebody heard from a session.
    Touch(SessionId),
    /// A connection with a session is gone.
    Detach {
        /// Which connection.
        origin: Origin,
        /// Its session.
        session: SessionId,
    },
    /// Ask everybody for what a word needs.
    Ask(SurveyId, Word),
    /// What a core was asked for, to be passed on.
    Facts(SurveyId, Box<Facts>),
}

/// From the replica to a serving core.
#[derive(Debug)]
pub enum ToServe {
    /// Apply this, tell watchers, and answer if it was asked here.
    Committed(Arc<Committed>),
    /// Answer with this code when its turn comes.
    Refused {
        /// The connection.
        conn: ConnId,
        /// Its request.
        ticket: u32,
        /// Why.
        code: Code,
    },
    /// Never answer: its session is closing or gone.
    Dropped {
        /// The connection.
        conn: ConnId,
        /// Its request.
        ticket: u32,
    },
    /// The session that its client ends was known to this server alone, and is no more. Answer when its turn comes.
    Closed {
        /// The connection.
        conn: ConnId,
        /// Its request.
        ticket: u32,
    },
    /// Everything that was committed when it asked has been said.
    Synced {
        /// The connection.
        conn: ConnId,
        /// Its request.
        ticket: u32,
    },
    /// The session that it presented is this connection's now.
    Attached {
        /// The connection.
        conn: ConnId,
        /// The session.
        session: SessionId,
    },
    /// There is no such session, it is ending, or the password is wrong.
    Unknown {
        /// The connection.
        conn: ConnId,
        /// The session.
        session: SessionId,
    },
    /// Close without an answer: the client has seen a state that this server does not have.
    Ahead {
        /// The connection.
        conn: ConnId,
        /// What the client has seen.
        seen: Zxid,
    },
    /// Close without an answer: the connection's session belongs to another one.
    Kicked(ConnId),
    /// The connection's session has expired: drop what comes, until its end is committed.
    Expiring(ConnId),
    /// The log has caught up: clients may be read again.
    Relief,
    /// What this server is to clients from now on. Without a leader it closes their connections.
    Stands {
        /// What.
        mode: Mode,
        /// The configuration for `/zookeeper/config`: version, text and time, ms since 1970.
        config: Option<(Zxid, Arc<str>, i64)>,
    },
    /// Another tree takes the place of this core's. Nobody is being served.
    Replace(Arc<Tree>),
    /// The same, said to a core that shares the replica's tree: it is there already.
    Replaced,
    /// Gather what a word needs.
    Ask(SurveyId, Word),
    /// A part of what was asked for.
    Facts(SurveyId, Box<Facts>),
    /// The server stops and nothing follows: send what is left and close.
    End,
}

/// What a server is to its clients, in the words of four-letter words.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Alone.
    Standalone,
    /// A member without a leader: it serves nobody.
    Idle,
    /// It leads.
    Leader,
    /// It follows, and votes.
    Follower,
    /// It observes.
    Observer,
    /// A member without a leader that serves those who only read.
    ReadOnly,
}

impl Mode {
    /// As `srvr` and `mntr` say it.
    pub const fn name(self) -> &'static str {
        match self {
            Mode::Standalone => "standalone",
            Mode::Idle => "leaderelection",
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
            Mode::ReadOnly => "read-only",
        }
    }
}

/// From the replica to the log. Carried out in the order in which it was said, but for reading, which holds nothing up.
#[derive(Debug)]
pub enum ToLog {
    /// An encoded transaction.
    Entry {
        /// Its zxid.
        zxid: Zxid,
        /// As the log keeps it.
        bytes: Bytes,
    },
    /// What one turn has encoded.
    Entries(Entries),
    /// A snapshot covers everything up to here: what is older may go.
    PurgeBefore(u64),
    /// Write the epochs down, and have what was staged take the place of log and snapshots if `adopt`: `Saved`.
    Save {
        /// What.
        epochs: Epochs,
        /// Whether log and snapshot since `BeginState` are the state from now on.
        adopt: bool,
    },
    /// Cut the log behind `last`, with every snapshot that goes further: `Truncated`. Everything said before is durable.
    Truncate {
        /// The last to keep.
        last: Zxid,
        /// Whether the tree in memory goes further, so that another is wanted.
        reload: bool,
    },
    /// What stands around a zxid in the log: `Located`.
    Locate {
        /// For whom; comes back.
        link: LinkId,
        /// What.
        zxid: Zxid,
    },
    /// Read what is durable above `after`, up to `upto`, as much as fits into [`READ_MAX_BYTES`]: `Read`.
    Read {
        /// For whom; comes back.
        link: LinkId,
        /// Not this.
        after: Zxid,
        /// This too.
        upto: Zxid,
    },
    /// A snapshot of a state that another member has, up to `zxid`, follows in pieces. It is written beside the present
    /// state. One at a time; another one that was begun is dropped.
    BeginState {
        /// What it holds.
        zxid: Zxid,
    },
    /// A piece of its body.
    State(Bytes),
    /// The body is complete: make it durable with this metadata, and open an empty log behind it, which takes the
    /// entries that follow: `StateReady`.
    EndState {
        /// As [`SnapshotWriter::finish`](storage::SnapshotWriter::finish) takes it.
        metadata: Vec<u8>,
    },
    /// Drop what was staged, if anything was, and load what the disk has: `Reloaded`.
    Reload,
    /// Nothing follows.
    End,
}

/// Encoded transactions, one behind the other: one allocation for many, as another core has to free it.
#[derive(Debug, Default)]
pub struct Entries {
    bytes: Vec<u8>,
    /// Of each, with where it ends.
    ends: Vec<(Zxid, usize)>,
}

impl Entries {
    /// Adds what `encode` appends, and says how long that is.
    pub fn push(&mut self, zxid: Zxid, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.bytes.len();
        encode(&mut self.bytes);
        self.ends.push((zxid, self.bytes.len()));
        self.bytes.len() - start
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Takes all, and leaves room for as many again.
    pub fn take(&mut self) -> Option<Entries> {
        if self.is_empty() {
            return None;
        }
        let (bytes, ends) = (Vec::with_capacity(self.bytes.len()), Vec::with_capacity(self.ends.len()));
        Some(std::mem::replace(self, Entries { bytes, ends }))
    }

    /// Each by its zxid, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Zxid, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |&(zxid, end)| (zxid, &self.bytes[std::mem::replace(&mut start, end)..end]))
    }
}

/// Bytes of entries in one answer to `ToLog::Read`, at most, but for a single longer one.
pub const READ_MAX_BYTES: usize = 1 << 20;

/// From the log to the replica.
#[derive(Debug)]
pub enum FromLog {
    /// Epochs are durable.
    Saved {
        /// Where snapshots belong from now on, when another state was adopted.
        snapshot_dir: Option<PathBuf>,
    },
    /// The log is cut.
    Truncated {
        /// What it ends with now; `None`: it could not be cut there, and nothing was changed.
        kept: Option<Zxid>,
        /// The tree at that place, when it was asked for.
        tree: Option<Box<Tree>>,
    },
    /// What the log has.
    Located {
        /// Who asked.
        link: LinkId,
        /// What.
        located: Located,
    },
    /// A part of the log.
    Read {
        /// Who asked.
        link: LinkId,
        /// Entries without a gap, oldest first; `None` when the log does not reach back so far any more.
        entries: Option<Vec<(Zxid, Bytes)>>,
    },
    /// Another member's state is on disk, beside the present one, or could not be written: then nothing is staged.
    StateReady {
        /// Whether it is.
        is_ready: bool,
    },
    /// What the disk has.
    Reloaded {
        /// The tree, at the last entry of the log.
        tree: Box<Tree>,
    },
    /// A sync has succeeded.
    Durable {
        /// Everything up to here survives a crash.
        upto: Zxid,
        /// Bytes of all entries up to here, since the start.
        synced_bytes: u64,
        /// How long it took.
        took: Duration,
        /// Transactions in it.
        batch: u64,
        /// Who waited for it.
        wait: Wait,
    },
    /// There may be room where there was none, or no longer be: look again.
    Room,
    /// A sync has failed. The server stops.
    Failed,
}

impl Weigh for ToReplica {
    fn weight_bytes(&self) -> usize {
        match self {
            ToReplica::Write(write) => write.body.len(),
            _ => 0,
        }
    }
}

impl Weigh for ToServe {
    /// A transaction weighs nothing: it is shared, and bounded where it is prepared.
    fn weight_bytes(&self) -> usize {
        0
    }
}

impl Weigh for ToLog {
    fn weight_bytes(&self) -> usize {
        match self {
            ToLog::Entry { bytes, .. } | ToLog::State(bytes) => bytes.len(),
            ToLog::Entries(entries) => entries.bytes.len(),
            _ => 0,
        }
    }
}

impl Weigh for FromLog {
    fn weight_bytes(&self) -> usize {
        match self {
            FromLog::Read { entries: Some(entries), .. } => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            _ => 0,
        }
    }
}
