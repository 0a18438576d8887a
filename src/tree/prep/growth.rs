//! Rejects writes that would grow the tree beyond its memory limit.
//!
//! Invariant: the tree's memory plus the pending growth is the memory after all prepared transactions, or more: a new ACL
//! list counts once for each pending use, and one that is freed counts until then.

use alloc::collections::VecDeque;

use ids::Zxid;
use probe::Probe;

use crate::acl::AclList;
use crate::owner::Owner;
use crate::tree::Tree;
use crate::{memory, path};

/// The limit divided by this is the reserve, which keeps locks and elections working. Ephemerals may use it, containers because
/// they are the parents of locks, and setACL because it can stop a leak.
const RESERVE_DIVISOR: u64 = 10;

/// How the prepared transactions change the tree's memory, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// The unapplied transactions that change the memory, and the sum of their changes.
    pending: VecDeque<(Zxid, i64)>,
    pending_bytes: i64,
    /// The change by the request that is being prepared, and the part of it that may not use the reserve.
    request_bytes: i64,
    ordinary_bytes: i64,
}

impl Growth {
    /// Counts a change of the length of a node's data. `None` means that the node does not exist.
    pub(crate) fn resize(&mut self, tree: &Tree, path: &str, owner: i64, before: Option<usize>, after: Option<usize>) {
        if before != after {
            let name_len = path::split(path).1.len();
            let bytes = |len: Option<usize>| len.map_or(0, |len| memory::of_node_with(name_len, len).cast_signed());
            self.add(bytes(after) - bytes(before), uses_reserve(tree, owner));
        }
    }

    /// Counts an ACL list, unless the tree has it.
    pub(crate) fn use_acl(&mut self, tree: &Tree, list: &AclList, uses_reserve: bool) {
        if !tree.acls.is_open(list) && !tree.acls.is_used(list) {
            self.add(memory::of_acl(list).cast_signed(), uses_reserve);
        }
    }

    /// Returns the growth by the request so far.
    pub(crate) fn of_request(&self) -> i64 {
        self.request_bytes
    }

    /// Returns whether the request keeps the limit, or does not grow the tree.
    pub(crate) fn fits(&mut self, tree: &Tree, limit_bytes: Option<u64>) -> bool {
        let Some(limit_bytes) = limit_bytes.filter(|_| self.request_bytes > 0) else {
            return true;
        };
        self.expire(tree.last_zxid());
        let reserve_bytes = if self.ordinary_bytes > 0 {
            0
        } else {
            limit_bytes / RESERVE_DIVISOR
        };
        let after_bytes = tree
            .memory_bytes()
            .saturating_add_signed(self.pending_bytes + self.request_bytes);
        if after_bytes > limit_bytes {
            Probe::DataLimitReserveUsed.reach_if(after_bytes - limit_bytes <= reserve_bytes);
        }
        after_bytes <= limit_bytes + reserve_bytes
    }

    /// Counts the request as pending.
    pub(crate) fn commit(&mut self, zxid: Zxid) {
        if self.request_bytes != 0 {
            self.pending.push_back((zxid, self.request_bytes));
            self.pending_bytes += self.request_bytes;
        }
        self.forget_request();
    }

    pub(crate) fn forget_request(&mut self) {
        self.request_bytes = 0;
        self.ordinary_bytes = 0;
    }

    /// Drops the transactions up to `applied`, which the tree now counts.
    pub(crate) fn expire(&mut self, applied: Zxid) {
        while let Some((_, bytes)) = self.pending.pop_front_if(|(zxid, _)| *zxid <= applied) {
            self.pending_bytes -= bytes;
        }
    }

    fn add(&mut self, bytes: i64, uses_reserve: bool) {
        self.request_bytes += bytes;
        self.ordinary_bytes += if uses_reserve { 0 } else { bytes };
    }
}

/// Returns whether a node with this owner field may use the reserve.
pub(crate) fn uses_reserve(tree: &Tree, owner: i64) -> bool {
    matches!(
        tree.options().owners.classify(owner),
        Owner::Session(_) | Owner::Container
    )
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use std::format;

    use crate::acl::AclEntry;
    use crate::code::Code;
    use crate::fixture::{
        OPEN, READ_ONLY, Server, check, create, create_acl, create_as, create_data, create_with, delete, set, set_acl,
    };
    use crate::request::{CreateKind, Request};
    use crate::txn::TxnOp;

    /// The memory of a node with a short name and value.
    const SMALL: u64 = 144;
    const REJECTED: TxnOp = TxnOp::Error(-1);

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
        server.fails(&set("/a", &"x".repeat(100), -1), Code::SystemError);
        server.ok(&set("/a", "y", 0));
        server.ok(&set("/large", "", -1));
        server.ok(&delete("/a", -1));
        server.ok(&Request::CreateSession { timeout_ms: 1000 });
        server.tree.check();
    }

    #[test]
    fn prepared_writes_count_once() {
        let mut server = with_room(2 * SMALL);
        let requests = [
            create("/b"),
            create("/c"),
            create("/d"),
            delete("/b", -1),
            create("/d"),
            create("/e"),
        ];
        let txns = requests.map(|request| server.prepare(&request));
        assert_eq!(
            txns.each_ref().map(|txn| txn.op == REJECTED),
            [false, false, true, false, false, true]
        );
        for txn in txns {
            _ = server.apply(txn);
        }
        assert_eq!(Some(server.tree.memory_bytes()), server.settings.data_limit_bytes);
        server.ok(&delete("/c", -1));
        server.ok(&create("/e"));
    }

    #[test]
    fn a_multi_is_judged_by_its_net_effect() {
        let mut server = with_room(0);
        server.ok(&Request::Multi(Vec::from([create("/b"), delete("/a", -1)])));
        let txn = server.prepare(&Request::Multi(Vec::from([
            check("/b", -1),
            create("/c"),
            check("/b", -1),
        ])));
        let TxnOp::Multi(ops) = &txn.op else { panic!("{txn:?}") };
        assert_eq!(ops[1..], [REJECTED, TxnOp::Error(Code::RuntimeInconsistency.to_i32())]);
        server.apply(txn);
        assert!(server.exists("/b") && !server.exists("/c"));
        server.prepare(&Request::Multi(Vec::from([
            delete("/large", -1),
            check("/missing", -1),
        ])));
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
        server.ok(&create_as(CreateKind::Container, "/lock", 4, -1));
        server.ok(&set_acl("/a", &[READ_ONLY, OPEN], -1));
        assert!((0..100).any(|_| server.code(&create_with("/lock/l", 3)) == -1));
        assert!((limit * 11 / 10 - SMALL..=limit * 11 / 10).contains(&server.tree.memory_bytes()));
        assert_eq!(server.tree.memory_bytes_without_reserve(), ordinary);
    }

    #[test]
    fn a_session_has_a_limit_on_ephemerals_in_which_long_paths_count_more() {
        let mut server = Server::new();
        server.settings.ephemerals_max = 4;
        server.ok(&create_with("/e", 3));
        server.ok(&create_with("/e", 3));
        let long = format!("/{:0200}", 0);
        server.fails(&create_with(&format!("/{:0300}", 0), 1), Code::QuotaExceeded);
        server.ok(&create_with(&long, 1));
        server.fails(&create_with("/e", 3), Code::QuotaExceeded);
        server.ok(&delete(&long, -1));
        server.ok(&create_with("/e", 3));
        server.ok(&create_with("/last", 1));
        server.fails(&create_with("/e", 3), Code::QuotaExceeded);
        server.ok(&create("/persistent"));
        server.ok(&delete("/last", -1));
        server.ok(&create_with("/e", 3));
    }

    #[test]
    fn acl_lists_count_while_they_are_used() {
        let mut server = with_room(2_000);
        let before = server.tree.memory_bytes();
        let ids = ["a", "b"].map(|user| format!("{user}:{:01000}", 0));
        let [first, second] = ids.each_ref().map(|id| {
            [AclEntry {
                perms: 31,
                scheme: Some("digest"),
                id: Some(id),
            }]
        });
        server.ok(&create_acl("/b", &first));
        server.fails(&create_acl("/c", &second), Code::SystemError);
        server.ok(&create_acl("/c", &first));
        server.ok(&Request::Multi(Vec::from([delete("/b", -1), delete("/c", -1)])));
        assert_eq!(server.tree.memory_bytes(), before);
    }
}
