//! Encodes the result of a write as the record of its reply.

use proto::jute::{Record as _, Writer};
use proto::opcode::OpCode;
use proto::record::{ErrorResponse, GetDataResponse, MultiHeader, encode_multi_end};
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
