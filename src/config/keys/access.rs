//! Keys for authentication and ACLs.

use super::Scope::{Jvm, Property};
use super::{Key, ValueKind, key, natural, unset};

const NO_TICKETS: &str = "the system's Kerberos library obtains and renews tickets";

/// Java's names for the supported hash functions. They are case-insensitive, as in Java.
const DIGESTS: &[&str] =
    &["SHA1", "SHA-1", "SHA", "SHA-256", "SHA-384", "SHA-512", "SHA3-256", "SHA3-384", "SHA3-512", "MD5"];

pub(super) const KEYS: &[Key] = &[
    key("skipACL", Property, ValueKind::Word(&["yes", "no"], false), "no"),
    key("enableEagerACLCheck", Property, ValueKind::Bool, "false"),
    unset("DigestAuthenticationProvider.superDigest", Property, ValueKind::Secret),
    unset("superDigest", Property, ValueKind::Secret),
    key("DigestAuthenticationProvider.enabled", Property, ValueKind::Bool, "true"),
    key("DigestAuthenticationProvider.digestAlg", Property, ValueKind::Word(DIGESTS, true), "SHA1"),
    key("enforce.auth.enabled", Property, ValueKind::Bool, "false"),
    unset("enforce.auth.schemes", Property, ValueKind::Text),
    key("sessionRequireClientSASLAuth", Property, ValueKind::Bool, "false"),
    unset("authProvider.*", Property, ValueKind::Text),
    unset("ensembleAuthName", Property, ValueKind::Text),
    key("allowSaslFailedClients", Property, ValueKind::Bool, "false"),
    unset("superUser", Property, ValueKind::Text),
    unset("superUser.*", Property, ValueKind::Text),
    unset("letAnySaslUserDoX", Property, ValueKind::Text),
    unset("SASLAuthenticationProvider.superPassword", Property, ValueKind::Secret),
    unset("X509AuthenticationProvider.superUser", Property, ValueKind::Text),
    key("IPAuthenticationProvider.usexforwardedfor", Property, ValueKind::Bool, "false"),
    key("kerberos.removeHostFromPrincipal", Property, ValueKind::Bool, "false"),
    key("kerberos.removeRealmFromPrincipal", Property, ValueKind::Bool, "false"),
    key("kerberos.canonicalizeHostNames", Property, ValueKind::Bool, "false"),
    key("kerberos.minReLoginTimeMs", Property, natural("ms"), "60000").never(NO_TICKETS),
    key("kinit", Property, ValueKind::Text, "/usr/bin/kinit").never(NO_TICKETS),
    key("security.auth_to_local", Property, ValueKind::Text, "DEFAULT"),
    key("requireKerberosConfig", Property, ValueKind::Bool, "false").never(NO_TICKETS),
    unset("server.principal", Property, ValueKind::Text).never(NO_TICKETS),
    unset("server.realm", Property, ValueKind::Text).never(NO_TICKETS),
    key("sasl.serverconfig", Property, ValueKind::Text, "Server"),
    unset("java.security.auth.login.config", Jvm, ValueKind::Text),
    unset("java.security.krb5.conf", Jvm, ValueKind::Text),
];
