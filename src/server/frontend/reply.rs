//! Encodes the result of a write as the record of its reply.

use proto::jute::{Reader, Record as _, Writer};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, GetDataResponse, MultiHeader, MultiOp, MultiRequest, encode_multi_end};
use tree::apply::OpResult;
use tree::request::CreateKind;

/// Appends the record of a write's reply. Failed operations have none.
pub(super) fn encode_result(result: &OpResult<'_>, writer: &mut Writer<'_>) {
    match result {
        OpResult::Created { kind: CreateKind::Create, path, .. } => writer.string(Some(path)),
        OpResult::Created { path, stat, .. } => {
            writer.string(Some(path));
            codec::reply::stat(stat).encode(writer);
        }
        OpResult::DataSet(stat) | OpResult::AclSet(stat) => codec::reply::stat(stat).encode(writer),
        OpResult::Reconfigured { text, stat } => {
            GetDataResponse { data: Some(text), stat: codec::reply::stat(stat) }.encode(writer);
        }
        OpResult::Multi(results) => encode_multi(results, writer),
        OpResult::Deleted
        | OpResult::Checked
        | OpResult::SessionCreated { .. }
        | OpResult::SessionClosed
        | OpResult::Error(_) => {}
    }
}

/// Returns the result of the multi in `body` with a stat for each create2, or `None` if `result` needs no change.
///
/// An ensemble logs such a create2 as a create. ZooKeeper before 3.8.2 cannot apply it, and may replay the log after a
/// rollback. Only the request therefore shows whether the client expects a stat.
pub(super) fn restore_create2<'t>(result: &OpResult<'t>, body: &[u8]) -> Option<OpResult<'t>> {
    let OpResult::Multi(results) = result else { return None };
    results.iter().find(|result| matches!(result, OpResult::Created { kind: CreateKind::Create, .. }))?;
    let MultiRequest { ops } = MultiRequest::decode(&mut Reader::new(body)).ok()?;
    ops.iter().find(|op| matches!(op, MultiOp::Create2(_)))?;
    let mut results = results.clone();
    for pair in results.iter_mut().zip(&ops) {
        if let (OpResult::Created { kind, .. }, MultiOp::Create2(_)) = pair {
            *kind = CreateKind::Create2;
        }
    }
    Some(OpResult::Multi(results))
}

fn encode_multi(results: &[OpResult<'_>], writer: &mut Writer<'_>) {
    for result in results {
        let (op, err) = match result {
            OpResult::Error(code) => (OpCode::Error, *code),
            OpResult::Created { kind: CreateKind::Create, .. } => (OpCode::Create, 0),
            OpResult::Created { .. } => (OpCode::Create2, 0),
            OpResult::Deleted => (OpCode::Delete, 0),
            OpResult::DataSet(_) => (OpCode::SetData, 0),
            OpResult::Checked => (OpCode::Check, 0),
            other => unreachable!("an operation in a multi cannot result in {other:?}"),
        };
        MultiHeader { op: op.to_wire(), done: false, err }.encode(writer);
        match result {
            OpResult::Error(code) => ErrorResponse { err: *code }.encode(writer),
            _ => encode_result(result, writer),
        }
    }
    encode_multi_end(writer);
}
