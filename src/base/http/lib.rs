//! HTTP/1 on hyper and tokio: a client, a server, and the proof that a caller of the admin port may read a server's files.
//!
//! This crate handles connections. Routes and the contents of responses belong to its users.

pub mod client;
pub mod owner_proof;
pub mod server;
