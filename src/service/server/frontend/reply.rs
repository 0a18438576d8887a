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
            let stat = codec::reply::stat(stat);
            GetDataResponse { data: Some(text), stat }.encode(writer);
        }
        OpResult::Multi(results) => encode_multi(results, writer),
        OpResult::Deleted
        | OpResult::Checked
        | OpResult::SessionCreated { .. }
        | OpResult::SessionClosed
        | OpResult::Error(_) => {}
    }
}

/// Appends the stats that [`encode_result`] leaves out of a multi's record. A proxy needs them to do what
/// [`restore_create2`] does, because a member that replays a reply does not have its request.
pub(super) fn encode_omitted_stats(result: &OpResult<'_>, writer: &mut Writer<'_>) {
    let OpResult::Multi(results) = result else { return };
    for result in results {
        if let OpResult::Created { stat, .. } = result
            && is_plain_create(result)
        {
            codec::reply::stat(stat).encode(writer);
        }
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
/// An ensemble logs a create2 inside a multi as a plain create. ZooKeeper before 3.8.2 cannot apply a create2 there,
/// and may have to replay this log if the operator rolls back to it. The transaction therefore does not show whether
/// the client expects a stat, and only the request does.
pub(super) fn restore_create2<'t>(result: &OpResult<'t>, body: &[u8]) -> Option<OpResult<'t>> {
    let OpResult::Multi(results) = result else { return None };
    if !results.iter().any(is_plain_create) {
        return None;
    }
    let ops = WriteOp::decode_all(KeeperOp::Multi, body).ok()?;
    if !ops.iter().any(is_create2) {
        return None;
    }

    // A recursive delete has several results, so deletes are left out on both sides to pair the others.
    let mut results = results.clone();
    let other_results = results.iter_mut().filter(|result| **result != OpResult::Deleted);
    let other_ops = ops.iter().filter(|op| !op.is_delete());
    for (result, op) in other_results.zip(other_ops) {
        if let OpResult::Created { kind, .. } = result
            && is_create2(op)
        {
            *kind = CreateKind::Create2;
        }
    }
    Some(OpResult::Multi(results))
}

fn is_plain_create(result: &OpResult<'_>) -> bool {
    matches!(
        result,
        OpResult::Created {
            kind: CreateKind::Create,
            ..
        }
    )
}

fn is_create2(op: &WriteOp<'_>) -> bool {
    matches!(op, WriteOp::Ordinary(MultiOp::Create2(_)))
}

fn encode_multi(results: &[OpResult<'_>], writer: &mut Writer<'_>) {
    for result in results {
        let (op, err) = match result {
            OpResult::Error(code) => (OpCode::Error, *code),
            OpResult::Created { .. } if is_plain_create(result) => (OpCode::Create, 0),
            OpResult::Created { .. } => (OpCode::Create2, 0),
            OpResult::Deleted => (OpCode::Delete, 0),
            OpResult::DataSet(_) => (OpCode::SetData, 0),
            OpResult::Checked => (OpCode::Check, 0),
            other => unreachable!("an operation in a multi cannot result in {other:?}"),
        };
        let header = MultiHeader {
            op: op.to_wire(),
            done: false,
            err,
        };
        header.encode(writer);
        match result {
            OpResult::Error(code) => ErrorResponse { err: *code }.encode(writer),
            _ => encode_result(result, writer),
        }
    }
    encode_multi_end(writer);
}
