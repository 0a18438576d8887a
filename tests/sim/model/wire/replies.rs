//! Decodes what a server sends. A function returns `None` unless the bytes have exactly the expected form.

use proto::jute::{Reader, Record as _};
use proto::record::Stat;
use support::wire::opcode;

use super::decode::{decode_acl, decode_data, decode_path};
use super::{MULTI_END, opcode_of};
use crate::model::Path;
use crate::model::request::{Action, Dialect, ListForm, Op, OpResult, Output, Request};
use crate::model::state::EventKind;

/// The state of the connection in a notification: SyncConnected.
const CONNECTED: i32 = 3;
/// The opcode of a failed operation in ZooKeeper's multi and multiRead.
const ERROR: i32 = -1;

/// Decodes the body of a notification.
pub fn decode_event(body: &[u8]) -> Option<(EventKind, Path)> {
    let reader = &mut Reader::new(body);
    let kind = EventKind::from_wire(reader.i32().ok()?)?;
    let state = reader.i32().ok()?;
    let path = decode_path(reader)?;
    (state == CONNECTED && reader.rest().is_empty()).then_some((kind, path))
}

/// Decodes the reply to `request`, given its error code and its body.
pub fn decode_results(request: &Request, dialect: Dialect, err: i32, body: &[u8]) -> Option<Vec<OpResult>> {
    if err != 0 {
        return body.is_empty().then(|| vec![Err(err)]);
    }
    let reader = &mut Reader::new(body);
    let (results, end): (_, &[u8]) = match request {
        Request::One(op) => (vec![Ok(decode_output(op, opcode_of(&op.action), reader)?)], &[]),
        Request::Multi(ops) => (decode_multi(ops, false, reader)?, &MULTI_END),
        Request::MultiRead(ops) => (decode_multi(ops, dialect != Dialect::ZooKeeper, reader)?, &MULTI_END),
        Request::WhoAmI => (vec![Ok(decode_users(reader)?)], &[]),
        Request::Reconfig { .. } | Request::Control(_) => (vec![Ok(Output::default())], body),
        _ => (vec![Ok(Output::default())], &[]),
    };
    // A page of children ends with a flag, which says that no further page follows.
    let is_last_page = matches!(
        request,
        Request::One(Op {
            action: Action::GetChildren { .. },
            ..
        })
    ) && reader.rest() == [0];
    (reader.rest() == end || is_last_page).then_some(results)
}

fn decode_multi(ops: &[Op], has_short_errors: bool, reader: &mut Reader<'_>) -> Option<Vec<OpResult>> {
    let decode_result = |op: &Op| {
        let opcode = reader.i32().ok()?;
        reader.bool().ok().filter(|is_end| !is_end)?;
        let err = reader.i32().ok()?;
        let is_create = matches!(
            (&op.action, opcode),
            (Action::Create(_), opcode::CREATE | opcode::CREATE2)
        );
        let is_expected = opcode == opcode_of(&op.action) || is_create;
        match (opcode, err) {
            (ERROR, _) if !has_short_errors => (reader.i32().ok()? == err).then_some(Err(err)),
            (_, 0) if is_expected => decode_output(op, opcode, reader).map(Ok),
            _ => (has_short_errors && is_expected).then_some(Err(err)),
        }
    };
    ops.iter().map(decode_result).collect()
}

fn decode_output(op: &Op, opcode: i32, reader: &mut Reader<'_>) -> Option<Output> {
    let mut output = Output::default();
    match &op.action {
        Action::Create(_) | Action::CreateIfNotExists(_) | Action::Sync => output.path = Some(decode_path(reader)?),
        Action::GetData { .. } => output.data = Some(decode_data(reader)?),
        Action::GetAcl => output.acl = Some(decode_acl(reader)?),
        Action::CountDescendants | Action::AddWatch { .. } => output.count = Some(reader.i32().ok()?),
        Action::GetChildren { .. } | Action::GetEphemerals => {
            let count = reader.count().ok()??;
            output.names = (0..count).map(|_| decode_path(reader)).collect::<Option<_>>()?;
            output.names.sort_unstable();
        }
        _ => {}
    }
    let has_stat = match &op.action {
        Action::Create(_) => opcode != opcode::CREATE,
        Action::GetChildren { form, .. } => *form != ListForm::Names,
        Action::SetData { .. } | Action::SetAcl { .. } => true,
        Action::Exists { .. } | Action::GetData { .. } | Action::GetAcl => true,
        _ => false,
    };
    if has_stat {
        output.stat = Some(Stat::decode(reader).ok()?);
    }
    Some(output)
}

/// Returns the users of the scheme `digest`. The other identities depend on the route of the connection.
fn decode_users(reader: &mut Reader<'_>) -> Option<Output> {
    let mut names = Vec::new();
    for _ in 0..reader.count().ok()?? {
        let scheme = reader.string().ok()??;
        let name = decode_path(reader)?;
        if scheme == "digest" {
            names.push(name);
        }
    }
    names.sort_unstable();
    Some(Output {
        names,
        ..Output::default()
    })
}
