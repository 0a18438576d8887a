//! Transactions: fully decided writes. Applying one cannot fail.
//!
//! `prep` creates a `Txn`, the codec encodes it for the log and the wire, and `apply` executes it, both live and during
//! replay.
//!
//! Invariant: each record assigns the resulting state (new versions, the parent's new cversion) instead of incrementing
//! it, so applying a record twice is harmless.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};

use crate::acl::AclList;
use crate::code::Code;
use crate::owner::{self, OwnerRules};
use crate::password::PasswordHash;
use crate::request::{ANY_VERSION, CreateKind};
use crate::stat::StatPersisted;

/// One entry of the history: header, record, and the digest of the tree after it.
#[derive(Clone, PartialEq, Debug)]
pub struct Txn {
    /// The requesting session. For createSession and closeSession, the session being created or closed.
    pub session: SessionId,
    /// The client's request number.
    pub cxid: Xid,
    /// The transaction's position in the history.
    pub zxid: Zxid,
    /// Wall clock of the server that prepared it, ms since 1970.
    pub time: i64,
    /// The operation.
    pub op: TxnOp,
    /// The tree's digest after the transaction. `None` if digests are disabled, for an error, and in old logs.
    pub digest: Option<u64>,
}

impl Txn {
    /// Returns a number that tells this transaction from one with the same zxid in another history. It is stored in
    /// snapshots, so its definition must not change. It is 0 for a transaction without a session and a time.
    #[inline]
    pub fn fingerprint(&self) -> u64 {
        let session = self.session.to_i64().cast_unsigned();
        let cxid = u64::from(self.cxid.to_i32().cast_unsigned());
        self.time.cast_unsigned() ^ session.rotate_left(20) ^ cxid.rotate_left(40)
    }

    /// Returns whether this is a *fence*, which logs that the session has been resumed on a new connection.
    pub fn is_fence(&self) -> bool {
        let has_fence_cxid = self.cxid.to_i32() & !(FENCE_MEMBER_BITS | FENCE_MOVE_BIT) == i32::MIN;
        has_fence_cxid && self.op == TxnOp::Error(Code::SessionMoved.to_i32())
    }

    /// Returns whether this is a *retirement*, after which the session also accepts its computed password. ZooKeeper
    /// and earlier versions of Ringkeeper take it for a failed write. Without a session, it only records that the
    /// ensemble gives out computed passwords.
    pub(crate) fn is_retirement(&self) -> bool {
        self.cxid == RETIREMENT_CXID && self.op == TxnOp::rejected(RETIREMENT_CODE)
    }
}

/// The cxid of a retirement, which is far from any xid that clients use.
pub const RETIREMENT_CXID: Xid = Xid::new(i32::MIN);
/// The error of a retirement. No write of a client fails with it.
pub const RETIREMENT_CODE: Code = Code::AuthFailed;

/// The bits of a fence's cxid that hold the id of the member on which the session was resumed. The cxid's highest bit
/// is set too, which keeps the cxid far from any xid that clients use.
pub const FENCE_MEMBER_BITS: i32 = 0x7f_ffff;
/// The bit of a fence's cxid that is set if a proxy moved the session, and clear if its client resumed it.
pub const FENCE_MOVE_BIT: i32 = 0x80_0000;

/// A transaction's operation, by record type.
#[derive(Clone, PartialEq, Debug)]
pub enum TxnOp {
    /// Type -1: the write failed with this code and changes nothing. A log may contain any number here.
    Error(i32),
    /// Type -10: creates a session.
    CreateSession {
        /// Negotiated timeout.
        timeout_ms: i32,
        /// The hash of the session's secret password, or `None` if it has the computed one.
        password_hash: Option<PasswordHash>,
    },
    /// Type -11: closes a session.
    CloseSession {
        /// The session's ephemerals at the time of preparation. `None` in old logs, in which case apply finds them
        /// itself.
        paths: Option<Vec<Box<str>>>,
    },
    /// Types 1, 15, 19 and 21: creates a node.
    Create(CreateTxn),
    /// Type 2: deletes a node.
    Delete {
        /// The node's path.
        path: Box<str>,
    },
    /// Type 20: a delete issued by the reaper.
    DeleteContainer {
        /// The node's path.
        path: Box<str>,
    },
    /// Type 5: replaces a node's data.
    SetData(SetDataTxn),
    /// Type 16: replaces the data of the configuration node.
    Reconfig(SetDataTxn),
    /// Type 7: replaces a node's ACL.
    SetAcl {
        /// The node's path.
        path: Box<str>,
        /// The list after fix-up. A null vector in a record means [`AclList::open`].
        acl: AclList,
        /// The resulting aversion.
        version: i32,
    },
    /// Type 13: a version check inside a multi. Changes nothing.
    Check {
        /// The node's path.
        path: Box<str>,
        /// The node's version + 1, as ZooKeeper writes it.
        version: i32,
    },
    /// Type 14: a multi. If any operation is an error, the multi failed and changes nothing.
    Multi(Vec<TxnOp>),
}

/// Record of the four creates.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateTxn {
    /// The record type. Together with `ephemeral`, it determines the node's owner.
    pub kind: CreateKind,
    /// The path, including any sequential suffix.
    pub path: Box<str>,
    /// The data. See [`data_for_txn`] for its ownership.
    pub data: Option<Bytes>,
    /// The list after fix-up. A null vector in a record means [`AclList::open`].
    pub acl: AclList,
    /// Whether the session owns the node. Types 1 and 15 only.
    pub ephemeral: bool,
    /// The parent's resulting cversion. In very old logs, -1 means the current value plus one.
    pub parent_cversion: i32,
    /// The TTL in milliseconds. Type 21 only.
    pub ttl: i64,
}

impl CreateTxn {
    /// Returns the stat of the node when `session` creates it.
    pub(crate) fn stat(&self, owners: OwnerRules, session: SessionId, zxid: i64, time: i64) -> StatPersisted {
        let ephemeral_owner = match self.kind {
            CreateKind::Container => owner::CONTAINER,
            CreateKind::Ttl => owners.ttl_owner(self.ttl),
            CreateKind::Create | CreateKind::Create2 if self.ephemeral => session.to_i64(),
            CreateKind::Create | CreateKind::Create2 => 0,
        };
        StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            ephemeral_owner,
            ..StatPersisted::default()
        }
    }
}

/// Record of setData and reconfig.
#[derive(Clone, PartialEq, Debug)]
pub struct SetDataTxn {
    /// The node's path.
    pub path: Box<str>,
    /// The data. See [`data_for_txn`] for its ownership.
    pub data: Option<Bytes>,
    /// The resulting version.
    pub version: i32,
}

impl TxnOp {
    /// Returns the operation of a write that has failed with `code`.
    pub(crate) fn rejected(code: Code) -> TxnOp {
        TxnOp::Error(code.to_i32())
    }

    /// Returns whether this is the operation of a failed write.
    pub(crate) fn is_error(&self) -> bool {
        matches!(self, TxnOp::Error(_))
    }

    /// Copies large data, which will stay in the tree, into memory allocated by the calling thread. Recovery decodes
    /// transactions on a thread that exits afterwards, and the allocator does not reuse the memory of such a thread.
    pub fn adopt_large_data(&mut self) {
        match self {
            TxnOp::Create(create) => copy_if_large(&mut create.data),
            TxnOp::SetData(set) | TxnOp::Reconfig(set) => copy_if_large(&mut set.data),
            TxnOp::Multi(ops) => {
                for op in ops {
                    op.adopt_large_data();
                }
            }
            _ => {}
        }
    }

    /// Returns a placeholder for an operation of a multi that succeeds without a change. It is encoded as a check,
    /// because no member evaluates a check when it applies a transaction.
    pub(crate) fn no_change(path: &str) -> TxnOp {
        TxnOp::Check {
            path: path.into(),
            version: ANY_VERSION,
        }
    }

    /// Returns the node's path, if the operation concerns a single node.
    pub fn path(&self) -> Option<&str> {
        match self {
            TxnOp::Create(create) => Some(&create.path),
            TxnOp::SetData(set) | TxnOp::Reconfig(set) => Some(&set.path),
            TxnOp::Delete { path }
            | TxnOp::DeleteContainer { path }
            | TxnOp::SetAcl { path, .. }
            | TxnOp::Check { path, .. } => Some(path),
            TxnOp::Error(_) | TxnOp::CreateSession { .. } | TxnOp::CloseSession { .. } | TxnOp::Multi(_) => None,
        }
    }

    /// Returns the type number in the transaction's header.
    pub const fn to_wire(&self) -> i32 {
        match self {
            TxnOp::Error(_) => -1,
            TxnOp::CreateSession { .. } => -10,
            TxnOp::CloseSession { .. } => -11,
            TxnOp::Create(create) => create.kind.to_wire(),
            TxnOp::Delete { .. } => 2,
            TxnOp::DeleteContainer { .. } => 20,
            TxnOp::SetData(_) => 5,
            TxnOp::Reconfig(_) => 16,
            TxnOp::SetAcl { .. } => 7,
            TxnOp::Check { .. } => 13,
            TxnOp::Multi(_) => 14,
        }
    }
}

/// Data of at least this size has its own allocation in the tree, which replies share without copying. Smaller data is
/// copied into the node's block, because below 4 KiB a copy is cheaper than reference counting.
pub const LARGE_DATA_BYTES: usize = 4096;

/// Returns the `Bytes` for a record's data. Log decoding uses this too.
///
/// Small data may point into `frame`, which the transaction then pins until it is applied. Large data is copied,
/// because it stays in the tree and must not pin a receive buffer.
pub fn data_for_txn(frame: Option<&Bytes>, data: &[u8]) -> Bytes {
    if let Some(frame) = frame
        && data.len() < LARGE_DATA_BYTES
        && let Some(range) = range_within(data, frame)
    {
        return frame.slice(range);
    }
    Bytes::copy_from_slice(data)
}

fn copy_if_large(data: &mut Option<Bytes>) {
    if let Some(data) = data
        && data.len() >= LARGE_DATA_BYTES
    {
        *data = Bytes::copy_from_slice(data);
    }
}

/// Returns the position of `part` in `whole`, if it points into that memory.
fn range_within(part: &[u8], whole: &[u8]) -> Option<Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    let end = start + part.len();
    (end <= whole.len()).then_some(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_data_is_copied_inside_a_multi() {
        let create = |data: &Bytes| {
            TxnOp::Create(CreateTxn {
                kind: CreateKind::Create,
                path: "/a".into(),
                data: Some(data.clone()),
                acl: AclList::open(),
                ephemeral: false,
                parent_cversion: 1,
                ttl: 0,
            })
        };
        let large = Bytes::from(alloc::vec![7; LARGE_DATA_BYTES]);
        let small = Bytes::from_static(b"small");
        let mut multi = TxnOp::Multi(alloc::vec![create(&large), create(&small)]);
        let before = multi.clone();

        multi.adopt_large_data();
        assert_eq!(multi, before);
        let TxnOp::Multi(ops) = multi else {
            panic!("expected Multi")
        };
        let address_of = |op: &TxnOp| match op {
            TxnOp::Create(create) => create.data.as_ref().unwrap().as_ptr(),
            other => panic!("{other:?}"),
        };

        assert_ne!(address_of(&ops[0]), large.as_ptr());
        assert_eq!(address_of(&ops[1]), small.as_ptr());
    }

    #[test]
    fn small_data_points_into_the_frame_and_large_data_is_copied() {
        let frame = Bytes::from(alloc::vec![7; 10_000]);
        let small = data_for_txn(Some(&frame), &frame[10..20]);
        assert_eq!(small.as_ptr(), frame[10..].as_ptr());

        let large = data_for_txn(Some(&frame), &frame[..LARGE_DATA_BYTES]);
        assert_ne!(large.as_ptr(), frame.as_ptr());
        let outside_frame = data_for_txn(Some(&frame), b"elsewhere");
        assert_eq!(&outside_frame[..], b"elsewhere");
        assert!(data_for_txn(Some(&frame), &[]).is_empty());
    }
}
