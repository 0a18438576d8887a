//! The proxy's decisions, without clocks or sockets.
//!
//! A [`Session`] follows one client connection, and a [`Pool`] tracks the members' health and load. A *driver* owns
//! the sockets. It passes in frames and the time, and carries out the calls to [`Links`] and the pool's [`Action`]s.
//!
//! Invariant: every frame that a client receives comes from a member. The proxy never invents a reply, never pings a
//! member on a client's behalf, and never answers a client's ping itself. If the proxy cannot keep ZooKeeper's
//! guarantees, it closes the connection.

mod discovery;
mod frames;
mod fuzz;
mod health;
mod pool;
mod portable;
mod replayed;
mod requests;
mod session;
mod stats;
mod watches;

use std::rc::Rc;

use client::balance::Policy;
use ids::Millis;

pub(crate) use frames::{REPLY_HEADER_LEN, REQUEST_HEADER_LEN};
pub use fuzz::fuzz_proxy_session;
pub(crate) use health::CONFIG_PATH;
pub use health::Status;
pub(crate) use pool::Capacity;
pub use pool::{Action, EnsembleChoice, MemberReport, Pool};
pub use session::{Offer, Session};
pub use stats::{CloseReason, MoveCause, Stats};

/// The settings of a [`Pool`] and its sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How a session's member is chosen. The hash policies use the client's IP address as the key.
    pub policy: Policy,
    /// The time between two health checks of a member, and between two calls of [`Pool::on_tick`].
    pub check_interval_ms: i64,
    /// How long a member may leave a health check unanswered before its sessions move.
    pub check_timeout_ms: i64,
    /// The rate at which sessions move to even out the load. 0 disables such moves.
    pub moves_per_second: u32,
    /// Whether a write is forwarded although earlier reads are unanswered. A move at such a moment can close the
    /// client's connection, because those reads cannot be repeated once the write has been applied.
    pub pipelines_writes: bool,
    /// Whether to use only members with Ringkeeper's proxy extension. Those members do not give clients the identity of
    /// the proxy's own TLS certificate, whereas ZooKeeper does.
    pub requires_extension: bool,
    /// The most memory for one session's watches. A session with more keeps them, but cannot move.
    pub watch_bytes_max: usize,
}

impl Default for Settings {
    /// Returns the defaults. A request may be kept waiting for at least a quarter of its session timeout, which is 1 s
    /// for the shortest usual timeout of 4 s. The check interval and the check timeout together detect a hung
    /// member within that second.
    fn default() -> Settings {
        Settings {
            policy: Policy::LeastConnections,
            check_interval_ms: 100,
            check_timeout_ms: 700,
            moves_per_second: 200,
            pipelines_writes: false,
            requires_extension: false,
            watch_bytes_max: 8 << 20,
        }
    }
}

/// Identifies a client connection. The driver chooses it, and may reuse it after [`Session::end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionKey(pub u64);

/// The member to which a session connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The member's client address, as host:port.
    pub name: Rc<str>,
    /// If set, connect to this port of the same host instead, and start with a PROXY protocol header.
    pub proxy_protocol_port: Option<u16>,
}

/// The two connections of a session. No method waits. A frame is given in parts, without its length prefix.
pub trait Links {
    /// Queues a frame for the client.
    fn send_to_client(&mut self, parts: &[&[u8]]);

    /// Queues a frame for the member, even if the connection is not established yet.
    fn send_to_member(&mut self, parts: &[&[u8]]);

    /// Starts to connect to a member. The driver reports a failure with [`Session::on_member_closed`].
    fn connect(&mut self, target: &Target);

    /// Resets the member connection and discards its buffers. The driver reports nothing more from it.
    fn disconnect(&mut self);
}

/// What a [`Session`] needs to handle an event.
pub struct Context<'a> {
    /// The pool that the session belongs to.
    pub pool: &'a mut Pool,
    /// The session's connections.
    pub links: &'a mut dyn Links,
    /// The monotonic time.
    pub now: Millis,
}
