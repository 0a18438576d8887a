//! Authentication of clients, and the audit log of their requests.

pub(crate) mod audit;
pub mod kerberos;
pub(crate) mod sasl;
