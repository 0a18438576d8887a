//! Keeper's writes, and the translation of their replies.
//!
//! Alone or in a multi, they are logged as a multi of ZooKeeper's operations:
//!
//! | Request | Operations |
//! |---|---|
//! | CheckNotExists | A check |
//! | CreateIfNotExists | A create, or a check if the node exists |
//! | RemoveRecursive | A delete for each node, and then a check |
//!
//! Invariant: apart from deletes, the transaction has one operation for each requested one, in order. It does not show
//! what was requested, so the client's member or the proxy, which have the request, translate the reply.

use std::borrow::Cow;

use super::KeeperOp;
use crate::error::DecodeError;
use crate::jute::{Reader, Record, Writer, decode};
use crate::record::{
    CheckVersionRequest, CreateRequest, MultiHeader, MultiOp, MultiResponse, MultiResult, encode_multi_end,
};

/// One write, alone or in a multi.
#[derive(Debug)]
pub enum WriteOp<'a> {
    /// One of ZooKeeper's operations.
    Ordinary(MultiOp<'a>),
    /// Opcode 501: fails if a node exists with a certain version.
    CheckNotExists(CheckVersionRequest<'a>),
    /// Opcode 502: creates a node, and also succeeds if it exists.
    CreateIfNotExists(CreateRequest<'a>),
    /// Opcode 503: deletes a subtree.
    RemoveRecursive {
        /// The root of the subtree.
        path: Option<Cow<'a, str>>,
        /// The most nodes to delete, including the root.
        limit: u32,
    },
}

impl<'a> WriteOp<'a> {
    /// Decodes the operations of a request.
    ///
    /// # Errors
    /// If `op` is not a write, or `body` is not its record.
    pub fn decode_all(op: KeeperOp, body: &'a [u8]) -> Result<Vec<WriteOp<'a>>, DecodeError> {
        let mut reader = Reader::new(body);
        if op != KeeperOp::Multi {
            let write = WriteOp::decode(op.to_wire(), &mut reader)?;
            return Ok(vec![write]);
        }

        let mut writes = Vec::new();
        while let MultiHeader { op, done: false, .. } = MultiHeader::decode(&mut reader)? {
            writes.push(WriteOp::decode(op, &mut reader)?);
        }
        Ok(writes)
    }

    /// Returns whether this is an ordinary delete.
    pub fn is_delete(&self) -> bool {
        matches!(self, WriteOp::Ordinary(MultiOp::Delete(_)))
    }

    fn decode(opcode: i32, reader: &mut Reader<'a>) -> Result<WriteOp<'a>, DecodeError> {
        Ok(match KeeperOp::single_write(opcode) {
            Some(KeeperOp::CheckNotExists) => WriteOp::CheckNotExists(Record::decode(reader)?),
            Some(KeeperOp::CreateIfNotExists) => WriteOp::CreateIfNotExists(Record::decode(reader)?),
            Some(KeeperOp::RemoveRecursive) => WriteOp::RemoveRecursive {
                path: reader.string()?,
                limit: reader.i32()?.cast_unsigned(),
            },
            _ => {
                let op = MultiOp::decode(opcode, reader)?.ok_or(DecodeError::Tag(opcode))?;
                WriteOp::Ordinary(op)
            }
        })
    }

    /// Appends the result of a successful write.
    fn encode_result(&self, logged: &MultiResult<'_>, is_in_multi: bool, writer: &mut Writer<'_>) {
        let op = match self {
            WriteOp::Ordinary(_) => return logged.encode(writer),
            WriteOp::CheckNotExists(_) => KeeperOp::CheckNotExists,
            WriteOp::CreateIfNotExists(_) => KeeperOp::CreateIfNotExists,
            WriteOp::RemoveRecursive { .. } => KeeperOp::RemoveRecursive,
        };
        if is_in_multi {
            let header = MultiHeader {
                op: op.to_wire(),
                done: false,
                err: 0,
            };
            header.encode(writer);
        }
        if let WriteOp::CreateIfNotExists(create) = self {
            writer.string(create.path.as_deref());
        }
    }
}

/// Returns the record or the error code that answers the write in `body`. `record` is ZooKeeper's reply for its
/// transaction. Returns `None` if the two do not belong together.
pub fn translate_reply(op: KeeperOp, body: &[u8], record: &[u8]) -> Option<Result<Vec<u8>, i32>> {
    let writes = WriteOp::decode_all(op, body).ok()?;
    let MultiResponse { results } = decode(record).ok()?;
    let is_multi = op == KeeperOp::Multi;
    if let Some(MultiResult::Error(code)) = results.first() {
        return Some(if is_multi { Ok(record.to_vec()) } else { Err(*code) });
    }

    // The transaction has a delete for each node of a removed subtree, so its results do not match the writes one by
    // one. The results other than deletes do: there is one for each write that is not an ordinary delete.
    let mut non_deletes = results.iter().filter(|result| **result != MultiResult::Delete);
    let mut translated = Vec::new();
    let writer = &mut Writer::new(&mut translated);
    for write in &writes {
        let logged = if write.is_delete() {
            &MultiResult::Delete
        } else {
            non_deletes.next()?
        };
        write.encode_result(logged, is_multi, writer);
    }
    if is_multi {
        encode_multi_end(writer);
    }
    Some(Ok(translated))
}
