//! A connection's exchange by SASL: its client proves that it knows a user's password, or shows a ticket of Kerberos.
//!
//! ```text
//! Fresh --any token, challenge--> Asked --the right answer--> Over, logged in      a further packet: failed
//!                                   \-----a wrong one-------> Over, failed
//! Fresh, Ticket --a token--> Away --judged (`tickets`)--> Ticket, or Over
//! ```

use std::mem;
use std::path::PathBuf;

use config::Sasl;
use sasl::digest_md5::{CLIENTS, Exchange};
use sasl::gssapi;
use tree::acl::Identity;

const TWICE: &str = "another login needs another connection";

/// How far a connection has come with its exchange.
#[derive(Debug, Default)]
pub enum Login {
    /// Nothing was asked.
    #[default]
    Fresh,
    /// The client has the challenge.
    Asked(Exchange),
    /// It shows a ticket.
    Ticket(gssapi::Exchange),
    /// What it has said is being judged.
    Away,
    /// It has ended. Another one needs another connection, as in ZooKeeper.
    Over,
}

/// What a packet leads to.
#[derive(Debug)]
pub enum Step {
    /// Go on with this token.
    Said(Option<Vec<u8>>),
    /// It is this user.
    Known {
        /// The name.
        user: String,
        /// For the client: proves that we know the password too.
        token: Option<Vec<u8>>,
    },
    /// It is nobody whom we know, and why.
    Failed(String),
    /// This exchange goes on elsewhere, by a keytab.
    Judge(gssapi::Exchange, PathBuf),
}

impl Login {
    /// Judges what the client says.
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
        // Without anybody who could log in ZooKeeper answers every packet with success and no token.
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
                    None => Step::Failed("no such user, another password, or not DIGEST-MD5".to_owned()),
                }
            }
            Login::Ticket(_) | Login::Away | Login::Over => Step::Failed(TWICE.to_owned()),
        }
    }
}

/// Who somebody is that has logged in.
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
            "nobody can foresee it"
        );
        assert!(matches!(login.step(&settings, b"username=\"bob\""), Step::Failed(_)));
        assert!(matches!(login.step(&settings, b""), Step::Failed(_)));
        // Nobody could log in.
        assert!(matches!(Login::default().step(&Sasl::default(), b""), Step::Said(None)));
    }

    #[test]
    fn some_users_are_super() {
        let settings = Sasl { super_users: vec!["operator".into()], ..Sasl::default() };
        assert_eq!(identities(&settings, "bob"), [Identity::new("sasl", "bob")]);
        assert_eq!(identities(&settings, "operator")[1], Identity::new("super", ""));
    }
}
