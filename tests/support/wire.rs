//! A small, complete implementation of jute and the client protocol's framing for tests. It shares no code with the
//! server.
//!
//! Invariant: a `Reader` never panics, and never allocates more than the size of its input.

pub mod record;

/// The expected version that matches every version of a znode.
pub const ANY_VERSION: i32 = -1;
/// The xid in the header of a watch notification.
pub const NOTIFICATION_XID: i32 = -1;
/// The type of the watch notification for a deleted znode.
pub const NODE_DELETED: i32 = 2;
/// The permission bits that allow everything.
pub const ALL_PERMISSIONS: i32 = 31;
/// The length of a session's password, in bytes.
pub const PASSWORD_LEN: usize = 16;
/// The length with which jute encodes a null buffer, string or vector.
pub const NULL_LEN: i32 = -1;

/// The flags of a create request, by the names in ZooKeeper's `CreateMode`.
#[expect(missing_docs, reason = "the names are the protocol's")]
pub mod create_mode {
    use std::ops::RangeInclusive;

    pub const PERSISTENT: i32 = 0;
    pub const EPHEMERAL: i32 = 1;
    pub const PERSISTENT_SEQUENTIAL: i32 = 2;
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub const CONTAINER: i32 = 4;
    pub const PERSISTENT_WITH_TTL: i32 = 5;
    pub const PERSISTENT_SEQUENTIAL_WITH_TTL: i32 = 6;

    /// The modes that need no TTL.
    pub const WITHOUT_TTL: RangeInclusive<i32> = PERSISTENT..=CONTAINER;

    /// Returns whether a znode of this mode is deleted with its session.
    pub fn is_ephemeral(mode: i32) -> bool {
        matches!(mode, EPHEMERAL | EPHEMERAL_SEQUENTIAL)
    }

    /// Returns whether the server appends a sequence number to the path.
    pub fn is_sequential(mode: i32) -> bool {
        matches!(
            mode,
            PERSISTENT_SEQUENTIAL | EPHEMERAL_SEQUENTIAL | PERSISTENT_SEQUENTIAL_WITH_TTL
        )
    }
}

/// Opcodes by their protocol names.
pub mod opcode {
    /// Create a node.
    pub const CREATE: i32 = 1;
    /// Delete a node.
    pub const DELETE: i32 = 2;
    /// Get a node's Stat.
    pub const EXISTS: i32 = 3;
    /// Get a node's data and Stat.
    pub const GET_DATA: i32 = 4;
    /// Replace a node's data.
    pub const SET_DATA: i32 = 5;
    /// Get a node's ACL list.
    pub const GET_ACL: i32 = 6;
    /// Replace a node's ACL list.
    pub const SET_ACL: i32 = 7;
    /// List a node's children.
    pub const GET_CHILDREN: i32 = 8;
    /// Catch up with the leader.
    pub const SYNC: i32 = 9;
    /// Keep the session alive.
    pub const PING: i32 = 11;
    /// List a node's children and get its Stat.
    pub const GET_CHILDREN2: i32 = 12;
    /// Version check, legal inside multi only.
    pub const CHECK: i32 = 13;
    /// Several writes in one transaction.
    pub const MULTI: i32 = 14;
    /// Create a node and return its Stat.
    pub const CREATE2: i32 = 15;
    /// Change the membership.
    pub const RECONFIG: i32 = 16;
    /// Check whether a watch exists.
    pub const CHECK_WATCHES: i32 = 17;
    /// Remove watches of one path.
    pub const REMOVE_WATCHES: i32 = 18;
    /// Create a container.
    pub const CREATE_CONTAINER: i32 = 19;
    /// Internal: remove an empty container.
    pub const DELETE_CONTAINER: i32 = 20;
    /// Create a node with a time to live.
    pub const CREATE_TTL: i32 = 21;
    /// Several reads in one request.
    pub const MULTI_READ: i32 = 22;
    /// Add an identity to the connection.
    pub const AUTH: i32 = 100;
    /// Register watches again after a reconnect.
    pub const SET_WATCHES: i32 = 101;
    /// One step of a SASL exchange.
    pub const SASL: i32 = 102;
    /// List the session's ephemeral nodes.
    pub const GET_EPHEMERALS: i32 = 103;
    /// Count a node's descendants.
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    /// Like `SET_WATCHES`, including persistent watches.
    pub const SET_WATCHES2: i32 = 105;
    /// Add a persistent watch.
    pub const ADD_WATCH: i32 = 106;
    /// List the connection's identities.
    pub const WHO_AM_I: i32 = 107;
    /// Internal: create a session.
    pub const CREATE_SESSION: i32 = -10;
    /// End the session.
    pub const CLOSE_SESSION: i32 = -11;
    /// The result of an operation in a multi that failed, and the end marker of a multi.
    pub const ERROR: i32 = -1;
}

/// Error codes by their protocol names.
pub mod code {
    /// Success.
    pub const OK: i32 = 0;
    /// An internal server error.
    pub const SYSTEM_ERROR: i32 = -1;
    /// The result of the operations in a multi that follow the failed one.
    pub const RUNTIME_INCONSISTENCY: i32 = -2;
    /// The body can't be decoded.
    pub const MARSHALLING_ERROR: i32 = -5;
    /// Unknown opcode.
    pub const UNIMPLEMENTED: i32 = -6;
    /// Invalid path, flags, or TTL.
    pub const BAD_ARGUMENTS: i32 = -8;
    /// No quorum of the proposed members is connected and up to date.
    pub const NEW_CONFIG_NO_QUORUM: i32 = -13;
    /// Another reconfiguration is in progress.
    pub const RECONFIG_IN_PROGRESS: i32 = -14;
    /// No such node.
    pub const NO_NODE: i32 = -101;
    /// The ACL does not allow it.
    pub const NO_AUTH: i32 = -102;
    /// The node's version does not match.
    pub const BAD_VERSION: i32 = -103;
    /// The parent is ephemeral.
    pub const NO_CHILDREN_FOR_EPHEMERALS: i32 = -108;
    /// The node already exists.
    pub const NODE_EXISTS: i32 = -110;
    /// The node has children.
    pub const NOT_EMPTY: i32 = -111;
    /// The session has ended.
    pub const SESSION_EXPIRED: i32 = -112;
    /// The ACL list is invalid.
    pub const INVALID_ACL: i32 = -114;
    /// Authentication failed.
    pub const AUTH_FAILED: i32 = -115;
    /// The session has moved to another connection.
    pub const SESSION_MOVED: i32 = -118;
    /// The server is read-only because it has no quorum.
    pub const NOT_READ_ONLY: i32 = -119;
    /// A local session cannot own ephemeral nodes.
    pub const EPHEMERAL_ON_LOCAL_SESSION: i32 = -120;
    /// There is no such watch.
    pub const NO_WATCHER: i32 = -121;
    /// Reconfiguration is off.
    pub const RECONFIG_DISABLED: i32 = -123;
    /// A hard quota was exceeded.
    pub const QUOTA_EXCEEDED: i32 = -125;
}

/// Builds jute records.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    encoded: Vec<u8>,
}

impl Writer {
    /// Creates an empty record.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the encoded bytes.
    pub fn done(self) -> Vec<u8> {
        self.encoded
    }

    /// Appends raw bytes.
    #[must_use]
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.encoded.extend_from_slice(bytes);
        self
    }

    /// Appends a byte or a boolean.
    #[must_use]
    pub fn byte(self, value: u8) -> Self {
        self.raw(&[value])
    }

    /// Appends a 32-bit integer.
    #[must_use]
    pub fn int(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// Appends a 64-bit integer.
    #[must_use]
    pub fn long(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// Appends a buffer or string. `None` is encoded as null.
    #[must_use]
    pub fn buffer(self, value: Option<&[u8]>) -> Self {
        match value {
            None => self.int(NULL_LEN),
            Some(bytes) => self.int(length(bytes.len())).raw(bytes),
        }
    }

    /// Appends a string.
    #[must_use]
    pub fn string(self, value: &str) -> Self {
        self.buffer(Some(value.as_bytes()))
    }

    /// Appends the open ACL, which grants all permissions to all clients.
    #[must_use]
    pub fn open_acl(self) -> Self {
        let entries = 1;
        self.int(entries).int(ALL_PERMISSIONS).string("world").string("anyone")
    }
}

/// Converts a length to jute's 32-bit representation.
pub fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).expect("a test's message is far below 2 GiB")
}

/// Prefixes a message with its length.
pub fn frame(message: &[u8]) -> Vec<u8> {
    Writer::new().int(length(message.len())).raw(message).done()
}

/// Encodes a request with its header, but without the length prefix.
pub fn request(xid: i32, op: i32, record: &[u8]) -> Vec<u8> {
    Writer::new().int(xid).int(op).raw(record).done()
}

/// Encodes the request of a multi or a multiRead, from the opcode and the record of each operation.
pub fn multi(ops: impl IntoIterator<Item = (i32, Vec<u8>)>) -> Vec<u8> {
    let mut writer = Writer::new();
    for (op, record) in ops {
        let header = MultiHeader {
            op,
            is_end: false,
            ..MultiHeader::END
        };
        writer = header.write(writer).raw(&record);
    }
    MultiHeader::END.write(writer).done()
}

/// The header that precedes each operation of a multi, and each of its results.
#[derive(Clone, Copy, Debug)]
pub struct MultiHeader {
    /// The opcode of the record that follows.
    pub op: i32,
    /// Whether this is the end marker, which no record follows.
    pub is_end: bool,
    /// The error code of a result. It is -1 in a request.
    pub err: i32,
}

impl MultiHeader {
    const END: Self = Self {
        op: opcode::ERROR,
        is_end: true,
        err: -1,
    };

    /// Reads a header. Returns `None` if the input is too short.
    pub fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            op: reader.int()?,
            is_end: reader.byte()? != 0,
            err: reader.int()?,
        })
    }

    fn write(self, writer: Writer) -> Writer {
        writer.int(self.op).byte(self.is_end.into()).int(self.err)
    }
}

/// Reads jute records. Its methods return `None` if the input is too short.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    unread: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { unread: bytes }
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.unread
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.unread.split_at_checked(count)?;
        self.unread = tail;
        Some(head)
    }

    fn take_array<const LEN: usize>(&mut self) -> Option<[u8; LEN]> {
        self.take(LEN)?.try_into().ok()
    }

    /// Reads one byte.
    pub fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    /// Reads a 32-bit integer.
    pub fn int(&mut self) -> Option<i32> {
        self.take_array().map(i32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    pub fn long(&mut self) -> Option<i64> {
        self.take_array().map(i64::from_be_bytes)
    }

    /// Reads a buffer or string. The inner `None` is null.
    pub fn buffer(&mut self) -> Option<Option<&'a [u8]>> {
        let len = self.int()?;
        if len == NULL_LEN {
            return Some(None);
        }
        let len = usize::try_from(len).ok()?;
        self.take(len).map(Some)
    }

    /// Reads a string. Returns `None` if it is null or not UTF-8.
    pub fn string(&mut self) -> Option<String> {
        String::from_utf8(self.buffer()??.to_vec()).ok()
    }

    /// Reads a vector. The inner `None` is a null vector.
    pub fn vector<T>(&mut self, mut element: impl FnMut(&mut Self) -> Option<T>) -> Option<Option<Vec<T>>> {
        let count = self.int()?;
        if count == NULL_LEN {
            return Some(None);
        }
        // The count is untrusted, so do not preallocate. Reading stops when the input runs out.
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Some(Some(elements))
    }
}

/// Stat as the server sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the protocol's")]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

impl Stat {
    /// Reads the eleven fields.
    pub fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            czxid: reader.long()?,
            mzxid: reader.long()?,
            ctime: reader.long()?,
            mtime: reader.long()?,
            version: reader.int()?,
            cversion: reader.int()?,
            aversion: reader.int()?,
            ephemeral_owner: reader.long()?,
            data_length: reader.int()?,
            num_children: reader.int()?,
            pzxid: reader.long()?,
        })
    }
}

/// Returns the password of a session, as ZooKeeper derives it: the first bytes of a `java.util.Random` that is seeded
/// with the session id and a constant.
pub fn session_password(session_id: i64) -> [u8; PASSWORD_LEN] {
    /// ZooKeeper's `superSecret`.
    const SECRET: u64 = 0xB341_5C00;
    // The parameters of Java's linear congruential generator, whose state has 48 bits.
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const INCREMENT: u64 = 0xB;
    const MASK: u64 = (1 << 48) - 1;

    let seed = session_id.cast_unsigned() ^ SECRET;
    let mut state = (seed ^ MULTIPLIER) & MASK;
    let mut password = [0; PASSWORD_LEN];
    for word in password.chunks_exact_mut(4) {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & MASK;
        let bits = u32::try_from(state >> 16).expect("48 bits less 16 are 32");
        // nextBytes gives each word's least significant byte first.
        word.copy_from_slice(&bits.to_le_bytes());
    }
    password
}
