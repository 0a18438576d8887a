//! SASL as ZooKeeper's clients use it, without sockets and without a clock.
//!
//! ```text
//! login_file.rs  Java's login configuration (JAAS): who may log in, and how      digest_md5.rs  the exchange, from both sides
//! packet.rs      how members of an ensemble wrap it                      gssapi.rs      the exchange with a ticket of Kerberos
//! principal.rs   who it is that has logged in                            sys            the system's library for tickets
//! rule.rs        one rule of auth_to_local                               java_regex.rs  Java's regular expressions, for those rules
//! realm.rs       the default realm in krb5.conf
//! ```

pub mod digest_md5;
pub mod gssapi;
pub mod login_file;
pub mod packet;
mod sys;
