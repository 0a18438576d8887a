//! TLS certificates in use, their revocation checks, and the audit log.

pub mod audit;
pub mod certificates;
pub mod revocations;
