//! TLS as ZooKeeper's configuration describes it: stores, names and trust, without sockets.
//!
//! - `store` reads keys and certificates, in the formats that `pem`, `jks` and `der` parse.
//! - `files` reads the stores that command-line options name.
//! - `verify` accepts or rejects a peer. `chain` validates its certificate path, `constraints` the name
//!   constraints, and `policies` the certificate policies. `resumption` repeats that for a resumed session.
//! - `revocation` handles revocation lists and OCSP.
//! - `signature` verifies the signatures of certificate authorities.
//! - `settings` builds the rustls configuration. `p521` adds a key exchange that rustls lacks.
//! - `name` handles subjects and host names.
//! - `expiry` tracks when the certificates in use expire.
//!
//! TLS records and the handshake are in `net` and rustls.

pub mod chain;
mod constraints;
mod der;
pub mod expiry;
pub mod files;
pub mod jks;
pub mod name;
mod p521;
mod pem;
mod policies;
mod resumption;
pub mod revocation;
pub mod settings;
mod signature;
pub mod store;
pub mod verify;
