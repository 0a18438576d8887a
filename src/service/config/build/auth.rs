//! Builds [`Auth`] from the settings: which schemes are available, and which are enforced.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::list_setting;
use super::sasl::{self, LoginFile};
use crate::auth::{Auth, DigestAlgorithm, Secret};
use crate::settings::Settings;

/// The authentication schemes that the configuration provides.
struct Schemes {
    /// The schemes that the server knows.
    available: Vec<&'static str>,
    has_sasl_users: bool,
    has_tls: bool,
}

impl Schemes {
    /// Returns whether any client can get an identity from `scheme`.
    fn can_authenticate(&self, scheme: &str) -> bool {
        match scheme {
            "sasl" => self.has_sasl_users,
            "x509" => self.has_tls,
            "ensemble" => false,
            _ => true,
        }
    }
}

/// Builds the authentication settings. An unsupported setting is a problem, and one without effect is a warning.
pub(super) fn build(settings: &mut Settings, logins: Option<&LoginFile>) -> Auth {
    let digest_enabled = settings.bool("DigestAuthenticationProvider.enabled");
    let mut available = vec!["ip"];
    if digest_enabled {
        available.push("digest");
    }

    let has_tls = settings.is_on("secureClientPort") || settings.is_on("client.portUnification");
    if has_tls {
        available.push("x509");
    }

    available.extend(configured_schemes(settings, has_tls));
    let sasl = sasl::clients(settings, logins);
    let has_sasl_users = sasl.keytab.is_some() || sasl.users.as_ref().is_some_and(|users| !users.is_empty());
    if has_sasl_users {
        available.push("sasl");
    }

    let schemes = Schemes {
        available,
        has_sasl_users,
        has_tls,
    };

    let has_ensemble_scheme = schemes.available.contains(&"ensemble");
    let ensemble_names = has_ensemble_scheme.then(|| list_setting(settings, "ensembleAuthName"));
    let digest_algorithm = digest_algorithm(&settings.text("DigestAuthenticationProvider.digestAlg"));
    Auth {
        super_digest: super_digest(settings, digest_algorithm),
        digest_enabled,
        digest_algorithm,
        eager_acl_check: settings.bool("enableEagerACLCheck"),
        enforced_schemes: enforced_schemes(settings, &schemes),
        ensemble_names,
        uses_forwarded_for: settings.bool("IPAuthenticationProvider.usexforwardedfor"),
        any_sasl_user: settings.text_if_set("letAnySaslUserDoX").map(Into::into),
        x509_super: settings.text_if_set("X509AuthenticationProvider.superUser"),
        allows_secret_passwords: &*settings.text("ringkeeper.sessionPasswords") == "secret",
        sasl,
    }
}

/// Returns the super user's digest, from ZooKeeper's key or its short form.
fn super_digest(settings: &mut Settings, algorithm: DigestAlgorithm) -> Option<Secret> {
    const LONG: &str = "DigestAuthenticationProvider.superDigest";
    const SHORT: &str = "superDigest";
    if settings.is_set(LONG) && settings.is_set(SHORT) {
        settings.warning(SHORT, format!("is ignored, because {LONG} is set too"));
    }
    let key = if settings.is_set(LONG) { LONG } else { SHORT };
    let value = settings.text_if_set(key)?;

    let hash = value.split_once(':').and_then(|(_, hash)| STANDARD.decode(hash).ok());
    let (name, hash_len) = match algorithm {
        DigestAlgorithm::Md5 => ("md5", 16),
        DigestAlgorithm::Sha1 => ("sha1", 20),
        DigestAlgorithm::Sha256 => ("sha256", 32),
        DigestAlgorithm::Sha384 => ("sha384", 48),
        DigestAlgorithm::Sha512 => ("sha512", 64),
        DigestAlgorithm::Sha3_256 => ("sha3-256", 32),
        DigestAlgorithm::Sha3_384 => ("sha3-384", 48),
        DigestAlgorithm::Sha3_512 => ("sha3-512", 64),
    };

    if !value.is_empty() && hash.is_none_or(|hash| hash.len() != hash_len) {
        let text = format!(
            "matches no password: it must be USER:HASH, where HASH is the output of \
             printf %s 'USER:PASSWORD' | openssl dgst -{name} -binary | base64 -w0"
        );
        settings.warning(key, text);
    }
    Some(Secret::new(&value))
}

/// Returns the enforced schemes: a client must authenticate with one of them. A list that no client can satisfy is
/// allowed, but causes a warning.
fn enforced_schemes(settings: &mut Settings, schemes: &Schemes) -> Vec<Box<str>> {
    let (key, enforced) = if settings.bool("sessionRequireClientSASLAuth") {
        ("sessionRequireClientSASLAuth", vec!["sasl".into()])
    } else if settings.bool("enforce.auth.enabled") {
        ("enforce.auth.schemes", list_setting(settings, "enforce.auth.schemes"))
    } else {
        return Vec::new();
    };

    if enforced.is_empty() {
        let text = "needs enforce.auth.schemes, as in enforce.auth.schemes=digest";
        settings.problem("enforce.auth.enabled", text);
        return enforced;
    }

    for scheme in &enforced {
        if !schemes.available.contains(&scheme.as_ref()) {
            let allowed = schemes.available.join(", ");
            settings.problem(key, format!("found {scheme}; allowed: {allowed}"));
        }
    }

    if !enforced.iter().any(|scheme| schemes.can_authenticate(scheme)) {
        let text = "locks out every client: no client can authenticate with these schemes";
        settings.warning(key, text);
    }
    if matches!(&enforced[..], [scheme] if &**scheme == "digest") {
        let text = "does not restrict access: the digest scheme accepts any user name and password";
        settings.warning(key, text);
    }
    enforced
}

fn digest_algorithm(name: &str) -> DigestAlgorithm {
    match name {
        "SHA1" | "SHA-1" | "SHA" => DigestAlgorithm::Sha1,
        "SHA-256" => DigestAlgorithm::Sha256,
        "SHA-384" => DigestAlgorithm::Sha384,
        "SHA-512" => DigestAlgorithm::Sha512,
        "SHA3-256" => DigestAlgorithm::Sha3_256,
        "SHA3-384" => DigestAlgorithm::Sha3_384,
        "SHA3-512" => DigestAlgorithm::Sha3_512,
        "MD5" => DigestAlgorithm::Md5,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

/// Returns the schemes that `authProvider.N=class` lines add.
fn configured_schemes(settings: &mut Settings, has_tls: bool) -> Vec<&'static str> {
    let classes_by_key: Vec<(String, String)> = settings
        .family("authProvider.")
        .map(|line| (format!("authProvider.{}", line.suffix), line.text.to_owned()))
        .collect();
    let mut schemes = Vec::new();
    for (key, class) in classes_by_key {
        match class.rsplit('.').next().unwrap_or_default() {
            "DigestAuthenticationProvider" | "IPAuthenticationProvider" => {} // Available by default.
            "EnsembleAuthenticationProvider" => schemes.push("ensemble"),
            "SASLAuthenticationProvider" => schemes.push("sasl"),
            "X509AuthenticationProvider" => {
                schemes.push("x509");
                if !has_tls {
                    settings.warning(&key, "clients cannot present certificates: secureClientPort is not set");
                }
            }
            _ => settings.warning(
                &key,
                format!("has no effect here: {class:?} is a Java class, which Ringkeeper cannot load"),
            ),
        }
    }
    schemes
}
