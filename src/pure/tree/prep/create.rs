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

use super::pending::PendingState;
use super::{EXPANSION_PER_CREATE_BYTES, PrepContext};
use crate::acl::perms;
use crate::code::Code;
use crate::owner::{self, Owner};
use crate::path;
use crate::quota::usage::Usage;
use crate::request::{Create, CreateKind, NO_TTL, mode};
use crate::store::owned::ephemeral_weight;
use crate::tree::Tree;
use crate::txn::{CreateTxn, TxnOp, data_for_txn};

/// The longest sequential suffix: a sign and ten digits.
const SUFFIX_LEN_MAX: usize = 11;

/// The decoded create flags (ZooKeeper's `CreateMode`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CreateFlags {
    ephemeral: bool,
    sequential: bool,
    container: bool,
    ttl: bool,
}

impl CreateFlags {
    /// Decodes a create mode. Returns `None` if it is unknown.
    fn from_wire(flags: i32) -> Option<CreateFlags> {
        if !mode::ALL.contains(&flags) {
            return None;
        }
        Some(CreateFlags {
            ephemeral: mode::is_ephemeral(flags),
            sequential: mode::is_sequential(flags),
            container: flags == mode::CONTAINER,
            ttl: matches!(flags, mode::TTL | mode::TTL_SEQUENTIAL),
        })
    }
}

/// Checks a create, records it in `pending`, and returns its operation.
pub(super) fn create(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    create: &Create<'_>,
) -> Result<TxnOp, Code> {
    let flags = check_flags(tree, create)?;
    if flags.ephemeral {
        cx.session_state.check_global()?;
    } else {
        cx.session_state.check()?;
    }

    let requested_path = create.path.ok_or(Code::MarshallingError)?;
    let parent_path = path::parent_of_unchecked(requested_path).map_err(|_| Code::BadArguments)?;
    let acl = pending.fix_up_acl(tree, cx, create.acl.as_deref())?;
    let parent = pending.lookup(tree, parent_path).ok_or(Code::NoNode)?;
    cx.check_permission(tree, &parent.state, perms::CREATE)?;

    let final_path = final_path(requested_path, flags, parent.state.next_child);
    path::validate(&final_path).map_err(|_| Code::BadArguments)?;
    cx.check_quota_target(pending, tree, &final_path)?;
    let hash = tree.store().nodes().hash_of(&final_path);
    if pending.overlay().exists(tree, &final_path, hash) {
        return Err(Code::NodeExists);
    }
    if let Owner::Session(_) = tree.options().owners.classify(parent.state.stat.ephemeral_owner) {
        return Err(Code::NoChildrenForEphemerals);
    }

    if flags.ephemeral {
        check_ephemeral_limit(tree, cx, &final_path)?;
    }
    let data_len = create.data.map_or(0, <[u8]>::len);
    pending.usage().check(tree, &final_path, Usage::of_create(data_len))?;

    let txn = CreateTxn {
        kind: create.kind,
        data: create.data.map(|data| data_for_txn(cx.frame, data)),
        acl,
        ephemeral: create.is_ephemeral(),
        parent_cversion: parent.state.next_child.wrapping_add(1),
        ttl: create.ttl,
        path: final_path,
    };
    pending.record_create(tree, cx, &parent, &txn, hash);
    Ok(TxnOp::Create(txn))
}

/// Returns the kind of a create inside a multi, or `None` if ZooKeeper would fail to decode the whole multi.
pub(super) fn kind_in_multi(create: &Create<'_>) -> Option<CreateKind> {
    let Some(flags) = CreateFlags::from_wire(create.flags) else {
        // Only createTTL decodes with unknown flags, and then fails as an ordinary operation.
        return (create.kind == CreateKind::Ttl).then_some(CreateKind::Create);
    };

    match create.kind {
        CreateKind::Ttl if flags.ttl => Some(CreateKind::Ttl),
        _ if flags.ttl => None,
        _ if flags.container => Some(CreateKind::Container),
        CreateKind::Ttl => Some(CreateKind::Create),
        kind => Some(kind),
    }
}

/// Prepares a create inside a multi, where its flags decide the kind of node.
pub(super) fn create_in_multi(
    pending: &mut PendingState,
    tree: &Tree,
    cx: &PrepContext<'_>,
    request: &Create<'_>,
) -> Result<TxnOp, Code> {
    let mut effective = request.clone();
    effective.kind = kind_in_multi(request).ok_or(Code::MarshallingError)?;
    if effective.kind != CreateKind::Ttl {
        effective.ttl = NO_TTL;
    }
    if effective.kind == CreateKind::Create2 && cx.settings.create2_in_multi_as_create {
        effective.kind = CreateKind::Create;
    }

    pending.allow_expansion(EXPANSION_PER_CREATE_BYTES);
    create(pending, tree, cx, &effective)
}

/// Checks that the session may have one more ephemeral, at `path`.
fn check_ephemeral_limit(tree: &Tree, cx: &PrepContext<'_>, path: &str) -> Result<(), Code> {
    let weight = tree.weighted_ephemerals_of(cx.session) + ephemeral_weight(path);
    if weight > cx.settings.ephemerals_max {
        Probe::EphemeralLimitRejectsCreate.reach();
        return Err(Code::QuotaExceeded);
    }
    Ok(())
}

/// Validates the flags and TTL, and that extended types are enabled if needed.
fn check_flags(tree: &Tree, create: &Create<'_>) -> Result<CreateFlags, Code> {
    let flags = CreateFlags::from_wire(create.flags).ok_or(Code::BadArguments)?;
    if flags.ttl && !tree.options().owners.extended_types {
        return Err(Code::Unimplemented);
    }

    let is_ttl_valid = if flags.ttl {
        (1..=owner::TTL_MAX_MS).contains(&create.ttl)
    } else {
        create.ttl < 0
    };

    let is_kind_valid = (create.kind == CreateKind::Ttl) == flags.ttl;
    if is_ttl_valid && is_kind_valid {
        Ok(flags)
    } else {
        Err(Code::BadArguments)
    }
}

/// Returns the requested path, with the parent's counter appended if the node is sequential.
fn final_path(requested_path: &str, flags: CreateFlags, next_child: i32) -> Box<str> {
    if !flags.sequential {
        return requested_path.into();
    }
    let mut path = String::with_capacity(requested_path.len() + SUFFIX_LEN_MAX);
    path.push_str(requested_path);
    write!(path, "{next_child:010}").expect("writing to a String cannot fail");
    path.into_boxed_str()
}
