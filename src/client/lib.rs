//! The client side of the ZooKeeper protocol, used by commands that talk to a running server.
//!
//! `handle` provides the async client. Its protocol logic is in [`core`], a pure state machine like `zab`, and
//! `sockets` drives it with real sockets and a clock. `servers`, `watches` and `connect_string` support the core.
//! `znodes` reads and writes znodes, `error` defines the errors, and `injected_bug` lets the simulator make a client
//! misbehave.
//!
//! `transport` provides TLS for all connections.
//!
//! `members` reconfigures an ensemble or previews a reconfiguration. `four_letter` and `survey` query servers without a
//! session.

mod aliases;
pub mod balance;
pub mod connect_string;
pub mod core;
pub mod error;
pub mod four_letter;
pub mod handle;
pub mod injected_bug;
pub mod members;
mod path;
pub mod servers;
pub mod sockets;
pub mod survey;
pub mod transport;
pub mod watches;
pub mod znodes;
