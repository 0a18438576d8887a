//! Converts the server's transactions, trees and member lists to those of the checks.

use std::hash::Hasher;
use std::rc::Rc;

use proto::record::Stat;
use tree::acl::AclList;
use tree::code::Code;
use tree::owner::Owner;
use tree::request::CreateKind;
use tree::tree::Tree;
use tree::txn::{FENCE_MOVE_BIT, Txn, TxnOp};
use zab::config::EnsembleConfig;

use crate::check::contents::{Contents, StoredSession, StoredZnode};
use crate::check::event::{self, Change, Fence, Position};
use crate::check::members::MemberList;
use crate::model::acl::{Acl, AclEntry};
use crate::model::request::Mode;
use crate::model::state::{Edit, Stamp};
use crate::model::{Data, Path, Session, join};
use crate::trace::Fingerprint;

/// Returns the digest of a transaction's encoding.
pub fn payload(txn: &Txn) -> u64 {
    let mut bytes = Vec::with_capacity(512);
    codec::txn::encode(txn, &mut bytes);
    let mut fingerprint = Fingerprint::default();
    fingerprint.write(&bytes);
    fingerprint.finish()
}

/// Converts a transaction. If it `is_opaque`, only a change of the members is kept.
pub fn txn(txn: &Txn, is_opaque: bool) -> event::Txn {
    let change = match &txn.op {
        TxnOp::Reconfig(set) => {
            let text = String::from_utf8_lossy(set.data.as_deref().unwrap_or_default());
            Change::Members(Rc::new(MemberList::parse(&text)))
        }
        _ if is_opaque => Change::Nothing,
        TxnOp::CreateSession {
            timeout_ms,
            password_hash,
        } => Change::OpenSession {
            timeout_ms: *timeout_ms,
            is_secret: password_hash.is_some(),
        },
        TxnOp::CloseSession { .. } => Change::CloseSession {
            // The server closes an expired session without a request, and so without a positive xid.
            is_requested: txn.cxid.to_i32() > 0,
        },
        TxnOp::DeleteContainer { path } => Change::Reap(Path::from(&**path)),
        TxnOp::Multi(ops) => change(ops),
        op => change(std::slice::from_ref(op)),
    };

    let stamp = Stamp {
        zxid: txn.zxid.to_u64(),
        time: txn.time,
        session: txn.session.to_i64() as Session,
    };
    let is_move = txn.cxid.to_i32() & FENCE_MOVE_BIT != 0;
    let cause = if is_move { Fence::Move } else { Fence::Resume };
    let fence = txn.is_fence().then_some(cause);
    let is_late_write = is_refused_as_moved(&txn.op) && fence.is_none();
    event::Txn {
        stamp,
        change,
        is_late_write,
        fence,
        payload: payload(txn),
        digest: txn.digest,
    }
}

fn is_refused_as_moved(op: &TxnOp) -> bool {
    match op {
        TxnOp::Multi(ops) => ops.iter().any(is_refused_as_moved),
        op => *op == TxnOp::Error(Code::SessionMoved.to_i32()),
    }
}

/// Converts a member list.
pub fn members(config: &EnsembleConfig) -> Rc<MemberList> {
    Rc::new(MemberList::parse(&config.to_text()))
}

/// Returns the state of a tree.
pub fn position(tree: &Tree) -> Position {
    Position {
        zxid: tree.last_zxid().to_u64(),
        digest: tree.digest(),
    }
}

/// Copies everything in a tree.
pub fn contents(tree: &Tree) -> Rc<Contents> {
    let mut contents = Contents {
        zxid: tree.last_zxid().to_u64(),
        ..Contents::default()
    };
    for (session, timeout_ms) in tree.sessions() {
        let session = session.to_i64() as Session;
        contents.sessions.entry(session).or_default().timeout_ms = timeout_ms;
    }

    for (owner, paths) in tree.ephemeral_owners() {
        let StoredSession { ephemerals, .. } = contents.sessions.entry(owner.to_i64() as Session).or_default();
        ephemerals.extend(paths.map(Path::from));
        ephemerals.sort_unstable();
    }

    let mut unvisited = vec![Path::from("/")];
    while let Some(path) = unvisited.pop() {
        let znode = tree.get(&path).expect("a child exists");
        unvisited.extend(znode.children().map(|name| join(&path, name)));

        let owner = tree.options().owners.classify(znode.stat_persisted().ephemeral_owner);
        let stored = StoredZnode {
            data: znode.data().map_or(Data(None), |data| Data::of(data.as_slice())),
            acl: acl(znode.acl()),
            mode: mode(owner),
            stat: stat(znode.stat()),
        };
        contents.znodes.insert(path, stored);
    }
    Rc::new(contents)
}

fn mode(owner: Owner) -> Mode {
    match owner {
        Owner::None => Mode::Persistent,
        Owner::Session(_) => Mode::Ephemeral,
        Owner::Container => Mode::Container,
        Owner::Ttl(ms) => Mode::Ttl { ms },
    }
}

fn change(ops: &[TxnOp]) -> Change {
    let has_failed = ops.iter().any(|op| matches!(op, TxnOp::Error(_)));
    if has_failed {
        Change::Nothing
    } else {
        Change::Edits(ops.iter().filter_map(edit).collect())
    }
}

fn edit(op: &TxnOp) -> Option<Edit> {
    let path = Path::from(op.path().expect("an operation of a multi has a path"));
    let data = |data: Option<&[u8]>| data.map_or(Data(None), Data::of);
    match op {
        TxnOp::Create(create) => {
            let mode = match create.kind {
                CreateKind::Container => Mode::Container,
                CreateKind::Ttl => Mode::Ttl { ms: create.ttl },
                _ if create.ephemeral => Mode::Ephemeral,
                _ => Mode::Persistent,
            };
            Some(Edit::Create {
                path,
                data: data(create.data.as_deref()),
                acl: acl(&create.acl),
                mode,
            })
        }
        TxnOp::Delete { .. } => Some(Edit::Delete { path }),
        TxnOp::SetData(set) => Some(Edit::SetData {
            path,
            data: data(set.data.as_deref()),
        }),
        TxnOp::SetAcl { acl: list, .. } => Some(Edit::SetAcl { path, acl: acl(list) }),
        TxnOp::Check { .. } => None,
        other => panic!("effects: no client has requested {other:?}"),
    }
}

fn acl(list: &AclList) -> Acl {
    let entries = list
        .iter()
        .map(|entry| AclEntry::new(entry.perms, &entry.scheme, &entry.id));
    Acl(entries.collect())
}

fn stat(stat: tree::stat::Stat) -> Stat {
    Stat {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion,
        aversion: stat.aversion,
        ephemeral_owner: stat.ephemeral_owner,
        data_length: stat.data_length,
        num_children: stat.num_children,
        pzxid: stat.pzxid,
    }
}
