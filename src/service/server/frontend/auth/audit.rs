//! Audit logging of client writes. Each line includes the outcome and is written before the reply is sent.
//!
//! A write is remembered when it is forwarded to the replica. It is logged when it is committed or rejected, even if
//! its client has disconnected meanwhile. Memory is bounded by the number of writes outstanding at the replica.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use ahash::HashMap;
use bytes::Bytes;
use config::Audit;
use ids::SessionId;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use proto::record as wire;
use security::audit::{AuditBatch, AuditEvent, AuditOutcome, LastText, OWN_USER};
use security::auth::{digest_user, is_scheme};
use status::report::java_address;
use tree::acl::{AclEntry, Identity, letters};
use tree::apply::OpResult;
use tree::request::{CreateKind, Request};
use tree::txn::{Txn, TxnOp};

use crate::frontend::context::Context;
use crate::frontend::settings::FrontendSettings;
use crate::mailbox::messages::{ConnId, Write};

/// A write whose outcome is not known yet.
#[derive(Debug)]
struct PendingWrite {
    session: SessionId,
    identities: Arc<[Identity]>,
    ip: IpAddr,
    op: OpCode,
    extension: Option<KeeperOp>,
    body: Bytes,
}

/// The audit state of one frontend.
#[derive(Debug, Default)]
pub(crate) struct Auditor {
    /// The writes that were sent to the replica and have no result yet, by their connection and request id.
    pending: HashMap<(ConnId, u32), PendingWrite>,
    /// The audit lines that this turn has produced, and that are not written yet.
    pub(crate) batch: AuditBatch,
    last_ip: LastText<IpAddr>,
}

impl Auditor {
    /// Writes the lines of this turn, before its replies are sent.
    pub(crate) fn write(&mut self) {
        self.batch.write();
    }

    /// Returns the number of pending writes.
    #[cfg(test)]
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Drops all pending writes. The server has lost its leader, so their outcome will never be reported.
    pub(crate) fn forget_all(&mut self) {
        self.pending.clear();
    }

    /// Remembers a write that is forwarded to the replica.
    pub(crate) fn remember(&mut self, write: &Write, ip: IpAddr) {
        let pending = PendingWrite {
            session: write.session,
            identities: Arc::clone(&write.identities),
            ip,
            op: write.op,
            extension: write.extension,
            body: write.body.clone(),
        };
        let key = (write.reply_to.origin.conn, write.reply_to.request_id);
        self.pending.insert(key, pending);
    }

    /// Logs the outcome of a write by one of this frontend's clients. `applied` is `None` if it got no transaction.
    #[inline]
    pub(crate) fn on_result(
        &mut self,
        conn: ConnId,
        request_id: u32,
        applied: Option<(&Txn, &OpResult<'_>)>,
        settings: &FrontendSettings,
    ) {
        let Some(audit) = &settings.audit else {
            return;
        };
        let Some(write) = self.pending.remove(&(conn, request_id)) else {
            return;
        };

        let users = user_names(&write.identities, audit, settings);
        let ip = self.last_ip.get(write.ip, java_address);
        let executed = match applied {
            Some((txn, result)) if is_success(result) => Some(&txn.op),
            _ => None,
        };
        write.emit_events(executed, &mut |fields, outcome| {
            let event = AuditEvent {
                session: Some(write.session),
                user: &users,
                ip: Some(ip),
                operation: fields.operation,
                znode: fields.path,
                znode_type: fields.node_type,
                acl: fields.acl.as_deref(),
                outcome,
            };
            self.batch.add(audit, &event);
        });
    }

    /// Logs the deletion of a closing session's ephemeral nodes.
    pub(crate) fn on_session_end(&mut self, session: SessionId, context: &Context) {
        let Some(settings) = &context.settings.audit else {
            return;
        };
        let tree = context.tree.borrow();
        for path in tree.ephemerals_of(session) {
            let event = AuditEvent {
                session: Some(session),
                user: &OWN_USER,
                ip: None,
                operation: "ephemeralZNodeDeletionOnSessionCloseOrExpire",
                znode: Some(&path),
                znode_type: None,
                acl: None,
                outcome: AuditOutcome::Success,
            };
            self.batch.add(settings, &event);
        }
    }
}

/// Returns the audit log's name for the requested node type. `flags` is the number of ZooKeeper's `CreateMode`.
fn node_type(kind: CreateKind, flags: i32) -> &'static str {
    if kind == CreateKind::Container {
        return "container";
    }
    match flags {
        1 => "ephemeral",
        2 => "persistent_sequential",
        3 => "ephemeral_sequential",
        4 => "container",
        5 => "persistent_with_ttl",
        6 => "persistent_sequential_with_ttl",
        _ => "persistent",
    }
}

/// The fields of an audit line that describe the request.
struct AuditFields<'r> {
    operation: &'static str,
    path: Option<&'r str>,
    node_type: Option<&'static str>,
    acl: Option<String>,
}

impl<'r> AuditFields<'r> {
    fn new(operation: &'static str, path: Option<&'r str>) -> AuditFields<'r> {
        AuditFields {
            operation,
            path,
            node_type: None,
            acl: None,
        }
    }

    /// Returns the fields of a request, or `None` if it is not audited.
    fn of(request: &'r Request<'_>) -> Option<AuditFields<'r>> {
        let fields = match request {
            Request::Create(create) | Request::CreateIfNotExists(create) => AuditFields {
                node_type: Some(node_type(create.kind, create.flags)),
                ..AuditFields::new("create", create.path)
            },
            Request::Delete { path, .. } | Request::RemoveRecursive { path, .. } => AuditFields::new("delete", *path),
            Request::SetData { path, .. } => AuditFields::new("setData", *path),
            Request::SetAcl { path, acl, .. } => AuditFields {
                acl: Some(acl.iter().flatten().map(acl_text).collect()),
                ..AuditFields::new("setAcl", *path)
            },
            Request::Multi(_) => AuditFields::new("multiOperation", None),
            Request::Reconfig { .. } => AuditFields::new("reconfig", None),
            _ => return None,
        };
        Some(fields)
    }
}

/// The text that replaces a part of an ACL entry, as in the reply to a getACL.
const MASK: &str = "x";

/// Formats an entry without the parts that are a password's hash, or where clients put a password by mistake.
fn acl_text(entry: &AclEntry<'_>) -> String {
    let letters = letters(entry.perms);
    let scheme = entry.scheme.unwrap_or("null");
    let id = entry.id.unwrap_or("null");
    match (scheme, id.split_once(':')) {
        ("ip" | "x509", _) | ("world" | "sasl", None) => format!("{scheme}:{id}:{letters}"),
        ("digest" | "sasl", Some((user, _))) => format!("{scheme}:{user}:{MASK}:{letters}"),
        // The server ignores this id.
        ("auth", _) => format!("auth::{letters}"),
        _ if is_scheme(scheme) => format!("{scheme}:{MASK}:{letters}"),
        _ => format!("{MASK}:{MASK}:{letters}"),
    }
}

/// Returns a client's user names, separated by commas.
pub(crate) fn user_names<'i>(identities: &'i [Identity], audit: &Audit, settings: &FrontendSettings) -> Cow<'i, str> {
    let name_of = |identity: &'i Identity| match &*identity.scheme {
        "digest" if audit.lists_digests => digest_user(settings.auth.digest_algorithm, &identity.id),
        "digest" => None,
        _ => Some(settings.schemes.user_name(identity)),
    };
    let mut names = identities.iter().filter_map(name_of).filter(|name| !name.is_empty());
    let mut joined = Cow::Borrowed(names.next().unwrap_or_default());
    for name in names {
        joined.to_mut().extend([",", name]);
    }
    joined
}

impl PendingWrite {
    /// Calls `emit` for each audit event of a finished request. `executed` is `None` if it has failed.
    fn emit_events(&self, executed: Option<&TxnOp>, emit: &mut dyn FnMut(AuditFields<'_>, AuditOutcome)) {
        if let Some(op) = self.extension {
            // A ClickHouse Keeper write with one operation is executed as a multi. If it fails, the audit line names
            // that operation instead of `multiOperation`.
            let is_failed_single = op != KeeperOp::Multi && executed.is_none();
            codec::request::with_keeper_write(op, &self.body, |request| match request {
                Request::Multi(parts) if is_failed_single => emit_request(&parts[0], None, emit),
                request => emit_request(request, executed, emit),
            });
        } else if let Some(Ok(decoded)) = wire::Request::decode(self.op, &self.body)
            && let Some(request) = codec::request::to_tree(&decoded)
        {
            emit_request(&request, executed, emit);
        }
    }
}

/// Calls `emit` for each audit event of a request. `executed` is `None` if it has failed.
fn emit_request(request: &Request<'_>, executed: Option<&TxnOp>, emit: &mut dyn FnMut(AuditFields<'_>, AuditOutcome)) {
    let Some(mut fields) = AuditFields::of(request) else {
        return;
    };
    match (executed, request) {
        (None, _) => emit(fields, AuditOutcome::Failure),
        // A request that has become a check has changed nothing.
        (Some(TxnOp::Check { .. }), _) => {}
        (Some(TxnOp::Multi(ops)), Request::Multi(parts)) => emit_multi(parts, ops, emit),
        (Some(op), _) => {
            // The transaction has the actual path of a sequential node.
            if let Some(path) = op.path() {
                fields.path = Some(path);
            }
            emit(fields, AuditOutcome::Success);
        }
    }
}

/// Calls `emit` for each audit event of a successful multi, whose `parts` have become `ops`.
fn emit_multi(parts: &[Request<'_>], ops: &[TxnOp], emit: &mut dyn FnMut(AuditFields<'_>, AuditOutcome)) {
    // `parts` and `ops` do not correspond by position, because one recursive delete becomes several deletes. All
    // deletes are therefore logged from `ops` alone, and only the other operations are paired with their parts.
    let mut other_parts = parts.iter().filter(|part| !matches!(part, Request::Delete { .. }));
    for op in ops {
        if let TxnOp::Delete { path } = op {
            emit(AuditFields::new("delete", Some(path)), AuditOutcome::Success);
        } else if let Some(part) = other_parts.next() {
            emit_request(part, Some(op), emit);
        }
    }
}

fn is_success(result: &OpResult<'_>) -> bool {
    match result {
        OpResult::Error(_) => false,
        OpResult::Multi(parts) => !parts.iter().any(|part| matches!(part, OpResult::Error(_))),
        _ => true,
    }
}
