//! Random requests for the property tests, in owned form.

use alloc::string::String;
use alloc::vec::Vec;

use ids::SessionId;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::acl::AclEntry;
use crate::fixture::{OPEN, READ_ONLY, Server};
use crate::request::{ANY_VERSION, Create, CreateKind, NO_TTL, Request, mode};
use crate::txn::{LARGE_DATA_BYTES, Txn};

/// The ids of the sessions that send the requests.
pub(crate) const SESSIONS: core::ops::Range<i64> = 1..4;

/// A request and its session.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) session: i64,
    pub(crate) op: Op,
}

/// A request in owned form. A *locked* node has an ACL that grants only READ.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    Create(CreateOp),
    Delete {
        path: String,
        version: i32,
    },
    Set {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    SetAcl {
        path: String,
        is_locked: bool,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
    Multi(Vec<Op>),
    CreateSession,
    CloseSession,
    Reap {
        path: String,
    },
}

/// A create in owned form.
#[derive(Clone, Debug)]
pub(crate) struct CreateOp {
    pub(crate) kind: CreateKind,
    pub(crate) path: String,
    pub(crate) flags: i32,
    pub(crate) ttl: i64,
    pub(crate) data: Option<Vec<u8>>,
    pub(crate) is_locked: bool,
}

/// Prepares a step's request on behalf of its session.
pub(crate) fn prepare(server: &mut Server, step: &Step) -> Txn {
    server.session = SessionId::new(step.session);
    server.prepare(&request(&step.op))
}

/// Generates a history of fewer than `len` steps on a few paths, so that many requests conflict.
pub(crate) fn steps(len: usize) -> impl Strategy<Value = Vec<Step>> {
    let op = prop_oneof![
        12 => simple_ops(),
        3 => vec(simple_ops(), 0..5).prop_map(Op::Multi),
        1 => (paths(), prop::bool::weighted(0.3), versions())
            .prop_map(|(path, is_locked, version)| Op::SetAcl { path, is_locked, version }),
        1 => Just(Op::CreateSession),
        1 => Just(Op::CloseSession),
        1 => paths().prop_map(|path| Op::Reap { path }),
    ];
    let step = (SESSIONS, op).prop_map(|(session, op)| Step { session, op });
    vec(step, 1..len)
}

fn request(op: &Op) -> Request<'_> {
    match *op {
        Op::Create(ref create) => Request::Create(Create {
            kind: create.kind,
            path: Some(&create.path),
            data: create.data.as_deref(),
            acl: Some(acl_entries(create.is_locked)),
            flags: create.flags,
            ttl: create.ttl,
        }),
        Op::Delete { ref path, version } => Request::Delete {
            path: Some(path),
            version,
        },
        Op::Set {
            ref path,
            ref data,
            version,
        } => Request::SetData {
            path: Some(path),
            data: data.as_deref(),
            version,
        },
        Op::SetAcl {
            ref path,
            is_locked,
            version,
        } => Request::SetAcl {
            path: Some(path),
            acl: Some(acl_entries(is_locked)),
            version,
        },
        Op::Check { ref path, version } => Request::Check {
            path: Some(path),
            version,
        },
        Op::Multi(ref ops) => Request::Multi(ops.iter().map(request).collect()),
        Op::CreateSession => Request::CreateSession {
            timeout_ms: 4000,
            password_hash: None,
        },
        Op::CloseSession => Request::CloseSession,
        Op::Reap { ref path } => Request::DeleteContainer { path },
    }
}

fn acl_entries(is_locked: bool) -> Vec<AclEntry<'static>> {
    let entry = if is_locked { READ_ONLY } else { OPEN };
    Vec::from([entry])
}

fn paths() -> impl Strategy<Value = String> {
    const ORDINARY: [&str; 9] = [
        "/a",
        "/b",
        "/a/x",
        "/a/y",
        "/a/x/1",
        "/b/z",
        "/a/0000000001",
        "/a/0000000002",
        "/\u{e9}",
    ];
    const ODD: [&str; 7] = ["/", "/a/", "a", "", "/zookeeper", "/zookeeper/q", "/a/."];
    prop_oneof![
        12 => prop::sample::select(&ORDINARY[..]).prop_map(String::from),
        1 => prop::sample::select(&ODD[..]).prop_map(String::from),
    ]
}

fn data() -> impl Strategy<Value = Option<Vec<u8>>> {
    prop_oneof![
        2 => Just(None),
        8 => vec(any::<u8>(), 0..20).prop_map(Some),
        1 => Just(Some(alloc::vec![7; LARGE_DATA_BYTES + 1])),
    ]
}

fn versions() -> impl Strategy<Value = i32> {
    prop_oneof![4 => Just(ANY_VERSION), 2 => 0..3, 1 => Just(-2)]
}

fn creates() -> impl Strategy<Value = Op> {
    const KINDS: [CreateKind; 5] = [
        CreateKind::Create,
        CreateKind::Create,
        CreateKind::Create2,
        CreateKind::Container,
        CreateKind::Ttl,
    ];
    const UNKNOWN_MODE: i32 = 9;

    let kinds = prop::sample::select(&KINDS[..]);
    let flags = prop_oneof![
        8 => Just(mode::PERSISTENT),
        4 => mode::EPHEMERAL..=mode::EPHEMERAL_SEQUENTIAL,
        2 => mode::CONTAINER..=mode::TTL_SEQUENTIAL,
        1 => Just(UNKNOWN_MODE),
    ];
    let is_locked = prop::bool::weighted(0.1);

    (kinds, paths(), flags, data(), is_locked).prop_map(|(kind, path, flags, data, is_locked)| {
        let mut create = CreateOp {
            kind,
            path,
            flags,
            ttl: NO_TTL,
            data,
            is_locked,
        };
        if kind == CreateKind::Ttl {
            // Nearly all random modes are invalid for this opcode, so derive a TTL mode from them.
            create.flags = if flags % 2 == 0 {
                mode::TTL
            } else {
                mode::TTL_SEQUENTIAL
            };
            create.ttl = 1000;
        }
        Op::Create(create)
    })
}

/// Generates the operations that a multi may contain.
fn simple_ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => creates(),
        3 => (paths(), versions()).prop_map(|(path, version)| Op::Delete { path, version }),
        3 => (paths(), data(), versions()).prop_map(|(path, data, version)| Op::Set { path, data, version }),
        1 => (paths(), versions()).prop_map(|(path, version)| Op::Check { path, version }),
    ]
}
