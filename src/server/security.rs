//! TLS certificates in use, their revocation checks, the audit log, and the permission for control requests.

pub mod audit;
pub mod certificates;
pub(crate) mod control;
pub mod revocations;
