//! Encodes the result of a write as the record of its reply.

use proto::jute::{Record as _, Writer};
use proto::keeper::{KeeperOp, WriteOp, translate_reply};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, GetDataResponse, MultiHeader, MultiOp, encode_multi_end};
use tree::apply::OpResult;
use tree::code::Code;
use tree::request::CreateKind;

/// Appends the record of a write's reply. Failed operations have none.
pub(super) fn encode_result(result: &OpResult<'_>, writer: &mut Writer<'_>) {
    match result {
        OpResult::Created {
            kind: CreateKind::Create,
            path,
            ..
        } => writer.string(Some(path)),
        OpResult::Created { path, stat, .. } => {
            writer.string(Some(path));
            codec::reply::stat(stat).encode(writer);
        }
        OpResult::DataSet(stat) | OpResult::AclSet(stat) => codec::reply::stat(stat).encode(writer),
        OpResult::Reconfigured { text, stat } => {
            GetDataResponse {
                data: Some(text),
                stat: codec::reply::stat(stat),
            }
            .encode(writer);
        }
        OpResult::Multi(results) => encode_multi(results, writer),
        OpResult::Deleted
        | OpResult::Checked
        | OpResult::SessionCreated { .. }
        | OpResult::SessionClosed
        | OpResult::Error(_) => {}
    }
}

/// Returns the record or the error code that answers one of ClickHouse Keeper's writes.
pub(super) fn keeper_reply(op: KeeperOp, body: &[u8], result: &OpResult<'_>) -> Result<Vec<u8>, i32> {
    let mut record = Vec::new();
    encode_result(result, &mut Writer::new(&mut record));
    translate_reply(op, body, &record).unwrap_or(Err(Code::MarshallingError.to_i32()))
}

/// Returns the result of the multi in `body` with a stat for each create2, or `None` if `result` needs no change.
///
/// An ensemble logs such a create2 as a create. ZooKeeper before 3.8.2 cannot apply it, and may replay the log after a
/// rollback. Only the request therefore shows whether the client expects a stat.
pub(super) fn restore_create2<'t>(result: &OpResult<'t>, body: &[u8]) -> Option<OpResult<'t>> {
    let OpResult::Multi(results) = result else { return None };
    results.iter().find(|result| {
        matches!(
            result,
            OpResult::Created {
                kind: CreateKind::Create,
                ..
            }
        )
    })?;
    let ops = WriteOp::decode_all(KeeperOp::Multi, body).ok()?;
    ops.iter()
        .find(|op| matches!(op, WriteOp::Ordinary(MultiOp::Create2(_))))?;
    let mut results = results.clone();
    // A recursive delete adds results.
    let others = results.iter_mut().filter(|result| **result != OpResult::Deleted);
    for pair in others.zip(ops.iter().filter(|op| !op.is_delete())) {
        if let (OpResult::Created { kind, .. }, WriteOp::Ordinary(MultiOp::Create2(_))) = pair {
            *kind = CreateKind::Create2;
        }
    }
    Some(OpResult::Multi(results))
}

fn encode_multi(results: &[OpResult<'_>], writer: &mut Writer<'_>) {
    for result in results {
        let (op, err) = match result {
            OpResult::Error(code) => (OpCode::Error, *code),
            OpResult::Created {
                kind: CreateKind::Create,
                ..
            } => (OpCode::Create, 0),
            OpResult::Created { .. } => (OpCode::Create2, 0),
            OpResult::Deleted => (OpCode::Delete, 0),
            OpResult::DataSet(_) => (OpCode::SetData, 0),
            OpResult::Checked => (OpCode::Check, 0),
            other => unreachable!("an operation in a multi cannot result in {other:?}"),
        };
        MultiHeader {
            op: op.to_wire(),
            done: false,
            err,
        }
        .encode(writer);
        match result {
            OpResult::Error(code) => ErrorResponse { err: *code }.encode(writer),
            _ => encode_result(result, writer),
        }
    }
    encode_multi_end(writer);
}
