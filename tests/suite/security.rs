//! Authentication, encryption and auditing: SASL, TLS, access to the admin port, and the audit log.

pub(crate) mod admin_access;
mod audit;
mod quotas;
mod revoked;
mod sasl;
mod session_passwords;
pub(crate) mod tls;
mod tls_matrix;
mod tls_records;
