//! The pure part of a server, driven directly: prep, apply and watches, without the wire protocol, the log or sockets.
//!
//! Each request passes through `Prep::prepare`, `Tree::apply` and `Watches::fire`. Every request must succeed, so no
//! measurement includes a failure.

use ids::{SessionId, Xid, Zxid};
use proto::record::ANY_VERSION;
use tree::acl::AclEntry;
use tree::effects::Effects;
use tree::prep::{Prep, PrepContext, PrepSettings};
use tree::request::{Create, CreateKind, Request};
use tree::session::SessionState;
use tree::tree::{Tree, TreeOptions};
use tree::watch::Watches;

/// The wall-clock time of every transaction.
const TIME: i64 = 1_700_000_000_000;
/// The hash seeds. They are fixed, so that runs are comparable.
const TREE_SEED: u64 = 7;
const WATCHES_SEED: u64 = 9;
/// The ACL entry that grants all permissions to all clients.
const OPEN: AclEntry<'static> = AclEntry {
    perms: 31,
    scheme: Some("world"),
    id: Some("anyone"),
};

/// A tree with the state needed to run requests against it.
#[derive(Debug)]
pub struct Machine {
    /// The tree.
    pub tree: Tree,
    /// The registered watches.
    pub watches: Watches,
    /// The number of notifications so far.
    pub notifications: u64,
    prep: Prep,
    settings: PrepSettings,
    effects: Effects,
    zxid: Zxid,
}

impl Machine {
    /// Creates a machine with an empty tree.
    pub fn new() -> Self {
        Self {
            tree: Tree::new(TREE_SEED, TreeOptions::default()),
            watches: Watches::new(WATCHES_SEED),
            notifications: 0,
            prep: Prep::new(),
            settings: PrepSettings::default(),
            effects: Effects::new(),
            zxid: Zxid::from_u64(0),
        }
    }

    /// Prepares and applies a request, then fires its watches.
    ///
    /// # Panics
    /// Panics if the request fails.
    pub fn run(&mut self, request: &Request<'_>) {
        self.zxid = self.zxid.next().expect("a bench does not use up an epoch");
        let context = PrepContext {
            session: SessionId::new(1),
            session_state: SessionState::Open,
            cxid: Xid::new(1),
            zxid: self.zxid,
            time: TIME,
            identities: &[],
            frame: None,
            settings: &self.settings,
        };
        let txn = self.prep.prepare(&self.tree, &context, request);
        let code = self.tree.apply(&txn, &mut self.effects).header_code();
        assert_eq!(code, 0, "{request:?}");
        for change in self.effects.changes() {
            self.watches.fire(&change, |_| self.notifications += 1);
        }
        self.effects.clear();
        self.prep.applied(txn.zxid);
    }

    /// Creates a persistent znode.
    pub fn create(&mut self, path: &str, data: &[u8]) {
        let create = Create {
            kind: CreateKind::Create,
            path: Some(path),
            data: Some(data),
            acl: Some(vec![OPEN]),
            flags: 0,
            ttl: -1,
        };
        self.run(&Request::Create(create));
    }

    /// Replaces a znode's data.
    pub fn set(&mut self, path: &str, data: &[u8]) {
        self.run(&Request::SetData {
            path: Some(path),
            data: Some(data),
            version: ANY_VERSION,
        });
    }

    /// Deletes a leaf.
    pub fn delete(&mut self, path: &str) {
        self.run(&Request::Delete {
            path: Some(path),
            version: ANY_VERSION,
        });
    }

    /// Returns the length of a znode's data, and reads its Stat as a reply would.
    ///
    /// # Panics
    /// Panics if the znode does not exist.
    pub fn read(&self, path: &str) -> usize {
        let node = self.tree.get(path).expect("the benchmark created the znode");
        std::hint::black_box(node.stat());
        node.data().map_or(0, |data| data.as_slice().len())
    }
}

impl Default for Machine {
    fn default() -> Self {
        Self::new()
    }
}
