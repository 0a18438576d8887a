//! Completes the reply to a write that a member replays after a move.
//!
//! That member has seen only the transaction, and not the request. This makes a difference only for a multi. Its
//! transaction shows neither which creates were a create2, nor which operations were ClickHouse Keeper's.
//!
//! Invariant: the client gets the reply that it would have got without the move, or none.

use std::borrow::Cow;

use proto::jute::{Reader, Record as _, decode, encode};
use proto::keeper::{Extensions, KeeperOp, WriteOp, translate_reply};
use proto::opcode::OpCode;
use proto::record::{Create2Response, MultiOp, MultiResponse, MultiResult, ReplyHeader, RequestHeader, Stat};

use super::frames::REPLY_HEADER_LEN;
use super::requests::Request;

/// Returns the client's reply to `request`, from the replayed `frame` that starts with `header`. Returns `None` if the
/// frame lacks something, as when an older member sends no stats.
pub(super) fn complete<'f>(
    request: &Request,
    extensions: Extensions,
    header: ReplyHeader,
    frame: &'f [u8],
) -> Option<Cow<'f, [u8]>> {
    let request_header: RequestHeader = decode(&request.frame).ok()?;
    let (op, keeper_op) = extensions.interpret(request_header.op);
    if op != Some(OpCode::Multi) || header.err != 0 {
        return Some(Cow::Borrowed(frame));
    }

    let writes = WriteOp::decode_all(keeper_op.unwrap_or(KeeperOp::Multi), request.body()).ok()?;
    let record = restore_stats(&writes, &frame[REPLY_HEADER_LEN..])?;
    let translated = match keeper_op {
        Some(keeper_op) => translate_reply(keeper_op, request.body(), &record)?,
        None => Ok(record),
    };
    Some(Cow::Owned(match translated {
        Ok(record) => [encode(&header), record].concat(),
        Err(err) => encode(&ReplyHeader { err, ..header }),
    }))
}

/// Returns a multi's record with a stat for each create2 among `writes`. In `replayed`, the record is followed by the
/// stat of each create whose result has none.
fn restore_stats(writes: &[WriteOp<'_>], replayed: &[u8]) -> Option<Vec<u8>> {
    let mut reader = Reader::new(replayed);
    let mut response = MultiResponse::decode(&mut reader).ok()?;

    // A recursive delete has several results, so deletes are left out on both sides to pair the others.
    let results = response.results.iter_mut();
    let other_results = results.filter(|result| **result != MultiResult::Delete);
    let other_writes = writes.iter().filter(|write| !write.is_delete());
    for (result, write) in other_results.zip(other_writes) {
        let MultiResult::Create(created) = result else {
            continue;
        };
        let stat = Stat::decode(&mut reader).ok();
        if matches!(write, WriteOp::Ordinary(MultiOp::Create2(_))) {
            let path = created.path.clone();
            *result = MultiResult::Create2(Create2Response { path, stat: stat? });
        }
    }
    Some(encode(&response))
}
