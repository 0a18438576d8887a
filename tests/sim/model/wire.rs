//! The client protocol on the wire. Only the primitive types and the handshake come from the server's code.
//!
//! Simulated clients [`encode`] their requests. The checks [`decode`] the requests of any client, and the [`replies`].

pub mod decode;
pub mod encode;
pub mod replies;

use proto::jute::{Reader, Record, Writer};
use support::wire::opcode;

use super::request::{Action, ListForm, Mode};

/// The size of the length that precedes each frame.
pub const LEN_PREFIX_BYTES: usize = 4;

/// The xid of a watch notification.
pub const NOTIFICATION_XID: i32 = -1;
/// The xid of a ping.
pub const PING_XID: i32 = -2;
/// The xid of an auth packet.
pub const AUTH_XID: i32 = -4;
/// The xid of setWatches.
pub const SET_WATCHES_XID: i32 = -8;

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

/// The filters of a filtered list, in the order of their numbers.
const FILTERS: [ListForm; 3] = [ListForm::All, ListForm::Persistent, ListForm::Ephemeral];

/// The flags of a create request.
mod create_flags {
    pub(crate) const PERSISTENT: i32 = 0;
    pub(crate) const EPHEMERAL: i32 = 1;
    pub(crate) const PERSISTENT_SEQUENTIAL: i32 = 2;
    pub(crate) const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub(crate) const CONTAINER: i32 = 4;
    pub(crate) const TTL: i32 = 5;
    pub(crate) const TTL_SEQUENTIAL: i32 = 6;
}

/// Returns the opcode of an operation.
pub fn opcode_of(action: &Action) -> i32 {
    match action {
        Action::Create(create) => match create.mode {
            Mode::Container => opcode::CREATE_CONTAINER,
            Mode::Ttl { .. } => opcode::CREATE_TTL,
            Mode::Persistent | Mode::Ephemeral if create.returns_stat => opcode::CREATE2,
            Mode::Persistent | Mode::Ephemeral => opcode::CREATE,
        },
        Action::CreateIfNotExists(_) => CREATE_IF_NOT_EXISTS,
        Action::Delete { .. } => opcode::DELETE,
        Action::RemoveRecursive { .. } => REMOVE_RECURSIVE,
        Action::SetData { .. } => opcode::SET_DATA,
        Action::SetAcl { .. } => opcode::SET_ACL,
        Action::Check { .. } => opcode::CHECK,
        Action::CheckNotExists { .. } => CHECK_NOT_EXISTS,
        Action::Exists { .. } => opcode::EXISTS,
        Action::GetData { .. } => opcode::GET_DATA,
        Action::GetChildren { form, .. } => match form {
            ListForm::Names => opcode::GET_CHILDREN,
            ListForm::WithStat => opcode::GET_CHILDREN2,
            ListForm::All | ListForm::Persistent | ListForm::Ephemeral => FILTERED_LIST,
        },
        Action::GetAcl => opcode::GET_ACL,
        Action::CountDescendants => opcode::GET_ALL_CHILDREN_NUMBER,
        Action::GetEphemerals => opcode::GET_EPHEMERALS,
        Action::Sync => opcode::SYNC,
        Action::AddWatch { .. } => opcode::ADD_WATCH,
        Action::CheckWatches(_) => opcode::CHECK_WATCHES,
        Action::RemoveWatches(_) => opcode::REMOVE_WATCHES,
    }
}

/// Builds a length-prefixed frame from what `write` produces.
pub fn frame(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    writer.i32(0);
    write(&mut writer);
    let len = writer.position() - LEN_PREFIX_BYTES;
    writer.patch_i32(0, len as i32);
    bytes
}

/// Removes the next complete frame from `received` and returns its body.
pub fn next_frame(received: &mut Vec<u8>) -> Option<Vec<u8>> {
    let len = u32::from_be_bytes(*received.first_chunk()?) as usize;
    let end = LEN_PREFIX_BYTES + len;
    let body = received.get(LEN_PREFIX_BYTES..end)?.to_vec();
    received.drain(..end);
    Some(body)
}

/// Decodes the record at the start of a frame, and returns it with the remaining bytes.
pub fn split<'a, T: Record<'a>>(frame: &'a [u8]) -> Option<(T, &'a [u8])> {
    let mut reader = Reader::new(frame);
    let record = T::decode(&mut reader).ok()?;
    Some((record, reader.rest()))
}
