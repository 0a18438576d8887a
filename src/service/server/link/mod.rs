//! The link role: owns the sockets to other members, on the election port and the quorum port.
//!
//! It moves bytes and handles TLS and authentication. The replica interprets the bytes.
//!
//! ```text
//! links            executes the replica's commands, and runs the task of each connection
//! table            the connections by their id
//! socket           one established connection: reading, sending and closing
//! counts           the limit on incoming connections
//! dial             connects to a host
//! ports            the ports that other members connect to
//! listen           the task of each port
//! observer_master  relays the ZooKeeper observers that connect to `observerMasterPort`
//! heartbeat        the thread that owns the election port, and sends heartbeats while the replica is stalled
//! heartbeat_slot   the heartbeat that it sends
//! election_relay   passes messages between the replica and that thread
//! stalls           the time limits for heartbeats and session expiry during a stall
//! peers            the hosts of the other members, and the state for authenticating them
//! tls              TLS between members
//! login            SASL authentication between members
//! tickets          Kerberos authentication between members
//! error            why a connection has failed
//! messages         the messages between the replica and this role
//! ```

pub mod configure;
mod counts;
mod dial;
mod election_relay;
mod error;
pub(crate) mod heartbeat;
mod heartbeat_slot;
pub mod links;
mod listen;
mod login;
pub mod messages;
mod observer_master;
mod peers;
mod ports;
mod socket;
pub(crate) mod stalls;
mod table;
mod tickets;
mod tls;

use std::fmt;
use std::time::Duration;

use config::MemberLogin;
pub use error::LinkError;
use net::dns::KnownNames;
pub use tls::LinkTls;

/// The maximum number of incoming connections per port. This allows about ten per member in the largest ensembles, and
/// leaves enough file descriptors for clients.
pub(crate) const ACCEPTED_MAX: usize = 1024;

/// The configuration of the link role.
#[derive(Clone, Debug)]
pub struct LinkSettings {
    /// The addresses of the election port.
    pub election: Vec<Endpoint>,
    /// The addresses of the quorum port, to which followers and observers connect.
    pub quorum: Vec<Endpoint>,
    /// The observer master port. `None` if disabled.
    pub observer_master: Option<ObserverMasterSettings>,
    /// For how many seconds a failed bind is retried, about once a second (`electionPortBindRetry`). `None` retries
    /// forever.
    pub bind_retries: Option<u32>,
    /// SO_KEEPALIVE on every connection (`tcpKeepAlive`).
    pub keepalive: bool,
    /// TLS between members. `None` if disabled.
    pub tls: Option<LinkTls>,
    /// Authentication between members (`quorum.auth.*`). `None` if disabled.
    pub login: Option<MemberLogin>,
    /// The maximum number of incoming connections. Always [`ACCEPTED_MAX`], except in tests.
    pub accepted_max: usize,
    /// The last answers of the resolver, which the link shares with the heartbeat thread.
    pub names: KnownNames,
}

/// The configuration of the observer master port.
#[derive(Clone, Copy, Debug)]
pub struct ObserverMasterSettings {
    /// The port, on the host of the quorum port.
    port: u16,
    /// The timeout for connecting to the leader.
    connect_timeout: Duration,
    /// How long a relay waits for a peer that does not read.
    stall_max: Duration,
}

/// An address on which this member listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name or IP address. `None` for all addresses of the host (`quorumListenOnAllIPs`).
    pub host: Option<Box<str>>,
    /// The port, or 0 for any free port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            None => write!(f, "every address, port {}", self.port),
            Some(host) if host.contains(':') && !host.starts_with('[') => write!(f, "[{host}]:{}", self.port),
            Some(host) => write!(f, "{host}:{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests;
