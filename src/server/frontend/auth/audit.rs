//! Audit logging of client writes. Each line includes the outcome and is written before the reply is sent.
//!
//! A write is remembered when it is forwarded to the replica. It is logged when it is committed or rejected, even if
//! its client has disconnected meanwhile. Memory is bounded by the number of writes outstanding at the replica.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use config::Audit;
use ids::SessionId;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use proto::record as wire;
use security::audit::{AuditBatch, AuditEvent, AuditOutcome, OWN_USER};
use status::report::java_address;
use tree::acl::{Identity, letters};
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
    ip: String,
    op: OpCode,
    extension: Option<KeeperOp>,
    body: Bytes,
}

/// The audit state of one frontend.
#[derive(Debug, Default)]
pub(crate) struct Auditor {
    pending: HashMap<(ConnId, u32), PendingWrite>,
    pub(crate) batch: AuditBatch,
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
        let identities = Arc::clone(&write.identities);
        let ip = java_address(ip);
        let body = write.body.clone();
        let pending = PendingWrite {
            session: write.session,
            identities,
            ip,
            op: write.op,
            extension: write.extension,
            body,
        };
        self.pending
            .insert((write.reply_to.origin.conn, write.reply_to.request_id), pending);
    }

    /// Logs the outcome of a write by one of this frontend's clients.
    #[inline]
    pub(crate) fn on_result(
        &mut self,
        request: (ConnId, u32),
        txn: Option<(&Txn, &OpResult<'_>)>,
        settings: &FrontendSettings,
    ) {
        let FrontendSettings {
            audit: Some(settings),
            schemes,
            ..
        } = settings
        else {
            return;
        };
        let Some(write) = self.pending.remove(&request) else {
            return;
        };
        let users = user_names(&write.identities, settings, schemes);
        let batch = &mut self.batch;
        write.emit_events(txn, &mut |(operation, znode, znode_type, acl), outcome| {
            let event = AuditEvent {
                session: Some(write.session),
                user: &users,
                ip: Some(&write.ip),
                operation,
                znode: znode.as_deref(),
                znode_type,
                acl: acl.as_deref(),
                outcome,
            };
            batch.add(settings, &event);
        });
    }

    /// Logs the deletion of a closing session's ephemeral nodes.
    pub(crate) fn on_session_end(&mut self, session: SessionId, context: &Context) {
        let Some(settings) = &context.settings.audit else {
            return;
        };
        let tree = context.tree.borrow();
        for path in tree.ephemerals_of(session, "") {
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

/// Returns the audit log's name for the requested node type.
fn node_type(kind: CreateKind, flags: i32) -> &'static str {
    match (kind, flags) {
        (CreateKind::Container, _) | (_, 4) => "container",
        (_, 1) => "ephemeral",
        (_, 2) => "persistent_sequential",
        (_, 3) => "ephemeral_sequential",
        (_, 5) => "persistent_with_ttl",
        (_, 6) => "persistent_sequential_with_ttl",
        _ => "persistent",
    }
}

/// The operation, path, node type and ACL of a request, as far as it has them.
type AuditFields = (&'static str, Option<String>, Option<&'static str>, Option<String>);

/// Returns the audit fields of a request, or `None` if it is not audited.
fn audit_fields(request: &Request<'_>) -> Option<AuditFields> {
    let text = |path: Option<&str>| path.map(str::to_owned);
    Some(match request {
        Request::Create(create) | Request::CreateIfNotExists(create) => (
            "create",
            text(create.path),
            Some(node_type(create.kind, create.flags)),
            None,
        ),
        Request::Delete { path, .. } | Request::RemoveRecursive { path, .. } => ("delete", text(*path), None, None),
        Request::SetData { path, .. } => ("setData", text(*path), None, None),
        Request::SetAcl { path, acl, .. } => {
            let entry = |entry: &tree::acl::AclEntry<'_>| {
                format!(
                    "{}:{}:{}",
                    entry.scheme.unwrap_or("null"),
                    entry.id.unwrap_or("null"),
                    letters(entry.perms)
                )
            };
            (
                "setAcl",
                text(*path),
                None,
                Some(acl.iter().flatten().map(entry).collect()),
            )
        }
        Request::Multi(_) => ("multiOperation", None, None, None),
        Request::Reconfig { .. } => ("reconfig", None, None, None),
        _ => return None,
    })
}

/// Returns a client's user names, separated by commas.
pub(crate) fn user_names(identities: &[Identity], settings: &Audit, schemes: &tree::scheme::Schemes) -> String {
    let names = identities
        .iter()
        .filter(|identity| settings.lists_digests || &*identity.scheme != "digest");
    let names: Vec<&str> = names
        .map(|identity| schemes.user_name(identity))
        .filter(|name| !name.is_empty())
        .collect();
    names.join(",")
}

impl PendingWrite {
    /// Calls `emit` for each audit event of a finished request. `txn` is `None` if the request produced no transaction.
    fn emit_events(&self, txn: Option<(&Txn, &OpResult<'_>)>, emit: &mut dyn FnMut(AuditFields, AuditOutcome)) {
        let done = txn.filter(|(_, result)| is_success(result)).map(|(txn, _)| &txn.op);
        if let Some(op) = self.extension {
            codec::request::with_keeper_write(op, &self.body, |request| match request {
                Request::Multi(parts) if op != KeeperOp::Multi && done.is_none() => emit_request(&parts[0], None, emit),
                request => emit_request(request, done, emit),
            });
        } else if let Some(Ok(decoded)) = wire::Request::decode(self.op, &self.body)
            && let Some(request) = codec::request::to_tree(&decoded)
        {
            emit_request(&request, done, emit);
        }
    }
}

/// Calls `emit` for each audit event of a request. `done` is `None` if it has failed.
fn emit_request(request: &Request<'_>, done: Option<&TxnOp>, emit: &mut dyn FnMut(AuditFields, AuditOutcome)) {
    let Some((operation, path, node_type, acl)) = audit_fields(request) else {
        return;
    };
    match (done, request) {
        (None, _) => emit((operation, path, node_type, acl), AuditOutcome::Failure),
        (Some(TxnOp::Check { .. }), _) => {}
        (Some(TxnOp::Multi(ops)), Request::Multi(parts)) => {
            // Apart from deletes, there is one operation for each part.
            let mut others = parts.iter().filter(|part| !matches!(part, Request::Delete { .. }));
            for op in ops {
                match op {
                    TxnOp::Delete { path } => {
                        emit(("delete", Some(path.to_string()), None, None), AuditOutcome::Success)
                    }
                    _ => {
                        if let Some(part) = others.next() {
                            emit_request(part, Some(op), emit);
                        }
                    }
                }
            }
        }
        (Some(op), _) => emit(
            (operation, op.path().map(str::to_owned).or(path), node_type, acl),
            AuditOutcome::Success,
        ),
    }
}

fn is_success(result: &OpResult<'_>) -> bool {
    match result {
        OpResult::Error(_) => false,
        OpResult::Multi(parts) => !parts.iter().any(|part| matches!(part, OpResult::Error(_))),
        _ => true,
    }
}
