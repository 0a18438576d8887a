//! The client's side of the protocol, for commands that talk to a running server.
//!
//! `handle` is a session for code that waits: [`core`] decides, pure as `zab` is, and `sockets` drives it, with sockets and
//! time. `servers`, `watches` and `connect_string` are parts of the core. `znodes` reads and writes nodes, `error` says why that
//! did not work, and `flaw` makes a session behave as bad ones do, for the simulator.
//!
//! `secure` is TLS, for all of them.
//!
//! `members` changes an ensemble's members, or says what a change would do; `word` and `survey` ask servers without a
//! session.

pub mod balance;
pub mod connect_string;
pub mod core;
pub mod error;
pub mod flaw;
pub mod handle;
pub mod members;
pub mod secure;
pub mod servers;
pub mod sockets;
pub mod survey;
pub mod watches;
pub mod word;
pub mod znodes;
