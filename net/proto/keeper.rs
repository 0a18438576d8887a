//! ClickHouse Keeper's extensions of the client protocol, which Keeper announces with its feature flags 0 to 4.
//!
//! Keeper's multiRead has the same request as ZooKeeper's, but a different reply, so the server must know which of the
//! two a client expects. The extensions are therefore enabled per connection, and only if the connection's first
//! request reads the feature flags.

mod handshake;
mod reads;
mod writes;

pub use handshake::ProxyExtensions;
pub use reads::{ListFilter, ReadKind, ReadOp};
pub use writes::{WriteOp, translate_reply};

use crate::frame::HEADER_LEN;
use crate::jute::{Reader, decode};
use crate::opcode::OpCode;
use crate::record::{GetDataRequest, GetDataResponse, RequestHeader};

/// The znode from which a client reads the flags. It is not in the tree.
pub const FLAGS_PATH: &str = "/keeper/feature_flags";
/// The znode that clients from before the flags read instead.
const VERSION_PATH: &str = "/keeper/api_version";

/// The data with which one of those znodes announces a set of extensions.
struct Announcement {
    path: &'static str,
    extensions: Extensions,
    data: &'static [u8],
}

/// All announcements, the larger sets first. Flag 0 is the highest bit.
const ANNOUNCEMENTS: [Announcement; 3] = [
    Announcement {
        path: FLAGS_PATH,
        extensions: Extensions::All,
        data: &[0b1111_1000, 0],
    },
    Announcement {
        path: FLAGS_PATH,
        extensions: Extensions::Reads,
        data: &[0b1100_0000, 0],
    },
    Announcement {
        path: VERSION_PATH,
        extensions: Extensions::Reads,
        data: b"2",
    },
];

/// The longest multiRead request. ClickHouse sends one for each block of 65,409 rows, whose paths may then have 1,000
/// bytes.
const MULTI_READ_LEN_MAX: usize = 64 << 20;

/// A set of extensions. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extensions {
    /// ZooKeeper's protocol.
    #[default]
    Off,
    /// Filtered lists and Keeper's multiRead.
    Reads,
    /// The reads, and Keeper's writes, which the leader must support.
    All,
}

/// A request that ZooKeeper does not have, or has in another form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum KeeperOp {
    /// A multiRead that may also contain exists, getChildren2 and filtered lists.
    MultiRead = 22,
    /// A getChildren2 that can leave out the ephemeral or the persistent children.
    FilteredList = 500,
    /// Fails if a node exists with a certain version.
    CheckNotExists = 501,
    /// A create that succeeds if the node exists.
    CreateIfNotExists = 502,
    /// Deletes a subtree.
    RemoveRecursive = 503,
    /// A multi that may also contain Keeper's writes. Clients send ZooKeeper's opcode, and a learner forwards the
    /// request with this one.
    Multi = 0x524b_0003,
}

/// What a request means on a connection whose extensions are not decided yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstRequest {
    /// It only sets up the connection or keeps it alive, so the next request decides.
    Preliminary,
    /// It asks for the extensions by reading this path.
    Discovery(&'static str),
    /// The connection has no extensions.
    Other,
}

impl Extensions {
    /// Interprets a client's opcode. Returns ZooKeeper's operation, and the extension if the opcode is one. For an
    /// extension, the operation is the one that resembles it most.
    #[inline]
    pub fn interpret(self, raw: i32) -> (Option<OpCode>, Option<KeeperOp>) {
        let (op, extension) = match (self, OpCode::from_wire(raw)) {
            (Extensions::Off, op) => return (op, None),
            (_, Some(OpCode::MultiRead)) => (OpCode::MultiRead, KeeperOp::MultiRead),
            _ if raw == KeeperOp::FilteredList.to_wire() => (OpCode::GetChildren2, KeeperOp::FilteredList),
            (Extensions::All, Some(OpCode::Multi)) => (OpCode::Multi, KeeperOp::Multi),
            (Extensions::All, None) if let Some(write) = KeeperOp::single_write(raw) => (OpCode::Multi, write),
            (_, op) => return (op, None),
        };
        (Some(op), Some(extension))
    }

    /// Returns the part of these extensions that the znode at `path` announces, and its data.
    pub fn announcement(self, path: &str) -> Option<(Extensions, &'static [u8])> {
        let found = ANNOUNCEMENTS
            .iter()
            .find(|announcement| announcement.extensions <= self && announcement.path == path)?;
        Some((found.extensions, found.data))
    }

    /// Returns what the reply to a discovery announces. An ordinary znode, which has a czxid, announces nothing.
    pub fn announced_by(record: &[u8]) -> Extensions {
        let data = match decode::<GetDataResponse<'_>>(record) {
            Ok(response) if response.stat.czxid == 0 => response.data,
            _ => return Extensions::Off,
        };

        let found = ANNOUNCEMENTS
            .iter()
            .find(|announcement| Some(announcement.data) == data);
        found.map_or(Extensions::Off, |announcement| announcement.extensions)
    }

    /// Returns the length limit for the frame that `received` starts with: a higher one if the frame may be Keeper's
    /// multiRead, and `usual` otherwise.
    #[inline]
    pub fn frame_len_max(self, received: &[u8], usual: usize) -> usize {
        if self != Extensions::Off && may_be_multi_read(received) {
            usual.max(MULTI_READ_LEN_MAX)
        } else {
            usual
        }
    }
}

impl KeeperOp {
    /// Returns the opcode.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }

    /// Returns the write that a learner forwards with this opcode.
    pub fn forwarded(raw: i32) -> Option<KeeperOp> {
        if raw == KeeperOp::Multi.to_wire() {
            Some(KeeperOp::Multi)
        } else {
            KeeperOp::single_write(raw)
        }
    }

    fn single_write(raw: i32) -> Option<KeeperOp> {
        let writes = [
            KeeperOp::CheckNotExists,
            KeeperOp::CreateIfNotExists,
            KeeperOp::RemoveRecursive,
        ];
        writes.into_iter().find(|op| op.to_wire() == raw)
    }
}

impl FirstRequest {
    /// Classifies a request. Negative xids are reserved for setWatches, a proxy's own requests and the like.
    pub fn new(xid: i32, op: Option<OpCode>, body: &[u8]) -> FirstRequest {
        match op {
            _ if xid < 0 => FirstRequest::Preliminary,
            Some(OpCode::Ping | OpCode::Auth | OpCode::Sasl) => FirstRequest::Preliminary,
            Some(OpCode::GetData) if let Ok(GetDataRequest { path, watch: false }) = decode(body) => {
                let known = [FLAGS_PATH, VERSION_PATH].into_iter().find(|known| *known == path);
                known.map_or(FirstRequest::Other, FirstRequest::Discovery)
            }
            _ => FirstRequest::Other,
        }
    }
}

/// Returns whether the frame that `received` starts with is a multiRead, or is still too short to tell.
#[inline]
fn may_be_multi_read(received: &[u8]) -> bool {
    let body = received.get(HEADER_LEN..).unwrap_or_default();
    match decode::<RequestHeader>(body) {
        Ok(header) => header.op == OpCode::MultiRead.to_wire(),
        Err(_) => true,
    }
}

/// Fuzz target: decodes `bytes` as each request, and translates their second half as its reply.
pub fn fuzz_keeper(bytes: &[u8]) {
    _ = ProxyExtensions::of_client(bytes);
    _ = ProxyExtensions::of_member(bytes);
    _ = Extensions::announced_by(bytes);
    _ = FirstRequest::new(1, Some(OpCode::GetData), bytes);

    let mut reader = Reader::new(bytes);
    while let Ok(Some(_)) = ReadOp::next(&mut reader, Extensions::All) {}

    for op in [
        KeeperOp::CheckNotExists,
        KeeperOp::CreateIfNotExists,
        KeeperOp::RemoveRecursive,
        KeeperOp::Multi,
    ] {
        _ = translate_reply(op, bytes, &bytes[bytes.len() / 2..]);
    }
}
