//! The client ports of a running server, which a reconfiguration can open, move or close.

use std::net::IpAddr;

use crate::LocalSettings;

/// The addresses and the number of a port. No address means all interfaces.
pub type Endpoint = (Vec<IpAddr>, u16);

/// The ports on which a server accepts clients, besides the PROXY protocol port, which follows from them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenPorts {
    /// `clientPort`.
    pub plaintext: Option<Endpoint>,
    /// `secureClientPort`.
    pub secure: Option<Endpoint>,
}

impl LocalSettings {
    /// Returns the client ports.
    pub fn open_ports(&self) -> OpenPorts {
        OpenPorts {
            plaintext: (self.client_port != 0).then(|| (self.client_addresses.clone(), self.client_port)),
            secure: self.tls.as_ref().and_then(|tls| tls.port.clone()),
        }
    }

    /// Replaces the client ports. Without key stores, the secure one stays closed.
    pub fn set_open_ports(&mut self, ports: OpenPorts) {
        (self.client_addresses, self.client_port) = ports.plaintext.unwrap_or_default();

        let Some(mut tls) = self.tls.take().or(self.unused_tls.take()) else {
            return;
        };
        tls.port = ports.secure;
        if tls.port.is_some() || tls.is_plain_port_shared {
            self.tls = Some(tls);
        } else {
            self.unused_tls = Some(tls);
        }
    }

    /// Returns whether any client port accepts plaintext at this host's `address`.
    pub fn accepts_plaintext_at(&self, address: IpAddr) -> bool {
        self.client_port != 0 && covers(&self.client_addresses, address)
    }

    /// Returns whether any client port accepts TLS at this host's `address`.
    pub fn accepts_tls_at(&self, address: IpAddr) -> bool {
        let Some(tls) = &self.tls else { return false };
        let has_secure_port = tls
            .port
            .as_ref()
            .is_some_and(|(addresses, _)| covers(addresses, address));
        let has_shared_port = tls.is_plain_port_shared || self.proxy_protocol.port.is_some();
        has_secure_port || (has_shared_port && self.accepts_plaintext_at(address))
    }
}

fn covers(addresses: &[IpAddr], address: IpAddr) -> bool {
    addresses.is_empty() || addresses.iter().any(|own| own.to_canonical() == address.to_canonical())
}
