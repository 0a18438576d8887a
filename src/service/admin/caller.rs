//! The caller of an admin request: the identities that its certificate and its `Authorization` header prove.
//!
//! ```text
//! Authorization: digest USER:PASSWORD    as in ZooKeeper; any password gives an identity
//! Authorization: ip                      as in ZooKeeper; the caller's address
//! Authorization: x509                    as in ZooKeeper; the subject of the client certificate
//! Authorization: sasl USER:PASSWORD      a user of the login file
//! Authorization: Basic BASE64            from browsers; tried as both sasl and digest
//! ```
//!
//! `access` decides what the identities permit.
//!
//! Invariant: the server's log names a `digest` user only if the server knows its password. Any other name may be a
//! misplaced password, and the web page shows the log's warnings to its visitors.

use std::net::{AddrParseError, IpAddr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::{Audit, Auth};
use http::owner_proof::Challenge;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use security::auth::{AuthOutcome, authenticate, digest_user};
use security::login;
use sha2::{Digest as _, Sha256};
use status::report::java_address;
use tree::acl::{Acl, Identity};

use crate::tls::{Certificate, Peer};

/// What the `Authorization` header of a request proves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Header {
    Missing,
    /// The scheme is unknown, or the credentials are wrong.
    Invalid,
    /// A password that a browser may also send on behalf of another site.
    Basic,
    /// Credentials in ZooKeeper's form, which a browser never adds by itself.
    Explicit,
}

/// The caller of one request.
pub(super) struct Caller {
    /// The peer's address, or the one in `X-Forwarded-For` if the server trusts that header.
    pub address: IpAddr,
    pub header: Header,
    /// Whether the caller has proved that it may read the server's files.
    pub is_owner: bool,
    /// Includes an `ip` identity only if the header requests it.
    pub identities: Vec<Identity>,
    /// `user:password` of a `digest` or `Basic` header.
    pub password: Option<String>,
    digest_user: Option<DigestUser>,
}

/// The user in `user:password`.
struct DigestUser {
    name: String,
    /// Whether the password is the super user's, or one in the ACL of `/zookeeper/config`.
    is_verified: bool,
}

impl Caller {
    /// Authenticates a request. Wrong credentials give no identity.
    pub(super) fn new(peer: &Peer, headers: &HeaderMap, auth: &Auth) -> Caller {
        let mut caller = Caller {
            address: peer.address,
            header: Header::Missing,
            is_owner: false,
            identities: Vec::new(),
            password: None,
            digest_user: None,
        };
        if let Certificate::Identity(subject) = &peer.certificate {
            caller.identities.push(Identity::new("x509", subject));
            if auth.x509_super.as_deref() == Some(subject.as_str()) {
                caller.identities.push(Identity::new("super", ""));
            }
        }

        // `None` if the forwarded address is malformed, so that it cannot become an `ip` identity.
        let address = match headers.get_all("x-forwarded-for").iter().next_back() {
            Some(forwarded) if auth.uses_forwarded_for => last_forwarded_address(forwarded.as_bytes()).ok(),
            _ => Some(peer.address),
        };
        caller.address = address.unwrap_or(peer.address);

        if let Some(value) = headers.get(AUTHORIZATION) {
            let value = String::from_utf8_lossy(value.as_bytes());
            caller.header = caller.add_credentials(&value, address, auth).unwrap_or(Header::Invalid);
        }
        caller
    }

    /// Whether the caller is an administrator whatever the ACLs are.
    pub(super) fn is_super(&self) -> bool {
        self.is_owner || self.has("super")
    }

    /// Whether the caller has an identity of this scheme.
    pub(super) fn has(&self, scheme: &str) -> bool {
        self.identities.iter().any(|identity| &*identity.scheme == scheme)
    }

    /// Lets the log name the caller's `digest` user, if `config_acl` has an entry with its password.
    pub(super) fn verify_digest_user(&mut self, config_acl: &[Acl]) {
        let is_callers = |entry: &Acl| self.identities.contains(&Identity::new("digest", &entry.id));
        let is_listed = config_acl.iter().any(is_callers);
        if let Some(user) = &mut self.digest_user {
            user.is_verified |= is_listed;
        }
    }

    /// Formats the caller's identities and address for the server's log.
    ///
    /// Each name is prefixed with its scheme, because any caller can choose a `digest` name such as `super`.
    pub(super) fn names(&self) -> String {
        self.format_names(self.digest_user.as_ref().filter(|user| user.is_verified))
    }

    /// Formats the caller for the audit log, which lists either all `digest` users or none.
    pub(super) fn audit_names(&self, audit: &Audit) -> String {
        self.format_names(self.digest_user.as_ref().filter(|_| audit.lists_digests))
    }

    fn format_names(&self, digest_user: Option<&DigestUser>) -> String {
        let mut names = Vec::new();
        if self.is_owner {
            names.push("owner".to_owned());
        }
        for Identity { scheme, id } in &self.identities {
            match &**scheme {
                "digest" => names.extend(digest_user.map(|user| format!("digest:{}", user.name))),
                "ip" => {}
                "super" => names.push("super".to_owned()),
                _ => names.push(format!("{scheme}:{id}")),
            }
        }
        names.push(java_address(self.address));
        names.join(",")
    }

    /// Adds the identities that an `Authorization` header proves. Returns `None` if it is invalid.
    ///
    /// `address` is `None` if the forwarded address is malformed.
    fn add_credentials(&mut self, value: &str, address: Option<IpAddr>, auth: &Auth) -> Option<Header> {
        let (scheme, credentials) = match value.split_once(' ') {
            Some((scheme, credentials)) => (scheme, Some(credentials)),
            None => (value, None),
        };
        match (scheme, credentials) {
            ("x509", _) if self.has("x509") => {}
            ("ip", None) => self.identities.push(Identity::new("ip", &java_address(address?))),
            ("sasl", Some(password)) => self.identities.extend(sasl_identities(auth, password)?),
            ("digest", Some(password)) => self.add_digest(auth, password)?,
            (scheme, Some(encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                let decoded = STANDARD.decode(encoded).ok()?;
                let password = String::from_utf8(decoded).ok()?;
                if let Some(identities) = sasl_identities(auth, &password) {
                    self.identities.extend(identities);
                }
                // The digest scheme may be disabled.
                let _ = self.add_digest(auth, &password);
                return Some(Header::Basic);
            }
            _ => return None,
        }
        Some(Header::Explicit)
    }

    /// Adds the `digest` identity of `user:password`. Returns `None` if the scheme is disabled.
    fn add_digest(&mut self, auth: &Auth, password: &str) -> Option<()> {
        let AuthOutcome::Added(identities) = authenticate(auth, "digest", Some(password.as_bytes())) else {
            return None;
        };
        let digest = identities.iter().find(|identity| &*identity.scheme == "digest")?;
        self.digest_user = digest_user(auth.digest_algorithm, &digest.id).map(|name| DigestUser {
            name: name.to_owned(),
            is_verified: identities.iter().any(|identity| &*identity.scheme == "super"),
        });
        self.identities.extend(identities);
        self.password = Some(password.to_owned());
        Some(())
    }
}

/// Checks `user:password` against the login file.
fn sasl_identities(auth: &Auth, credentials: &str) -> Option<Vec<Identity>> {
    let (user, password) = credentials.split_once(':')?;
    let expected = auth.sasl.users.as_ref()?.get(user)?;
    // Comparing hashes keeps the time of the comparison from revealing the password.
    if Sha256::digest(password) != Sha256::digest(expected.reveal()) {
        return None;
    }
    Some(login::identities(&auth.sasl, &auth.sasl.names.identity(user)?))
}

/// Returns the address that the nearest proxy added. The client can forge the ones before it.
fn last_forwarded_address(header: &[u8]) -> Result<IpAddr, AddrParseError> {
    let addresses = String::from_utf8_lossy(header);
    let last = addresses.rsplit(',').next().unwrap_or_default();
    last.trim().parse()
}

/// Authenticates arbitrary header values, and parses them as a challenge, for the fuzzer.
///
/// # Panics
/// If they make the caller a super user, or give it a certificate's identity.
pub(super) fn fuzz(bytes: &[u8], auth: &Auth) {
    drop(serde_json::from_slice::<Challenge>(bytes));
    let Ok(value) = hyper::header::HeaderValue::from_bytes(bytes) else {
        return;
    };
    let mut headers = HeaderMap::new();
    headers.insert("x-forwarded-for", value.clone());
    headers.insert(AUTHORIZATION, value);
    let peer = Peer {
        address: IpAddr::from([127, 0, 0, 1]),
        is_tls: false,
        certificate: Certificate::None,
    };

    let caller = Caller::new(&peer, &headers, auth);
    assert!(!caller.has("super"), "{}", caller.names());
    assert!(!caller.has("x509"), "{}", caller.names());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nearest_proxy_is_trusted() {
        let last = |header: &str| {
            last_forwarded_address(header.as_bytes())
                .map(|address| address.to_string())
                .ok()
        };
        assert_eq!(last("10.0.0.1, 10.0.0.2").as_deref(), Some("10.0.0.2"));
        assert_eq!(last("::1").as_deref(), Some("::1"));
        assert_eq!(last("10.0.0.1, unknown"), None);
        assert_eq!(last(""), None);
    }
}
