//! Encodes batches and decodes their replies. It does not use the product's code for Keeper's formats, so that it shares
//! no bug with it.

use proto::jute::{Reader, Record as _, Writer};
use proto::record::{Acl, CreateRequest, GetDataResponse, Stat};
use support::wire::{code, opcode};

use super::Dialect;
use crate::check::batches::{OpResult, Returned};
use crate::check::nested::{Batch, Form, Op};
use crate::check::state::NodeStat;
use crate::check::{Path, Session, WriteId, Zxid};
use crate::ensemble::frames::{self, name, number};

/// The path of the feature flags.
pub const FLAGS_PATH: &str = "/keeper/feature_flags";
/// The opcode of `FilteredList`.
pub const FILTERED_LIST: i32 = 500;
/// The opcode of `CheckNotExists`.
pub const CHECK_NOT_EXISTS: i32 = 501;
/// The opcode of `CreateIfNotExists`.
pub const CREATE_IF_NOT_EXISTS: i32 = 502;
/// The opcode of `RemoveRecursive`.
pub const REMOVE_RECURSIVE: i32 = 503;
/// The header after the last operation or result of a multi.
pub const MULTI_END: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff];

/// Returns the opcode of an operation.
pub fn opcode(op: Op) -> i32 {
    match op {
        Op::Create { .. } => opcode::CREATE,
        Op::CreateIfNotExists { .. } => CREATE_IF_NOT_EXISTS,
        Op::Set => opcode::SET_DATA,
        Op::Delete => opcode::DELETE,
        Op::RemoveRecursive { .. } => REMOVE_RECURSIVE,
        Op::Check { .. } => opcode::CHECK,
        Op::CheckNotExists { .. } => CHECK_NOT_EXISTS,
        Op::Exists => opcode::EXISTS,
        Op::Get => opcode::GET_DATA,
        Op::List => opcode::GET_CHILDREN,
        Op::ListWithStat => opcode::GET_CHILDREN2,
        Op::FilteredList { .. } => FILTERED_LIST,
    }
}

/// Encodes a batch as a frame with the given xid.
pub fn encode(write: WriteId, xid: i32, batch: Batch) -> Vec<u8> {
    let (data, is_multi) = (frames::short_data(write), batch.form != Form::Alone);
    frames::frame(|writer| {
        writer.i32(xid);
        if is_multi {
            writer.i32(if batch.is_write() { opcode::MULTI } else { opcode::MULTI_READ });
        }
        for (op, path) in batch.sent_ops() {
            writer.i32(opcode(op));
            if is_multi {
                writer.bool(false);
                writer.i32(-1);
            }
            encode_op(op, &name(path), &data, writer);
        }
        if is_multi {
            writer.raw(&MULTI_END);
        }
    })
}

/// Decodes the reply to a read of the feature flags. Returns `None` if it offers anything unknown.
pub fn decode_flags(body: &[u8]) -> Option<Dialect> {
    match frames::split::<GetDataResponse<'_>>(body)?.0.data? {
        [0xc0, 0] => Some(Dialect::Reads),
        [0xf8, 0] => Some(Dialect::All),
        _ => None,
    }
}

/// Decodes the reply to a batch, given its error code and its body. Returns `None` unless it has the form of `dialect`.
pub fn decode(batch: Batch, dialect: Dialect, err: i32, body: &[u8]) -> Option<Vec<OpResult>> {
    if err != 0 {
        let is_understood = ![code::UNIMPLEMENTED, code::MARSHALLING_ERROR].contains(&err);
        return (is_understood && body.is_empty()).then(|| vec![Err(err)]);
    }
    let (mut reader, is_alone) = (Reader::new(body), batch.form == Form::Alone);
    let has_short_errors = !batch.is_write() && dialect != Dialect::ZooKeeper;
    let decode_result = |(op, path)| {
        if is_alone {
            return decode_op(op, path, &mut reader).map(Ok);
        }
        match (reader.i32().ok()?, reader.bool().ok()?, reader.i32().ok()?) {
            (code, false, 0) if code == opcode(op) => decode_op(op, path, &mut reader).map(Ok),
            (code, false, err) if has_short_errors => (code == opcode(op)).then_some(Err(err)),
            (-1, false, err) => (reader.i32().ok()? == err).then_some(Err(err)),
            _ => None,
        }
    };
    let results = batch.sent_ops().map(decode_result).collect::<Option<_>>()?;
    (reader.rest() == if is_alone { &[][..] } else { &MULTI_END[..] }).then_some(results)
}

fn encode_op(op: Op, path: &str, data: &[u8], writer: &mut Writer<'_>) {
    if let Op::Create { is_ephemeral } | Op::CreateIfNotExists { is_ephemeral } = op {
        let (acl, flags) = (Some(vec![Acl::open()]), is_ephemeral.into());
        return CreateRequest { path: Some(path.into()), data: Some(data), acl, flags }.encode(writer);
    }
    writer.string(Some(path));
    match op {
        Op::Set => {
            writer.buffer(Some(data));
            writer.i32(-1);
        }
        Op::Delete => writer.i32(-1),
        Op::RemoveRecursive { limit } => writer.raw(&limit.to_be_bytes()),
        Op::Check { version } | Op::CheckNotExists { version } => writer.i32(version),
        Op::FilteredList { filter, watches } => writer.raw(&[watches.into(), filter as u8]),
        _ => writer.bool(false),
    }
}

fn decode_op(op: Op, path: Path, reader: &mut Reader<'_>) -> Option<Returned> {
    let mut returned = Returned::default();
    match op {
        Op::Create { .. } | Op::CreateIfNotExists { .. } => returned.paths.push(number(&reader.string().ok()??)?),
        Op::Get => returned.value = frames::write_of(reader.buffer().ok()??),
        Op::List | Op::ListWithStat | Op::FilteredList { .. } => {
            for _ in 0..reader.count().ok()?? {
                returned.paths.push(reader.string().ok()??.strip_prefix('p')?.parse().ok()?);
            }
            returned.paths.sort_unstable();
        }
        _ => {}
    }
    if op.returns_stat() {
        let Stat { czxid, mzxid, version, ephemeral_owner, num_children, .. } = Stat::decode(reader).ok()?;
        let stat = NodeStat { path, created: czxid as Zxid, modified: mzxid as Zxid, version };
        returned.stat = Some((stat, ephemeral_owner as Session, num_children as usize));
    }
    Some(returned)
}
