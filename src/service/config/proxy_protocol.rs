//! The settings of the port on which load balancers pass on their clients' addresses with the PROXY protocol.

use std::net::IpAddr;

use ipnet::IpNet;

/// The PROXY protocol port, and the senders that may use it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProxyProtocol {
    /// `ringkeeper.proxyProtocolPort`: differs from the other client ports. Default `None` (disabled).
    pub port: Option<u16>,
    /// `ringkeeper.proxyProtocolSenders`: the trusted addresses. There is no default, because a sender can claim any
    /// client address and certificate subject.
    pub senders: Vec<IpNet>,
}

impl ProxyProtocol {
    /// Returns whether `sender` may connect to the port.
    pub fn trusts(&self, sender: IpAddr) -> bool {
        self.senders.iter().any(|block| block.contains(&sender.to_canonical()))
    }
}
