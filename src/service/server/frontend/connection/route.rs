//! What is between a client and this server: Ringkeeper's proxy, a load balancer with the PROXY protocol, or neither.
//!
//! Invariant: the route is complete when the handshake has been read, and does not change afterwards.

use std::net::IpAddr;

use proto::record::ProxyHello;

/// The load balancer that forwards a connection on the PROXY protocol port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProxySender {
    /// The sender's own address.
    pub address: IpAddr,
    /// Whether the sender terminates the client's TLS, which its header shows by including Ringkeeper's field for the
    /// client's certificate subject. A certificate on this connection then belongs to the sender, not to the client.
    pub terminates_tls: bool,
}

/// The route of one connection. The default is a direct connection.
#[derive(Default)]
pub(crate) struct Route {
    /// Set if the connection began with a PROXY protocol header. The link then has the client's address.
    sender: Option<ProxySender>,
    /// Set if the handshake declared that `ringkeeper proxy` makes this connection.
    proxy: Option<ProxyHello>,
}

impl Route {
    /// Records the sender of the PROXY protocol header.
    pub(super) fn set_sender(&mut self, sender: ProxySender) {
        self.sender = Some(sender);
    }

    /// Records the declaration in a proxy's handshake.
    pub(super) fn set_proxy(&mut self, hello: ProxyHello) {
        self.proxy = Some(hello);
    }

    /// Returns what `ringkeeper proxy` has declared in its handshake, or `None` for any other client.
    pub(crate) fn proxy(&self) -> Option<ProxyHello> {
        self.proxy
    }

    /// Returns the address at the other end of the TCP connection. That is `client`, unless a load balancer is between.
    pub(crate) fn sender_address(&self, client: IpAddr) -> IpAddr {
        self.sender.map_or(client, |sender| sender.address)
    }

    /// Returns whether a trusted sender has stated the client's address and certificate subject.
    pub(crate) fn has_forwarded_subject(&self) -> bool {
        self.sender.is_some_and(|sender| sender.terminates_tls)
    }
}
