//! Keys for authentication and ACLs.

use super::Scope::{Jvm, Property};
use super::{Key, Kind, key, natural, unset};

const NO_TICKETS: &str = "the system's Kerberos library obtains and renews tickets";

/// Java's names for the supported hash functions. They are case-insensitive, as in Java.
const DIGESTS: &[&str] =
    &["SHA1", "SHA-1", "SHA", "SHA-256", "SHA-384", "SHA-512", "SHA3-256", "SHA3-384", "SHA3-512", "MD5"];

pub(super) const KEYS: &[Key] = &[
    key("skipACL", Property, Kind::Word(&["yes", "no"], false), "no"),
    key("enableEagerACLCheck", Property, Kind::Bool, "false"),
    unset("DigestAuthenticationProvider.superDigest", Property, Kind::Secret),
    unset("superDigest", Property, Kind::Secret),
    key("DigestAuthenticationProvider.enabled", Property, Kind::Bool, "true"),
    key("DigestAuthenticationProvider.digestAlg", Property, Kind::Word(DIGESTS, true), "SHA1"),
    key("enforce.auth.enabled", Property, Kind::Bool, "false"),
    unset("enforce.auth.schemes", Property, Kind::Text),
    key("sessionRequireClientSASLAuth", Property, Kind::Bool, "false"),
    unset("authProvider.*", Property, Kind::Text),
    unset("ensembleAuthName", Property, Kind::Text),
    key("allowSaslFailedClients", Property, Kind::Bool, "false"),
    unset("superUser", Property, Kind::Text),
    unset("superUser.*", Property, Kind::Text),
    unset("letAnySaslUserDoX", Property, Kind::Text),
    unset("SASLAuthenticationProvider.superPassword", Property, Kind::Secret),
    unset("X509AuthenticationProvider.superUser", Property, Kind::Text),
    key("IPAuthenticationProvider.usexforwardedfor", Property, Kind::Bool, "false"),
    key("kerberos.removeHostFromPrincipal", Property, Kind::Bool, "false"),
    key("kerberos.removeRealmFromPrincipal", Property, Kind::Bool, "false"),
    key("kerberos.canonicalizeHostNames", Property, Kind::Bool, "false"),
    key("kerberos.minReLoginTimeMs", Property, natural("ms"), "60000").never(NO_TICKETS),
    key("kinit", Property, Kind::Text, "/usr/bin/kinit").never(NO_TICKETS),
    key("security.auth_to_local", Property, Kind::Text, "DEFAULT"),
    key("requireKerberosConfig", Property, Kind::Bool, "false").never(NO_TICKETS),
    unset("server.principal", Property, Kind::Text).never(NO_TICKETS),
    unset("server.realm", Property, Kind::Text).never(NO_TICKETS),
    key("sasl.serverconfig", Property, Kind::Text, "Server"),
    unset("java.security.auth.login.config", Jvm, Kind::Text),
    unset("java.security.krb5.conf", Jvm, Kind::Text),
];
