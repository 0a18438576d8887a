//! Converts a client's write request to the tree's request type.
//!
//! A frame is first decoded to `proto::record::Request`, which owns any strings that were not valid UTF-8. [`to_tree`]
//! borrows from that.
//!
//! Invariant: nothing is validated here. Flags, nulls and versions reach `prep` as they were sent, including values
//! that make ZooKeeper fail to decode a multi.

use proto::error::DecodeError;
use proto::jute::{Record, decode};
use proto::keeper::{KeeperOp, WriteOp};
use proto::record as wire;
use proto::record::{CreateRequest, CreateTtlRequest, MultiOp};
use tree::acl::AclEntry;
use tree::code::Code;
use tree::request::{Create, CreateKind, Request};

/// The TTL used for create requests that have no TTL field.
const NO_TTL: i64 = -1;

/// Converts a request. Returns `None` if it does not change the tree.
pub fn to_tree<'r>(request: &'r wire::Request<'_>) -> Option<Request<'r>> {
    Some(match request {
        wire::Request::Create(request) => Request::Create(create(CreateKind::Create, request)),
        wire::Request::Create2(request) => Request::Create(create(CreateKind::Create2, request)),
        wire::Request::CreateContainer(request) => Request::Create(create(CreateKind::Container, request)),
        wire::Request::CreateTtl(request) => Request::Create(create_ttl(request)),
        wire::Request::Delete(request) => delete(request),
        wire::Request::SetData(request) => set_data(request),
        wire::Request::SetAcl(request) => Request::SetAcl {
            path: request.path.as_deref(),
            acl: acl_entries(&request.acl),
            version: request.version,
        },
        wire::Request::Multi(request) => Request::Multi(request.ops.iter().map(multi_op).collect()),
        wire::Request::CloseSession => Request::CloseSession,
        // The leader computes the new configuration.
        wire::Request::Reconfig(_) => Request::Reconfig { text: None },
        _ => return None,
    })
}

/// Decodes one of ClickHouse Keeper's writes as a multi, and passes it to `handle`.
pub fn with_keeper_write<R>(op: KeeperOp, body: &[u8], handle: impl FnOnce(&Request<'_>) -> R) -> R {
    match WriteOp::decode_all(op, body) {
        Ok(writes) => handle(&Request::Multi(writes.iter().map(keeper_op).collect())),
        Err(_) => handle(&Request::MultiUndecodable),
    }
}

/// Returns the path that most request bodies start with, without decoding the rest. For other requests the result is
/// meaningless.
pub fn peek_path(record: &[u8]) -> Option<&[u8]> {
    let (len, rest) = record.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*len) as usize)
}

fn create<'r>(kind: CreateKind, request: &'r CreateRequest<'_>) -> Create<'r> {
    let CreateRequest { path, data, acl, flags } = request;
    Create {
        kind,
        path: path.as_deref(),
        data: *data,
        acl: acl_entries(acl),
        flags: *flags,
        ttl: NO_TTL,
    }
}

fn create_ttl<'r>(request: &'r CreateTtlRequest<'_>) -> Create<'r> {
    Create {
        kind: CreateKind::Ttl,
        path: request.path.as_deref(),
        data: request.data,
        acl: acl_entries(&request.acl),
        flags: request.flags,
        ttl: request.ttl_ms,
    }
}

fn delete<'r>(request: &'r wire::DeleteRequest<'_>) -> Request<'r> {
    Request::Delete {
        path: request.path.as_deref(),
        version: request.version,
    }
}

fn set_data<'r>(request: &'r wire::SetDataRequest<'_>) -> Request<'r> {
    Request::SetData {
        path: request.path.as_deref(),
        data: request.data,
        version: request.version,
    }
}

fn multi_op<'r>(op: &'r MultiOp<'_>) -> Request<'r> {
    match op {
        MultiOp::Create(request) => Request::Create(create(CreateKind::Create, request)),
        MultiOp::Create2(request) => Request::Create(create(CreateKind::Create2, request)),
        MultiOp::CreateContainer(request) => Request::Create(create(CreateKind::Container, request)),
        MultiOp::CreateTtl(request) => Request::Create(create_ttl(request)),
        MultiOp::Delete(request) => delete(request),
        MultiOp::SetData(request) => set_data(request),
        MultiOp::Check(request) => Request::Check {
            path: request.path.as_deref(),
            version: request.version,
        },
    }
}

fn keeper_op<'r>(op: &'r WriteOp<'_>) -> Request<'r> {
    match op {
        WriteOp::Ordinary(op) => multi_op(op),
        WriteOp::CheckNotExists(request) => Request::CheckNotExists {
            path: request.path.as_deref(),
            version: request.version,
        },
        WriteOp::CreateIfNotExists(request) => Request::CreateIfNotExists(create(CreateKind::Create, request)),
        WriteOp::RemoveRecursive { path, limit } => Request::RemoveRecursive {
            path: path.as_deref(),
            limit: *limit,
        },
    }
}

fn acl_entries<'r>(acl: &'r Option<Vec<wire::Acl<'_>>>) -> Option<Vec<AclEntry<'r>>> {
    let entry = |acl: &'r wire::Acl<'_>| AclEntry {
        perms: acl.perms,
        scheme: acl.id.scheme.as_deref(),
        id: acl.id.id.as_deref(),
    };
    acl.as_ref().map(|list| list.iter().map(entry).collect())
}

/// Decodes a request body. A decoding error becomes MARSHALLINGERROR.
pub fn decoded<'a, T: Record<'a>>(body: &'a [u8]) -> Result<T, Code> {
    decode(body).map_err(|_: DecodeError| Code::MarshallingError)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_request(flags: i32) -> CreateRequest<'static> {
        CreateRequest {
            path: Some("/a".into()),
            data: None,
            acl: Some(vec![wire::Acl::open()]),
            flags,
        }
    }

    fn ttl_request(flags: i32) -> CreateTtlRequest<'static> {
        CreateTtlRequest {
            path: Some("/a".into()),
            data: None,
            acl: None,
            flags,
            ttl_ms: 9,
        }
    }

    #[test]
    fn flags_and_nulls_pass_as_sent() {
        let wire = wire::Request::CreateTtl(CreateTtlRequest {
            path: None,
            ..ttl_request(99)
        });
        let Some(Request::Create(create)) = to_tree(&wire) else {
            panic!("no create")
        };

        assert_eq!(create.kind, CreateKind::Ttl);
        assert_eq!(create.path, None);
        assert_eq!(create.flags, 99);
        assert_eq!(create.ttl, 9);
        assert_eq!(create.acl, None);

        let wire = wire::Request::Create2(create_request(5));
        let Some(Request::Create(create)) = to_tree(&wire) else {
            panic!("no create")
        };
        assert_eq!(create.kind, CreateKind::Create2);
        assert_eq!(create.flags, 5);
        assert_eq!(create.ttl, NO_TTL);

        let anyone = AclEntry {
            perms: tree::acl::perms::ALL,
            scheme: Some("world"),
            id: Some("anyone"),
        };
        assert_eq!(create.acl, Some(vec![anyone]));
    }

    #[test]
    fn operations_of_a_multi_keep_their_order_opcode_and_flags() {
        let delete = wire::DeleteRequest { path: None, version: 3 };
        let ops = vec![
            MultiOp::Create(create_request(7)),
            MultiOp::CreateTtl(ttl_request(0)),
            MultiOp::CreateContainer(create_request(4)),
            MultiOp::Delete(delete),
        ];
        let wire = wire::Request::Multi(wire::MultiRequest { ops });
        let Some(Request::Multi(ops)) = to_tree(&wire) else {
            panic!("no multi")
        };

        let [
            Request::Create(plain),
            Request::Create(with_ttl),
            Request::Create(container),
            last,
        ] = &ops[..]
        else {
            panic!("{ops:?}")
        };
        assert_eq!(plain.kind.to_wire(), proto::opcode::OpCode::Create.to_wire());
        assert_eq!(plain.flags, 7);
        assert_eq!(with_ttl.kind.to_wire(), proto::opcode::OpCode::CreateTtl.to_wire());
        assert_eq!(with_ttl.flags, 0);
        assert_eq!(
            container.kind.to_wire(),
            proto::opcode::OpCode::CreateContainer.to_wire()
        );
        assert_eq!(container.flags, 4);
        assert_eq!(*last, Request::Delete { path: None, version: 3 });
    }

    #[test]
    fn reads_do_not_convert_to_tree_requests() {
        assert_eq!(to_tree(&wire::Request::Ping), None);
    }
}
