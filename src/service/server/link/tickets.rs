//! Kerberos authentication between members (`quorum.auth.kerberos.servicePrincipal`).
//!
//! The connecting member sends a ticket for the peer's service, receives the peer's offer of security layers, and
//! replies with its choice. The accepting member checks that the ticket's principal names a host in the current member
//! list. Calls to the KDC, the keytab and the resolver run on separate threads.
//!
//! Members may go for days without opening a connection, and then need one when the leader fails. Tickets are renewed
//! in the background, so that an election does not depend on the KDC.

use config::TicketVerifier;
use sasl::gssapi::{Exchange, GssContext, GssStep, canonical};
use sasl::packet::Status;

use super::LinkError;
use super::login::{SaslConnection, SaslInput};

impl SaslConnection<'_> {
    /// Authenticates to the peer with a ticket.
    pub(super) async fn log_in_with_ticket(&mut self, context: GssContext) -> Result<(), LinkError> {
        let rejected =
            || "the peer rejected our Kerberos ticket: check its log, and that its member list names our host".into();
        self.send(Status::InProgress, &context.ticket).await?;
        let SaslInput::Packet(Status::InProgress, offer) = self.next().await? else {
            return Err(rejected());
        };
        let choice = context.accept_offer(&offer).map_err(LinkError::other)?;
        self.send(Status::InProgress, &choice).await?;
        match self.next().await? {
            SaslInput::Packet(Status::Done, _) => Ok(()),
            _ => Err(rejected()),
        }
    }

    /// Verifies the Kerberos ticket of a peer whose first token was `token`.
    pub(super) async fn verify_ticket(
        &mut self,
        verifier: &TicketVerifier,
        mut token: Vec<u8>,
    ) -> Result<(), LinkError> {
        if token.is_empty() {
            return Err(
                "the peer uses a password, but QuorumServer in our login file is configured for Kerberos".into(),
            );
        }

        let mut exchange = Exchange::default();
        loop {
            let verifier = verifier.clone();
            let hosts = self.peers.hosts.borrow().clone();
            let verify = move || {
                let step = verify_token(&mut exchange, &token, &verifier, &hosts);
                (exchange, step)
            };
            let verified = self.peers.ticket_checks.run(verify).await;
            let (returned_exchange, step) = verified.map_err(LinkError::other)?;
            exchange = returned_exchange;
            match step? {
                GssStep::Authenticated(_) => return Ok(()),
                GssStep::Challenge(challenge) => self.send(Status::InProgress, &challenge).await?,
            }

            let SaslInput::Packet(_, response) = self.next().await? else {
                return Err("the peer abandoned its login".into());
            };
            token = response;
        }
    }
}

/// Advances `exchange` with the peer's next token, and rejects a principal that belongs to none of `hosts`. May block.
fn verify_token(
    exchange: &mut Exchange,
    token: &[u8],
    verifier: &TicketVerifier,
    hosts: &[Box<str>],
) -> Result<GssStep, LinkError> {
    let step = exchange
        .step(&verifier.keytab, &verifier.replay_cache, token)
        .map_err(LinkError::other)?;
    if let GssStep::Authenticated(peer) = &step
        && !is_principal_of(peer, hosts, verifier.is_canonical)
    {
        return Err(format!("principal {peer} names no host in the member list").into());
    }
    Ok(step)
}

/// Whether `principal` is a service principal of one of `hosts`.
fn is_principal_of(principal: &str, hosts: &[Box<str>], is_canonical: bool) -> bool {
    // A service principal is `service/host@REALM`.
    let Some((name, _realm)) = principal.split_once('@') else {
        return false;
    };
    let Some((_service, principal_host)) = name.split_once('/') else {
        return false;
    };

    let is_named = |host: &str| principal_host.eq_ignore_ascii_case(host);
    hosts
        .iter()
        .any(|host| is_named(host) || (is_canonical && is_named(&canonical(host))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_names_a_host() {
        let hosts = ["One.Example".into(), "127.0.0.1".into()];
        for (principal, is_member) in [
            ("zk/one.example@REALM", true),
            ("zk/127.0.0.1@REALM", true),
            ("zk/two.example@REALM", false),
            ("one.example@REALM", false),
            ("zk/localhost@REALM", false),
        ] {
            assert_eq!(is_principal_of(principal, &hosts, false), is_member, "{principal}");
        }
        assert!(is_principal_of("zk/localhost@REALM", &hosts, true));
    }
}
