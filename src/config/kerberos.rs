//! Maps Kerberos principals to user names, with the `auth_to_local` rules that ZooKeeper supports.

pub(crate) mod java_regex;
pub mod principal;
pub mod realm;
pub(crate) mod rule;
