//! Rejects writes that would grow the tree beyond its memory limit.
//!
//! Invariant: the tree's memory plus the pending growth is at least the memory after all prepared transactions. It can
//! be more, because a new ACL list counts once for each pending use, and a list that will be freed counts until its
//! last user is gone from the tree.

use alloc::collections::VecDeque;

use ids::Zxid;
use probe::Probe;

use crate::acl::AclList;
use crate::owner::Owner;
use crate::tree::Tree;
use crate::{memory, path};

/// The *reserve* is extra memory above the limit, and its size is the limit divided by this number. It keeps locks and
/// elections working in a full tree.
///
/// Three kinds of write may use the reserve: those to ephemerals, those to containers, which are the parents of locks,
/// and setACL, with which an operator can stop a client that leaks nodes.
const RESERVE_DIVISOR: u64 = 10;

/// The memory that a write may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// The memory up to the limit.
    Ordinary,
    /// Also the reserve above the limit.
    Reserve,
}

impl Pool {
    /// Returns the pool of a node with this owner field.
    pub(super) fn of_owner(tree: &Tree, owner: i64) -> Pool {
        match tree.options().owners.classify(owner) {
            Owner::Session(_) | Owner::Container => Pool::Reserve,
            Owner::None | Owner::Ttl(_) => Pool::Ordinary,
        }
    }
}

/// How one transaction changes the tree's memory.
#[derive(Debug)]
struct TxnGrowth {
    zxid: Zxid,
    bytes: i64,
}

/// How the prepared transactions change the tree's memory, in bytes.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// The unapplied transactions that change the memory, oldest first.
    pending: VecDeque<TxnGrowth>,
    /// The sum of the changes in `pending`.
    pending_bytes: i64,
    /// The change by the request that is being prepared.
    request_bytes: i64,
    /// The part of `request_bytes` that may not use the reserve.
    ordinary_bytes: i64,
}

impl Growth {
    /// Records the memory change of a node whose data length goes from `before` to `after`. `before` is `None` for a
    /// create, and `after` is `None` for a delete. `owner` is the node's owner field, which decides whether the node
    /// may use the reserve.
    pub(super) fn resize(&mut self, tree: &Tree, path: &str, owner: i64, before: Option<usize>, after: Option<usize>) {
        if before != after {
            let (_, name) = path::split(path);
            let added_bytes = node_bytes(name, after) - node_bytes(name, before);
            self.add(added_bytes, Pool::of_owner(tree, owner));
        }
    }

    /// Adds the memory of an ACL list to the request's growth, unless a node in the tree already uses that list.
    pub(super) fn use_acl(&mut self, tree: &Tree, list: &AclList, pool: Pool) {
        let acls = tree.store().acls();
        if !acls.is_open(list) && !acls.is_used(list) {
            self.add(memory::of_acl(list).cast_signed(), pool);
        }
    }

    /// Returns the growth by the request so far.
    pub(super) fn of_request(&self) -> i64 {
        self.request_bytes
    }

    /// Returns whether the request may proceed: either it does not grow the tree, or the tree stays within
    /// `limit_bytes` after this and all pending transactions. A request whose ordinary nodes do not grow may also use
    /// the reserve. `None` means that there is no limit.
    pub(super) fn fits(&mut self, tree: &Tree, limit_bytes: Option<u64>) -> bool {
        let Some(limit_bytes) = limit_bytes else {
            return true;
        };
        if self.request_bytes <= 0 {
            return true;
        }

        self.expire(tree.last_zxid());
        let may_use_reserve = self.ordinary_bytes <= 0;
        let reserve_bytes = if may_use_reserve {
            limit_bytes / RESERVE_DIVISOR
        } else {
            0
        };
        let growth_bytes = self.pending_bytes + self.request_bytes;
        let after_bytes = tree.memory_bytes().saturating_add_signed(growth_bytes);

        if after_bytes > limit_bytes {
            Probe::DataLimitReserveUsed.reach_if(after_bytes - limit_bytes <= reserve_bytes);
        }
        after_bytes <= limit_bytes + reserve_bytes
    }

    /// Counts the request as pending.
    pub(super) fn commit(&mut self, zxid: Zxid) {
        if self.request_bytes != 0 {
            self.pending.push_back(TxnGrowth {
                zxid,
                bytes: self.request_bytes,
            });
            self.pending_bytes += self.request_bytes;
        }
        self.forget_request();
    }

    /// Discards the growth of the request that is being prepared.
    pub(super) fn forget_request(&mut self) {
        self.request_bytes = 0;
        self.ordinary_bytes = 0;
    }

    /// Drops the transactions up to `applied`, which the tree now counts.
    pub(super) fn expire(&mut self, applied: Zxid) {
        while let Some(txn) = self.pending.pop_front_if(|txn| txn.zxid <= applied) {
            self.pending_bytes -= txn.bytes;
        }
    }

    fn add(&mut self, bytes: i64, pool: Pool) {
        self.request_bytes += bytes;
        if pool == Pool::Ordinary {
            self.ordinary_bytes += bytes;
        }
    }
}

/// Returns the memory of a node with `data_len` bytes of data, or 0 if it does not exist.
fn node_bytes(name: &str, data_len: Option<usize>) -> i64 {
    match data_len {
        Some(data_len) => memory::of_node_with(name.len(), data_len).cast_signed(),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::format;
    use std::vec::Vec;

    use crate::acl::perms;
    use crate::code::Code;
    use crate::fixture::{
        OPEN, READ_ONLY, Server, acl_entry, check, create, create_acl, create_as, create_data, create_with, delete,
        multi, set, set_acl,
    };
    use crate::request::{ANY_VERSION, CreateKind, NO_TTL, Request, mode};
    use crate::txn::TxnOp;

    /// The memory of a node with a short name and value.
    const SMALL_NODE_BYTES: u64 = 144;
    const REJECTED: TxnOp = TxnOp::Error(Code::SystemError.to_i32());

    /// Returns a server with `/a` and `/large`, and `room` bytes left.
    fn with_room(room: u64) -> Server {
        let mut server = Server::new();
        server.ok(&create("/a"));
        server.ok(&create_data("/large", Some(&[0; 10_000])));
        server.settings.data_limit_bytes = Some(server.tree.memory_bytes() + room);
        server
    }

    #[test]
    fn only_writes_that_grow_the_tree_fail() {
        let mut server = with_room(0);
        server.settings.data_limit_bytes = Some(1);
        server.fails(&create("/b"), Code::SystemError);
        server.fails(&create("/a"), Code::NodeExists);
        server.fails(&set("/a", &"x".repeat(100), ANY_VERSION), Code::SystemError);

        server.ok(&set("/a", "y", 0));
        server.ok(&set("/large", "", ANY_VERSION));
        server.ok(&delete("/a", ANY_VERSION));
        server.ok(&Request::CreateSession {
            timeout_ms: 1000,
            password_hash: None,
        });
        server.tree.check();
    }

    #[test]
    fn prepared_writes_count_once() {
        let mut server = with_room(2 * SMALL_NODE_BYTES);
        let requests = [
            create("/b"),
            create("/c"),
            create("/d"),
            delete("/b", ANY_VERSION),
            create("/d"),
            create("/e"),
        ];
        let txns = requests.map(|request| server.prepare(&request));

        let rejected: Vec<usize> = (0..txns.len()).filter(|&index| txns[index].op == REJECTED).collect();
        assert_eq!(rejected, [2, 5], "the first create of /d, and the create of /e");

        for txn in txns {
            server.apply(txn);
        }
        assert_eq!(Some(server.tree.memory_bytes()), server.settings.data_limit_bytes);

        server.ok(&delete("/c", ANY_VERSION));
        server.ok(&create("/e"));
    }

    #[test]
    fn a_multi_is_judged_by_its_net_effect() {
        let mut server = with_room(0);
        server.ok(&multi([create("/b"), delete("/a", ANY_VERSION)]));
        let txn = server.prepare(&multi([
            check("/b", ANY_VERSION),
            create("/c"),
            check("/b", ANY_VERSION),
        ]));
        let TxnOp::Multi(ops) = &txn.op else { panic!("{txn:?}") };

        assert_eq!(ops[1..], [REJECTED, TxnOp::Error(Code::RuntimeInconsistency.to_i32())]);
        server.apply(txn);
        assert!(server.exists("/b"));
        assert!(!server.exists("/c"));

        server.prepare(&multi([delete("/large", ANY_VERSION), check("/missing", ANY_VERSION)]));
        assert_eq!(
            server.prepare(&create("/c")).op,
            REJECTED,
            "a failed multi frees nothing"
        );
    }

    #[test]
    fn locks_and_acls_may_use_the_reserve() {
        let mut server = with_room(0);
        let limit = server.tree.memory_bytes();
        let ordinary = server.tree.memory_bytes_without_reserve();
        server.ok(&create_as(CreateKind::Container, "/lock", mode::CONTAINER, NO_TTL));
        server.ok(&set_acl("/a", &[READ_ONLY, OPEN], ANY_VERSION));
        let lock = create_with("/lock/l", mode::EPHEMERAL_SEQUENTIAL);
        let is_exhausted = (0..100).any(|_| server.code(&lock) == Code::SystemError);

        let limit_with_reserve = limit + limit / super::RESERVE_DIVISOR;
        let almost_full = limit_with_reserve - SMALL_NODE_BYTES..=limit_with_reserve;
        assert!(is_exhausted);
        assert!(almost_full.contains(&server.tree.memory_bytes()));
        assert_eq!(server.tree.memory_bytes_without_reserve(), ordinary);
    }

    #[test]
    fn a_session_has_a_limit_on_ephemerals_in_which_long_paths_count_more() {
        let mut server = Server::new();
        server.settings.ephemerals_max = 4;
        server.ok(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL));
        server.ok(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL));

        // These paths count as two and as three ephemerals.
        let long = format!("/{}", "0".repeat(200));
        let longer = format!("/{}", "0".repeat(300));
        server.fails(&create_with(&longer, mode::EPHEMERAL), Code::QuotaExceeded);

        server.ok(&create_with(&long, mode::EPHEMERAL));
        server.fails(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL), Code::QuotaExceeded);

        server.ok(&delete(&long, ANY_VERSION));
        server.ok(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL));
        server.ok(&create_with("/last", mode::EPHEMERAL));
        server.fails(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL), Code::QuotaExceeded);

        server.ok(&create("/persistent"));
        server.ok(&delete("/last", ANY_VERSION));
        server.ok(&create_with("/e", mode::EPHEMERAL_SEQUENTIAL));
    }

    #[test]
    fn acl_lists_count_while_they_are_used() {
        // There is room for two small nodes and one of the long lists below, but not for both lists.
        let mut server = with_room(2_000);
        let before = server.tree.memory_bytes();
        let long_hash = "0".repeat(1000);
        let first_id = format!("a:{long_hash}");
        let second_id = format!("b:{long_hash}");
        let first = [acl_entry(perms::ALL, "digest", &first_id)];
        let second = [acl_entry(perms::ALL, "digest", &second_id)];

        server.ok(&create_acl("/b", &first));
        server.fails(&create_acl("/c", &second), Code::SystemError);
        server.ok(&create_acl("/c", &first));
        server.ok(&multi([delete("/b", ANY_VERSION), delete("/c", ANY_VERSION)]));
        assert_eq!(server.tree.memory_bytes(), before);
    }
}
