//! SASL authentication between members (`quorum.auth.*`).
//!
//! On the quorum port, the connecting member authenticates first. On the election port, it sends its initial message
//! and then authenticates.
//!
//! Invariant: the replica learns of an incoming connection only after the peer has authenticated, unless authentication
//! is optional.
//!
//! The handshake is limited to `dial::HANDSHAKE_TIMEOUT`. Meanwhile, the connection counts towards the limit on
//! incoming connections.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use config::{MemberLogin, MemberLoginMethod, MemberVerifier, Secret};
use futures_lite::future;
use net::buffer::Blocks;
use net::conn::Connection;
use proto::election::{Initial, split_initial};
use runtime::sleep;
use sasl::digest_md5::{self, Exchange, MEMBERS};
use sasl::gssapi::GssContext;
use sasl::packet::{self, Split, Status};

use super::LinkError;
use super::messages::MemberPort;
use super::peers::Peers;

/// If authentication is optional, a peer that is silent for this long is assumed not to authenticate.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The maximum size of one read. Enough for an initial message or a SASL packet.
const READ_LEN_MAX: usize = 8 << 10;

/// The credentials with which this member authenticates on one connection.
pub(super) enum MemberCredentials<'l> {
    Password(&'l str, &'l Secret),
    Ticket(GssContext),
}

/// A connection during authentication, with the bytes received so far.
pub(super) struct SaslConnection<'c> {
    pub(super) peers: &'c Peers,
    blocks: &'c Blocks,
    connection: &'c Connection,
    received: BytesMut,
}

/// The next item in the received bytes.
pub(super) enum SaslInput {
    Packet(Status, Vec<u8>),
    /// Something other than a SASL packet, or the end of the connection.
    Other,
}

impl SaslConnection<'_> {
    /// Waits for more bytes. Returns `false` at the end of the connection.
    async fn receive(&mut self) -> Result<bool, LinkError> {
        let bytes = self.connection.receive_bytes(self.blocks, READ_LEN_MAX).await?;
        self.received.extend_from_slice(&bytes);
        Ok(!bytes.is_empty())
    }

    /// Waits for the next SASL packet, and removes it from the received bytes.
    pub(super) async fn next(&mut self) -> Result<SaslInput, LinkError> {
        loop {
            match packet::split(&self.received) {
                Split::Whole { status, token, len } => {
                    let token = token.to_vec();
                    drop(self.received.split_to(len));
                    return Ok(SaslInput::Packet(status, token));
                }
                Split::Invalid => return Ok(SaslInput::Other),
                Split::Partial => {
                    let is_open = self.receive().await?;
                    if !is_open {
                        return Ok(SaslInput::Other);
                    }
                }
            }
        }
    }

    /// Sends one SASL packet, and waits until the socket has accepted it.
    pub(super) async fn send(&self, status: Status, token: &[u8]) -> Result<(), LinkError> {
        self.connection.outbox().raw(&packet::encode(status, token));
        self.connection.flush().await.map_err(LinkError::from)
    }

    /// Authenticates to the peer with DIGEST-MD5.
    async fn log_in_with_password(&mut self, user: &str, password: &Secret) -> Result<(), LinkError> {
        self.send(Status::InProgress, b"").await?;
        let rejected =
            || format!("the peer rejected our login as {user}: check QuorumLearner in the login file").into();
        let SaslInput::Packet(Status::InProgress, challenge) = self.next().await? else {
            return Err(rejected());
        };

        let cnonce = random::nonce()?;
        let (response, expected_proof) = digest_md5::answer(MEMBERS, &challenge, user, password.reveal(), &cnonce)
            .ok_or("the peer does not use DIGEST-MD5")?;
        self.send(Status::InProgress, response.as_bytes()).await?;
        match self.next().await? {
            SaslInput::Packet(Status::Done, proof) if proof == expected_proof.as_bytes() => Ok(()),
            SaslInput::Packet(Status::Done, _) => Err("the peer failed to prove that it knows the password".into()),
            _ => Err(rejected()),
        }
    }

    /// Authenticates the peer of an incoming connection.
    async fn authenticate_peer(&mut self, login: &MemberLogin) -> Result<(), LinkError> {
        let silence = async {
            // A peer that does not authenticate may be waiting for us to send first.
            if login.is_required {
                future::pending::<()>().await;
            }
            sleep(SILENCE_MAX).await;
            Ok(SaslInput::Other)
        };
        let SaslInput::Packet(_, first_token) = future::or(self.next(), silence).await? else {
            if !login.is_required {
                return Ok(());
            }
            return Err("the peer does not authenticate: check quorum.auth.learnerRequireSasl on the peer".into());
        };

        let verified = match &login.others {
            MemberVerifier::Users(users) => self.verify_password(users, &first_token).await,
            MemberVerifier::Tickets(verifier) => {
                self.verify_ticket(verifier, first_token).await.map(|()| String::new())
            }
        };
        match verified {
            Ok(last_token) => self.send(Status::Done, last_token.as_bytes()).await,
            Err(reason) => {
                // The peer may be gone. Report why authentication failed, not the send error.
                let _ = self.send(Status::Failed, b"").await;
                Err(reason)
            }
        }
    }

    /// Runs the DIGEST-MD5 challenge for a peer whose first token was `first_token`. Returns the token that proves
    /// that we know the password too.
    async fn verify_password(
        &mut self,
        users: &BTreeMap<Box<str>, Secret>,
        first_token: &[u8],
    ) -> Result<String, LinkError> {
        if !first_token.is_empty() {
            return Err(
                "the peer sent a Kerberos ticket, but QuorumServer in our login file is configured for passwords"
                    .into(),
            );
        }

        let exchange = Exchange::new(MEMBERS, random::nonce()?);
        self.send(Status::InProgress, exchange.challenge().as_bytes()).await?;
        let verified = match &self.next().await? {
            SaslInput::Packet(_, token) => exchange.verify(token, |user| users.get(user).map(Secret::reveal)),
            SaslInput::Other => None,
        };
        let rejected = "the user is not in the QuorumServer section of our login file, or the password is wrong";
        verified.map(|verified| verified.token).ok_or_else(|| rejected.into())
    }

    /// Waits for the initial message of an election connection, and removes it from the received bytes.
    async fn initial_message(&mut self) -> Result<BytesMut, LinkError> {
        loop {
            match split_initial(&self.received) {
                Ok(Initial::Whole { len, .. }) => return Ok(self.received.split_to(len)),
                Ok(Initial::Partial { .. }) => {}
                Err(error) => return Err(LinkError::other(error)),
            }
            if !self.receive().await? {
                return Err(LinkError::Closed);
            }
        }
    }
}

impl Peers {
    /// Returns our credentials for the member at `host`, or `None` if this member does not authenticate.
    pub(super) async fn credentials(&self, host: &str) -> Result<Option<MemberCredentials<'_>>, LinkError> {
        match self.settings.login.as_ref().and_then(|login| login.own.as_ref()) {
            Some(MemberLoginMethod::Password(user, password)) => Ok(Some(MemberCredentials::Password(user, password))),
            Some(MemberLoginMethod::Ticket(ticket)) => {
                Ok(Some(MemberCredentials::Ticket(self.ticket(ticket, host).await?)))
            }
            None => Ok(None),
        }
    }

    /// Authenticates on an outgoing connection. Returns the bytes that have arrived after the login.
    pub(super) async fn log_in(
        &self,
        connection: &Connection,
        blocks: &Blocks,
        credentials: MemberCredentials<'_>,
    ) -> Result<Bytes, LinkError> {
        let mut sasl = SaslConnection {
            peers: self,
            blocks,
            connection,
            received: BytesMut::new(),
        };
        match credentials {
            MemberCredentials::Password(user, password) => sasl.log_in_with_password(user, password).await?,
            MemberCredentials::Ticket(context) => sasl.log_in_with_ticket(context).await?,
        }
        Ok(sasl.received.freeze())
    }

    /// Runs TLS and authentication on an incoming connection. Returns the bytes that have arrived for the replica.
    pub(super) async fn admit(
        &self,
        port: MemberPort,
        connection: &Connection,
        blocks: &Blocks,
    ) -> Result<Bytes, LinkError> {
        let received = self.secure_accepted(connection).await?;
        let Some(login) = &self.settings.login else {
            return Ok(received);
        };

        let mut sasl = SaslConnection {
            peers: self,
            blocks,
            connection,
            received: received.into(),
        };
        let mut for_replica = if port == MemberPort::Election {
            sasl.initial_message().await?
        } else {
            BytesMut::new()
        };
        sasl.authenticate_peer(login).await?;
        for_replica.unsplit(sasl.received);
        Ok(for_replica.freeze())
    }
}
