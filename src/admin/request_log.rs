//! Log and audit lines for admin requests that copy or replace the data or disconnect clients, and for rejected credentials.

use std::sync::{LazyLock, Mutex, PoisonError};

use config::{Audit, Config};
use output::log_throttle::LogThrottle;
use runtime::clock::Now;
use security::audit::{AuditBatch, AuditEvent, AuditOutcome};
use status::report::java_address;

use crate::access::Denied;
use crate::caller::Caller;

/// Limits the warnings per address, so that a caller that retries cannot flood the server's log.
static THROTTLE: LazyLock<Mutex<LogThrottle>> = LazyLock::new(|| Mutex::new(LogThrottle::of_clients()));

/// A request to a root route, with the caller as the logs name it.
#[derive(Clone, PartialEq)]
pub(super) struct Entry {
    operation: &'static str,
    address: String,
    user: String,
    /// The audit settings, and the user name formatted according to them.
    audit: Option<(Audit, String)>,
}

impl Entry {
    pub(super) fn new(operation: &'static str, caller: &Caller, config: &Config) -> Entry {
        let audit = config
            .local
            .audit
            .as_ref()
            .map(|audit| (audit.clone(), caller.names(audit.lists_digests)));
        Entry {
            operation,
            address: java_address(caller.address),
            user: caller.names(true),
            audit,
        }
    }

    pub(super) fn succeeded(&self) {
        tracing::info!(user = ?self.user, ip = %self.address, "admin port: {} request succeeded", self.operation);
        self.audit(AuditOutcome::Success);
    }

    pub(super) fn failed(&self, reason: &str) {
        if is_due(&self.address, &format!("{}: {reason}", self.operation)) {
            tracing::warn!(user = ?self.user, ip = %self.address, "admin port: {} request failed: {reason}", self.operation);
        }
        self.audit(AuditOutcome::Failure);
    }

    fn audit(&self, outcome: AuditOutcome) {
        let Some((settings, user)) = &self.audit else { return };
        let operation = self.operation;
        let ip = Some(&*self.address);
        let event = AuditEvent {
            session: None,
            user,
            ip,
            operation,
            znode: None,
            znode_type: None,
            acl: None,
            outcome,
        };
        let mut batch = AuditBatch::default();
        batch.add(settings, &event);
        batch.write();
    }
}

/// Logs the rejection of a request for any other route.
pub(super) fn rejected(caller: &Caller, denied: &Denied) {
    let address = java_address(caller.address);
    let reason = denied.to_string();
    if is_due(&address, &reason) {
        tracing::warn!(user = ?caller.names(true), ip = %address, "admin port: request rejected: {reason}");
    }
}

fn is_due(address: &str, reason: &str) -> bool {
    THROTTLE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .on_failed(address, reason, Now::read().monotonic)
}
