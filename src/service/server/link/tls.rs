//! TLS between members (`sslQuorum`, `portUnification`). The handshake precedes all other traffic.
//!
//! The connecting member also presents a certificate, so every member acts as both TLS client and TLS server. For an
//! incoming connection, the handshake and SASL authentication share one timeout.

use std::net::IpAddr;

use bytes::Bytes;
use config::{MemberTls, ReverseDns};
use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use net::tls::{FIRST_BYTE, Session};
use rustls::pki_types::ServerName;
use security::certificates::Certificates;
use tls::chain::Purpose;
use tls::{name, verify};

use super::LinkError;
use super::messages::Reached;
use super::peers::Peers;

/// The TLS configuration for connections between members.
#[derive(Clone, Debug)]
pub struct LinkTls {
    /// The configured TLS options.
    pub rules: MemberTls,
    /// This member's certificate and trust store.
    pub certificates: Certificates,
}

impl Peers {
    /// Performs the TLS handshake on an outgoing connection to `host`, if TLS is enabled.
    pub(super) async fn secure_dialled(
        &self,
        connection: &Connection,
        host: &str,
        reached: Reached,
    ) -> Result<(), LinkError> {
        let Some(tls) = self.settings.tls.as_ref().filter(|tls| tls.rules.dials) else {
            return Ok(());
        };
        let address = connection.peer_addr().ip();
        let name = ServerName::try_from(host.to_owned()).unwrap_or(ServerName::IpAddress(address.into()));
        let session = Session::client(tls.certificates.client(), name).map_err(LinkError::other)?;
        let received = ReceiveBuffer::new(&self.pool);
        self.tls_handshake(connection, session, received).await?;

        let chain = connection.peer_certificates();
        tls.certificates
            .check_for(chain, Purpose::Server)
            .await
            .map_err(LinkError::other)?;
        if !tls.rules.checks_servers {
            return Ok(());
        }
        match reached {
            Reached::Name(_) => {
                self.verify_host(connection, &[host.into()], tls.rules.reverse_dns)
                    .await
            }
            Reached::Hint(address) => verify_hinted_host(connection, host, address),
        }
    }

    /// Performs the TLS handshake on an incoming connection. If the peer uses plaintext and that is allowed, returns
    /// the bytes already read.
    pub(super) async fn secure_accepted(&self, connection: &Connection) -> Result<Bytes, LinkError> {
        let Some(tls) = &self.settings.tls else {
            return Ok(Bytes::new());
        };
        let mut received = ReceiveBuffer::new(&self.pool);
        if connection.receive(&mut received).await? == 0 {
            return Err(LinkError::Closed);
        }

        if received.bytes().first() != Some(&FIRST_BYTE) {
            if tls.rules.takes_plain {
                return Ok(Bytes::copy_from_slice(received.bytes()));
            }
            let reason = "the peer does not use TLS: check sslQuorum on the peer, or set portUnification=true here";
            return Err(reason.into());
        }

        let session = Session::server(tls.certificates.server(received.bytes())).map_err(LinkError::other)?;
        self.tls_handshake(connection, session, received).await?;
        tls.certificates
            .check(connection.peer_certificates())
            .await
            .map_err(LinkError::other)?;
        if tls.rules.checks_clients {
            let hosts = self.hosts.borrow().clone();
            self.verify_host(connection, &hosts, tls.rules.reverse_dns).await?;
        }
        Ok(Bytes::new())
    }

    /// Checks that the peer's certificate names its address, one of `hosts`, or its reverse DNS name.
    ///
    /// A peer without a certificate passes, because `ssl.quorum.clientAuth` has already admitted it.
    async fn verify_host(
        &self,
        connection: &Connection,
        hosts: &[Box<str>],
        reverse_dns: ReverseDns,
    ) -> Result<(), LinkError> {
        let chain = connection.peer_certificates().unwrap_or_default();
        let Some(certificate) = chain.first() else {
            return Ok(());
        };
        let is_valid_for = |host: &str| name::is_for(certificate, host);

        let address = connection.peer_addr().ip().to_canonical();
        if is_valid_for(&address.to_string()) || hosts.iter().any(|host| is_valid_for(host)) {
            return Ok(());
        }

        if reverse_dns != ReverseDns::Off
            && let Some(reverse_name) = self.names.confirmed_name(address).await
            && is_valid_for(&reverse_name)
        {
            for host in hosts {
                if reverse_dns == ReverseDns::All || self.names.has_address(host, address).await {
                    return Ok(());
                }
            }
        }

        let subject = name::of(certificate).unwrap_or_default();
        Err(format!(
            "TLS: the peer's certificate names no member ({subject:?} at {address}); add the member's host to \
                 its subjectAltName, or set ssl.quorum.hostnameVerification=false"
        )
        .into())
    }

    /// Runs the handshake, and explains a TLS failure in terms of the settings. `received` holds the bytes read so far.
    async fn tls_handshake(
        &self,
        connection: &Connection,
        session: Session,
        received: ReceiveBuffer,
    ) -> Result<(), LinkError> {
        let Err(error) = self.handshakes.secure(connection, session, received).await else {
            return Ok(());
        };
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(cause) => Err(format!("TLS: {}", verify::explain(cause, "ssl.quorum.")).into()),
            None => Err(error.into()),
        }
    }
}

/// Checks that the certificate of the peer at a hinted `address` names `host` itself. A certificate for the address or
/// for its reverse name proves nothing, because DNS does not connect that address with the member.
fn verify_hinted_host(connection: &Connection, host: &str, address: IpAddr) -> Result<(), LinkError> {
    let chain = connection.peer_certificates().unwrap_or_default();
    if chain.first().is_some_and(|certificate| name::is_for(certificate, host)) {
        return Ok(());
    }
    let reason =
        format!("TLS: {host} does not resolve to {address}, and the certificate there does not name that host");
    Err(reason.into())
}
