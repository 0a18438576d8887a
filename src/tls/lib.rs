//! TLS as ZooKeeper's configuration describes it: stores, names and trust, without sockets.
//!
//! ```text
//! store.rs       reads keys and certificates       pem.rs, jks.rs, der.rs   the file formats
//! verify.rs      accepts or refuses a peer         chain.rs                 path validation, with constraints.rs
//! revocation.rs  revocation lists and OCSP         signature.rs             signatures of authorities
//! settings.rs    builds the settings of rustls     p521.rs                  a key exchange that rustls lacks
//! name.rs        subjects and host names           expiry.rs                when the certificates in use expire
//! ```
//!
//! TLS records and the handshake are in `net` and rustls.

pub mod chain;
mod constraints;
mod der;
pub mod expiry;
pub mod jks;
pub mod name;
mod p521;
mod pem;
pub mod revocation;
pub mod settings;
mod signature;
pub mod store;
pub mod verify;
