//! Test fixture: one server's tree, prep, watches and zxid counter, driven one request at a time.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use ids::{SessionId, Xid, Zxid};

use crate::acl::{AclEntry, Identity, perms};
use crate::apply::OpResult;
use crate::code::Code;
use crate::effects::Effects;
use crate::node_hashes::NodeHashes;
use crate::owner::OwnerRules;
use crate::prep::{Prep, PrepContext, PrepSettings};
use crate::request::{ANY_VERSION, Create, CreateKind, NO_TTL, Request, mode};
use crate::session::SessionState;
use crate::stat::Stat;
use crate::tree::{Tree, TreeOptions};
use crate::txn::Txn;
use crate::watch::Watches;
use crate::watch_fire::EventKind;
use crate::znode::{Node, NodeId};

/// An entry that grants all permissions to everyone.
pub(crate) const OPEN: AclEntry<'static> = acl_entry(perms::ALL, "world", "anyone");

/// An entry that grants READ to everyone.
pub(crate) const READ_ONLY: AclEntry<'static> = acl_entry(perms::READ, "world", "anyone");

/// The default session of test requests.
pub(crate) const DEFAULT_SESSION: SessionId = SessionId::new(0x0100_0000_0000_0001);

/// The number of nodes in a new tree: the root, /zookeeper, /zookeeper/quota and /zookeeper/config.
pub(crate) const BUILT_IN_NODES: usize = 4;

/// An arbitrary seed for the hashes of paths.
pub(crate) const HASH_SEED: u64 = 7;

/// A standalone server without a log. Tests change the fields to set up the next request.
pub(crate) struct Server {
    pub(crate) tree: Tree,
    pub(crate) prep: Prep,
    pub(crate) settings: PrepSettings,
    pub(crate) watches: Watches,
    /// The event and path of every notification so far.
    pub(crate) notifications: Vec<(EventKind, String)>,
    pub(crate) zxid: Zxid,
    pub(crate) time: i64,
    pub(crate) session: SessionId,
    pub(crate) session_state: SessionState,
    pub(crate) identities: Vec<Identity>,
    effects: Effects,
    /// Node hashes of the transactions that are prepared but not yet applied.
    hashes: BTreeMap<Zxid, Option<NodeHashes>>,
}

impl Server {
    /// Creates a server with an empty tree that allows TTL nodes.
    pub(crate) fn new() -> Server {
        Server::with_owner_rules(OwnerRules {
            extended_types: true,
            emulate_353: false,
        })
    }

    /// Creates a server with an empty tree that has these owner rules.
    pub(crate) fn with_owner_rules(owners: OwnerRules) -> Server {
        Server {
            tree: Tree::new(HASH_SEED, TreeOptions { owners, digest: true }),
            prep: Prep::new(),
            settings: PrepSettings::default(),
            watches: Watches::new(HASH_SEED),
            notifications: Vec::new(),
            zxid: Zxid::ZERO,
            time: 1_000_000,
            session: DEFAULT_SESSION,
            session_state: SessionState::Open,
            identities: Vec::from([Identity::new("ip", "127.0.0.1")]),
            effects: Effects::new(),
            hashes: BTreeMap::new(),
        }
    }

    /// Prepares a request without applying it.
    pub(crate) fn prepare(&mut self, request: &Request<'_>) -> Txn {
        self.zxid = self.zxid.next().unwrap();
        self.time += 1;
        self.prepare_slice(request, usize::MAX).unwrap()
    }

    /// Prepares a slice of a request that has the current zxid.
    pub(crate) fn prepare_slice(&mut self, request: &Request<'_>, mut steps: usize) -> Option<Txn> {
        let cx = PrepContext {
            session: self.session,
            session_state: self.session_state,
            cxid: Xid::new(1),
            zxid: self.zxid,
            time: self.time,
            identities: &self.identities,
            frame: None,
            settings: &self.settings,
        };

        let txn = self.prep.prepare_slice(&self.tree, &cx, request, &mut steps)?;
        self.hashes.insert(txn.zxid, self.prep.hashes());
        Some(txn)
    }

    /// Applies a prepared transaction and fires watches.
    pub(crate) fn apply(&mut self, txn: Txn) -> OpResult<'static> {
        // The result borrows from the transaction. Leaking it lets tests keep the result.
        let txn: &'static Txn = Box::leak(Box::new(txn));
        let hashes = self.hashes.remove(&txn.zxid).flatten();
        let result = self.tree.apply_hashed(txn, hashes, &mut self.effects);
        assert_eq!(
            self.effects.digest_mismatch(),
            None,
            "prep predicted a different digest for {txn:?}"
        );

        for change in self.effects.changes() {
            self.watches.fire(&change, |notification| {
                self.notifications.push((notification.kind, notification.path.into()));
            });
        }

        self.effects.clear();
        self.prep.applied(txn.zxid);
        result
    }

    /// Prepares and applies a request.
    pub(crate) fn run(&mut self, request: &Request<'_>) -> OpResult<'static> {
        let txn = self.prepare(request);
        self.apply(txn)
    }

    /// Runs a request and returns its result code.
    pub(crate) fn code(&mut self, request: &Request<'_>) -> i32 {
        self.run(request).header_code()
    }

    /// Runs a request and asserts that it succeeds.
    pub(crate) fn ok(&mut self, request: &Request<'_>) -> OpResult<'static> {
        let result = self.run(request);
        assert_eq!(result.header_code(), 0, "{request:?}");
        result
    }

    /// Runs a request and asserts that it fails with `code` and changes nothing but the zxid.
    pub(crate) fn fails(&mut self, request: &Request<'_>, code: Code) {
        let digest_before = self.tree.digest();
        let node_count_before = self.tree.node_count();

        assert_eq!(self.code(request), code.to_i32(), "{request:?}");

        assert_eq!(self.tree.digest(), digest_before);
        assert_eq!(self.tree.node_count(), node_count_before);
        assert_eq!(self.tree.last_zxid(), self.zxid, "a failed write takes a zxid");
    }

    /// Creates persistent nodes in the given order, and asserts that each succeeds.
    pub(crate) fn create_all(&mut self, paths: &[impl AsRef<str>]) {
        for path in paths {
            self.ok(&create(path.as_ref()));
        }
    }

    /// Returns the id of a node that must exist.
    pub(crate) fn id_of(&self, path: &str) -> NodeId {
        self.tree.store().nodes().find(path).unwrap()
    }

    /// Changes a node's stat without a transaction, to reach values that would take billions of requests.
    pub(crate) fn change_stat(&mut self, path: &str, change: impl FnOnce(&mut Node)) {
        let id = self.id_of(path);
        self.tree.store_mut().change_stat(id, None, change);
    }

    /// Returns the stat of a node that must exist.
    pub(crate) fn stat(&self, path: &str) -> Stat {
        self.tree.get(path).unwrap().stat()
    }

    /// Returns the data of a node that must exist and hold UTF-8.
    pub(crate) fn text(&self, path: &str) -> String {
        let data = self.tree.get(path).unwrap().data().unwrap();
        String::from_utf8(data.as_slice().into()).unwrap()
    }

    /// Returns whether the tree has a node at `path`.
    pub(crate) fn exists(&self, path: &str) -> bool {
        self.tree.get(path).is_some()
    }
}

/// Returns a create of a persistent node with the data "x" and the open ACL.
pub(crate) fn create(path: &str) -> Request<'_> {
    create_with(path, mode::PERSISTENT)
}

/// Like [`create`], with the create mode `flags`.
pub(crate) fn create_with(path: &str, flags: i32) -> Request<'_> {
    create_as(CreateKind::Create, path, flags, NO_TTL)
}

/// Like [`create`], with any opcode, create mode and TTL.
pub(crate) fn create_as(kind: CreateKind, path: &str, flags: i32, ttl: i64) -> Request<'_> {
    let acl = Some(Vec::from([OPEN]));
    Request::Create(Create {
        kind,
        path: Some(path),
        data: Some(b"x"),
        acl,
        flags,
        ttl,
    })
}

/// Like [`create`], with other data.
pub(crate) fn create_data<'a>(path: &'a str, data: Option<&'a [u8]>) -> Request<'a> {
    let acl = Some(Vec::from([OPEN]));
    Request::Create(Create {
        kind: CreateKind::Create,
        path: Some(path),
        data,
        acl,
        flags: mode::PERSISTENT,
        ttl: NO_TTL,
    })
}

/// Returns a create of a persistent node with null data and this ACL.
pub(crate) fn create_acl<'a>(path: &'a str, acl: &[AclEntry<'a>]) -> Request<'a> {
    let acl = Some(acl.into());
    Request::Create(Create {
        kind: CreateKind::Create,
        path: Some(path),
        data: None,
        acl,
        flags: mode::PERSISTENT,
        ttl: NO_TTL,
    })
}

/// Returns a delete that expects `version`.
pub(crate) fn delete(path: &str, version: i32) -> Request<'_> {
    Request::Delete {
        path: Some(path),
        version,
    }
}

/// Returns a setData that expects `version`.
pub(crate) fn set<'a>(path: &'a str, data: &'a str, version: i32) -> Request<'a> {
    Request::SetData {
        path: Some(path),
        data: Some(data.as_bytes()),
        version,
    }
}

/// Returns a multi's check that the node has `version`.
pub(crate) fn check(path: &str, version: i32) -> Request<'_> {
    Request::Check {
        path: Some(path),
        version,
    }
}

/// Returns a setACL that expects the aversion `version`.
pub(crate) fn set_acl<'a>(path: &'a str, acl: &[AclEntry<'a>], version: i32) -> Request<'a> {
    Request::SetAcl {
        path: Some(path),
        acl: Some(acl.into()),
        version,
    }
}

/// Returns a setData of null data, for any version.
pub(crate) fn set_null(path: &str) -> Request<'_> {
    Request::SetData {
        path: Some(path),
        data: None,
        version: ANY_VERSION,
    }
}

/// Returns a multi of `requests`.
pub(crate) fn multi<const N: usize>(requests: [Request<'_>; N]) -> Request<'_> {
    Request::Multi(requests.into())
}

/// Returns a requested ACL entry without nulls.
pub(crate) const fn acl_entry<'a>(perms: i32, scheme: &'a str, id: &'a str) -> AclEntry<'a> {
    AclEntry {
        perms,
        scheme: Some(scheme),
        id: Some(id),
    }
}
