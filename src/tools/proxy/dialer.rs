//! Opens connections to members: DNS, TCP, the PROXY protocol header and TLS, in that order.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use client::connect_string::Address;
use client::internal::transport::server_name;
use net::buffer::{self, ReceiveBuffer};
use net::conn::{Connection, ConnectionOptions, Handshakes};
use net::dns::{KnownNames, Resolver};
use proto::proxy_protocol::Header;
use runtime::blocking::ThreadPool;

use crate::config::Config;
use crate::core::Target;
use crate::member_list::split_name;
use crate::options::ProxyProtocol;

/// How long a TCP connection may take before the next address, or the next member, is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The connect timeout of a health check, for the last IP address of a member. It is long because the pool would treat
/// a connection that times out as a refusal, and the pool detects a silent member by itself.
const CHECK_CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The most DNS lookups at once. Each name has at most one.
const LOOKUPS_MAX: usize = 64;

/// What one thread needs to connect to members.
pub(crate) struct Dialer {
    pub resolver: Resolver,
    pub buffers: Rc<buffer::Pool>,
    /// Separate from the clients' handshakes, so that a flood of those cannot delay a health check or a move.
    handshakes: Handshakes,
}

impl Dialer {
    /// Creates a dialer with its own DNS cache. Its connections take their buffers from `buffers`.
    pub(crate) fn new(buffers: Rc<buffer::Pool>) -> Dialer {
        let resolver = Resolver::new(ThreadPool::parallel("dns", LOOKUPS_MAX), KnownNames::default());
        Dialer {
            resolver,
            buffers,
            handshakes: Handshakes::default(),
        }
    }

    /// Connects to a member, for the client that `header` names or for a health check. Only the TCP connection has a
    /// timeout, so the caller must limit the rest.
    pub(crate) async fn dial(&self, config: &Config, target: &Target, header: &Header) -> io::Result<Connection> {
        let mode = config.options.proxy_protocol;
        let (mut address, pinned) = split_name(&target.name)?;
        let mut sends_header = mode == ProxyProtocol::Always;
        if mode == ProxyProtocol::Auto
            && let Some(port) = target.proxy_protocol_port
        {
            address.port = port;
            sends_header = true;
        }

        // Only the header of a health check names no client.
        let is_health_check = header.addresses.is_none();
        let last_timeout = if is_health_check {
            CHECK_CONNECT_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        let connection = self.connect(&address, pinned, last_timeout).await?;
        config.limit_socket_buffers(&connection);

        if sends_header {
            connection.outbox().raw(&header.encode());
        }
        if let Some(tls) = &config.member_tls {
            let name = server_name(&address.host)?;
            let session = net::tls::Session::client(tls.clone(), name).map_err(io::Error::other)?;
            let inbox = ReceiveBuffer::new(&self.buffers);
            self.handshakes.secure(&connection, session, inbox).await?;
        }
        Ok(connection)
    }

    /// Tries each IP address of `member` in turn, or only the `pinned` one. The last one gets `last_timeout`.
    async fn connect(
        &self,
        member: &Address,
        pinned: Option<IpAddr>,
        last_timeout: Duration,
    ) -> io::Result<Connection> {
        let Address { host, port } = member;
        let addresses = match pinned {
            Some(address) => vec![address],
            None => self.resolver.cached(host).await.map_err(io::Error::other)?,
        };
        let mut last_error = io::Error::other("the host name has no address");
        for (index, &address) in addresses.iter().enumerate() {
            let is_last = index + 1 == addresses.len();
            let timeout = if is_last { last_timeout } else { CONNECT_TIMEOUT };

            let socket = SocketAddr::new(address, *port);
            match Connection::connect(socket, timeout, ConnectionOptions::default(), &self.buffers).await {
                Ok(connection) => {
                    if pinned.is_none() {
                        self.resolver.prefer(host, address);
                    }
                    return Ok(connection);
                }
                Err(error) => last_error = io::Error::new(error.kind(), format!("cannot connect to {socket}: {error}")),
            }
        }
        Err(last_error)
    }
}
