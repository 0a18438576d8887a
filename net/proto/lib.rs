//! ZooKeeper's wire formats for the client, election and quorum ports. This crate does no I/O and needs no runtime.
//!
//! Invariant: whatever a peer sends, decoding ends in a record or an error. It never panics, and allocates memory only
//! in proportion to the bytes that have arrived.

pub mod election;
pub mod error;
pub mod frame;
pub mod jute;
pub mod keeper;
pub mod opcode;
pub mod proxy_protocol;
pub mod quorum;
pub mod record;

/// The server version in the form that tools parse. It starts with the ZooKeeper release that we are compatible with.
pub const VERSION_TEXT: &str = concat!(
    "3.9.5-ringkeeper-",
    env!("CARGO_PKG_VERSION"),
    ", built on 2027-01-10 00:00 UTC"
);
