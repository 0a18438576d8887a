//! The SASL exchange of a connection: the client proves that it knows a user's password, or presents a Kerberos ticket.
//!
//! ```text
//! DIGEST-MD5   NotStarted --any token--> Challenged --response--> Finished (authenticated or failed)
//! Kerberos     NotStarted or AwaitingKerberosToken --token--> Verifying
//!              Verifying --result--> AwaitingKerberosToken (more steps) or Finished
//! ```
//!
//! Any packet after `Finished` fails.

use std::mem;
use std::path::{Path, PathBuf};

use config::Sasl;
use sasl::digest_md5::{CLIENTS, Exchange};
use sasl::gssapi;
use tree::acl::Identity;

const ALREADY_ATTEMPTED: &str = "SASL authentication cannot be repeated on the same connection";
const WRONG_CREDENTIALS: &str = "unknown user, wrong password, or a mechanism other than DIGEST-MD5";

/// The state of a connection's SASL exchange.
#[derive(Debug, Default)]
pub enum SaslState {
    /// No exchange has started.
    #[default]
    NotStarted,
    /// The challenge has been sent to the client.
    Challenged(Exchange),
    /// A Kerberos exchange is in progress.
    AwaitingKerberosToken(gssapi::Exchange),
    /// The client's token is being verified on the Kerberos thread.
    Verifying,
    /// The exchange has ended. Another one requires a new connection, as in ZooKeeper.
    Finished,
}

/// The outcome of one SASL packet.
#[derive(Debug)]
pub enum SaslStep {
    /// Continue by sending this token.
    Challenge(Option<Vec<u8>>),
    /// The client is authenticated.
    Authenticated {
        /// The user name.
        user: String,
        /// The final token for the client, which proves that the server knows the password too.
        token: Option<Vec<u8>>,
    },
    /// Authentication failed for the given reason.
    Failed(String),
    /// The token must be verified against this keytab on the Kerberos thread.
    Verify(gssapi::Exchange, PathBuf),
}

impl SaslState {
    /// Processes one token from the client.
    pub fn step(&mut self, settings: &Sasl, token: &[u8]) -> SaslStep {
        match &settings.keytab {
            Some(keytab) => self.kerberos_step(keytab),
            None => self.digest_step(settings, token),
        }
    }

    fn kerberos_step(&mut self, keytab: &Path) -> SaslStep {
        match mem::replace(self, SaslState::Verifying) {
            SaslState::NotStarted => SaslStep::Verify(gssapi::Exchange::default(), keytab.to_owned()),
            SaslState::AwaitingKerberosToken(exchange) => SaslStep::Verify(exchange, keytab.to_owned()),
            SaslState::Challenged(_) | SaslState::Verifying | SaslState::Finished => {
                *self = SaslState::Finished;
                SaslStep::Failed(ALREADY_ATTEMPTED.to_owned())
            }
        }
    }

    fn digest_step(&mut self, settings: &Sasl, token: &[u8]) -> SaslStep {
        // If no users are configured, ZooKeeper answers every packet with success and no token.
        let Some(users) = &settings.users else {
            return SaslStep::Challenge(None);
        };
        match mem::replace(self, SaslState::Finished) {
            SaslState::NotStarted => {
                let exchange = match random::nonce() {
                    Ok(nonce) => Exchange::new(CLIENTS, nonce),
                    Err(error) => return SaslStep::Failed(error.to_string()),
                };
                let challenge = exchange.challenge();
                *self = SaslState::Challenged(exchange);
                SaslStep::Challenge(Some(challenge.into_bytes()))
            }
            SaslState::Challenged(exchange) => {
                let password_of = |user: &str| users.get(user).map(|password| password.reveal());
                if let Some(authenticated) = exchange.verify(token, password_of)
                    && let Some(user) = settings.names.identity(&authenticated.user)
                {
                    let token = Some(authenticated.token.into_bytes());
                    return SaslStep::Authenticated { user, token };
                }
                SaslStep::Failed(WRONG_CREDENTIALS.to_owned())
            }
            SaslState::AwaitingKerberosToken(_) | SaslState::Verifying | SaslState::Finished => {
                SaslStep::Failed(ALREADY_ATTEMPTED.to_owned())
            }
        }
    }
}

/// Returns the identities of an authenticated user.
pub fn identities(settings: &Sasl, user: &str) -> Vec<Identity> {
    let mut identities = vec![Identity::new("sasl", user)];
    if settings.super_users.iter().any(|name| **name == *user) {
        identities.push(Identity::new("super", ""));
    }
    identities
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Secret;

    #[test]
    fn an_exchange_has_two_steps_and_no_third() {
        let settings = Sasl {
            users: Some([("bob".into(), Secret::new("b"))].into()),
            ..Sasl::default()
        };
        let mut login = SaslState::default();
        let SaslStep::Challenge(Some(challenge)) = login.step(&settings, b"whatever") else {
            panic!("no challenge")
        };

        let other_challenge = SaslState::default().step(&settings, b"");
        let is_repeated = matches!(other_challenge, SaslStep::Challenge(Some(other)) if other == challenge);
        assert!(!is_repeated, "each challenge is different");

        let second = login.step(&settings, b"username=\"bob\"");
        assert!(matches!(second, SaslStep::Failed(_)));
        let third = login.step(&settings, b"");
        assert!(matches!(third, SaslStep::Failed(_)));

        let without_users = SaslState::default().step(&Sasl::default(), b"");
        assert!(matches!(without_users, SaslStep::Challenge(None)));
    }

    #[test]
    fn some_users_are_super() {
        let settings = Sasl {
            super_users: vec!["operator".into()],
            ..Sasl::default()
        };
        assert_eq!(identities(&settings, "bob"), [Identity::new("sasl", "bob")]);
        assert_eq!(identities(&settings, "operator")[1], Identity::new("super", ""));
    }
}
