//! TLS between members (`sslQuorum`, `portUnification`). The handshake precedes all other traffic.
//!
//! The connecting member also presents a certificate, so every member acts as both TLS client and TLS server. For an
//! incoming connection, the handshake and SASL authentication share one timeout.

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
    pub(super) async fn secure_dialled(&self, connection: &Connection, host: &str) -> Result<(), LinkError> {
        let Some(tls) = self.settings.tls.as_ref().filter(|tls| tls.rules.dials) else {
            return Ok(());
        };
        let address = connection.peer_addr().ip();
        let name = ServerName::try_from(host.to_owned()).unwrap_or(ServerName::IpAddress(address.into()));
        let session = Session::client(tls.certificates.client(), name).map_err(|error| error.to_string())?;
        self.tls_handshake(connection, session, ReceiveBuffer::new(&self.pool))
            .await?;
        tls.certificates
            .check_for(connection.peer_certificates(), Purpose::Server)
            .await?;
        if tls.rules.checks_servers {
            self.verify_host(connection, &[host.into()], tls.rules.reverse_dns)
                .await
        } else {
            Ok(())
        }
    }

    /// Performs the TLS handshake on an incoming connection. If the peer uses plaintext and that is allowed, returns
    /// the bytes already read.
    pub(super) async fn secure_accepted(&self, connection: &Connection) -> Result<Bytes, LinkError> {
        let Some(tls) = &self.settings.tls else {
            return Ok(Bytes::new());
        };
        let mut first = ReceiveBuffer::new(&self.pool);
        if connection.receive(&mut first).await? == 0 {
            return Err(LinkError::Closed);
        }
        if first.bytes().first() != Some(&FIRST_BYTE) {
            return match tls.rules.takes_plain {
                true => Ok(Bytes::copy_from_slice(first.bytes())),
                false => Err(
                    "the peer does not use TLS: check sslQuorum on the peer, or set portUnification=true here".into(),
                ),
            };
        }
        let session = Session::server(tls.certificates.server(first.bytes())).map_err(|error| error.to_string())?;
        self.tls_handshake(connection, session, first).await?;
        tls.certificates.check(connection.peer_certificates()).await?;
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
        let Some(own) = connection
            .peer_certificates()
            .and_then(|chain| chain.into_iter().next())
        else {
            return Ok(());
        };
        let address = connection.peer_addr().ip().to_canonical();
        if name::is_for(&own, &address.to_string()) || hosts.iter().any(|host| name::is_for(&own, host)) {
            return Ok(());
        }
        if reverse_dns != ReverseDns::Off
            && self
                .names
                .confirmed_name(address)
                .await
                .is_some_and(|host| name::is_for(&own, &host))
        {
            for host in hosts {
                if reverse_dns == ReverseDns::All || self.names.has_address(host, address).await {
                    return Ok(());
                }
            }
        }
        let subject = name::of(&own).unwrap_or_default();
        Err(format!(
            "TLS: the peer's certificate names no member ({subject:?} at {address}); add the member's host to \
                 its subjectAltName, or set ssl.quorum.hostnameVerification=false"
        )
        .into())
    }

    async fn tls_handshake(
        &self,
        connection: &Connection,
        session: Session,
        first: ReceiveBuffer,
    ) -> Result<(), LinkError> {
        self.handshakes
            .secure(connection, session, first)
            .await
            .map_err(|error| match error.get_ref().and_then(|error| error.downcast_ref()) {
                Some(error) => format!("TLS: {}", verify::explain(error, "ssl.quorum.")).into(),
                None => error.into(),
            })
    }
}
