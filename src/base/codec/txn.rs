//! Encodes and decodes transactions in ZooKeeper's format, which is used in its log, in proposals and in our log.
//!
//! ```text
//! session i64, cxid i32, zxid i64, time i64 (ms since 1970), type i32     TxnHeader, 32 bytes
//! record by type                                                         absent for an old closeSession
//! version i32 = 2, digest i64                                            TxnDigest, optional
//! "RKPW", 16 bytes                                                       a createSession's password hash, optional
//! ```
//!
//! The parts have no lengths of their own; only the enclosing record has one. A digest is read if 12 bytes remain.
//! ZooKeeper and earlier versions of Ringkeeper ignore the hash, or take it for a digest of an unknown version.
//!
//! Invariant: `decode(encode(txn)) == txn`. The reverse also holds, except for a failed multi that a leader resent from
//! memory, whose operations have extra bytes after their error code.

use std::sync::LazyLock;

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};
use proto::error::DecodeError;
use proto::jute::{Reader, Record, Writer};
use proto::opcode::OpCode;
use proto::record as wire;
use tree::acl::{Acl, AclList};
use tree::password::PasswordHash;
use tree::request::CreateKind;
use tree::txn::{CreateTxn, SetDataTxn, Txn, TxnOp, data_for_txn};

use crate::reply::encode_acl;

/// The version of ZooKeeper's DigestCalculator. Digests of other versions are ignored.
const DIGEST_VERSION: i32 = 2;

/// Length of a transaction's header.
const HEADER_LEN: usize = 32;

/// Length of a digest's version and value.
const DIGEST_LEN: usize = 12;

/// Precedes the hash of a session's password.
const PASSWORD_MARKER: [u8; 4] = *b"RKPW";

/// The parent cversion used for very old create records, which do not have that field.
const PARENT_CVERSION_UNKNOWN: i32 = -1;

/// Appends the encoding of `txn`.
pub fn encode(txn: &Txn, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    writer.fixed::<HEADER_LEN>(|header| {
        header.i64(txn.session.to_i64());
        header.i32(txn.cxid.to_i32());
        header.i64(txn.zxid.to_wire());
        header.i64(txn.time);
        header.i32(txn.op.to_wire());
    });
    encode_op(&txn.op, &mut writer);
    if let Some(digest) = txn.digest {
        writer.fixed::<DIGEST_LEN>(|fields| {
            fields.i32(DIGEST_VERSION);
            fields.i64(digest.cast_signed());
        });
    }
    if let TxnOp::CreateSession { password_hash, .. } = txn.op {
        encode_password_hash(password_hash, &mut writer);
    }
}

/// Appends the hash of a new session's password, if it has one. This ends a transaction or a forwarded request.
pub fn encode_password_hash(hash: Option<PasswordHash>, writer: &mut Writer<'_>) {
    if let Some(hash) = hash {
        writer.raw(&PASSWORD_MARKER);
        writer.raw(&hash.to_bytes());
    }
}

/// Returns the hash of a new session's password, if `rest` ends with one. `rest` is what follows the timeout.
pub fn decode_password_hash(rest: &[u8]) -> Option<PasswordHash> {
    let (before, hash) = rest.split_last_chunk()?;
    before.ends_with(&PASSWORD_MARKER).then(|| PasswordHash::new(*hash))
}

/// Returns whether `entry` is a change of the members.
#[inline]
pub fn is_reconfig(entry: &[u8]) -> bool {
    let kind = OpCode::Reconfig.to_wire().to_be_bytes();
    entry.get(..HEADER_LEN).is_some_and(|header| header.ends_with(&kind))
}

/// Decodes the transaction that fills `entry`. If `entry` lies within `frame`, small values share its memory.
///
/// # Errors
/// The entry is truncated, has an unknown type, or has a null in a required field.
pub fn decode(entry: &[u8], frame: Option<&Bytes>) -> Result<Txn, DecodeError> {
    let mut reader = Reader::new(entry);
    let session = SessionId::new(reader.i64()?);
    let cxid = Xid::new(reader.i32()?);
    let zxid = Zxid::from_wire(reader.i64()?);
    let time = reader.i64()?;
    let op = decode_op(reader.i32()?, &mut reader, frame)?;
    Ok(Txn {
        session,
        cxid,
        zxid,
        time,
        op,
        digest: decode_digest(&mut reader)?,
    })
}

fn decode_digest(reader: &mut Reader<'_>) -> Result<Option<u64>, DecodeError> {
    if reader.rest().len() < DIGEST_LEN {
        return Ok(None);
    }
    let version = reader.i32()?;
    let digest = reader.i64()?;
    Ok((version == DIGEST_VERSION).then_some(digest.cast_unsigned()))
}

fn encode_op(op: &TxnOp, writer: &mut Writer<'_>) {
    match op {
        TxnOp::Error(code) => writer.i32(*code),
        TxnOp::CreateSession { timeout_ms, .. } => writer.i32(*timeout_ms),
        TxnOp::CloseSession { paths } => encode_paths(paths.as_deref(), writer),
        TxnOp::Create(create) => encode_create(create, writer),
        TxnOp::Delete { path } | TxnOp::DeleteContainer { path } => writer.string(Some(path)),
        TxnOp::SetData(set) | TxnOp::Reconfig(set) => {
            writer.string(Some(&set.path));
            writer.buffer(set.data.as_deref());
            writer.i32(set.version);
        }
        TxnOp::SetAcl { path, acl, version } => {
            writer.string(Some(path));
            encode_acl(acl, writer);
            writer.i32(*version);
        }
        TxnOp::Check { path, version } => {
            writer.string(Some(path));
            writer.i32(*version);
        }
        TxnOp::Multi(ops) => encode_multi(ops, writer),
    }
}

/// Appends the ephemeral paths of a closeSession. `None` is the old format, which has no record at all.
fn encode_paths(paths: Option<&[Box<str>]>, writer: &mut Writer<'_>) {
    let Some(paths) = paths else { return };
    writer.count(Some(paths.len()));
    for path in paths {
        writer.string(Some(path));
    }
}

fn encode_create(create: &CreateTxn, writer: &mut Writer<'_>) {
    writer.string(Some(&create.path));
    writer.buffer(create.data.as_deref());
    if create.acl.is_open() {
        let (open_bytes, _) = &*OPEN_ACL;
        writer.raw(open_bytes);
    } else {
        encode_acl(&create.acl, writer);
    }
    if has_ephemeral_field(create.kind) {
        writer.bool(create.ephemeral);
    }
    writer.i32(create.parent_cversion);
    if create.kind == CreateKind::Ttl {
        writer.i64(create.ttl);
    }
}

fn has_ephemeral_field(kind: CreateKind) -> bool {
    matches!(kind, CreateKind::Create | CreateKind::Create2)
}

fn encode_multi(ops: &[TxnOp], writer: &mut Writer<'_>) {
    writer.count(Some(ops.len()));
    for op in ops {
        assert!(!matches!(op, TxnOp::Multi(_)), "a multi cannot contain a multi");
        writer.i32(op.to_wire());

        // Write a placeholder for the length, which is known only after the operation is encoded.
        let length_at = writer.position();
        writer.i32(0);
        encode_op(op, writer);
        let record_at = length_at + size_of::<i32>();
        let length = i32::try_from(writer.position() - record_at).expect("an operation is smaller than its frame");
        writer.patch_i32(length_at, length);
    }
}

fn decode_op(txn_type: i32, reader: &mut Reader<'_>, frame: Option<&Bytes>) -> Result<TxnOp, DecodeError> {
    Ok(match OpCode::from_wire(txn_type) {
        Some(OpCode::CreateSession) => TxnOp::CreateSession {
            timeout_ms: reader.i32()?,
            password_hash: decode_password_hash(reader.rest()),
        },
        Some(OpCode::CloseSession) => TxnOp::CloseSession {
            paths: decode_paths(reader)?,
        },
        Some(OpCode::Reconfig) => TxnOp::Reconfig(decode_set_data(reader, frame)?),
        Some(OpCode::SetAcl) => TxnOp::SetAcl {
            path: required_string(reader)?,
            acl: decode_acl(reader)?,
            version: reader.i32()?,
        },
        Some(OpCode::Multi) => decode_multi(reader, frame)?,
        // A check is valid only inside a multi. At the top level it is corruption, as in ZooKeeper.
        Some(OpCode::Check) | None => return Err(DecodeError::Tag(txn_type)),
        Some(_) => decode_sub_op(txn_type, reader, frame)?,
    })
}

/// Decodes the operations that may also appear in a multi.
fn decode_sub_op(txn_type: i32, reader: &mut Reader<'_>, frame: Option<&Bytes>) -> Result<TxnOp, DecodeError> {
    Ok(match OpCode::from_wire(txn_type) {
        Some(OpCode::Error) => TxnOp::Error(reader.i32()?),
        Some(OpCode::Create) => TxnOp::Create(decode_create(CreateKind::Create, reader, frame)?),
        Some(OpCode::Create2) => TxnOp::Create(decode_create(CreateKind::Create2, reader, frame)?),
        Some(OpCode::CreateContainer) => TxnOp::Create(decode_create(CreateKind::Container, reader, frame)?),
        Some(OpCode::CreateTtl) => TxnOp::Create(decode_create(CreateKind::Ttl, reader, frame)?),
        Some(OpCode::Delete) => TxnOp::Delete {
            path: required_string(reader)?,
        },
        Some(OpCode::DeleteContainer) => TxnOp::DeleteContainer {
            path: required_string(reader)?,
        },
        Some(OpCode::SetData) => TxnOp::SetData(decode_set_data(reader, frame)?),
        Some(OpCode::Check) => TxnOp::Check {
            path: required_string(reader)?,
            version: reader.i32()?,
        },
        _ => return Err(DecodeError::Tag(txn_type)),
    })
}

/// Decodes the ephemeral paths of a closeSession. Returns `None` if the transaction has no such list.
///
/// Old logs, and servers with closeSessionTxn disabled, have no record after the header. Such servers may still write a
/// digest. A digest begins with its version, 2, which could also be read as the count of a list of two paths. The
/// length distinguishes them: a digest has exactly 12 bytes, and a list of two non-empty paths is longer.
fn decode_paths(reader: &mut Reader<'_>) -> Result<Option<Vec<Box<str>>>, DecodeError> {
    let rest = reader.rest();
    let is_only_digest = rest.len() == DIGEST_LEN && rest.starts_with(&DIGEST_VERSION.to_be_bytes());
    if rest.is_empty() || is_only_digest {
        return Ok(None);
    }

    let mut paths = Vec::new();
    for _ in 0..reader.count()?.unwrap_or(0) {
        paths.push(required_string(reader)?);
    }

    // Drop empty paths. They would name the root, which is never ephemeral. If they were kept, a list of two empty
    // paths would be encoded again in exactly 12 bytes, and be mistaken for a digest.
    paths.retain(|path| !path.is_empty());
    Ok(Some(paths))
}

fn decode_create(kind: CreateKind, reader: &mut Reader<'_>, frame: Option<&Bytes>) -> Result<CreateTxn, DecodeError> {
    let path = required_string(reader)?;
    let data = reader.buffer()?.map(|data| data_for_txn(frame, data));
    let acl = decode_acl(reader)?;
    let ephemeral = if has_ephemeral_field(kind) {
        reader.bool()?
    } else {
        false
    };

    let parent_cversion = match reader.i32() {
        // The record ends early: CreateTxnV0, written before 3.4.
        Err(DecodeError::Short { .. }) if kind == CreateKind::Create => PARENT_CVERSION_UNKNOWN,
        parent_cversion => parent_cversion?,
    };
    let ttl = if kind == CreateKind::Ttl { reader.i64()? } else { 0 };
    Ok(CreateTxn {
        kind,
        path,
        data,
        acl,
        ephemeral,
        parent_cversion,
        ttl,
    })
}

fn decode_set_data(reader: &mut Reader<'_>, frame: Option<&Bytes>) -> Result<SetDataTxn, DecodeError> {
    let path = required_string(reader)?;
    let data = reader.buffer()?.map(|data| data_for_txn(frame, data));
    Ok(SetDataTxn {
        path,
        data,
        version: reader.i32()?,
    })
}

/// Decodes the operations of a multi. Each has its own length, so extra bytes after an error code are skipped.
fn decode_multi(reader: &mut Reader<'_>, frame: Option<&Bytes>) -> Result<TxnOp, DecodeError> {
    let mut ops = Vec::new();
    for _ in 0..reader.count()?.unwrap_or(0) {
        let txn_type = reader.i32()?;
        let record = reader.buffer()?.ok_or(DecodeError::Null)?;
        ops.push(decode_sub_op(txn_type, &mut Reader::new(record), frame)?);
    }
    Ok(TxnOp::Multi(ops))
}

/// The open ACL and its encoding. Nearly every node uses it, so it is recognised by its bytes and shared.
static OPEN_ACL: LazyLock<(Vec<u8>, AclList)> = LazyLock::new(|| {
    let mut bytes = Vec::new();
    let open = AclList::open();
    encode_acl(&open, &mut Writer::new(&mut bytes));
    (bytes, open)
});

/// Decodes an ACL list. ZooKeeper writes a null list for the open ACL.
pub(super) fn decode_acl(reader: &mut Reader<'_>) -> Result<AclList, DecodeError> {
    let (open_bytes, open) = &*OPEN_ACL;
    if reader.rest().starts_with(open_bytes) {
        reader.take(open_bytes.len())?;
        return Ok(open.clone());
    }

    let Some(entries) = Option::<Vec<wire::Acl<'_>>>::decode(reader)? else {
        return Ok(AclList::open());
    };
    let entries: Result<Vec<Acl>, DecodeError> = entries.into_iter().map(to_acl).collect();
    entries.map(AclList::from)
}

/// Converts an entry of a stored list, which must have no nulls.
fn to_acl(entry: wire::Acl<'_>) -> Result<Acl, DecodeError> {
    let scheme = entry.id.scheme.ok_or(DecodeError::Null)?;
    let id = entry.id.id.ok_or(DecodeError::Null)?;
    Ok(Acl {
        perms: entry.perms,
        scheme: scheme.into(),
        id: id.into(),
    })
}

fn required_string(reader: &mut Reader<'_>) -> Result<Box<str>, DecodeError> {
    reader.string()?.map(Box::from).ok_or(DecodeError::Null)
}

/// Fuzz target: decodes `bytes` as a transaction. A valid one must survive encoding and decoding again.
///
/// # Panics
/// If it does not, which is a bug.
pub fn fuzz_txn(bytes: &[u8]) {
    if let Ok(txn) = decode(bytes, None) {
        let mut again = Vec::new();
        encode(&txn, &mut again);
        assert_eq!(decode(&again, None), Ok(txn));
    }
}

#[cfg(test)]
mod tests;
