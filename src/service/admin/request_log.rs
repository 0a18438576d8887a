//! Log and audit lines for admin requests that copy or replace the data or disconnect clients, and for rejected
//! credentials.

use std::sync::{LazyLock, Mutex, PoisonError};

use config::{Audit, Config};
use output::logging::log_throttle::LogThrottle;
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
    /// Describes the request `operation` of `caller`. Nothing is logged yet.
    pub(super) fn new(operation: &'static str, caller: &Caller, config: &Config) -> Entry {
        let audit = config.local.audit.as_ref();
        Entry {
            operation,
            address: java_address(caller.address),
            user: caller.names(),
            audit: audit.map(|audit| (audit.clone(), caller.audit_names(audit))),
        }
    }

    /// Writes the success to the log and the audit log.
    pub(super) fn succeeded(&self) {
        tracing::info!(user = ?self.user, ip = %self.address, "admin port: {} request succeeded", self.operation);
        self.audit(AuditOutcome::Success);
    }

    /// Writes the failure to the audit log, and to the log unless the caller keeps repeating it.
    pub(super) fn failed(&self, reason: &str) {
        let operation = self.operation;
        let should_log = record_failure(&self.address, &format!("{operation}: {reason}"));
        if should_log {
            tracing::warn!(user = ?self.user, ip = %self.address, "admin port: {operation} request failed: {reason}");
        }
        self.audit(AuditOutcome::Failure);
    }

    fn audit(&self, outcome: AuditOutcome) {
        let Some((settings, user)) = &self.audit else { return };
        let event = AuditEvent {
            session: None,
            user,
            ip: Some(&self.address),
            operation: self.operation,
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

/// Logs the rejection of a request for a route that does not need an administrator.
pub(super) fn rejected(caller: &Caller, denied: &Denied) {
    let address = java_address(caller.address);
    let reason = denied.to_string();
    let should_log = record_failure(&address, &reason);
    if should_log {
        tracing::warn!(user = ?caller.names(), ip = %address, "admin port: request rejected: {reason}");
    }
}

/// Records a failure, and returns whether it should be logged.
fn record_failure(address: &str, reason: &str) -> bool {
    THROTTLE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .on_failed(address, reason, Now::read().monotonic)
}
