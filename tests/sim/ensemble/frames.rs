//! Encodes the simulated clients' requests and decodes the replies, using the production protocol records.

use std::borrow::Cow;
use std::ops::Range;

use proto::jute::{Reader, Record, Writer, decode};
use proto::record::{
    Acl, AddWatchRequest, AuthPacket, CONTROL_OP, ControlRequest, Create2Response, CreateRequest, CreateResponse,
    CreateTtlRequest, DeleteRequest, ExistsRequest, ExistsResponse, GetChildrenRequest, GetChildrenResponse,
    GetDataRequest, GetDataResponse, Id, MultiOp, MultiReadOp, MultiReadRequest, MultiRequest, MultiResponse,
    MultiResult, ReconfigRequest, RemoveWatchesRequest, Request, RequestHeader, SetDataRequest, SetDataResponse,
    SyncRequest,
};
use tree::acl::perms;
use tree::code::Code;

use super::keeper::wire;
use super::line;
use crate::check::nested::{Batch, parent};
use crate::check::state::digest_of;
use crate::check::{Answer, CONFIG, Path, ROOT, WriteId};
use crate::network::NodeId;

/// The simulator represents paths as numbers. Those from this one on are sequential znodes.
const SEQUENTIAL: Path = 1000;
/// The znodes that only authenticated clients may read and set.
pub const PRIVATE: Range<Path> = 500..SEQUENTIAL;
/// The credentials of all authenticated clients, and the same user in an ACL.
const CREDENTIALS: &[u8] = b"alice:secret";
const USER: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";
/// The watcher type with which removeWatches removes watches of every kind.
const ANY_WATCH: i32 = 3;

/// The create modes of a container and of a TTL znode.
const CONTAINER: i32 = 4;
const TTL: i32 = 5;

/// An operation that a simulated client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientOp {
    /// Creates a znode, which is ephemeral if the flag is set.
    Create(Path, bool),
    /// Creates a sequential znode.
    CreateNext {
        /// Whether the znode is ephemeral.
        is_ephemeral: bool,
    },
    /// Creates a znode that the leader deletes when it is due.
    CreateTransient {
        /// The znode.
        path: Path,
        /// Its time to live, or `None` for a container.
        ttl_ms: Option<u16>,
    },
    /// Sets a znode's data if it has the given version, or any version for -1.
    Set(Path, i32),
    /// Sets the data of two znodes atomically.
    SetBoth(Path, Path),
    /// Deletes a znode and creates it again, atomically.
    Replace(Path),
    /// Deletes a znode.
    Delete(Path),
    /// Reads a znode's data. If the flag is set and the znode exists, also sets a watch.
    Read(Path, bool),
    /// Reads a znode's data in a multiRead, after this many reads of a missing znode. The server answers in several turns.
    LongRead(Path, u16),
    /// Checks whether a znode exists, and sets a watch either way.
    Watch(Path),
    /// Lists a znode's children. If the flag is set and the znode exists, also sets a watch.
    List(Path, bool),
    /// Sets a persistent watch, which is recursive if the flag is set.
    AddWatch(Path, bool),
    /// Removes all watches on a znode.
    RemoveWatches(Path),
    /// Reads Keeper's feature flags.
    ReadFlags,
    /// Reads or writes nested znodes.
    Batch(Batch),
    /// Authenticates the connection.
    Auth,
    /// Adds a member, or changes a member's role. Some requests also add all servers before it as voters.
    Join {
        /// The server.
        node: NodeId,
        /// Whether it becomes an observer.
        observes: bool,
    },
    /// Removes a member. Some requests also remove the next one.
    Leave(NodeId),
    /// Syncs with the leader.
    Sync,
    /// Closes the session.
    Close,
    /// Keeps the session alive.
    Ping,
}

/// Returns the path for a znode number.
pub fn name(path: Path) -> String {
    match path {
        ROOT => "/".to_owned(),
        CONFIG => "/zookeeper/config".to_owned(),
        _ if parent(path) != ROOT => format!("{}/p{path}", name(parent(path))),
        ..SEQUENTIAL => format!("/p{path}"),
        _ => format!("/s{:010}", path - SEQUENTIAL),
    }
}

/// Returns the number of a znode path, or `None` for other paths.
pub fn number(name: &str) -> Option<Path> {
    match name.split_at_checked(2).unwrap_or((name, "")) {
        ("/", "") => Some(ROOT),
        ("/z", "ookeeper/config") => Some(CONFIG),
        ("/p", rest) if rest.contains('/') => {
            rest.rsplit_once("/p")?.1.parse().ok().filter(|path| self::name(*path) == name)
        }
        ("/p", number) => number.parse().ok(),
        ("/s", number) => Some(SEQUENTIAL + number.parse::<Path>().ok()?),
        _ => None,
    }
}

/// One session in this many writes large values.
const LONG_WRITERS: u64 = 4;
/// The maximum padding of a small value and of a large one. Two large values in one transaction just fit in a log
/// record.
const TAILS_MAX: (usize, usize) = (200, 5_500);

/// Returns the data for a write: its id, followed by padding whose length varies between writes.
pub fn data(write: WriteId) -> Vec<u8> {
    let mut data = write.session.to_be_bytes().to_vec();
    data.extend(write.xid.to_be_bytes());
    let tail_max = if write.session.is_multiple_of(LONG_WRITERS) { TAILS_MAX.1 } else { TAILS_MAX.0 };
    let tail = (write.xid as usize).wrapping_mul(2_654_435_761) % tail_max;
    data.resize(data.len() + tail, write.xid as u8);
    data
}

/// Returns the data for a write that has too many values for the padding.
pub fn short_data(write: WriteId) -> Vec<u8> {
    [&write.session.to_be_bytes()[..], &write.xid.to_be_bytes(), b"short"].concat()
}

/// Returns the write that produced `data`.
pub fn write_of(data: &[u8]) -> Option<WriteId> {
    let (session, rest) = data.split_first_chunk()?;
    let xid = rest.first_chunk()?;
    let write = WriteId { session: u64::from_be_bytes(*session), xid: u32::from_be_bytes(*xid) };
    (self::data(write) == data || short_data(write) == data).then_some(write)
}

/// Encodes an operation as a frame with the given xid.
pub fn encode_request(write: WriteId, xid: i32, wish: ClientOp) -> Vec<u8> {
    let data = data(write);
    let create = |path: String, flags| {
        let acl = Some(vec![acl_of(&path)]);
        CreateRequest { path: Some(path.into()), data: Some(&data), acl, flags }
    };
    let set = |path, version| SetDataRequest { path: Some(name(path).into()), data: Some(&data), version };
    let delete = |path| DeleteRequest { path: Some(name(path).into()), version: -1 };
    let request = match wish {
        ClientOp::Batch(batch) => return wire::encode(write, xid, batch),
        ClientOp::ReadFlags => Request::GetData(GetDataRequest { path: wire::FLAGS_PATH.into(), watch: false }),
        ClientOp::Create(path, is_ephemeral) => Request::Create(create(name(path), i32::from(is_ephemeral))),
        ClientOp::CreateNext { is_ephemeral } => Request::Create2(create("/s".to_owned(), 2 + i32::from(is_ephemeral))),
        ClientOp::CreateTransient { path, ttl_ms: None } => Request::CreateContainer(create(name(path), CONTAINER)),
        ClientOp::CreateTransient { path, ttl_ms: Some(ttl) } => {
            let CreateRequest { path, data, acl, flags } = create(name(path), TTL);
            Request::CreateTtl(CreateTtlRequest { path, data, acl, flags, ttl_ms: ttl.into() })
        }
        ClientOp::Set(path, version) => Request::SetData(set(path, version)),
        ClientOp::SetBoth(one, other) => {
            let ops = [one, other].map(|path| MultiOp::SetData(set(path, -1)));
            Request::Multi(MultiRequest { ops: ops.into() })
        }
        ClientOp::Delete(path) => Request::Delete(delete(path)),
        ClientOp::Replace(path) => {
            let ops = vec![MultiOp::Delete(delete(path)), MultiOp::Create(create(name(path), 0))];
            Request::Multi(MultiRequest { ops })
        }
        ClientOp::List(path, watch) => Request::GetChildren(GetChildrenRequest { path: name(path).into(), watch }),
        ClientOp::AddWatch(path, is_recursive) => {
            Request::AddWatch(AddWatchRequest { path: Some(name(path).into()), mode: is_recursive.into() })
        }
        ClientOp::RemoveWatches(path) => {
            Request::RemoveWatches(RemoveWatchesRequest { path: Some(name(path).into()), watcher_type: ANY_WATCH })
        }
        ClientOp::Auth => {
            Request::Auth(AuthPacket { auth_type: 0, scheme: Some("digest".into()), auth: Some(CREDENTIALS) })
        }
        ClientOp::Read(path, watch) => Request::GetData(GetDataRequest { path: Cow::Owned(name(path)), watch }),
        ClientOp::LongRead(path, padding) => {
            let paths = std::iter::repeat_n("/-".to_owned(), padding.into()).chain([name(path)]);
            let ops = paths.map(|path| MultiReadOp::GetData(GetDataRequest { path: path.into(), watch: false }));
            Request::MultiRead(MultiReadRequest { ops: ops.collect() })
        }
        ClientOp::Watch(path) => Request::Exists(ExistsRequest { path: Cow::Owned(name(path)), watch: true }),
        // The quorums of two lists can be disjoint only if the lists differ in several members.
        ClientOp::Join { .. } | ClientOp::Leave(_) => Request::Reconfig(reconfig(wish, write.xid.is_multiple_of(2))),
        ClientOp::Sync => Request::Sync(SyncRequest { path: Some("/".into()) }),
        ClientOp::Close => Request::CloseSession,
        ClientOp::Ping => Request::Ping,
    };
    frame(|writer| {
        RequestHeader { xid, op: request.op().to_wire() }.encode(writer);
        request.encode(writer);
    })
}

fn reconfig(change: ClientOp, changes_several: bool) -> ReconfigRequest<'static> {
    let (joining, leaving) = match change {
        ClientOp::Join { node, observes } => {
            let role = if observes { "observer" } else { "participant" };
            let earlier = (0..node).filter(|_| changes_several).map(|node| line(node, "participant"));
            (Some(earlier.chain([line(node, role)]).collect::<Vec<_>>().join(",")), None)
        }
        ClientOp::Leave(node) if changes_several => (None, Some(format!("{},{}", node + 1, node + 2))),
        ClientOp::Leave(node) => (None, Some((node + 1).to_string())),
        other => unreachable!("{other:?} changes no members"),
    };
    let (joining_servers, leaving_servers) = (joining.map(Cow::Owned), leaving.map(Cow::Owned));
    ReconfigRequest { joining_servers, leaving_servers, new_members: None, cur_config_id: -1 }
}

/// Encodes an operator's request as a frame with the given xid.
pub fn encode_control(xid: i32, request: &ControlRequest) -> Vec<u8> {
    frame(|writer| {
        RequestHeader { xid, op: CONTROL_OP }.encode(writer);
        request.encode(writer);
    })
}

fn acl_of(name: &str) -> Acl<'static> {
    if number(name).is_some_and(|path| PRIVATE.contains(&path)) {
        Acl { perms: perms::ALL, id: Id { scheme: Some("digest".into()), id: Some(USER.into()) } }
    } else {
        Acl::open()
    }
}

/// Decodes the reply to an operation, given its error code `err` and its body.
///
/// # Panics
/// If the reply is not valid for the operation.
pub fn decode_reply(wish: ClientOp, err: i32, body: &[u8]) -> Answer {
    let is_missing = err == Code::NoNode.to_i32();
    match wish {
        ClientOp::Read(..) if is_missing => return Answer::Value(None),
        ClientOp::Watch(_) if is_missing => return Answer::ModifiedAt(None),
        ClientOp::Read(path, _) | ClientOp::Watch(path) if PRIVATE.contains(&path) && err != 0 => {
            return Answer::Refused;
        }
        ClientOp::Read(..) | ClientOp::LongRead(..) | ClientOp::Watch(_) | ClientOp::Sync => {
            assert_eq!(err, 0, "{wish:?} cannot fail")
        }
        _ if err != 0 => return Answer::Refused,
        _ => {}
    }
    match wish {
        ClientOp::Read(..) => {
            let found: GetDataResponse<'_> = record(body);
            return Answer::Value(write_of(found.data.expect("clients never write null")));
        }
        ClientOp::LongRead(_, padding) => {
            let MultiResponse { results } = record(body);
            let MultiResult::GetData(found) = &results[usize::from(padding)] else { return Answer::Value(None) };
            return Answer::Value(write_of(found.data.expect("clients never write null")));
        }
        ClientOp::Watch(_) => return Answer::ModifiedAt(Some(record::<ExistsResponse>(body).stat.mzxid as u64)),
        ClientOp::List(ROOT, _) => {
            let GetChildrenResponse { children } = record(body);
            return Answer::Children(digest_of(children.iter().filter_map(|child| number(&format!("/{child}")))));
        }
        ClientOp::Sync | ClientOp::List(..) | ClientOp::AddWatch(..) | ClientOp::RemoveWatches(_) => {
            return Answer::Refused;
        }
        ClientOp::Create(path, _) => assert_eq!(record::<CreateResponse<'_>>(body).path, name(path)),
        ClientOp::CreateTransient { path, .. } => assert_eq!(record::<Create2Response<'_>>(body).path, name(path)),
        ClientOp::CreateNext { .. } => assert!(number(&record::<Create2Response<'_>>(body).path) >= Some(SEQUENTIAL)),
        ClientOp::ReadFlags | ClientOp::Batch(_) => unreachable!("the reply depends on the connection's dialect"),
        ClientOp::Set(..) => _ = record::<SetDataResponse>(body),
        ClientOp::SetBoth(..) | ClientOp::Replace(_) => {
            let MultiResponse { results } = record(body);
            if results.iter().any(|result| matches!(result, MultiResult::Error(_))) {
                return Answer::Refused;
            }
        }
        ClientOp::Join { .. } | ClientOp::Leave(_) => _ = record::<GetDataResponse<'_>>(body),
        ClientOp::Delete(_) | ClientOp::Close | ClientOp::Ping | ClientOp::Auth => {
            assert!(body.is_empty(), "the reply to {wish:?} must have an empty body")
        }
    }
    Answer::Written
}

/// Decodes the body of a reply.
///
/// # Panics
/// If it is not a valid record of this type.
pub fn record<'a, T: Record<'a>>(body: &'a [u8]) -> T {
    decode(body).expect("the server sends a valid record")
}

/// Builds a length-prefixed frame from what `write` produces.
pub fn frame(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes);
    writer.i32(0);
    write(&mut writer);
    let len = writer.position() - 4;
    writer.patch_i32(0, len as i32);
    bytes
}

/// Removes the next complete frame from `received` and returns its body.
pub fn next_frame(received: &mut Vec<u8>) -> Option<Vec<u8>> {
    let len = u32::from_be_bytes(*received.first_chunk()?) as usize;
    if received.len() < 4 + len {
        return None;
    }
    let body = received[4..4 + len].to_vec();
    received.drain(..4 + len);
    Some(body)
}

/// Decodes the record at the start of a frame, and returns it with the remaining bytes.
pub fn split<'a, T: Record<'a>>(frame: &'a [u8]) -> Option<(T, &'a [u8])> {
    let mut reader = Reader::new(frame);
    let record = T::decode(&mut reader).ok()?;
    Some((record, reader.rest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_data_round_trip() {
        for path in [0, 7, 100, 112, 999, 1000, 1_000_000, ROOT, CONFIG] {
            assert_eq!(number(&name(path)), Some(path));
        }
        assert_eq!(number("/zookeeper"), None);
        let write = WriteId { session: 0x1234_5678_9abc, xid: 77 };
        assert_eq!(write_of(&data(write)), Some(write));
        assert_eq!(write_of(&data(write)[..11]), None);
    }
}
