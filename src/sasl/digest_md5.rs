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

const COUNT: &str = "00000001";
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
        let answer = DigestResponse::read(std::str::from_utf8(token).ok()?)?;
        let is_right = answer.realm == self.service.realm
            && answer.nonce == self.nonce
            && answer.uri.eq_ignore_ascii_case(self.service.uri)
            && answer
                .count
                .as_ref()
                .is_none_or(|count| u32::from_str_radix(count, 16) == Ok(1))
            && answer.qop.as_ref().is_none_or(|qop| qop == QOP);
        let password = password(&answer.user).filter(|_| is_right)?;
        let DigestResponse {
            user,
            realm,
            cnonce,
            uri,
            authzid,
            ..
        } = &answer;
        let proofs = Proofs::new([user, realm, password], [&self.nonce, cnonce], authzid.as_deref(), uri);
        constant_time_eq(&answer.response, &proofs.client).then(|| AuthenticatedUser {
            token: format!("rspauth={}", proofs.server),
            user: user.clone(),
        })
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
    let mut challenge = directives(std::str::from_utf8(challenge).ok()?)?;
    let mut take = |name: &str| challenge.remove(name);
    let nonce = take("nonce")?;
    if take("realm")? != realm || take("algorithm")? != "md5-sess" || !nonce.bytes().all(is_plain) {
        return None;
    }
    let proofs = Proofs::new([user, realm, password], [&nonce, cnonce], None, uri);
    let name = user.replace('\\', r"\\").replace('"', "\\\"");
    let text = format!(
        "charset=utf-8,username=\"{name}\",realm=\"{realm}\",nonce=\"{nonce}\",nc={COUNT},cnonce=\"{cnonce}\",\
         digest-uri=\"{uri}\",maxbuf=65536,response={},qop={QOP}",
        proofs.client
    );
    Some((text, format!("rspauth={}", proofs.server)))
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"\"\\".contains(&byte)
}

/// The digests with which each side proves that it knows the password.
struct Proofs {
    client: String,
    server: String,
}

impl Proofs {
    fn new(who: [&str; 3], [nonce, cnonce]: [&str; 2], authzid: Option<&str>, uri: &str) -> Proofs {
        let mut a1 = hash(&latin(who)).to_vec();
        a1.extend(format!(":{nonce}:{cnonce}").bytes());
        for authzid in authzid.iter() {
            a1.extend(format!(":{authzid}").bytes());
        }
        let a1 = hex(&hash(&a1));
        let proof = |a2: String| {
            let a2 = hex(&hash(a2.as_bytes()));
            hex(&hash(format!("{a1}:{nonce}:{COUNT}:{cnonce}:{QOP}:{a2}").as_bytes()))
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

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Compares in constant time, so that timing reveals nothing about the digest.
fn constant_time_eq(one: &str, other: &str) -> bool {
    one.len() == other.len() && one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

/// Encodes `user:realm:password`. Each part uses Latin-1 if it can, as the RFC requires for compatibility with old
/// password files.
fn latin(parts: [&str; 3]) -> Vec<u8> {
    let part = |text: &str| match text
        .chars()
        .map(|letter| u8::try_from(u32::from(letter)))
        .collect::<Result<_, _>>()
    {
        Ok(latin) => latin,
        Err(_) => text.as_bytes().to_vec(),
    };
    parts.map(part).join(&b':')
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
        let mut directives = directives(text)?;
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
fn directives(text: &str) -> Option<BTreeMap<String, String>> {
    let mut seen = BTreeMap::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, behind) = rest.split_once('=')?;
        let (value, behind) = value(behind)?;
        if seen.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
        let behind = behind.trim_start();
        rest = match behind.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if behind.is_empty() => "",
            None => return None,
        };
    }
    Some(seen)
}

/// Parses a quoted or unquoted value, and returns it with the remaining text.
fn value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(',').unwrap_or(text.len());
        return Some((text[..end].trim_end().to_owned(), &text[end..]));
    };
    let mut value = String::new();
    let mut letters = quoted.char_indices();
    loop {
        match letters.next()? {
            (at, '"') => return Some((value, &quoted[at + 1..])),
            (_, '\\') => value.push(letters.next()?.1),
            (_, letter) => value.push(letter),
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
    const ANSWER: &str = "charset=utf-8,username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"NONCE\",nc=00000001,\
        cnonce=\"dFBwk3SUWWxPvqx8IfYnnNLTs5dlJqyvHzIRt/uo\",digest-uri=\"zookeeper/zk-sasl-md5\",maxbuf=65536,\
        response=31fd65eb25d1810b528fcf4540d0dac7,qop=auth,authzid=\"bob\"";

    fn judge(answer: &str) -> Option<AuthenticatedUser> {
        Exchange::new(CLIENTS, NONCE.to_owned())
            .verify(answer.as_bytes(), |user| (user == "bob").then_some("bobsecret"))
    }

    fn own(password: &str, change: impl Fn(String) -> String) -> Option<AuthenticatedUser> {
        let exchange = Exchange::new(CLIENTS, "n".to_owned());
        let (answer, expected) = answer(CLIENTS, exchange.challenge().as_bytes(), "bob", password, "c").unwrap();
        let answer = answer
            .replace("charset=utf-8,", "")
            .replace(",nc=00000001", "")
            .replace(",qop=auth", "");
        let known = exchange.verify(change(answer).as_bytes(), |user| (user == "bob").then_some("bobsecret"))?;
        assert_eq!(known.token, expected);
        Some(known)
    }

    #[test]
    fn a_captured_exchange_ends_as_it_did() {
        let known = judge(&ANSWER.replace("NONCE", NONCE)).expect("the password is right");
        assert_eq!(
            (&*known.user, &*known.token),
            ("bob", "rspauth=42d9f17f84c87f9549c26f7682e97516")
        );
    }

    #[test]
    fn what_java_tolerates_is_tolerated_and_nothing_else() {
        assert!(own("bobsecret", |answer| answer).is_some());
        assert!(own("wrong", |answer| answer).is_none());
        let tolerated: [fn(String) -> String; 4] = [
            |answer| format!("{answer},"),
            |answer| answer.replace(',', ", ") + ",nc=00000001,qop=\"auth\",something=else",
            |answer| answer.replace("\"bob\"", "bob"),
            |answer| format!("charset=utf-8,{answer}"),
        ];
        for (number, change) in tolerated.iter().enumerate() {
            assert!(own("bobsecret", change).is_some(), "{number}");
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
            assert!(own("bobsecret", change).is_none(), "{number}");
        }
    }
}
