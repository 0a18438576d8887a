//! Auth packets (opcode 100): turns a client's credentials into identities of its connection.
//!
//! Identities belong to the connection and accumulate; a new one does not replace another. `tree::acl` decides what
//! they permit. x509 identities come from the TLS handshake, and SASL has its own packets. An unsupported scheme is
//! rejected as ZooKeeper rejects an unknown one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::{Auth, Config, DigestAlgorithm};
use tree::acl::Identity;
use tree::scheme::Schemes;

fn hash_base64(algorithm: DigestAlgorithm, bytes: &[u8]) -> String {
    use sha2::Digest as _;
    match algorithm {
        DigestAlgorithm::Sha1 => STANDARD.encode(sha1::Sha1::digest(bytes)),
        DigestAlgorithm::Sha256 => STANDARD.encode(sha2::Sha256::digest(bytes)),
        DigestAlgorithm::Sha384 => STANDARD.encode(sha2::Sha384::digest(bytes)),
        DigestAlgorithm::Sha512 => STANDARD.encode(sha2::Sha512::digest(bytes)),
        DigestAlgorithm::Sha3_256 => STANDARD.encode(sha3::Sha3_256::digest(bytes)),
        DigestAlgorithm::Sha3_384 => STANDARD.encode(sha3::Sha3_384::digest(bytes)),
        DigestAlgorithm::Sha3_512 => STANDARD.encode(sha3::Sha3_512::digest(bytes)),
        DigestAlgorithm::Md5 => STANDARD.encode(md5::Md5::digest(bytes)),
    }
}

/// A Ringkeeper-only scheme that drops the connection's identities, including its IP address. For clients that act on
/// behalf of others.
pub const ANONYMOUS_SCHEME: &str = "ringkeeper.nobody";

/// The outcome of an auth packet.
#[derive(Debug, PartialEq, Eq)]
pub enum AuthOutcome {
    /// Success; these identities are added.
    Added(Vec<Identity>),
    /// Success; all of the connection's identities are removed.
    Cleared,
    /// Rejected: reply with AUTHFAILED, then close.
    Failed,
    /// Close without a reply (`EnsembleAuthenticationProvider` only).
    Dropped,
}

/// Checks one auth packet. `auth` is `None` for a null buffer.
pub fn authenticate(settings: &Auth, scheme: &str, auth: Option<&[u8]>) -> AuthOutcome {
    match scheme {
        "digest" if settings.digest_enabled => match auth {
            Some(bytes) => AuthOutcome::Added(digest_identities(settings, bytes)),
            None => AuthOutcome::Failed,
        },
        // Every connection already has its `ip` identity, so this succeeds and changes nothing.
        "ip" => AuthOutcome::Added(Vec::new()),
        ANONYMOUS_SCHEME => AuthOutcome::Cleared,
        "ensemble" => match &settings.ensemble_names {
            Some(names) => check_ensemble_name(names, auth),
            None => AuthOutcome::Failed,
        },
        _ => AuthOutcome::Failed,
    }
}

/// Hashes the credentials as text, as ZooKeeper does: invalid UTF-8 becomes U+FFFD first.
fn digest_identities(settings: &Auth, auth: &[u8]) -> Vec<Identity> {
    let text = String::from_utf8_lossy(auth);
    let user = text.split(':').next().unwrap_or_default();
    let id = format!("{user}:{}", hash_base64(settings.digest_algorithm, text.as_bytes()));

    let mut identities = Vec::with_capacity(2);
    let super_digest = settings.super_digest.as_ref();
    if super_digest.is_some_and(|digest| digest.reveal() == id) {
        identities.push(Identity::new("super", ""));
    }
    identities.push(Identity::new("digest", &id));
    identities
}

/// Returns the user name in the id of a `digest` identity, or `None` if its credentials had no password. The name is
/// then all that the client has sent, which is probably a password without its user.
pub fn digest_user(algorithm: DigestAlgorithm, id: &str) -> Option<&str> {
    let (user, hash) = id.split_once(':')?;
    let with_colon = &id[..=user.len()];
    let is_hash_of = |text: &str| hash_base64(algorithm, text.as_bytes()) == hash;
    let lacks_password = is_hash_of(user) || is_hash_of(with_colon);
    (!lacks_password).then_some(user)
}

/// Returns whether `scheme` is the name of a scheme. Any other text from a client may be a misplaced password, and must
/// not be logged.
pub fn is_scheme(scheme: &str) -> bool {
    let schemes = ["auth", "digest", "ensemble", "ip", "sasl", "super", "world", "x509"];
    schemes.contains(&scheme)
}

/// Returns whether the ensemble check is skipped because the server or the client has no ensemble name.
pub fn is_ensemble_unnamed(names: &[Box<str>], auth: Option<&[u8]>) -> bool {
    names.is_empty() || auth.is_none_or(<[u8]>::is_empty)
}

fn check_ensemble_name(names: &[Box<str>], auth: Option<&[u8]>) -> AuthOutcome {
    let presented = auth.map(String::from_utf8_lossy).unwrap_or_default();
    if is_ensemble_unnamed(names, auth) || names.iter().any(|name| **name == *presented) {
        AuthOutcome::Added(Vec::new())
    } else {
        AuthOutcome::Dropped
    }
}

/// Returns the settings for evaluating ACLs.
pub fn schemes(config: &Config) -> Schemes {
    let auth = &config.local.auth;
    Schemes {
        digest: auth.digest_enabled,
        skip_acl: config.ensemble.skip_acl,
        any_sasl_user: auth.any_sasl_user.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Sasl, Secret};
    use status::report::java_address;

    fn settings() -> Auth {
        Auth {
            any_sasl_user: None,
            x509_super: None,
            super_digest: Some(Secret::new("bob:ikIaKsbtGweaHnb/jKn7OHqbunM=")),
            digest_enabled: true,
            digest_algorithm: DigestAlgorithm::Sha1,
            eager_acl_check: false,
            enforced_schemes: Vec::new(),
            ensemble_names: None,
            uses_forwarded_for: false,
            allows_secret_passwords: true,
            sasl: Sasl::default(),
        }
    }

    #[test]
    fn digest_id_is_user_and_hash_and_the_super_digest_adds_super() {
        let expected = vec![
            Identity::new("super", ""),
            Identity::new("digest", "bob:ikIaKsbtGweaHnb/jKn7OHqbunM="),
        ];
        assert_eq!(
            authenticate(&settings(), "digest", Some(b"bob:pw")),
            AuthOutcome::Added(expected)
        );
    }

    #[test]
    fn credentials_without_a_password_have_no_user() {
        let user_of = |credentials: &str| {
            let identity = digest_identities(&settings(), credentials.as_bytes()).pop().unwrap();
            digest_user(DigestAlgorithm::Sha1, &identity.id).map(str::to_owned)
        };
        assert_eq!(user_of("bob:pw").as_deref(), Some("bob"));
        assert_eq!(user_of("bob:p:w").as_deref(), Some("bob"));
        assert_eq!(user_of("hunter2"), None);
        assert_eq!(user_of("hunter2:"), None);
    }

    #[test]
    fn unknown_schemes_and_null_data_are_refused() {
        assert_eq!(authenticate(&settings(), "digest", None), AuthOutcome::Failed);
        assert_eq!(authenticate(&settings(), "sasl", Some(b"x")), AuthOutcome::Failed);
        assert_eq!(authenticate(&settings(), "world", Some(b"anyone")), AuthOutcome::Failed);
        let off = Auth {
            digest_enabled: false,
            ..settings()
        };
        assert_eq!(authenticate(&off, "digest", Some(b"bob:pw")), AuthOutcome::Failed);
    }

    #[test]
    fn ip_succeeds_and_changes_nothing() {
        assert_eq!(
            authenticate(&settings(), "ip", Some(b"10.0.0.1")),
            AuthOutcome::Added(Vec::new())
        );
    }

    #[test]
    fn an_ensemble_has_to_be_the_right_one_if_both_sides_name_one() {
        let passes = |names: &[&str], auth| {
            let settings = Auth {
                ensemble_names: Some(names.iter().map(|name| (*name).into()).collect()),
                ..settings()
            };
            authenticate(&settings, "ensemble", auth) == AuthOutcome::Added(Vec::new())
        };

        assert!(passes(&["east"], Some(b"east")));
        assert!(!passes(&["east"], Some(b"west")));

        assert!(passes(&["east"], None));
        assert!(passes(&["east"], Some(b"")));
        assert!(passes(&[], Some(b"west")));
    }

    #[test]
    fn addresses_are_written_as_java_writes_them() {
        assert_eq!(java_address("::ffff:10.1.2.3".parse().unwrap()), "10.1.2.3");
        assert_eq!(java_address("::1".parse().unwrap()), "0:0:0:0:0:0:0:1");
    }
}
