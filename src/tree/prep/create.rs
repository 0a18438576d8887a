//! Prepares the four create operations: derives the node's kind from opcode, flags and TTL, and checks the request.
//!
//! The checks run in ZooKeeper's order (`PrepRequestProcessor.pRequest2TxnCreate`). Outside a multi the opcode decides
//! the node's kind; inside one, the flags do.
//!
//! Unlike ZooKeeper, which crashes permanently on it, createTTL without a TTL mode is rejected.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt::Write;

use probe::Probe;

use crate::acl::{AclList, perms};
use crate::code::Code;
use crate::digest;
use crate::node_hashes::NodeHashes;
use crate::overlay::{NodeState, PendingAcl};
use crate::owner::{self, Owner};
use crate::path;
use crate::prep::node::PreparedNode;
use crate::prep::{Prep, PrepContext, growth};
use crate::request::{Create, CreateKind};
use crate::tree::Tree;
use crate::txn::{CreateTxn, TxnOp, data_for_txn};

/// The decoded create flags (ZooKeeper's `CreateMode`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CreateFlags {
    ephemeral: bool,
    sequential: bool,
    container: bool,
    ttl: bool,
}

impl CreateFlags {
    fn from_flags(flags: i32) -> Option<CreateFlags> {
        if !(0..=6).contains(&flags) {
            return None;
        }
        Some(CreateFlags {
            ephemeral: matches!(flags, 1 | 3),
            sequential: matches!(flags, 2 | 3 | 6),
            container: flags == 4,
            ttl: matches!(flags, 5 | 6),
        })
    }
}

/// Returns the kind and TTL of a create inside a multi, or `None` if ZooKeeper would fail to decode the whole multi.
/// Only opcode 21 decodes with unknown flags, and then fails as an ordinary operation.
pub(crate) fn effective_kind_in_multi(create: &Create<'_>) -> Option<(CreateKind, i64)> {
    let mode = match CreateFlags::from_flags(create.flags) {
        None if create.kind == CreateKind::Ttl => return Some((CreateKind::Create, -1)),
        mode => mode?,
    };
    match create.kind {
        CreateKind::Ttl if mode.ttl => Some((CreateKind::Ttl, create.ttl)),
        _ if mode.ttl => None,
        _ if mode.container => Some((CreateKind::Container, -1)),
        CreateKind::Ttl => Some((CreateKind::Create, -1)),
        kind => Some((kind, -1)),
    }
}

impl Prep {
    pub(crate) fn create(&mut self, tree: &Tree, cx: &PrepContext<'_>, create: &Create<'_>) -> Result<TxnOp, Code> {
        let mode = check_mode(tree, create)?;
        if mode.ephemeral {
            cx.standing.check_global()?
        } else {
            cx.standing.check()?
        }
        let requested_path = create.path.ok_or(Code::MarshallingError)?;
        let parent_path = path::parent_of_unchecked(requested_path).map_err(|_| Code::BadArguments)?;
        let acl = cx
            .settings
            .schemes
            .fix_up(tree, create.acl.as_deref(), cx.identities, &mut self.expansion_left)?;
        let parent = self.lookup(tree, parent_path).ok_or(Code::NoNode)?;
        cx.allow(tree, &parent.state, perms::CREATE)?;
        let final_path = final_path(requested_path, mode, parent.state.next_child);
        path::validate(&final_path).map_err(|_| Code::BadArguments)?;
        let hash = tree.hash_of(&final_path);
        if self.overlay.exists(tree, &final_path, hash) {
            return Err(Code::NodeExists);
        }
        if let Owner::Session(_) = tree.options().owners.classify(parent.state.stat.ephemeral_owner) {
            return Err(Code::NoChildrenForEphemerals);
        }
        let weight = || tree.weighted_ephemerals_of(cx.session) + crate::tree::ephemeral_weight(&final_path);
        if mode.ephemeral && weight() > cx.settings.ephemerals_max {
            Probe::EphemeralLimitRejectsCreate.reach();
            return Err(Code::QuotaExceeded);
        }
        let data_len = create.data.map_or(0, <[u8]>::len);
        if cx.settings.enforce_quota {
            tree.quota_check(&final_path, data_len as i64, 1)?;
        }
        let txn = CreateTxn {
            kind: create.kind,
            data: create.data.map(|data| data_for_txn(cx.frame, data)),
            acl,
            ephemeral: create.is_ephemeral(),
            parent_cversion: parent.state.next_child.wrapping_add(1),
            ttl: create.ttl,
            path: final_path,
        };
        self.record_create(tree, cx, parent, &txn, hash);
        Ok(TxnOp::Create(txn))
    }

    /// Records a create in the overlay and the digest, exactly as applying it will.
    fn record_create(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        parent: PreparedNode<'_>,
        txn: &CreateTxn,
        hash: u64,
    ) {
        let mut after = parent.state.clone();
        after.child_count += 1;
        after.next_child = txn.parent_cversion;
        // The tree's cversion saturates at its maximum, as in ZooKeeper.
        if txn.parent_cversion > after.stat.cversion {
            after.stat.cversion = txn.parent_cversion;
            after.stat.pzxid = cx.zxid.to_wire();
        }
        let changed = parent.changed(self.record_change(tree, cx.zxid, &parent, after));
        let state = new_state(tree, cx, txn);
        let owner = state.stat.ephemeral_owner;
        self.growth.resize(tree, &txn.path, owner, None, Some(state.data_len));
        if let PendingAcl::List(list) = &state.acl {
            self.growth.use_acl(tree, list, growth::uses_reserve(tree, owner));
        }
        let content_crc = state.content_crc;
        let digest = self.record_state(tree, cx.zxid, &txn.path, hash, state);
        self.hashes = Some(NodeHashes {
            path_hash: hash,
            content_crc,
            digest,
            changed,
        });
    }
}

fn new_state(tree: &Tree, cx: &PrepContext<'_>, txn: &CreateTxn) -> NodeState {
    let has_digest = tree.options().digest && !digest::is_excluded(&txn.path);
    let data = txn.data.as_deref();
    NodeState {
        id: None,
        stat: txn.stat(tree.options().owners, cx.session, cx.zxid.to_wire(), cx.time),
        next_child: 0,
        child_count: 0,
        data_len: data.map_or(0, <[u8]>::len),
        content_crc: if has_digest {
            digest::content_crc(&txn.path, data)
        } else {
            0
        },
        digest: None,
        acl: pending_acl(tree, &txn.acl),
    }
}

/// Refers to the open list by id, which every table has, to avoid touching its reference count.
fn pending_acl(tree: &Tree, list: &AclList) -> PendingAcl {
    if tree.acls.is_open(list) {
        PendingAcl::Table(crate::acl_table::OPEN)
    } else {
        PendingAcl::List(list.clone())
    }
}

/// Validates the flags and TTL, and that extended types are enabled if needed.
fn check_mode(tree: &Tree, create: &Create<'_>) -> Result<CreateFlags, Code> {
    let mode = CreateFlags::from_flags(create.flags).ok_or(Code::BadArguments)?;
    if mode.ttl && !tree.options().owners.extended_types {
        return Err(Code::Unimplemented);
    }
    let is_ttl_right = if mode.ttl {
        (1..=owner::TTL_MAX_MS).contains(&create.ttl)
    } else {
        create.ttl < 0
    };
    let is_kind_right = (create.kind == CreateKind::Ttl) == mode.ttl;
    if is_ttl_right && is_kind_right {
        Ok(mode)
    } else {
        Err(Code::BadArguments)
    }
}

/// Returns the requested path, with the parent's counter appended if the node is sequential.
fn final_path(requested_path: &str, mode: CreateFlags, next_child: i32) -> Box<str> {
    if !mode.sequential {
        return requested_path.into();
    }
    let mut path = String::with_capacity(requested_path.len() + SUFFIX_LEN_MAX);
    path.push_str(requested_path);
    write!(path, "{next_child:010}").expect("writing to a String cannot fail");
    path.into_boxed_str()
}

/// The longest sequential suffix: a sign and ten digits.
const SUFFIX_LEN_MAX: usize = 11;
