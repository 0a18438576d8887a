//! A request as a value that can be printed and shrunk. It is encoded only when it is sent.

use crate::wire::{self, NULL_LEN, Writer, length, opcode};

/// A path as raw bytes. It may be null, empty or invalid UTF-8.
pub type Path = Option<Vec<u8>>;
/// A value, or null.
pub type Data = Option<Vec<u8>>;

/// One entry of an ACL list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// The permission bits, possibly including undefined ones.
    pub perms: i32,
    /// The scheme, or null.
    pub scheme: Option<String>,
    /// The id, or null.
    pub id: Option<String>,
}

/// A list, or null.
pub type AclList = Option<Vec<Acl>>;

/// The `relativeZxid` of a setWatches request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelativeZxid {
    /// The last zxid that this session has seen, minus this amount.
    Seen(i64),
    /// This exact zxid.
    Exactly(i64),
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the protocol's records")]
pub enum Op {
    /// create, create2 or createContainer, by opcode.
    Create {
        opcode: i32,
        path: Path,
        data: Data,
        acl: AclList,
        flags: i32,
    },
    CreateTtl {
        path: Path,
        data: Data,
        acl: AclList,
        flags: i32,
        ttl: i64,
    },
    Delete {
        path: Path,
        version: i32,
    },
    Exists {
        path: Path,
        watch: u8,
    },
    GetData {
        path: Path,
        watch: u8,
    },
    SetData {
        path: Path,
        data: Data,
        version: i32,
    },
    GetAcl {
        path: Path,
    },
    SetAcl {
        path: Path,
        acl: AclList,
        version: i32,
    },
    /// getChildren or getChildren2, by opcode.
    GetChildren {
        opcode: i32,
        path: Path,
        watch: u8,
    },
    Sync {
        path: Path,
    },
    Ping,
    Check {
        path: Path,
        version: i32,
    },
    /// multi or multiRead, by opcode.
    Multi {
        opcode: i32,
        ops: Vec<Op>,
    },
    Auth {
        kind: i32,
        scheme: Option<String>,
        data: Data,
    },
    /// setWatches (three lists) or setWatches2 (five).
    SetWatches {
        relative: RelativeZxid,
        lists: Vec<Option<Vec<Path>>>,
    },
    Sasl {
        token: Data,
    },
    GetEphemerals {
        path: Path,
    },
    GetAllChildrenNumber {
        path: Path,
    },
    AddWatch {
        path: Path,
        mode: i32,
    },
    CheckWatches {
        path: Path,
        kind: i32,
    },
    RemoveWatches {
        path: Path,
        kind: i32,
    },
    WhoAmI,
    CloseSession,
    Reconfig {
        joining: Option<String>,
        leaving: Option<String>,
        members: Option<String>,
        config: i64,
    },
    /// An undefined opcode with an arbitrary body.
    Unknown {
        opcode: i32,
        body: Vec<u8>,
    },
}

/// How a request body is corrupted before it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Corruption {
    /// The body is unchanged.
    No,
    /// This many bytes are removed from the end.
    Truncate(usize),
    /// These bytes are appended.
    Append(Vec<u8>),
    /// The byte at this offset (modulo the length) is replaced.
    Replace(usize, u8),
}

/// A request with its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Any value except -1, which would make the reply look like a notification.
    pub xid: i32,
    /// The operation.
    pub op: Op,
    /// How the body is corrupted.
    pub corruption: Corruption,
}

impl Request {
    /// Encodes the header and body. `last_zxid` is the base for `RelativeZxid::Seen`.
    pub fn encode(&self, last_zxid: i64) -> Vec<u8> {
        wire::request(self.xid, self.op.opcode(), &self.body(last_zxid))
    }

    /// Encodes the body and applies the corruption.
    pub fn body(&self, last_zxid: i64) -> Vec<u8> {
        let mut body = self.op.encode(last_zxid);
        match &self.corruption {
            Corruption::No => {}
            Corruption::Truncate(len) => body.truncate(body.len().saturating_sub(*len)),
            Corruption::Append(more) => body.extend_from_slice(more),
            Corruption::Replace(offset, byte) => {
                let len = body.len();
                if len > 0 {
                    body[offset % len] = *byte;
                }
            }
        }
        body
    }
}

impl Op {
    /// Returns the opcode.
    pub fn opcode(&self) -> i32 {
        match self {
            Self::Create { opcode, .. }
            | Self::GetChildren { opcode, .. }
            | Self::Multi { opcode, .. }
            | Self::Unknown { opcode, .. } => *opcode,
            Self::CreateTtl { .. } => opcode::CREATE_TTL,
            Self::Delete { .. } => opcode::DELETE,
            Self::Exists { .. } => opcode::EXISTS,
            Self::GetData { .. } => opcode::GET_DATA,
            Self::SetData { .. } => opcode::SET_DATA,
            Self::GetAcl { .. } => opcode::GET_ACL,
            Self::SetAcl { .. } => opcode::SET_ACL,
            Self::Sync { .. } => opcode::SYNC,
            Self::Ping => opcode::PING,
            Self::Check { .. } => opcode::CHECK,
            Self::Auth { .. } => opcode::AUTH,
            Self::SetWatches { lists, .. } => match lists.len() {
                3 => opcode::SET_WATCHES,
                _ => opcode::SET_WATCHES2,
            },
            Self::Sasl { .. } => opcode::SASL,
            Self::GetEphemerals { .. } => opcode::GET_EPHEMERALS,
            Self::GetAllChildrenNumber { .. } => opcode::GET_ALL_CHILDREN_NUMBER,
            Self::AddWatch { .. } => opcode::ADD_WATCH,
            Self::CheckWatches { .. } => opcode::CHECK_WATCHES,
            Self::RemoveWatches { .. } => opcode::REMOVE_WATCHES,
            Self::WhoAmI => opcode::WHO_AM_I,
            Self::CloseSession => opcode::CLOSE_SESSION,
            Self::Reconfig { .. } => opcode::RECONFIG,
        }
    }

    /// Returns the path, if the operation has one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Create { path, .. }
            | Self::CreateTtl { path, .. }
            | Self::Delete { path, .. }
            | Self::Exists { path, .. }
            | Self::GetData { path, .. }
            | Self::SetData { path, .. }
            | Self::GetAcl { path }
            | Self::SetAcl { path, .. }
            | Self::GetChildren { path, .. }
            | Self::Sync { path }
            | Self::Check { path, .. }
            | Self::GetEphemerals { path }
            | Self::GetAllChildrenNumber { path }
            | Self::AddWatch { path, .. }
            | Self::CheckWatches { path, .. }
            | Self::RemoveWatches { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Returns whether the operation goes through the log. This holds even if the request cannot be decoded.
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Create { .. }
                | Self::CreateTtl { .. }
                | Self::Delete { .. }
                | Self::SetData { .. }
                | Self::SetAcl { .. }
                | Self::CloseSession
                | Self::Reconfig { .. }
                | Self::Multi {
                    opcode: opcode::MULTI,
                    ..
                }
        )
    }

    /// Returns whether the request must be sent alone, because a server may close the connection after the reply, or
    /// reply out of order.
    pub fn must_be_sent_alone(&self) -> bool {
        matches!(
            self,
            Self::Auth { .. } | Self::Sasl { .. } | Self::CloseSession | Self::Unknown { .. } | Self::Check { .. }
        )
    }

    fn encode(&self, last_zxid: i64) -> Vec<u8> {
        let empty = Writer::new();
        let record = match self {
            Self::Create {
                path, data, acl, flags, ..
            } => empty.bytes(path).bytes(data).acl(acl).int(*flags),
            Self::CreateTtl {
                path,
                data,
                acl,
                flags,
                ttl,
            } => empty.bytes(path).bytes(data).acl(acl).int(*flags).long(*ttl),
            Self::Delete { path, version } | Self::Check { path, version } => empty.bytes(path).int(*version),
            Self::Exists { path, watch } | Self::GetData { path, watch } | Self::GetChildren { path, watch, .. } => {
                empty.bytes(path).byte(*watch)
            }
            Self::SetData { path, data, version } => empty.bytes(path).bytes(data).int(*version),
            Self::GetAcl { path }
            | Self::Sync { path }
            | Self::GetEphemerals { path }
            | Self::GetAllChildrenNumber { path } => empty.bytes(path),
            Self::SetAcl { path, acl, version } => empty.bytes(path).acl(acl).int(*version),
            Self::Ping | Self::WhoAmI | Self::CloseSession => empty,
            Self::Multi { ops, .. } => {
                let records = ops.iter().map(|op| (op.opcode(), op.encode(last_zxid)));
                empty.raw(&wire::multi(records))
            }
            Self::Auth { kind, scheme, data } => empty.int(*kind).text(scheme).bytes(data),
            Self::SetWatches { relative, lists } => {
                let zxid = match relative {
                    RelativeZxid::Seen(distance) => last_zxid.saturating_sub(*distance),
                    RelativeZxid::Exactly(zxid) => *zxid,
                };
                lists.iter().fold(empty.long(zxid), Writer::paths)
            }
            Self::Sasl { token } => empty.bytes(token),
            Self::AddWatch { path, mode } => empty.bytes(path).int(*mode),
            Self::CheckWatches { path, kind } | Self::RemoveWatches { path, kind } => empty.bytes(path).int(*kind),
            Self::Reconfig {
                joining,
                leaving,
                members,
                config,
            } => empty.text(joining).text(leaving).text(members).long(*config),
            Self::Unknown { body, .. } => empty.raw(body),
        };
        record.done()
    }
}

/// Appends the fields of an [`Op`] that may be null.
trait WriteNullable {
    fn bytes(self, value: &Option<Vec<u8>>) -> Self;
    fn text(self, value: &Option<String>) -> Self;
    fn acl(self, list: &AclList) -> Self;
    fn paths(self, list: &Option<Vec<Path>>) -> Self;
}

impl WriteNullable for Writer {
    fn bytes(self, value: &Option<Vec<u8>>) -> Self {
        self.buffer(value.as_deref())
    }

    fn text(self, value: &Option<String>) -> Self {
        self.buffer(value.as_ref().map(String::as_bytes))
    }

    fn acl(self, list: &AclList) -> Self {
        let Some(list) = list else { return self.int(NULL_LEN) };
        let mut writer = self.int(length(list.len()));
        for entry in list {
            writer = writer.int(entry.perms).text(&entry.scheme).text(&entry.id);
        }
        writer
    }

    fn paths(self, list: &Option<Vec<Path>>) -> Self {
        let Some(list) = list else { return self.int(NULL_LEN) };
        let mut writer = self.int(length(list.len()));
        for path in list {
            writer = writer.bytes(path);
        }
        writer
    }
}
