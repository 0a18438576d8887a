//! SASL as ZooKeeper uses it, without sockets or a clock.
//!
//! - `login_file` parses Java's login configuration (JAAS).
//! - `digest_md5` implements both sides of the DIGEST-MD5 exchange.
//! - `gssapi` implements both sides of the Kerberos exchange, and `sys` binds the system's GSSAPI library.
//! - `packet` frames the SASL tokens that members exchange.

pub mod digest_md5;
pub mod gssapi;
pub mod login_file;
pub mod packet;
mod sys;
