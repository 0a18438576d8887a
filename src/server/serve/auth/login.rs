//! The SASL exchange of a connection: the client proves that it knows a user's password, or presents a Kerberos ticket.
//!
//! ```text
//! DIGEST-MD5   Fresh --any token--> Asked (challenge sent) --response--> Finished (authenticated or failed)
//! Kerberos     Fresh or Ticket --token--> Verifying --result--> Ticket (more steps) or Finished
//! ```
//!
//! Any packet after `Finished` fails.

use std::mem;
use std::path::PathBuf;

use config::Sasl;
use sasl::digest_md5::{CLIENTS, Exchange};
use sasl::gssapi;
use tree::acl::Identity;

const TWICE: &str = "SASL authentication cannot be repeated on the same connection";

/// The state of a connection's SASL exchange.
#[derive(Debug, Default)]
pub enum Login {
    /// No exchange has started.
    #[default]
    Fresh,
    /// The challenge has been sent to the client.
    Asked(Exchange),
    /// A Kerberos exchange is in progress.
    Ticket(gssapi::Exchange),
    /// The client's token is being verified on the Kerberos thread.
    Away,
    /// The exchange has ended. Another one requires a new connection, as in ZooKeeper.
    Over,
}

/// The outcome of one SASL packet.
#[derive(Debug)]
pub enum Step {
    /// Continue by sending this token.
    Said(Option<Vec<u8>>),
    /// The client is authenticated.
    Known {
        /// The user name.
        user: String,
        /// The final token for the client, which proves that the server knows the password too.
        token: Option<Vec<u8>>,
    },
    /// Authentication failed for the given reason.
    Failed(String),
    /// The token must be verified against this keytab on the Kerberos thread.
    Judge(gssapi::Exchange, PathBuf),
}

impl Login {
    /// Processes one token from the client.
    pub fn step(&mut self, settings: &Sasl, token: &[u8]) -> Step {
        if let Some(keytab) = &settings.keytab {
            return match mem::replace(self, Login::Away) {
                Login::Fresh => Step::Judge(gssapi::Exchange::default(), keytab.clone()),
                Login::Ticket(exchange) => Step::Judge(exchange, keytab.clone()),
                Login::Asked(_) | Login::Away | Login::Over => {
                    *self = Login::Over;
                    Step::Failed(TWICE.to_owned())
                }
            };
        }
        // If no users are configured, ZooKeeper answers every packet with success and no token.
        let Some(users) = &settings.users else { return Step::Said(None) };
        match mem::replace(self, Login::Over) {
            Login::Fresh => {
                let exchange = Exchange::new(CLIENTS, random::nonce());
                let challenge = exchange.challenge();
                *self = Login::Asked(exchange);
                Step::Said(Some(challenge.into_bytes()))
            }
            Login::Asked(exchange) => {
                let known = exchange.judge(token, |user| users.get(user).map(|password| password.reveal()));
                match known.and_then(|known| Some((settings.names.identity(&known.user)?, known.token))) {
                    Some((user, token)) => Step::Known { user, token: Some(token.into_bytes()) },
                    None => {
                        Step::Failed("unknown user, wrong password, or a mechanism other than DIGEST-MD5".to_owned())
                    }
                }
            }
            Login::Ticket(_) | Login::Away | Login::Over => Step::Failed(TWICE.to_owned()),
        }
    }
}

/// Returns the identities of an authenticated user.
pub fn identities(settings: &Sasl, user: &str) -> Vec<Identity> {
    let is_super = settings.super_users.iter().any(|name| **name == *user);
    let own = [Identity::new("sasl", user)].into_iter();
    own.chain(is_super.then(|| Identity::new("super", ""))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Secret;

    #[test]
    fn an_exchange_has_two_steps_and_no_third() {
        let settings = Sasl { users: Some([("bob".into(), Secret::new("b"))].into()), ..Sasl::default() };
        let mut login = Login::default();
        let Step::Said(Some(challenge)) = login.step(&settings, b"whatever") else { panic!("no challenge") };
        let mut other = Login::default();
        assert!(
            !matches!(other.step(&settings, b""), Step::Said(Some(same)) if same == challenge),
            "each challenge is different"
        );
        assert!(matches!(login.step(&settings, b"username=\"bob\""), Step::Failed(_)));
        assert!(matches!(login.step(&settings, b""), Step::Failed(_)));
        // No users are configured.
        assert!(matches!(Login::default().step(&Sasl::default(), b""), Step::Said(None)));
    }

    #[test]
    fn some_users_are_super() {
        let settings = Sasl { super_users: vec!["operator".into()], ..Sasl::default() };
        assert_eq!(identities(&settings, "bob"), [Identity::new("sasl", "bob")]);
        assert_eq!(identities(&settings, "operator")[1], Identity::new("super", ""));
    }
}
