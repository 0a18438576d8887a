//! Both sides of DIGEST-MD5 (RFC 2831) with `qop=auth`, as ZooKeeper uses it.
//!
//! ```text
//! client  any token
//! server  realm="zk-sasl-md5",nonce="…",charset=utf-8,algorithm=md5-sess
//! client  username="bob",realm="…",nonce="…",nc=00000001,cnonce="…",digest-uri="…",response=<32 hex>[,authzid="…"]
//! server  rspauth=<32 hex>
//! ```
//!
//! Invariant: a client is authenticated as the user whose password it knows. The requested identity (`authzid`) is part
//! of the digest, but is otherwise ignored.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use subtle::ConstantTimeEq as _;

/// The realm and URI of the service that a client authenticates to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Service {
    realm: &'static str,
    uri: &'static str,
}

/// The service for clients.
pub const CLIENTS: Service = Service {
    realm: "zk-sasl-md5",
    uri: "zookeeper/zk-sasl-md5",
};
/// The service for other members of the ensemble.
pub const MEMBERS: Service = Service {
    realm: "zk-quorum-sasl-md5",
    uri: "zookeeper-quorum/zk-quorum-sasl-md5",
};

/// The nonce count. Every nonce is used once.
const NONCE_COUNT: &str = "00000001";
/// The quality of protection: authentication only.
const QOP: &str = "auth";

/// The server's state between the challenge and the response.
#[derive(Clone, Debug)]
pub struct Exchange {
    service: Service,
    nonce: String,
}

/// The result of a successful authentication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthenticatedUser {
    /// The user's name.
    pub user: String,
    /// The server's own proof, to be sent to the client.
    pub token: String,
}

impl Exchange {
    /// Starts an exchange. The nonce must be unpredictable.
    pub fn new(service: Service, nonce: String) -> Exchange {
        Exchange { service, nonce }
    }

    /// Returns the server's first token.
    pub fn challenge(&self) -> String {
        format!(
            "realm=\"{}\",nonce=\"{}\",charset=utf-8,algorithm=md5-sess",
            self.service.realm, self.nonce
        )
    }

    /// Verifies the client's response. `password` looks up a user's password. Returns `None` if authentication fails.
    pub fn verify<'p>(&self, token: &[u8], password: impl Fn(&str) -> Option<&'p str>) -> Option<AuthenticatedUser> {
        let response = DigestResponse::read(std::str::from_utf8(token).ok()?)?;
        let password = password(&response.user)?;
        if !self.is_answered_by(&response) {
            return None;
        }

        let inputs = ProofInputs {
            user: &response.user,
            realm: &response.realm,
            password,
            nonce: &self.nonce,
            cnonce: &response.cnonce,
            authzid: response.authzid.as_deref(),
            uri: &response.uri,
        };
        let proofs = inputs.proofs();
        if !constant_time_eq(&response.response, &proofs.client) {
            return None;
        }
        Some(AuthenticatedUser {
            token: format!("rspauth={}", proofs.server),
            user: response.user,
        })
    }

    /// Whether `response` is for this challenge and this service, and uses only what the challenge offered.
    fn is_answered_by(&self, response: &DigestResponse) -> bool {
        let is_for_service =
            response.realm == self.service.realm && response.uri.eq_ignore_ascii_case(self.service.uri);
        let count = response.count.as_deref().unwrap_or(NONCE_COUNT);
        let is_first_use = u32::from_str_radix(count, 16) == Ok(1);
        let qop = response.qop.as_deref().unwrap_or(QOP);
        is_for_service && response.nonce == self.nonce && is_first_use && qop == QOP
    }
}

/// Returns the client's response to a challenge, and the final token that a server with the same password will send.
/// Returns `None` if the challenge is invalid.
pub fn answer(
    service: Service,
    challenge: &[u8],
    user: &str,
    password: &str,
    cnonce: &str,
) -> Option<(String, String)> {
    let Service { realm, uri } = service;
    let mut challenge = parse_directives(std::str::from_utf8(challenge).ok()?)?;
    let mut take = |name: &str| challenge.remove(name);
    let nonce = take("nonce")?;
    let is_supported = take("realm")? == realm && take("algorithm")? == "md5-sess";
    if !is_supported || !nonce.bytes().all(is_plain) {
        return None;
    }

    let inputs = ProofInputs {
        user,
        realm,
        password,
        nonce: &nonce,
        cnonce,
        authzid: None,
        uri,
    };
    let proofs = inputs.proofs();
    let name = user.replace('\\', r"\\").replace('"', "\\\"");
    let text = format!(
        "charset=utf-8,username=\"{name}\",realm=\"{realm}\",nonce=\"{nonce}\",nc={NONCE_COUNT},cnonce=\"{cnonce}\",\
         digest-uri=\"{uri}\",maxbuf=65536,response={},qop={QOP}",
        proofs.client
    );
    Some((text, format!("rspauth={}", proofs.server)))
}

/// Whether a byte needs no escape in a quoted value.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"\"\\".contains(&byte)
}

/// The digests with which each side proves that it knows the password.
struct Proofs {
    client: String,
    server: String,
}

/// The values from which both sides compute the [`Proofs`].
struct ProofInputs<'i> {
    user: &'i str,
    realm: &'i str,
    password: &'i str,
    nonce: &'i str,
    cnonce: &'i str,
    authzid: Option<&'i str>,
    uri: &'i str,
}

impl ProofInputs<'_> {
    /// Computes the digests. `a1` and `a2` are the names in RFC 2831, 2.1.2.1.
    fn proofs(&self) -> Proofs {
        let ProofInputs { nonce, cnonce, uri, .. } = self;
        let secret = [self.user, self.realm, self.password]
            .map(latin1_if_possible)
            .join(&b':');

        let mut a1 = hash(&secret).to_vec();
        a1.extend(format!(":{nonce}:{cnonce}").bytes());
        if let Some(authzid) = self.authzid {
            a1.extend(format!(":{authzid}").bytes());
        }
        let a1 = hex::encode(hash(&a1));

        let proof = |a2: String| {
            let a2 = hex::encode(hash(a2.as_bytes()));
            hex::encode(hash(
                format!("{a1}:{nonce}:{NONCE_COUNT}:{cnonce}:{QOP}:{a2}").as_bytes(),
            ))
        };
        Proofs {
            client: proof(format!("AUTHENTICATE:{uri}")),
            server: proof(format!(":{uri}")),
        }
    }
}

fn hash(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

/// Compares in constant time, so that timing reveals nothing about the digest.
fn constant_time_eq(left: &str, right: &str) -> bool {
    left.as_bytes().ct_eq(right.as_bytes()).into()
}

/// Encodes `text` as Latin-1 if it can, as the RFC requires for compatibility with old password files, or else as
/// UTF-8.
fn latin1_if_possible(text: &str) -> Vec<u8> {
    let latin1: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
    latin1.unwrap_or_else(|_| text.as_bytes().to_vec())
}

/// The relevant fields of a client's response.
#[derive(Debug, Default)]
struct DigestResponse {
    user: String,
    realm: String,
    nonce: String,
    cnonce: String,
    uri: String,
    response: String,
    count: Option<String>,
    qop: Option<String>,
    authzid: Option<String>,
}

impl DigestResponse {
    fn read(text: &str) -> Option<DigestResponse> {
        let mut directives = parse_directives(text)?;
        let mut take = |name: &str| directives.remove(name);
        Some(DigestResponse {
            user: take("username")?,
            realm: take("realm")?,
            nonce: take("nonce")?,
            cnonce: take("cnonce")?,
            uri: take("digest-uri")?,
            response: take("response")?,
            count: take("nc"),
            qop: take("qop"),
            authzid: take("authzid"),
        })
    }
}

/// Parses `name=value,name="value"`. A duplicate name is an error.
fn parse_directives(text: &str) -> Option<BTreeMap<String, String>> {
    let mut directives = BTreeMap::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after_name) = rest.split_once('=')?;
        let (value, after_value) = parse_value(after_name)?;
        let earlier = directives.insert(name.trim().to_ascii_lowercase(), value);
        if earlier.is_some() {
            return None;
        }

        let after_value = after_value.trim_start();
        rest = match after_value.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if after_value.is_empty() => "",
            None => return None,
        };
    }
    Some(directives)
}

/// Parses a quoted or unquoted value, and returns it with the remaining text.
fn parse_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(',').unwrap_or(text.len());
        return Some((text[..end].trim_end().to_owned(), &text[end..]));
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices();
    loop {
        match characters.next()? {
            (at, '"') => return Some((value, &quoted[at + 1..])),
            (_, '\\') => value.push(characters.next()?.1),
            (_, character) => value.push(character),
        }
    }
}

/// Fuzz target: treats `bytes` as a token from either side. Authentication must fail without a password.
pub fn fuzz_digest_md5(bytes: &[u8]) {
    drop(answer(CLIENTS, bytes, "user", "password", "cnonce"));
    let exchange = Exchange::new(CLIENTS, "nonce".to_owned());
    assert_eq!(exchange.verify(bytes, |_| None), None);
    drop(exchange.verify(bytes, |_| Some("password")));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Captured from an exchange between a Java 3.9.5 client and a Java server.
    const NONCE: &str = "42q+4JpVc4d9NIN9UtQZUR4OJxSSjNo7tJW5HihU";
    const CAPTURED_RESPONSE: &str = "charset=utf-8,username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"NONCE\",nc=00000001,\
        cnonce=\"dFBwk3SUWWxPvqx8IfYnnNLTs5dlJqyvHzIRt/uo\",digest-uri=\"zookeeper/zk-sasl-md5\",maxbuf=65536,\
        response=31fd65eb25d1810b528fcf4540d0dac7,qop=auth,authzid=\"bob\"";

    fn password_of(user: &str) -> Option<&'static str> {
        (user == "bob").then_some("bobsecret")
    }

    /// Runs an exchange between our client and our server. The client's response loses its optional directives, and
    /// then passes through `change`.
    fn log_in(password: &str, change: impl Fn(String) -> String) -> Option<AuthenticatedUser> {
        let exchange = Exchange::new(CLIENTS, "n".to_owned());
        let (answer, expected) = answer(CLIENTS, exchange.challenge().as_bytes(), "bob", password, "c").unwrap();
        let answer = answer
            .replace("charset=utf-8,", "")
            .replace(",nc=00000001", "")
            .replace(",qop=auth", "");

        let authenticated = exchange.verify(change(answer).as_bytes(), password_of)?;
        assert_eq!(authenticated.token, expected);
        Some(authenticated)
    }

    #[test]
    fn a_captured_exchange_ends_as_it_did() {
        let exchange = Exchange::new(CLIENTS, NONCE.to_owned());
        let answer = CAPTURED_RESPONSE.replace("NONCE", NONCE);

        let authenticated = exchange
            .verify(answer.as_bytes(), password_of)
            .expect("the password is right");

        assert_eq!(authenticated.user, "bob");
        assert_eq!(authenticated.token, "rspauth=42d9f17f84c87f9549c26f7682e97516");
    }

    #[test]
    fn what_java_tolerates_is_tolerated_and_nothing_else() {
        assert!(log_in("bobsecret", |answer| answer).is_some());
        assert!(log_in("wrong", |answer| answer).is_none());

        let tolerated: [fn(String) -> String; 4] = [
            |answer| format!("{answer},"),
            |answer| answer.replace(',', ", ") + ",nc=00000001,qop=\"auth\",something=else",
            |answer| answer.replace("\"bob\"", "bob"),
            |answer| format!("charset=utf-8,{answer}"),
        ];
        for (number, change) in tolerated.iter().enumerate() {
            assert!(log_in("bobsecret", change).is_some(), "{number}");
        }

        let refused: [fn(String) -> String; 7] = [
            |answer| answer.replace("cnonce", "other"),
            |answer| answer.replace(CLIENTS.realm, "realm"),
            |answer| format!("{answer},nc=00000002"),
            |answer| format!("{answer},qop=auth-int"),
            |answer| format!("{answer},username=\"bob\""),
            |answer| answer.replace("nonce=\"n\"", "nonce=\"m\""),
            |answer| answer.replace("\"bob\"", "\"eve\""),
        ];
        for (number, change) in refused.iter().enumerate() {
            assert!(log_in("bobsecret", change).is_none(), "{number}");
        }
    }
}
